package fsm

import (
	"encoding/binary"
	"time"

	"github.com/parley-chat/parley"
)

// messageHeader is a message without its text.
type messageHeader struct {
	box       parley.Incarnation // of the user whose mailbox it is in
	number    uint64             // number in the mailbox
	time      int64              // ns since 1970
	end       uint64             // bytes of all messages of the mailbox up to this one
	senderLen uint8              // length of the sender's name in the text
	attrLen   uint16             // length of the attributes in the text

	// These stay when a message is taken back, because links is made of them. At most one is not 0.
	editOf  uint64 // the ID of the message that this one edits
	keyHash uint64 // a hash of the webhook and parley.AttrKey

	redacted bool // the sender has taken it back
}

const flagRedacted = 0x80 // in the byte with the length of the sender's name, which has at most maxName

// Flags in the number with the length of the attributes. Each says that a number follows.
const (
	flagEdits = 1 << 16
	flagKey   = 1 << 17
)

// maxHeaderLen is the maximum length of an encoded head.
const maxHeaderLen = 4*binary.MaxVarintLen64 + 8 + 1 + 3

func (h *messageHeader) append(dst []byte) []byte {
	dst = binary.AppendUvarint(dst, uint64(h.box))
	dst = binary.AppendUvarint(dst, h.number)
	dst = binary.BigEndian.AppendUint64(dst, uint64(h.time))
	dst = binary.AppendUvarint(dst, h.end)
	if dst = append(dst, h.senderLen); h.redacted {
		dst[len(dst)-1] |= flagRedacted
	}
	switch attr := uint64(h.attrLen); {
	case h.editOf != 0:
		return binary.AppendUvarint(binary.AppendUvarint(dst, attr|flagEdits), h.editOf)
	case h.keyHash != 0:
		return binary.AppendUvarint(binary.AppendUvarint(dst, attr|flagKey), h.keyHash)
	default:
		return binary.AppendUvarint(dst, attr)
	}
}

// redact overwrites the text of an encoded message, without the sender's name.
func redact(payload []byte) {
	h, text, ok := readHeader(payload)
	if !ok || h.redacted {
		return
	}
	h.redacted = true
	h.append(payload[:0])
	clear(text[h.senderLen:])
}

type message struct {
	messageHeader
	text string // the sender's name, the attributes and the body
}

// readHeader decodes a message without copying its text.
func readHeader(payload []byte) (h messageHeader, text []byte, ok bool) {
	box, n := uvarint(payload)
	payload = payload[n:]
	id, k := uvarint(payload)
	payload = payload[k:]
	if n == 0 || k == 0 || len(payload) < 8 {
		return messageHeader{}, nil, false
	}
	h.time, payload = int64(binary.BigEndian.Uint64(payload)), payload[8:]
	end, n := uvarint(payload)
	if n == 0 || n == len(payload) {
		return messageHeader{}, nil, false
	}
	h.box, h.number, h.end = parley.Incarnation(box), id, end
	h.senderLen, h.redacted, payload = payload[n]&^flagRedacted, payload[n]&flagRedacted != 0, payload[n+1:]
	attr, n := uvarint(payload)
	h.attrLen, payload = uint16(attr), payload[n:]
	flags := attr - uint64(h.attrLen)
	switch k = 0; flags {
	case flagEdits:
		h.editOf, k = uvarint(payload)
	case flagKey:
		h.keyHash, k = uvarint(payload)
	}
	payload = payload[k:]
	return h, payload, n > 0 && (flags == 0 || h.editOf|h.keyHash != 0) && int(h.senderLen)+int(h.attrLen) <= len(payload)
}

// public returns the message as readers see it. pos is its position in the log.
func (m *message) public(pos uint64) parley.Message {
	msg := parley.Message{ID: parley.MessageID(pos &^ copyMask), Number: m.number, From: m.text[:m.senderLen], Time: time.Unix(0, m.time).UTC()}
	switch {
	case m.redacted && m.editOf != 0: // readers must not show it as one more message that was taken back
		msg.Attributes = parley.MakeAttributes(map[string]string{parley.AttrKind: parley.KindEdit, parley.AttrRe: parley.MessageID(m.editOf).String()})
		return msg
	case m.redacted:
		msg.Attributes = parley.MakeAttributes(map[string]string{parley.AttrKind: parley.KindRedacted})
		return msg
	}
	rest := m.text[m.senderLen:]
	msg.Attributes, msg.Body = parley.Attributes(rest[:m.attrLen]), rest[m.attrLen:]
	return msg
}
