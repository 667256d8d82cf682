package fsm

import (
	"cmp"
	"encoding/binary"
	"hash/maphash"
	"sort"
	"strings"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm/internal/fifo"
)

// directory is a hash table of all mailboxes, keyed by folded name. There can be millions, and the
// garbage collector would follow each of their pointers in every cycle. So mailboxes contain no
// pointers: they refer to each other by slot number, and to their names by offset. See ADR 61.
type directory struct {
	blocks    []*mailboxBlock
	allocated uint32                         // number of slots handed out so far, whether in use or free
	free      []uint32                       // slots of deleted mailboxes, for reuse
	index     map[uint32]uint32              // from the hash of a folded name to the first slot of its chain, plus 1
	queues    map[uint32]*fifo.Queue[uint64] // by slot: the message positions of mailboxes that have spilled
	hash      func(name string) uint32       // replaced by tests to force collisions

	historySlots map[parley.Incarnation]uint32 // the slots of rooms and DM histories, by incarnation
}

// mailbox is the message queue of a user, a room or a DM history. It holds only the positions of
// the messages. Their contents are in a delta or in the checkpoint.
type mailbox struct {
	mailboxMeta
	inline         [3]uint64 // message positions, if there are so few; saves an allocation
	inlineCount    uint8     // how many elements of inline are in use
	spilled        bool      // the positions did not fit inline, so all are in directory.queues
	keyLen         uint8     // length of the folded name
	displayNameLen uint8     // length of the display name; 0 if it equals the folded name
	namesOffset    uint32    // offset of the two names in mailboxBlock.names
	slot           uint32    // index of this mailbox in the directory
	next           uint32    // slot of the next mailbox with the same hash, plus 1; 0 ends the chain
	changeIndex    uint32    // index of this mailbox in the changes of the delta that last changed it
	delta          uint64    // number of the delta that last changed this mailbox
}

// blockMailboxes is the number of mailboxes that are allocated together.
const blockMailboxes = 256

// mailboxBlock is a slab of mailboxes and their names. The garbage collector scans a value only up
// to its last pointer, so the slice must be the first field.
type mailboxBlock struct {
	names     []byte
	unused    int // bytes in names that belong to deleted mailboxes
	mailboxes [blockMailboxes]mailbox
}

func newDirectory() *directory {
	seed := maphash.MakeSeed()
	return &directory{
		index:  make(map[uint32]uint32),
		queues: make(map[uint32]*fifo.Queue[uint64]),
		hash:   func(name string) uint32 { return uint32(maphash.String(seed, name)) },

		historySlots: make(map[parley.Incarnation]uint32),
	}
}

// at returns the mailbox in a slot, and the block that contains it.
func (t *directory) at(slot uint32) (*mailboxBlock, *mailbox) {
	b := t.blocks[slot/blockMailboxes]
	return b, &b.mailboxes[slot%blockMailboxes]
}

// get returns the mailbox with a folded name, or nil. The pointer is valid until the mailbox
// is removed.
func (t *directory) get(name string) *mailbox {
	for next := t.index[t.hash(name)]; next != 0; {
		b, box := t.at(next - 1)
		if string(b.names[box.namesOffset:][:box.keyLen]) == name {
			return box
		}
		next = box.next
	}
	return nil
}

// names returns copies of a mailbox's folded name and display name.
func (t *directory) names(box *mailbox) (name, displayName string) {
	b, _ := t.at(box.slot)
	both := string(b.names[box.namesOffset:][:int(box.keyLen)+int(box.displayNameLen)])
	name = both[:box.keyLen]
	if box.displayNameLen == 0 {
		return name, name
	}
	return name, both[box.keyLen:]
}

// isHistory reports whether a mailbox is a room or a DM history. Unlike a user's mailbox, these
// keep messages after they have been read.
func (t *directory) isHistory(box *mailbox) bool {
	b, _ := t.at(box.slot)
	first := b.names[box.namesOffset]
	return first == '#' || first == dmPrefix[0]
}

// isRoom reports whether a mailbox is that of a room.
func (t *directory) isRoom(box *mailbox) bool {
	b, _ := t.at(box.slot)
	return b.names[box.namesOffset] == '#'
}

// history returns the room or DM history with this incarnation, or nil.
func (t *directory) history(incarnation parley.Incarnation) *mailbox {
	slot, ok := t.historySlots[incarnation]
	if !ok {
		return nil
	}
	_, box := t.at(slot)
	return box
}

// add creates a mailbox. The name must not be in use. The strings are copied.
func (t *directory) add(name, displayName string, meta mailboxMeta) *mailbox {
	var slot uint32
	if n := len(t.free); n > 0 {
		slot, t.free = t.free[n-1], t.free[:n-1]
	} else {
		if t.allocated%blockMailboxes == 0 {
			t.blocks = append(t.blocks, new(mailboxBlock))
		}
		slot = t.allocated
		t.allocated++
	}
	b, box := t.at(slot)
	sum := t.hash(name)
	*box = mailbox{
		mailboxMeta: meta,
		slot:        slot,
		next:        t.index[sum],
		namesOffset: uint32(len(b.names)),
		keyLen:      uint8(len(name)),
	}
	t.index[sum] = slot + 1
	b.names = append(b.names, name...)
	if displayName != name {
		box.displayNameLen = uint8(len(displayName))
		b.names = append(b.names, displayName...)
	}
	if t.isHistory(box) {
		t.historySlots[box.incarnation] = slot
	}
	return box
}

// remove deletes a mailbox from the directory. The mailbox must be empty.
func (t *directory) remove(box *mailbox) {
	name, _ := t.names(box)
	sum := t.hash(name)
	if first := t.index[sum]; first != box.slot+1 {
		_, previous := t.at(first - 1)
		for previous.next != box.slot+1 {
			_, previous = t.at(previous.next - 1)
		}
		previous.next = box.next
	} else if box.next != 0 {
		t.index[sum] = box.next
	} else {
		delete(t.index, sum)
	}
	delete(t.historySlots, box.incarnation)
	t.free = append(t.free, box.slot)
	b, _ := t.at(box.slot)
	b.clear(box)
}

// clear frees the slot of a mailbox. It compacts the block's names once more than half of their
// bytes belong to deleted mailboxes.
func (b *mailboxBlock) clear(box *mailbox) {
	b.unused += int(box.keyLen) + int(box.displayNameLen)
	*box = mailbox{}
	if 2*b.unused <= len(b.names) {
		return
	}
	names := make([]byte, 0, len(b.names)-b.unused)
	for i := range b.mailboxes {
		box := &b.mailboxes[i]
		from := box.namesOffset
		box.namesOffset = uint32(len(names))
		names = append(names, b.names[from:][:int(box.keyLen)+int(box.displayNameLen)]...)
	}
	b.names, b.unused = names, 0
}

// position returns the log position of a mailbox's i-th message, counted from the oldest.
func (t *directory) position(box *mailbox, i int) uint64 {
	if box.spilled {
		return *t.queues[box.slot].At(i)
	}
	return box.inline[i]
}

// countUpTo returns how many messages in a mailbox have a position of at most pos. It ignores the
// bits that distinguish the copies of a direct message.
func (t *directory) countUpTo(box *mailbox, pos uint64) int {
	pos |= copyMask
	return sort.Search(int(box.count()), func(i int) bool { return t.position(box, i) > pos })
}

// has reports whether a mailbox contains the message at exactly this position.
func (t *directory) has(box *mailbox, pos uint64) bool {
	i := t.countUpTo(box, pos) - 1
	return i >= 0 && t.position(box, i) == pos
}

// push appends the position of a new message to a mailbox.
func (t *directory) push(box *mailbox, pos uint64) {
	switch n := int(box.inlineCount); {
	case box.spilled:
		t.queues[box.slot].Push(pos)
	case n < len(box.inline):
		box.inline[n] = pos
		box.inlineCount++
	default:
		positions := append(make([]uint64, 0, 8), box.inline[:]...)
		t.queues[box.slot] = fifo.Of(append(positions, pos))
		box.inlineCount, box.spilled = 0, true
	}
}

// drop removes the positions of a mailbox's n oldest messages.
func (t *directory) drop(box *mailbox, n int) {
	if !box.spilled {
		box.inlineCount = uint8(copy(box.inline[:], box.inline[n:box.inlineCount]))
		return
	}
	q := t.queues[box.slot]
	q.Drop(n)
	if q.Len() > len(box.inline) {
		q.Shrink()
		return
	}
	box.inlineCount, box.spilled = uint8(copy(box.inline[:], q.All())), false
	delete(t.queues, box.slot)
}

// mailboxMeta is the metadata of a mailbox. A mailbox is a FIFO queue, so running totals of what
// was added and removed describe its contents.
//
// added and addedBytes are not stored, because verify recomputes them from the messages. A new
// message therefore does not rewrite the record of its mailbox.
type mailboxMeta struct {
	incarnation  parley.Incarnation // position of the command that created the mailbox; its unique ID
	added        uint64             // messages ever added, which is also the number of the newest one
	removed      uint64             // messages ever removed: acknowledged, or dropped from a history
	addedBytes   uint64             // text bytes of all messages ever added
	removedBytes uint64             // text bytes of all messages ever removed

	// Each kind of mailbox uses one of these log positions, and leaves the others 0. They share
	// one slot in the checkpoint record.
	roomsAckedUpTo uint64 // user's mailbox: the user has acknowledged room messages up to here
	readMarker     uint64 // DM history: its owner has read it up to here
	lastDropped    uint64 // room: the newest message that was dropped from the history
}

// count returns the number of messages in the mailbox.
func (m *mailboxMeta) count() uint64 { return m.added - m.removed }

// space returns how many bytes the messages in the mailbox count against Limits.MailBytes.
func (m *mailboxMeta) space() uint64 { return space(m.count(), m.addedBytes-m.removedBytes) }

// append appends the checkpoint record of a mailbox: four varints and the display name.
func (m *mailboxMeta) append(dst []byte, displayName string) []byte {
	slot := cmp.Or(m.roomsAckedUpTo, m.readMarker, m.lastDropped)
	for _, v := range [...]uint64{uint64(m.incarnation), m.removed, m.removedBytes, slot} {
		dst = binary.AppendUvarint(dst, v)
	}
	return append(dst, displayName...)
}

// readMailbox decodes the checkpoint record of the mailbox with the given folded name. The
// metadata describes an empty mailbox, until the caller adds the messages.
func readMailbox(name string, payload []byte) (m mailboxMeta, displayName []byte, ok bool) {
	var numbers [4]uint64
	for i := range numbers {
		v, size := uvarint(payload)
		if size == 0 {
			return mailboxMeta{}, nil, false
		}
		numbers[i], payload = v, payload[size:]
	}
	m.incarnation = parley.Incarnation(numbers[0])
	m.removed, m.removedBytes = numbers[1], numbers[2]
	m.added, m.addedBytes = m.removed, m.removedBytes
	slot := numbers[3]
	switch {
	case isRoom(name):
		m.lastDropped = slot
	case strings.HasPrefix(name, dmPrefix):
		m.readMarker = slot
	default:
		m.roomsAckedUpTo = slot
	}
	return m, payload, m.incarnation > 0
}

// addMailbox creates the mailbox of a user, a room or a DM history. The strings are copied.
func (st *state) addMailbox(name, displayName string, inc parley.Incarnation) *mailbox {
	box := st.directory.add(name, displayName, mailboxMeta{incarnation: inc})
	c := st.active.change(st.directory, box)
	st.recordNameChange(c)
	st.mailboxes++
	return box
}

// removeMailbox deletes a mailbox and its messages.
func (st *state) removeMailbox(box *mailbox) {
	st.removeMessages(box, int(box.count()), box.addedBytes)
	c := st.active.change(st.directory, box)
	c.deleted = true
	st.recordNameChange(c)
	st.dropLogin(c.name)
	st.recent.forget(c.name)
	st.recentUrgent.forget(c.name)
	st.directory.remove(box)
	st.mailboxes--
}

// recordNameChange records that a user or a room was created or deleted, so that listings reflect
// it before the next checkpoint. DM histories are never listed.
func (st *state) recordNameChange(c *change) {
	if c.name < afterDMNames {
		return
	}
	st.active.names = append(st.active.names, nameChange{name: c.name, displayName: c.displayName, deleted: c.deleted})
	st.active.bytes += costName
}

// ackCmd deletes the messages that a user has received from the user's mailbox.
type ackCmd struct{ parley.Ack }

func (c *ackCmd) check(actor) reply { return foldUserName(&c.User) }

func (c *ackCmd) apply(st *state, from origin) reply {
	box := st.directory.get(c.User)
	if box == nil {
		return reply{code: parley.CodeNoSuchUser}
	}
	if n := st.directory.countUpTo(box, uint64(c.UpTo)); n > 0 {
		st.removeOldest(box, n)
	}
	if upTo := min(uint64(c.UpTo), from.pos); c.Rooms && upTo > box.roomsAckedUpTo {
		box.roomsAckedUpTo = upTo
		st.active.change(st.directory, box)
	}
	return reply{}
}

func (c *ackCmd) append(dst []byte) []byte {
	dst = appendString(dst, c.User)
	dst = binary.AppendUvarint(dst, uint64(c.UpTo))
	return appendBool(dst, c.Rooms)
}

func (c *ackCmd) read(r *reader) {
	c.Ack = parley.Ack{User: readName(r), UpTo: parley.MessageID(r.uvarint()), Rooms: r.bool()}
}
