package fsm

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"time"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/internal/name"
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

// Add appends a command.
//
// Some commands can be refused without the state, for example because of an invalid name.
// Then Add returns the answer and does not append the command. If the command is in a
// session, Add appends the refusal instead. The refusal must take its number in the
// session, and a retry must get it again.
func (b *Batch) Add(r parley.Request) (answer parley.Result, answered bool) {
	return b.AddCounted(r, nil)
}

// AddCounted is Add with the file that a message names. It is nil if the leader has found none.
func (b *Batch) AddCounted(r parley.Request, file *ReplicatedFile) (answer parley.Result, answered bool) {
	o := op{session: r.Session, seq: r.Seq, answered: r.Answered, file: file}
	if rep := o.fill(r); rep.code != parley.CodeOK {
		if o.session == (parley.SessionID{}) || !rep.code.IsAnswer() {
			return rep.result(), true
		}
		o.kind, o.code, o.reason = opRefuse, rep.code, rep.reason
	}
	if b.n == MaxOps {
		return parley.Result{Code: parley.CodeOverloaded, Detail: "the entry is full"}, true
	}
	b.add(&o)
	return parley.Result{}, false
}

// fill sets the kind and the fields of the op, or returns a refusal.
func (o *op) fill(r parley.Request) (rep reply) {
	if (r.Session == parley.SessionID{}) != (r.Seq == 0) || (r.Seq > 0 && r.Answered >= r.Seq) {
		return reply{code: parley.CodeBadRequest, reason: reasonNumbers}
	}
	if rep := o.as.fill(r.As); rep.code != parley.CodeOK {
		return rep
	}
	switch c := r.Command.(type) {
	case parley.DeleteUser:
		return o.fillUser(opDelete, c.Name)
	case parley.Send:
		if rep := checkTexts(c); rep.code != parley.CodeOK {
			return rep
		}
		if rep := checkFile(c.Attributes, o.file); rep.code != parley.CodeOK {
			return rep
		}
		if isRoom(o.as.name) {
			c.From = r.As.User
		} else if c.From != "" {
			from, err := name.User(c.From)
			if err != nil {
				return reply{code: parley.CodeBadText, reason: reasonFrom}
			}
			if c.From = from.DisplayName; from.Key != from.DisplayName {
				o.sender = from.Key
			}
		}
		if c.Attributes.Kind() == parley.KindConfirm { // it has no text of its sender, because nobody can take it back
			c.Attributes = parley.MakeAttributes(map[string]string{parley.AttrKind: parley.KindConfirm, parley.AttrRe: c.Attributes.Get(parley.AttrRe)})
			c.Body = "confirmed" // for clients that show only bodies
		}
		c.Attributes = loggedAttributes(c, o.file)
		o.text, o.from, o.attr, o.body = c.From+string(c.Attributes), len(c.From), len(c.Attributes), c.Body
		o.kind = opSend
		o.name, rep = foldConversation(c.To)
		return rep
	case parley.Ack:
		o.id, o.rooms = c.UpTo, c.Rooms
		return o.fillUser(opAck, c.User)
	case parley.SetProfile:
		return o.fillProfile(c)
	case parley.Mark:
		if o.conversation, rep = foldConversation(c.Conversation); rep.code != parley.CodeOK {
			return rep
		}
		o.id = c.UpTo
		return o.fillUser(opMark, c.User)
	case parley.CreateRoom:
		return o.fillRoom(opCreateRoom, c.Name, c.By, "", 0, c.Settings)
	case parley.SetRoom:
		return o.fillRoom(opSetRoom, c.Name, c.By, "", 0, c.Settings)
	case parley.DeleteRoom:
		return o.fillRoom(opDeleteRoom, c.Name, c.By, "", 0, parley.RoomSettings{})
	case parley.SetRole:
		if c.Role > parley.RoomOwner {
			return reply{code: parley.CodeBadRequest}
		}
		return o.fillRoom(opSetRole, c.Room, c.By, c.User, c.Role, parley.RoomSettings{})
	}
	return o.fillAccount(r.Command)
}

func (o *op) fillUser(kind opKind, name string) (rep reply) {
	o.kind = kind
	o.name, _, rep = foldName(name, parley.CodeNoSuchUser)
	return rep
}

// maxNodeText is the maximum length of a node's ID and addresses, in bytes.
const maxNodeText = 255

// AddSetNode appends a command that stores a node's ID, Server, Client, Peer, Program and
// Newest. The result is CodeBadRequest if ID is empty, or if a text is longer than 255 bytes.
func (b *Batch) AddSetNode(n parley.Node) {
	if n.ID == "" || max(len(n.ID), len(n.Server), len(n.Client), len(n.Peer), len(n.BinaryVersion)) > maxNodeText {
		b.add(&op{kind: opRefuse, code: parley.CodeBadRequest})
		return
	}
	b.add(&op{kind: opSetNode, node: &n})
}

// AddRemoveNode appends a command that removes a node from the table. A node with its certificates can
// come back.
func (b *Batch) AddRemoveNode(id string) {
	b.add(&op{kind: opRemoveNode, node: &parley.Node{ID: id[:min(len(id), maxNodeText)]}})
}

// AddBarNode appends a command that removes a node for good. server is its Raft server ID. The
// certificates that the name has had until now are barred; see [FSM.Barred]. ticketKey replaces the key for
// tickets. The removed node has the previous one, and could make tickets for all users.
func (b *Batch) AddBarNode(id, server, ticketKey string) {
	b.add(&op{kind: opRemoveNode, ticketKey: ticketKey, node: &parley.Node{ID: id[:min(len(id), maxNodeText)], Server: server[:min(len(server), maxNodeText)]}})
}

// AddSetTicketKey appends a command that sets the key for tickets, if there is none yet. The
// key has at most 255 bytes.
func (b *Batch) AddSetTicketKey(key string) { b.add(&op{kind: opSetTicketKey, ticketKey: key}) }

// AddTrimRoom appends a command that deletes messages of a room that are older than its settings
// say. The name is one from [FSM.RoomsPastRetention].
func (b *Batch) AddTrimRoom(name string) { b.add(&op{kind: opTrimRoom, name: name}) }

// AddSetVersion appends a command that raises the version of the state. Programs that cannot
// do this version stop before they apply the entry.
func (b *Batch) AddSetVersion(version uint64) { b.add(&op{kind: opSetVersion, version: version}) }

// AddSetLimits appends a command that replaces the limits.
func (b *Batch) AddSetLimits(l Limits) {
	l = l.WithDefaults() // now, because other nodes can have other defaults
	b.add(&op{kind: opSetLimits, limits: &l})
}

func (b *Batch) add(o *op) {
	if len(b.buf) == 0 {
		b.buf = append(b.buf, make([]byte, entryHeader)...)
	}
	b.buf = o.append(b.buf)
	b.n++
}

// Len returns the number of commands. At MaxOps, Add returns CodeOverloaded.
func (b *Batch) Len() int { return b.n }

// Size returns the length of the entry in bytes.
func (b *Batch) Size() int { return max(len(b.buf), entryHeader) }

// Encode returns the entry with a time stamp. The bytes are valid until the next call of a
// method. A batch without commands gives a valid entry.
func (b *Batch) Encode(stamp time.Time) []byte {
	if len(b.buf) == 0 {
		b.buf = append(b.buf, make([]byte, entryHeader)...)
	}
	b.buf[0] = byte(max(b.Version, firstVersion))
	binary.BigEndian.PutUint64(b.buf[5:], uint64(stamp.UnixNano()))
	binary.BigEndian.PutUint16(b.buf[13:], uint16(b.n))
	binary.BigEndian.PutUint32(b.buf[1:], entrySum(b.buf))
	return b.buf
}

// Reset empties the batch.
func (b *Batch) Reset() { b.buf, b.n = b.buf[:0], 0 }

func entrySum(entry []byte) uint32 {
	return crc32.Update(crc32.Checksum(entry[:1], castagnoli), castagnoli, entry[5:])
}

// checkEntry checks the checksum and the version of an entry.
func checkEntry(entry []byte) error {
	switch {
	case len(entry) < entryHeader:
		return fmt.Errorf("%w: %d bytes", ErrEntry, len(entry))
	case binary.BigEndian.Uint32(entry[1:]) != entrySum(entry):
		return fmt.Errorf("%w: checksum does not match", ErrEntry)
	case entry[0] > Version:
		return TooOld(uint64(entry[0]))
	}
	return nil
}

// decodeEntry appends the commands of an entry to ops. They share one copy of the entry.
func decodeEntry(entry []byte, index uint64, ops []op) (stamp int64, _ []op, err error) {
	if err := checkEntry(entry); err != nil {
		return 0, ops, err
	}
	stamp = int64(binary.BigEndian.Uint64(entry[5:]))
	n := int(binary.BigEndian.Uint16(entry[13:]))
	r := reader{s: string(entry[entryHeader:])}
	for i := range n {
		ops = append(ops, op{})
		o := &ops[len(ops)-1]
		known := o.read(&r)
		o.pos = position(index, i)
		switch {
		case r.bad:
			return stamp, ops, fmt.Errorf("%w: command %d is malformed", ErrEntry, i)
		case !known:
			return stamp, ops, fmt.Errorf("%w: command %d is of unknown kind %d", ErrVersion, i, o.kind)
		case o.version > Version:
			return stamp, ops, TooOld(o.version)
		}
	}
	if !r.done() {
		return stamp, ops, fmt.Errorf("%w: %d bytes after the last command", ErrEntry, len(r.s))
	}
	return stamp, ops, nil
}

// clip returns n as the size of a reply.
func clip(n int) uint32 { return uint32(min(n, 1<<32-1)) }
