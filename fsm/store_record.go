package fsm

import (
	"cmp"
	"encoding/binary"
	"hash/crc32"
	"strings"

	"github.com/parley-chat/parley"
)

// bucket is a bucket of the checkpoint file. Each value begins with a CRC32C of the bucket's
// name, the key and the rest of the value. It is checked before a value is shown or applied.
type bucket struct {
	name []byte
	seed uint32 // checksum of the name
}

func newBucket(name string) bucket {
	return bucket{[]byte(name), crc32.Checksum([]byte(name), castagnoli)}
}

// The buckets and their keys.
var (
	bucketRecords   = newBucket("accounts")                                                                         // loginKey, inviteKey, roomKey, memberKey, profileKey and keyNotifications
	bucketMail      = newBucket("mail")                                                                             // mailKey
	bucketMeta      = newBucket("meta")                                                                             // see below
	bucketNodes     = newBucket("nodes")                                                                            // node ID
	bucketSessions  = newBucket("sessions")                                                                         // SessionID
	bucketMailboxes = newBucket("users")                                                                            // folded name
	buckets         = []bucket{bucketRecords, bucketMail, bucketMeta, bucketNodes, bucketSessions, bucketMailboxes} // sorted
)

// The keys of bucket meta.
var (
	keyFormat = []byte("format") // version of the state, and of all records; stays the first key
	keyLimits = []byte("limits") // Limits
	keyRaft   = []byte("raft")   // raftMeta
	keyState  = []byte("state")  // counts
	keyPolicy = []byte("policy") // policyMeta
)

// seal writes the checksum to the first four bytes of value.
func (b bucket) seal(key, value []byte) []byte {
	binary.BigEndian.PutUint32(value, b.sum(key, value[4:]))
	return value
}

// open checks a value and returns it without the checksum.
func (b bucket) open(key, value []byte) ([]byte, error) {
	if len(value) < 4 || binary.BigEndian.Uint32(value) != b.sum(key, value[4:]) {
		return nil, damaged("bucket %s, key %x: the checksum does not match", b.name, key)
	}
	return value[4:], nil
}

// checksum returns the checksum of a sealed value, or 0 if there is no value.
func checksum(value []byte) uint32 {
	if value == nil {
		return 0
	}
	return binary.BigEndian.Uint32(value)
}

func (b bucket) sum(key, payload []byte) uint32 {
	return crc32.Update(crc32.Update(b.seed, castagnoli, key), castagnoli, payload)
}

// malformed returns the error for a value that has the right checksum but cannot be
// decoded.
func (b bucket) malformed(key []byte) error {
	return damaged("bucket %s, key %x: the value is malformed", b.name, key)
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
	switch slot := numbers[3]; {
	case isRoom(name):
		m.lastDropped = slot
	case strings.HasPrefix(name, dmPrefix):
		m.readMarker = slot
	default:
		m.roomsAckedUpTo = slot
	}
	return m, payload, m.incarnation > 0
}

// mailKey appends the key of a message, which is its position in the log. So a checkpoint
// appends new messages to the end of the bucket, whoever gets them.
func mailKey(dst []byte, pos uint64) []byte { return binary.BigEndian.AppendUint64(dst, pos) }

// appendNode appends a node without its ID.
func appendNode(dst []byte, n parley.Node) []byte {
	for _, text := range [...]string{n.Server, n.Client, n.Peer, n.BinaryVersion} {
		dst = appendString(dst, text)
	}
	return binary.AppendUvarint(binary.AppendUvarint(dst, n.MaxVersion), uint64(stampOf(n.Barred)))
}

func readNode(id string, r *reader) parley.Node {
	return parley.Node{
		ID: id, Server: r.string(maxNodeText), Client: r.string(maxNodeText), Peer: r.string(maxNodeText),
		BinaryVersion: r.string(maxNodeText), MaxVersion: r.uvarint(), Barred: timeOf(int64(r.uvarint())),
	}
}

func appendLimits(dst []byte, l Limits) []byte {
	for _, v := range [...]uint64{l.BodyBytes, l.MailboxMessages, l.MailboxBytes, l.MailBytes, l.DMHistory, l.Users, l.SessionBytes} {
		dst = binary.AppendUvarint(dst, v)
	}
	return appendBool(dst, l.DiskFull)
}

func readLimits(r *reader) Limits {
	return Limits{
		BodyBytes: r.uvarint(), MailboxMessages: r.uvarint(), MailboxBytes: r.uvarint(), MailBytes: r.uvarint(),
		DMHistory: r.uvarint(), Users: r.uvarint(), SessionBytes: r.uvarint(),
		DiskFull: r.bool(),
	}
}

// raftMeta is what Raft must know about the state.
type raftMeta struct {
	index, term uint64 // of the last entry that was applied
	confIndex   uint64 // index of the latest configuration
	conf        string // the configuration, in Raft's encoding
}

func (m *raftMeta) append(dst []byte) []byte {
	dst = binary.AppendUvarint(dst, m.index)
	dst = binary.AppendUvarint(dst, m.term)
	dst = binary.AppendUvarint(dst, m.confIndex)
	return append(dst, m.conf...)
}

func readRaftMeta(payload []byte) (m raftMeta, ok bool) {
	r := reader{s: string(payload)}
	m.index, m.term, m.confIndex = r.uvarint(), r.uvarint(), r.uvarint()
	m.conf = r.bytes(uint64(len(r.s)))
	return m, !r.bad
}

// counts are the time of the state, its generation, the floors of the sessions, and the numbers
// of records. With the numbers, verify finds that a record is missing.
type counts struct {
	now       int64 // latest time stamp of an entry, ns since 1970
	mailboxes uint64
	sessions  uint64
	nodes     uint64
	messages  uint64 // messages in all mailboxes
	textBytes uint64 // bytes of their texts

	sessionFloors [numClasses]uint64 // see applyInSession

	generation uint64 // see FSM.Generation
}

func (c *counts) append(dst []byte) []byte {
	dst = binary.BigEndian.AppendUint64(dst, uint64(c.now))
	for _, v := range [...]uint64{c.mailboxes, c.sessions, c.nodes, c.messages, c.textBytes} {
		dst = binary.AppendUvarint(dst, v)
	}
	for _, v := range c.sessionFloors {
		dst = binary.AppendUvarint(dst, v)
	}
	return binary.AppendUvarint(dst, c.generation)
}

func readCounts(payload []byte) (c counts, ok bool) {
	r := reader{s: string(payload)}
	c.now = r.int64()
	c.mailboxes, c.sessions, c.nodes, c.messages, c.textBytes = r.uvarint(), r.uvarint(), r.uvarint(), r.uvarint(), r.uvarint()
	for i := range c.sessionFloors {
		c.sessionFloors[i] = r.uvarint()
	}
	c.generation = r.uvarint()
	return c, r.done()
}
