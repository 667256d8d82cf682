package fsm

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"strings"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/codec"
)

// A command in an entry is
//
//	[kindActor, actor] [kindFile, file] kind | 0, or 1, session ID, seq, answered | fields
//
// The fields are CBOR after their length. Send and Ack are the exception: every message needs them,
// so they have a faster encoding of their own.

// op is one decoded command of an entry, with its actor and its place in a session.
type op struct {
	origin
	sessionNumbers
	command command // nil for a Send
	send    sendCmd // stored inline, which saves each node an allocation for each message
}

// origin tells a command who has made it, and where it stands in the log.
type origin struct {
	as  actor
	pos uint64 // the command's log position, as returned by position
}

// index returns the log index of the command's entry.
func (o origin) index() uint64 { return o.pos >> 16 }

// sessionNumbers are the fields of a [parley.Request] by which the state recognises a retry.
type sessionNumbers struct {
	session  parley.SessionID // zero for a command without a session
	seq      uint64
	answered uint64
}

// position returns the log position of the nth command of an entry. Positions increase from command
// to command and are never 0, so they serve as incarnations and message IDs without a counter. The
// two lowest bits are free to tell the copies of a direct message apart.
func position(index uint64, n int) uint64 { return index<<16 | uint64(n)<<2 }

// appendHeader appends all that precedes the fields of a command. Only a Send can have a file.
func (o *op) appendHeader(dst []byte, kind opKind, file *ReplicatedFile) []byte {
	if o.as.kind != anonymous {
		dst = o.as.append(append(dst, byte(kindActor)))
	}
	if file != nil {
		dst = appendFile(append(dst, byte(kindFile)), file.File)
		dst = binary.AppendUvarint(dst, file.Configuration)
	}
	inSession := o.session != parley.SessionID{}
	dst = appendBool(append(dst, byte(kind)), inSession)
	if inSession {
		dst = append(dst, o.session[:]...)
		dst = binary.AppendUvarint(dst, o.seq)
		dst = binary.AppendUvarint(dst, o.answered)
	}
	return dst
}

// appendCommand appends the op, which is no Send. A committed entry that cannot be decoded would
// stop every node, so appendCommand decodes the fields again, and fails unless they are unchanged.
func (o *op) appendCommand(dst []byte) ([]byte, error) {
	kind := rowOf(o.command).kind
	if ack, ok := o.command.(*ackCmd); ok {
		return ack.append(o.appendHeader(dst, kind, nil)), nil
	}
	fields, err := codec.Entries.MarshalExact(o.command)
	if err != nil {
		return dst, err
	}
	return appendString(o.appendHeader(dst, kind, nil), fields), nil
}

var errMalformed = fmt.Errorf("%w: malformed", ErrEntry)

// read decodes the next command of an entry into a zero op. The error wraps [ErrVersion] if a newer
// binary has written the command, and otherwise [ErrEntry].
func (o *op) read(r *reader) error {
	kind := o.readHeader(r)
	row := commandTable.byKind[kind]
	switch {
	case r.bad:
	case kind == kindSend:
		o.send.read(r)
	case row == nil:
		return fmt.Errorf("%w: unknown kind %d", ErrVersion, kind)
	default:
		o.command = row.newCommand()
		if err := readFields(r, o.command); err != nil {
			return err
		}
	}
	if r.bad {
		return errMalformed
	}
	return nil
}

func (o *op) readHeader(r *reader) opKind {
	kind := opKind(r.byte())
	if kind == kindActor {
		o.as = readActor(r)
		kind = opKind(r.byte())
	}
	if kind == kindFile {
		o.send.file = &ReplicatedFile{readFile(r), r.uvarint()}
		kind = opKind(r.byte())
		if kind != kindSend {
			r.fail()
		}
	}
	if r.bool() {
		copy(o.session[:], r.bytes(uint64(len(o.session))))
		o.seq, o.answered = r.uvarint(), r.uvarint()
	}
	return kind
}

func readFields(r *reader, c command) error {
	if ack, ok := c.(*ackCmd); ok {
		ack.read(r)
		return nil
	}
	err := codec.Entries.Unmarshal([]byte(r.string(math.MaxInt32)), c)
	if errors.Is(err, codec.ErrUnknownField) {
		return fmt.Errorf("%w: %w", ErrVersion, err)
	}
	if err != nil {
		return fmt.Errorf("%w: %w", errMalformed, err)
	}
	if raise, ok := c.(*setVersionCmd); ok && raise.Version > Version {
		return TooOld(raise.Version)
	}
	return nil
}

// readName reads a case-folded name. It rejects those that cannot be part of a checkpoint's key.
func readName(r *reader) string {
	name := r.string(maxName)
	if name == "" || strings.IndexByte(name, 0) >= 0 {
		r.fail()
	}
	return name
}
