package fsm

import (
	"encoding/binary"
	"hash/crc32"
)

// bucket describes a bbolt bucket of the checkpoint file. Each value begins with a CRC32C over the
// bucket's name, the key and the payload, which is verified before the payload is used.
type bucket struct {
	name []byte
	seed uint32 // CRC of the bucket's name, with which the checksum of each value starts
}

// checksumLen is the size of the CRC32C in front of each value in the checkpoint.
const checksumLen = 4

func newBucket(name string) bucket {
	return bucket{[]byte(name), crc32.Checksum([]byte(name), castagnoli)}
}

// The buckets of the checkpoint file.
var (
	bucketRecords   = newBucket("accounts") // records of several types, told apart by a key prefix
	bucketMail      = newBucket("mail")     // the messages of all mailboxes, keyed by position
	bucketMeta      = newBucket("meta")     // one record each for the version, limits and other metadata
	bucketNodes     = newBucket("nodes")    // the cluster's nodes, keyed by node ID
	bucketSessions  = newBucket("sessions") // client sessions, keyed by session ID
	bucketMailboxes = newBucket("users")    // the metadata of each mailbox, keyed by folded name
)

// buckets lists all buckets of the checkpoint file, sorted by name.
var buckets = []bucket{bucketRecords, bucketMail, bucketMeta, bucketNodes, bucketSessions, bucketMailboxes}

// The one-byte key prefixes in bucketRecords. keyNotifications is one more, and keyCertificates
// and keySSO are whole keys.
const (
	prefixAlert       = "a"
	prefixDetached    = "d"
	prefixFile        = "f"
	prefixInvite      = "i"
	prefixSSOIdentity = "l"
	prefixMember      = "m"
	prefixProfile     = "p"
	prefixRoom        = "r"
	prefixLogin       = "u"
	prefixWrites      = "v"
	prefixReset       = "w"
)

// The keys in bucketMeta.
var (
	keyFormat = []byte("format") // format version of the state; must sort first, to be read first
	keyJoin   = []byte("join")   // its value is the encoded joinMeta
	keyLimits = []byte("limits") // its value is the encoded Limits
	keyRaft   = []byte("raft")   // its value is the encoded raftMeta
	keyState  = []byte("state")  // its value is the encoded counts
	keyPolicy = []byte("policy") // its value is the encoded policyMeta
)

// numMetaKeys is the number of keys that bucketMeta must have.
const numMetaKeys = 6

// seal computes the checksum of a value, and writes it into the value's first four bytes.
func (b bucket) seal(key, value []byte) []byte {
	binary.BigEndian.PutUint32(value, b.sum(key, value[checksumLen:]))
	return value
}

// open verifies the checksum of a value, and returns the payload that follows it.
func (b bucket) open(key, value []byte) ([]byte, error) {
	if len(value) < checksumLen || binary.BigEndian.Uint32(value) != b.sum(key, value[checksumLen:]) {
		return nil, damaged("bucket %s, key %x: the checksum does not match", b.name, key)
	}
	return value[checksumLen:], nil
}

// checksum returns the checksum stored in a value, or 0 if the value is nil.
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

// mailKey appends the key of a message in bucketMail, which is its big-endian position. New
// messages therefore go to the end of the bucket, whichever mailbox they are for.
func mailKey(dst []byte, pos uint64) []byte { return binary.BigEndian.AppendUint64(dst, pos) }

func appendLimits(dst []byte, l Limits) []byte {
	numbers := [...]uint64{
		l.BodyBytes, l.MailboxMessages, l.MailboxBytes, l.MailBytes, l.DMHistory, l.Users, l.SessionBytes,
	}
	for _, v := range numbers {
		dst = binary.AppendUvarint(dst, v)
	}
	return appendBool(dst, l.DiskFull)
}

func readLimits(r *reader) Limits {
	return Limits{
		BodyBytes:       r.uvarint(),
		MailboxMessages: r.uvarint(),
		MailboxBytes:    r.uvarint(),
		MailBytes:       r.uvarint(),
		DMHistory:       r.uvarint(),
		Users:           r.uvarint(),
		SessionBytes:    r.uvarint(),
		DiskFull:        r.bool(),
	}
}

// raftMeta is the metadata that Raft needs in order to use the state as a snapshot.
type raftMeta struct {
	index, term uint64 // index and term of the last applied entry
	confIndex   uint64 // log index of the latest Raft configuration
	conf        string // the latest Raft configuration, in Raft's own encoding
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

// counts is the checkpoint's record of global numbers: the clock, the generation, the session
// floors, and how many records of each kind exist. The latter let verify detect a missing record.
type counts struct {
	now       int64 // the state's clock: the latest timestamp of an entry, in Unix nanoseconds
	mailboxes uint64
	sessions  uint64
	nodes     uint64
	messages  uint64 // number of messages in all mailboxes
	textBytes uint64 // total size of the texts of all messages

	// sessionFloors has, for each class, the highest creation index of any evicted session.
	// Sessions that are not newer can no longer be opened.
	sessionFloors [numClasses]uint64

	generation uint64 // log index of the last restore or recovery; 0 if there was none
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
	c.mailboxes = r.uvarint()
	c.sessions = r.uvarint()
	c.nodes = r.uvarint()
	c.messages = r.uvarint()
	c.textBytes = r.uvarint()
	for i := range c.sessionFloors {
		c.sessionFloors[i] = r.uvarint()
	}
	c.generation = r.uvarint()
	return c, r.done()
}
