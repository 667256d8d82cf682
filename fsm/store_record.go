package fsm

import (
	"encoding/binary"

	"github.com/parley-chat/parley/api/parley"
)

// The key prefixes and the whole keys in checkpoint.Records. Each has a row in recordTypes.
const (
	prefixAlertTable  = "ah" // sorts before the two records that belong to a table
	prefixAlertReach  = "ar"
	prefixAlertSeries = "as"
	prefixDetached    = "d"
	prefixFile        = "f"
	prefixInvite      = "i"
	prefixSSOIdentity = "l"
	prefixMember      = "m"
	prefixDelivery    = "nn" // followed by the key of a pending delivery
	prefixUrgent      = "nu" // followed by the ID of an urgent message, and perhaps by a user whom it has reached
	prefixProfile     = "p"
	prefixRoom        = "r"
	prefixLogin       = "u"
	prefixWrites      = "v"
	prefixReset       = "w"

	prefixAnnouncement = "na" // followed by the user, the device and the kind

	keyAlertClock   = "ac"
	keyPushKey      = "nk"
	keyNotifiedUpTo = "np"
	keySSO          = "sso"
	keyTicketKey    = "ticket"
	keyCertificates = "tls"
)

// The keys in checkpoint.Meta. Every checkpoint writes all of them.
const (
	keyFormat = "format" // format version of the state; must sort first, to be read first
	keyJoin   = "join"   // its value is the encoded joinMeta
	keyLimits = "limits" // its value is the encoded Limits
	keyRaft   = "raft"   // its value is the encoded raftMeta
	keyState  = "state"  // its value is the encoded counts
	keyPolicy = "policy" // its value is the encoded parley.Policy
)

// numMetaKeys is the number of keys that checkpoint.Meta must have.
const numMetaKeys = 6

// mailKey appends the key of a message in checkpoint.Mail, which is its big-endian position. New
// messages therefore go to the end of the bucket, whichever mailbox they are for.
func mailKey(dst []byte, pos uint64) []byte { return binary.BigEndian.AppendUint64(dst, pos) }

// metadata is the part of the state that every checkpoint writes to checkpoint.Meta, whether or not it
// has changed.
type metadata struct {
	raftMeta
	joinMeta
	counts
	policy parley.Policy // as it was set, without defaults filled in
	limits Limits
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
	accounts  uint64 // number of users who have a password or are disabled
	invites   uint64 // number of stored invitations

	// sessionFloors has, for each class, the highest creation index of any evicted session.
	// Sessions that are not newer can no longer be opened.
	sessionFloors [numClasses]uint64

	generation uint64 // log index of the last restore or recovery; 0 if there was none
}

func (c *counts) append(dst []byte) []byte {
	dst = binary.BigEndian.AppendUint64(dst, uint64(c.now))
	for _, v := range [...]uint64{c.mailboxes, c.sessions, c.nodes, c.messages, c.textBytes, c.accounts, c.invites} {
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
	c.accounts = r.uvarint()
	c.invites = r.uvarint()
	for i := range c.sessionFloors {
		c.sessionFloors[i] = r.uvarint()
	}
	c.generation = r.uvarint()
	return c, r.done()
}
