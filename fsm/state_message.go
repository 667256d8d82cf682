package fsm

import (
	"encoding/binary"
	"time"

	"github.com/parley-chat/parley"
)

// head is a message without its text.
type head struct {
	box  parley.Incarnation // of the user whose mailbox it is in
	id   uint64             // number in the mailbox
	time int64              // ns since 1970
	end  uint64             // bytes of all messages of the mailbox up to this one
	from uint8              // length of the sender's name in the text
	attr uint16             // length of the attributes in the text

	// These stay when a message is taken back, because links is made of them. At most one is not 0.
	edits uint64 // the ID of the message that this one edits
	key   uint64 // a hash of the webhook and parley.AttrKey

	redacted bool // the sender has taken it back
}

const flagRedacted = 0x80 // in the byte with the length of the sender's name, which has at most maxName

// Flags in the number with the length of the attributes. Each says that a number follows.
const (
	flagEdits = 1 << 16
	flagKey   = 1 << 17
)

// maxHead is the maximum length of an encoded head.
const maxHead = 4*binary.MaxVarintLen64 + 8 + 1 + 3

func (h *head) append(dst []byte) []byte {
	dst = binary.AppendUvarint(dst, uint64(h.box))
	dst = binary.AppendUvarint(dst, h.id)
	dst = binary.BigEndian.AppendUint64(dst, uint64(h.time))
	dst = binary.AppendUvarint(dst, h.end)
	if dst = append(dst, h.from); h.redacted {
		dst[len(dst)-1] |= flagRedacted
	}
	switch attr := uint64(h.attr); {
	case h.edits != 0:
		return binary.AppendUvarint(binary.AppendUvarint(dst, attr|flagEdits), h.edits)
	case h.key != 0:
		return binary.AppendUvarint(binary.AppendUvarint(dst, attr|flagKey), h.key)
	default:
		return binary.AppendUvarint(dst, attr)
	}
}

// redact overwrites the text of an encoded message, without the sender's name.
func redact(payload []byte) {
	h, text, ok := readHead(payload)
	if !ok || h.redacted {
		return
	}
	h.redacted = true
	h.append(payload[:0])
	clear(text[h.from:])
}

type message struct {
	head
	text string // the sender's name, the attributes and the body
}

// readHead decodes a message without copying its text.
func readHead(payload []byte) (h head, text []byte, ok bool) {
	box, n := uvarint(payload)
	payload = payload[n:]
	id, k := uvarint(payload)
	payload = payload[k:]
	if n == 0 || k == 0 || len(payload) < 8 {
		return head{}, nil, false
	}
	h.time, payload = int64(binary.BigEndian.Uint64(payload)), payload[8:]
	end, n := uvarint(payload)
	if n == 0 || n == len(payload) {
		return head{}, nil, false
	}
	h.box, h.id, h.end = parley.Incarnation(box), id, end
	h.from, h.redacted, payload = payload[n]&^flagRedacted, payload[n]&flagRedacted != 0, payload[n+1:]
	attr, n := uvarint(payload)
	h.attr, payload = uint16(attr), payload[n:]
	flags := attr - uint64(h.attr)
	switch k = 0; flags {
	case flagEdits:
		h.edits, k = uvarint(payload)
	case flagKey:
		h.key, k = uvarint(payload)
	}
	payload = payload[k:]
	return h, payload, n > 0 && (flags == 0 || h.edits|h.key != 0) && int(h.from)+int(h.attr) <= len(payload)
}

// public returns the message as readers see it. pos is its position in the log.
func (m *message) public(pos uint64) parley.Message {
	msg := parley.Message{ID: parley.MessageID(pos &^ copies), Number: m.id, From: m.text[:m.from], Time: time.Unix(0, m.time).UTC()}
	switch {
	case m.redacted && m.edits != 0: // readers must not show it as one more message that was taken back
		msg.Attributes = parley.MakeAttributes(map[string]string{parley.AttrKind: parley.KindEdit, parley.AttrRe: parley.MessageID(m.edits).String()})
		return msg
	case m.redacted:
		msg.Attributes = parley.MakeAttributes(map[string]string{parley.AttrKind: parley.KindRedacted})
		return msg
	}
	rest := m.text[m.from:]
	msg.Attributes, msg.Body = parley.Attributes(rest[:m.attr]), rest[m.attr:]
	return msg
}
