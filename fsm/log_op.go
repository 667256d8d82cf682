package fsm

import (
	"encoding/binary"
	"strings"

	"github.com/parley-chat/parley"
)

// opKind is the kind of a command in a log entry. The numbers are in stored logs, so they
// never change.
type opKind uint8

// The kinds, with the fields that they use: of op, and after a semicolon of accountOp.
const (
	opAs         opKind = 1  // as, then the command that this actor makes
	opSend       opKind = 2  // name, sender, from, attr, text
	opAck        opKind = 3  // name, id, rooms
	opDelete     opKind = 4  // name
	opRefuse     opKind = 7  // code, reason: refused before the log, but takes its number in the session
	opSetNode    opKind = 8  // node
	opRemoveNode opKind = 9  // node: its ID; if its certificates are barred, also its Server, and ticketKey
	opSetLimits  opKind = 10 // limits

	opCreateRoom opKind = 5  // name, shown, room
	opSetRoom    opKind = 6  // name, room
	opDeleteRoom opKind = 11 // name, room
	opSetRole    opKind = 21 // name, room

	opStoreUser     opKind = 12 // name, shown; verifier, invite
	opStorePassword opKind = 13 // name; verifier, was, rehash
	opAddToken      opKind = 14 // name; token
	opRevokeToken   opKind = 15 // name; id, token.room
	opSetPolicy     opKind = 16 // none; policy
	opAddInvite     opKind = 17 // none; invite, left
	opRevokeInvite  opKind = 18 // none; id
	opSetTicketKey  opKind = 19 // ticketKey
	opSetVersion    opKind = 20 // version

	opSetDisabled opKind = 24 // name; disabled

	opMark     opKind = 22 // name, conversation, id
	opTrimRoom opKind = 23 // name

	opFile opKind = 34 // file, then the opSend that names it

	opSetProfile opKind = 27 // name, item, shown
	opProgress   opKind = 30 // progress
	opErase      opKind = 25 // erasure
)

// op is one command of an entry.
type op struct {
	kind     opKind
	pos      uint64 // see position
	session  parley.SessionID
	seq      uint64
	answered uint64

	name         string // folded name of the user or the room that the command is about
	displayName  string // shown name of a new user or room; host of a device
	conversation string // folded name of the room or the other user

	from   int    // length of the sender's name in text
	attr   int    // length of the attributes in text
	text   string // a message: the sender's name, the attributes and the body
	body   string // while a message is encoded: the body, which is not in text yet
	sender string // folded name of the sender, if it differs from the name in text

	edits, key uint64 // while a message is applied: see head

	id        parley.MessageID
	rooms     bool // see parley.Ack
	code      parley.Code
	reason    reason
	node      *parley.Node
	limits    *Limits
	version   uint64
	ticketKey string
	as        actor
	account   *accountOp
	room      *roomOp
	file      *ReplicatedFile
	item      *profileItem
	progress  *NotificationProgress
	erasure   *Erasure
}

// position combines the index of an entry and the number of a command in it. It increases
// from command to command and is never 0. Its last two bits are 0; see copyReceived.
// Incarnations and message IDs are positions, so they are unique without a counter.
func position(index uint64, n int) uint64 { return index<<16 | uint64(n)<<2 }

// append appends the encoded op: the actor if there is one, the kind, the numbers of the
// session, and the fields.
func (o *op) append(dst []byte) []byte {
	if o.as.kind != anonymous {
		dst = o.as.append(append(dst, byte(opAs)))
	}
	if o.file != nil && o.kind == opSend {
		dst = binary.AppendUvarint(appendFile(append(dst, byte(opFile)), o.file.File), o.file.Configuration)
	}
	dst = append(dst, byte(o.kind))
	if o.session == (parley.SessionID{}) {
		dst = append(dst, 0)
	} else {
		dst = append(append(dst, 1), o.session[:]...)
		dst = binary.AppendUvarint(dst, o.seq)
		dst = binary.AppendUvarint(dst, o.answered)
	}
	switch o.kind {
	case opSend: // the sender's name, the attributes and the body are adjacent, so they need one copy only
		dst = appendString(appendString(dst, o.name), o.sender)
		dst = binary.AppendUvarint(binary.AppendUvarint(dst, uint64(o.from)), uint64(o.attr))
		dst = binary.AppendUvarint(dst, uint64(len(o.text)+len(o.body)))
		dst = append(append(dst, o.text...), o.body...)
	case opAck:
		dst = appendString(dst, o.name)
		dst = binary.AppendUvarint(dst, uint64(o.id))
		dst = appendBool(dst, o.rooms)
	case opSetProfile:
		dst = appendString(appendString(appendString(dst, o.name), o.item.key), o.item.value)
		dst = appendString(dst, o.displayName)
	case opProgress:
		dst = o.progress.append(dst)
	case opMark:
		dst = binary.AppendUvarint(appendString(appendString(dst, o.name), o.conversation), uint64(o.id))
	case opDelete, opTrimRoom:
		dst = appendString(dst, o.name)
	case opErase:
		dst = o.erasure.append(dst)
	case opRefuse:
		dst = binary.AppendUvarint(dst, uint64(o.code))
		dst = append(dst, byte(o.reason))
	case opSetNode:
		dst = appendNode(appendString(dst, o.node.ID), *o.node)
	case opRemoveNode:
		dst = appendString(appendString(appendString(dst, o.node.ID), o.node.Server), o.ticketKey)
	case opSetTicketKey:
		dst = appendString(dst, o.ticketKey)
	case opSetLimits:
		dst = appendLimits(dst, *o.limits)
	case opSetVersion:
		dst = binary.AppendUvarint(dst, o.version)
	case opCreateRoom, opSetRoom, opDeleteRoom, opSetRole:
		dst = o.appendRoom(dst)
	default:
		if o.account != nil {
			dst = o.appendAccount(dst)
		}
	}
	return dst
}

// read is the inverse of append. It returns false if this program does not know the kind.
// r keeps other errors.
func (o *op) read(r *reader) (known bool) {
	*o = op{kind: opKind(r.byte())}
	if o.kind == opAs {
		o.as = readActor(r)
		o.kind = opKind(r.byte())
	}
	if o.kind == opFile {
		o.file = &ReplicatedFile{readFile(r), r.uvarint()}
		if o.kind = opKind(r.byte()); o.kind != opSend {
			r.fail()
		}
	}
	switch r.byte() {
	case 0:
	case 1:
		copy(o.session[:], r.bytes(uint64(len(o.session))))
		o.seq, o.answered = r.uvarint(), r.uvarint()
	default:
		r.fail()
	}
	switch o.kind {
	case opSend:
		o.name, o.sender = readName(r), r.string(maxName)
		o.from, o.attr = int(r.small(maxName)), int(r.small(maxAttr))
		o.text = r.string(maxName + maxAttr + maxText)
		if o.from+o.attr > len(o.text) {
			r.fail()
		}
	case opAck:
		o.name = readName(r)
		o.id, o.rooms = parley.MessageID(r.uvarint()), r.bool()
	case opSetProfile:
		o.name, o.item = readName(r), &profileItem{r.string(maxItemKey), r.string(maxProfile)}
		if o.displayName = r.string(maxNodeText); o.item.key == "" {
			r.fail()
		}
	case opProgress:
		o.progress = readProgress(r)
	case opMark:
		o.name, o.conversation = readName(r), readName(r)
		o.id = parley.MessageID(r.uvarint())
	case opDelete, opTrimRoom:
		o.name = readName(r)
	case opErase:
		o.erasure = readErasure(r)
	case opRefuse:
		o.code, o.reason = parley.Code(r.small(1<<16-1)), reason(r.byte())
	case opSetNode:
		n := readNode(r.string(maxNodeText), r)
		if n.ID == "" {
			r.fail()
		}
		o.node = &n
	case opRemoveNode:
		o.node = &parley.Node{ID: r.string(maxNodeText), Server: r.string(maxNodeText)}
		o.ticketKey = r.string(maxNodeText)
	case opSetTicketKey:
		o.ticketKey = r.string(maxNodeText)
	case opSetLimits:
		l := readLimits(r)
		o.limits = &l
	case opSetVersion:
		o.version = r.uvarint()
	case opCreateRoom, opSetRoom, opDeleteRoom, opSetRole:
		o.readRoom(r)
	default:
		return o.readAccount(r)
	}
	return true
}

// readName reads a folded name, which can be a key in the checkpoint.
func readName(r *reader) string {
	name := r.string(maxName)
	if name == "" || strings.IndexByte(name, 0) >= 0 {
		r.fail()
	}
	return name
}
