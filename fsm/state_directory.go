package fsm

import (
	"hash/maphash"
	"sort"
)

// directory has all mailboxes in memory. There can be millions of them, and the garbage
// collector would follow each pointer in every cycle. So mailboxes have no pointers: they
// refer to each other and to their names by numbers. See ADR 61.
type directory struct {
	blocks    []*mailboxBlock
	allocated uint32            // mailboxes in all blocks, in use or free
	free      []uint32          // numbers of mailboxes that are free
	index     map[uint32]uint32 // by the hash of the folded name: number of the first mailbox, plus 1
	queues    map[uint32]*queue[uint64]
	hash      func(name string) uint32
}

// mailbox is the mailbox of a user, a room or a talk, with the positions of its messages.
type mailbox struct {
	mailboxMeta
	inline                 [3]uint64 // positions of up to 3 unread messages
	inlineCount            uint8     // how many elements of inline are in use
	spilled                bool      // the positions did not fit inline, so all are in directory.queues
	keyLen, displayNameLen uint8     // lengths of the folded and the shown name; shown is 0 if they are equal
	namesOffset            uint32    // where the names begin in the block
	slot                   uint32    // of this mailbox
	next                   uint32    // number of the next mailbox with the same hash, plus 1; 0: none
	changeIndex            uint32    // of its change in the delta below
	delta                  uint64    // number of the last delta that has a change of this mailbox
}

const blockMailboxes = 256

// mailboxBlock is memory for mailboxes and their names. The garbage collector reads a
// value up to its last pointer only, so the slice comes first.
type mailboxBlock struct {
	names     []byte
	unused    int // bytes in names that belong to deleted mailboxes
	mailboxes [blockMailboxes]mailbox
}

func newDirectory() *directory {
	seed := maphash.MakeSeed()
	return &directory{
		index: make(map[uint32]uint32), queues: make(map[uint32]*queue[uint64]),
		hash: func(name string) uint32 { return uint32(maphash.String(seed, name)) },
	}
}

func (t *directory) at(number uint32) (*mailboxBlock, *mailbox) {
	b := t.blocks[number/blockMailboxes]
	return b, &b.mailboxes[number%blockMailboxes]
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

// names returns copies of the folded and the shown name.
func (t *directory) names(box *mailbox) (name, displayName string) {
	b, _ := t.at(box.slot)
	both := string(b.names[box.namesOffset:][:int(box.keyLen)+int(box.displayNameLen)])
	if name = both[:box.keyLen]; box.displayNameLen == 0 {
		return name, name
	}
	return name, both[box.keyLen:]
}

// isHistory returns whether a mailbox is that of a room or a talk, which keep what was read.
func (t *directory) isHistory(box *mailbox) bool {
	b, _ := t.at(box.slot)
	first := b.names[box.namesOffset]
	return first == '#' || first == ' '
}

// add adds a mailbox. There must be none with that name. The strings are copied.
func (t *directory) add(name, displayName string, n mailboxMeta) *mailbox {
	var number uint32
	if n := len(t.free); n > 0 {
		number, t.free = t.free[n-1], t.free[:n-1]
	} else {
		if t.allocated%blockMailboxes == 0 {
			t.blocks = append(t.blocks, new(mailboxBlock))
		}
		number = t.allocated
		t.allocated++
	}
	b, box := t.at(number)
	sum := t.hash(name)
	*box = mailbox{mailboxMeta: n, slot: number, next: t.index[sum], namesOffset: uint32(len(b.names)), keyLen: uint8(len(name))}
	t.index[sum] = number + 1
	b.names = append(b.names, name...)
	if displayName != name {
		box.displayNameLen = uint8(len(displayName))
		b.names = append(b.names, displayName...)
	}
	return box
}

// remove removes a mailbox that has no mail.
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
	t.free = append(t.free, box.slot)
	b, _ := t.at(box.slot)
	b.clear(box)
}

// clear frees a mailbox. When half of the names belong to deleted ones, the others are
// copied to a new slice.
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

// position returns the position of the i-th unread message.
func (t *directory) position(box *mailbox, i int) uint64 {
	if box.spilled {
		return *t.queues[box.slot].at(i)
	}
	return box.inline[i]
}

// countUpTo returns how many unread messages have a position up to pos. All copies of a message
// count as one position.
func (t *directory) countUpTo(box *mailbox, pos uint64) int {
	pos |= copyMask
	return sort.Search(int(box.count()), func(i int) bool { return t.position(box, i) > pos })
}

// has returns whether a mailbox has a message at a position.
func (t *directory) has(box *mailbox, pos uint64) bool {
	i := t.countUpTo(box, pos) - 1
	return i >= 0 && t.position(box, i) == pos
}

// push adds the position of a new message.
func (t *directory) push(box *mailbox, pos uint64) {
	switch n := int(box.inlineCount); {
	case box.spilled:
		t.queues[box.slot].push(pos)
	case n < len(box.inline):
		box.inline[n] = pos
		box.inlineCount++
	default:
		positions := append(make([]uint64, 0, 8), box.inline[:]...)
		t.queues[box.slot] = &queue[uint64]{buf: append(positions, pos)}
		box.inlineCount, box.spilled = 0, true
	}
}

// drop removes the first n positions.
func (t *directory) drop(box *mailbox, n int) {
	if !box.spilled {
		box.inlineCount = uint8(copy(box.inline[:], box.inline[n:box.inlineCount]))
		return
	}
	q := t.queues[box.slot]
	q.drop(n)
	switch left := q.len(); {
	case left <= len(box.inline):
		box.inlineCount, box.spilled = uint8(left), false
		for i := range left {
			box.inline[i] = *q.at(i)
		}
		delete(t.queues, box.slot)
	case left < cap(q.buf)/8:
		*q = q.clone() // frees most of the memory
	}
}
