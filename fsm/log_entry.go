package fsm

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"math"
	"time"

	"github.com/parley-chat/parley/api/parley"
)

// A log entry is a header followed by the encoded commands:
//
//	version u8 | CRC-32C u32 | timestamp i64, in Unix nanoseconds | number of commands u16 | commands
//
// The numbers in the header are big-endian, and the CRC covers all other bytes of the entry. The
// version is that of the state when the leader built the entry. Future formats must keep the version
// and the CRC in place, so that an older binary can tell a newer entry from a corrupt one.
const (
	entryChecksumOffset = 1
	entryTimeOffset     = 5
	entryCountOffset    = 13
	entryHeader         = 15 // size of the header, in bytes
)

// maxText is the maximum size of a message's body in a log entry, in bytes. It is the upper bound
// for the configurable Limits.BodyBytes.
const maxText = 1 << 20

// maxAttr is the maximum size of a message's attributes in a log entry, in bytes. The limit for
// clients is lower, which leaves space for the attributes that the cluster adds.
const maxAttr = 1<<16 - 1

// MaxOps is the maximum number of commands in a log entry.
const MaxOps = entryPositions / 2

// ErrEntry is wrapped by every error about a corrupt log entry.
var ErrEntry = errors.New("log entry is damaged")

// Batch encodes commands into one log entry. The zero value is an empty batch. It is not safe for
// concurrent use.
type Batch struct {
	// Version is the version of the state for which the entry is encoded; see [FSM.Version]. Zero
	// means the version of a newly created cluster.
	Version uint64

	buf []byte // the entry so far: space for the header, then the encoded commands
	n   int    // number of commands in the entry
}

// Add validates a client's request and appends its command to the batch.
//
// Some requests can be refused without the state, such as one with an invalid name. Add then returns
// the refusal with answered set, and appends nothing. If the request is part of a session, Add
// appends the refusal in place of the command instead, because it must use up the sequence number,
// and a retry must get the same answer.
func (b *Batch) Add(r parley.Request) (answer parley.Result, answered bool) {
	return b.AddWithFile(r, nil)
}

// AddWithFile is like Add, for a message that may have a file attached. file describes the upload,
// or is nil if the leader has not found it on a majority of the voters.
func (b *Batch) AddWithFile(r parley.Request, file *ReplicatedFile) (answer parley.Result, answered bool) {
	if b.n == MaxOps {
		return parley.Result{Code: parley.CodeOverloaded, Detail: "the entry is full"}, true
	}
	inSession := r.Session != parley.SessionID{}
	if inSession != (r.Seq > 0) || inSession && r.Answered >= r.Seq {
		return refusedBadSessionNumbers.result(), true
	}
	o := op{sessionNumbers: sessionNumbers{r.Session, r.Seq, r.Answered}}
	rep := b.addRequest(&o, r, file)
	if rep.refused() && rep.code.IsAnswer() && inSession {
		o.command = &refusalCmd{rep.code, rep.reason}
		rep = b.add(&o)
	}
	return rep.result(), rep.refused()
}

// addRequest validates the actor and the command of a request, and appends them to the entry. If it
// returns a refusal, it has appended nothing.
func (b *Batch) addRequest(o *op, r parley.Request, file *ReplicatedFile) (rep reply) {
	o.as, rep = checkActor(r.As)
	if rep.refused() {
		return rep
	}
	if post := postOf(r.Command, &o.as); post != nil {
		c := &postCmd{*post, file}
		if rep := c.check(o.as); rep.refused() {
			return rep
		}
		o.command = c
		return b.add(o)
	}
	if send, ok := r.Command.(parley.Send); ok {
		checked, rep := checkSend(send, r.As, file)
		if !rep.refused() {
			b.buf = checked.append(o.appendHeader(b.entry(), kindSend, file))
			b.n++
		}
		return rep
	}
	o.command, rep = checkRequest(r.Command, o.as)
	if rep.refused() {
		return rep
	}
	return b.add(o)
}

// add appends any command other than a message. It refuses a command that would not decode to the
// same value, because an entry that cannot be decoded would stop every node.
func (b *Batch) add(o *op) reply {
	buf, err := o.appendCommand(b.entry())
	if err != nil {
		return refusedNotEncodable
	}
	b.buf = buf
	b.n++
	return reply{}
}

// addLeaderCommand appends a command that comes from the leader and not from a client. If it cannot
// be encoded, a refusal is appended in its place, which the caller gets as the command's result.
func (b *Batch) addLeaderCommand(c command) {
	if rep := b.add(&op{command: c}); rep.refused() {
		b.add(&op{command: &refusalCmd{rep.code, rep.reason}})
	}
}

// entry returns the bytes of the log entry so far, beginning with the space reserved for its header.
func (b *Batch) entry() []byte {
	if len(b.buf) == 0 {
		b.buf = append(b.buf, make([]byte, entryHeader)...)
	}
	return b.buf
}

// Len returns the number of commands in the batch. Once it reaches MaxOps, Add refuses further
// requests with CodeOverloaded.
func (b *Batch) Len() int { return b.n }

// Size returns the size of the encoded log entry, in bytes.
func (b *Batch) Size() int { return max(len(b.buf), entryHeader) }

// Encode fills in the header with the given timestamp, and returns the finished log entry. The bytes
// are valid only until the batch is modified. An empty batch gives a valid entry, too.
func (b *Batch) Encode(stamp time.Time) []byte {
	b.buf = b.entry()
	b.buf[0] = byte(max(b.Version, firstVersion))
	binary.BigEndian.PutUint64(b.buf[entryTimeOffset:], uint64(stamp.UnixNano()))
	binary.BigEndian.PutUint16(b.buf[entryCountOffset:], uint16(b.n))
	binary.BigEndian.PutUint32(b.buf[entryChecksumOffset:], entryChecksum(b.buf))
	return b.buf
}

// Reset empties the batch, but keeps its buffer for the next entry.
func (b *Batch) Reset() { b.buf, b.n = b.buf[:0], 0 }

// entryChecksum returns the CRC-32C of a log entry, leaving out the bytes that store the CRC.
func entryChecksum(entry []byte) uint32 {
	sum := crc32.Checksum(entry[:entryChecksumOffset], castagnoli)
	return crc32.Update(sum, castagnoli, entry[entryTimeOffset:])
}

// checkEntry returns an error if a log entry is truncated, fails its CRC, or needs a newer binary.
func checkEntry(entry []byte) error {
	switch {
	case len(entry) < entryHeader:
		return fmt.Errorf("%w: %d bytes", ErrEntry, len(entry))
	case binary.BigEndian.Uint32(entry[entryChecksumOffset:]) != entryChecksum(entry):
		return fmt.Errorf("%w: checksum does not match", ErrEntry)
	case entry[0] > Version:
		return TooOld(uint64(entry[0]))
	}
	return nil
}

// decodeEntry decodes the log entry with this Raft index. It returns the entry's timestamp, and ops
// with the entry's commands appended. After an error, ops has the commands decoded until then. To
// save allocations, the strings of all messages share one copy of the entry.
func decodeEntry(entry []byte, index uint64, ops []op) (stamp int64, _ []op, err error) {
	if err := checkEntry(entry); err != nil {
		return 0, ops, err
	}
	stamp = int64(binary.BigEndian.Uint64(entry[entryTimeOffset:]))
	n := int(binary.BigEndian.Uint16(entry[entryCountOffset:]))
	r := reader{s: string(entry[entryHeader:])}
	for i := range n {
		ops = append(ops, op{origin: origin{pos: position(index, i)}})
		if err := ops[len(ops)-1].read(&r); err != nil {
			return stamp, ops[:len(ops)-1], fmt.Errorf("command %d: %w", i, err)
		}
	}
	if !r.done() {
		return stamp, ops, fmt.Errorf("%w: %d bytes after the last command", ErrEntry, len(r.s))
	}
	return stamp, ops, nil
}

// clampUint32 converts a non-negative size to a uint32, saturating instead of overflowing.
func clampUint32(n int) uint32 { return uint32(min(n, math.MaxUint32)) }
