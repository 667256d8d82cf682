package fsm

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"time"

	"github.com/parley-chat/parley"
)

// An entry is
//
//	version u8 | crc32c u32 | time stamp i64, ns since 1970 | number of commands u16 | commands
//
// All numbers are big-endian. The checksum covers everything else. Only this package reads
// and writes entries. The version is that of the state when the leader made the entry. The
// version and the checksum stay where they are in all versions.
const entryHeader = 15

// maxText is the maximum length of a message in an entry, in bytes. Limits.BodyBytes is
// not greater.
const maxText = 1 << 20

const maxAttr = 1<<16 - 1 // bytes of a message's attributes; clients can send fewer

// MaxOps is the maximum number of commands in an entry.
const MaxOps = 1<<14 - 1

// ErrEntry is in the chain of every error about an entry that is not what a
// leader wrote.
var ErrEntry = errors.New("log entry is damaged")

// Batch collects the commands of one log entry. Reset keeps the memory for the next entry.
// Methods must not be called concurrently.
type Batch struct {
	// Version is the version of the state, see [FSM.Version]. Default: that of a new state.
	Version uint64

	buf []byte // header and commands
	n   int
}

// Add appends a client's command, unless the answer is known without the state.
//
// That is the case for some refusals, such as that of an invalid name. Add then returns the answer
// and appends nothing. In a session, it appends the refusal in place of the command instead,
// because the refusal must use up the sequence number, and a retry must get it again.
func (b *Batch) Add(r parley.Request) (answer parley.Result, answered bool) {
	return b.AddWithFile(r, nil)
}

// AddWithFile is like Add, for a message that may name an upload. file is that upload, or nil if
// the leader has not found it on a majority of the voters.
func (b *Batch) AddWithFile(r parley.Request, file *ReplicatedFile) (answer parley.Result, answered bool) {
	if b.n == MaxOps {
		return parley.Result{Code: parley.CodeOverloaded, Detail: "the entry is full"}, true
	}
	if (r.Session == parley.SessionID{}) != (r.Seq == 0) || (r.Seq > 0 && r.Answered >= r.Seq) {
		return reply{code: parley.CodeBadRequest, reason: reasonNumbers}.result(), true
	}
	o := op{sessionNumbers: sessionNumbers{r.Session, r.Seq, r.Answered}}
	rep := b.addRequest(&o, r, file)
	if rep.refused() && rep.code.IsAnswer() && r.Seq > 0 {
		o.command = &refusalCmd{rep.code, rep.reason}
		rep = b.add(&o)
	}
	return rep.result(), rep.refused()
}

// addRequest checks the actor and the command of a request, and appends them unless it returns a refusal.
func (b *Batch) addRequest(o *op, r parley.Request, file *ReplicatedFile) (rep reply) {
	o.as, rep = checkActor(r.As)
	if rep.refused() {
		return rep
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

// add appends an op that is no Send. It refuses one that would not be decoded as it is.
func (b *Batch) add(o *op) reply {
	buf, err := o.appendCommand(b.entry())
	if err != nil {
		return reply{code: parley.CodeBadRequest, reason: reasonNotEncodable}
	}
	b.buf = buf
	b.n++
	return reply{}
}

// addLeaderCommand appends a command of the leader itself. If that fails, it appends the refusal,
// so that the caller gets it as the command's result.
func (b *Batch) addLeaderCommand(c command) {
	if rep := b.add(&op{command: c}); rep.refused() {
		b.add(&op{command: &refusalCmd{rep.code, rep.reason}})
	}
}

// entry returns the bytes of the entry so far. They begin with space for the header.
func (b *Batch) entry() []byte {
	if len(b.buf) == 0 {
		b.buf = append(b.buf, make([]byte, entryHeader)...)
	}
	return b.buf
}

// Len returns the number of commands. At MaxOps, Add returns CodeOverloaded.
func (b *Batch) Len() int { return b.n }

// Size returns the length of the entry in bytes.
func (b *Batch) Size() int { return max(len(b.buf), entryHeader) }

// Encode returns the entry with a time stamp. The bytes are valid until the next call of a
// method. A batch without commands gives a valid entry.
func (b *Batch) Encode(stamp time.Time) []byte {
	b.buf = b.entry()
	b.buf[0] = byte(max(b.Version, firstVersion))
	binary.BigEndian.PutUint64(b.buf[5:], uint64(stamp.UnixNano()))
	binary.BigEndian.PutUint16(b.buf[13:], uint16(b.n))
	binary.BigEndian.PutUint32(b.buf[1:], entryChecksum(b.buf))
	return b.buf
}

// Reset empties the batch.
func (b *Batch) Reset() { b.buf, b.n = b.buf[:0], 0 }

func entryChecksum(entry []byte) uint32 {
	return crc32.Update(crc32.Checksum(entry[:1], castagnoli), castagnoli, entry[5:])
}

// checkEntry checks the checksum and the version of an entry.
func checkEntry(entry []byte) error {
	switch {
	case len(entry) < entryHeader:
		return fmt.Errorf("%w: %d bytes", ErrEntry, len(entry))
	case binary.BigEndian.Uint32(entry[1:]) != entryChecksum(entry):
		return fmt.Errorf("%w: checksum does not match", ErrEntry)
	case entry[0] > Version:
		return TooOld(uint64(entry[0]))
	}
	return nil
}

// decodeEntry appends the commands of an entry to ops, up to the first that it cannot decode. The
// texts of all messages share one copy of the entry.
func decodeEntry(entry []byte, index uint64, ops []op) (stamp int64, _ []op, err error) {
	if err := checkEntry(entry); err != nil {
		return 0, ops, err
	}
	stamp = int64(binary.BigEndian.Uint64(entry[5:]))
	n := int(binary.BigEndian.Uint16(entry[13:]))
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

// clampUint32 returns n as the size of a reply.
func clampUint32(n int) uint32 { return uint32(min(n, 1<<32-1)) }
