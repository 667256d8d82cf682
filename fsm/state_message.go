package fsm

import (
	"encoding/binary"
	"time"

	"github.com/parley-chat/parley/api/parley"
)

// messageHeader is the metadata that is stored in front of a message's text.
type messageHeader struct {
	box       parley.Incarnation // identifies the mailbox that contains the message
	number    uint64             // sequence number of the message in its mailbox, from 1
	time      int64              // when the message was sent, in Unix nanoseconds
	end       uint64             // running total of the mailbox's text bytes, including this message
	senderLen uint8              // length of the sender's name, with which the text begins
	attrLen   uint16             // length of the attributes, which follow the sender's name

	// These survive a redaction, because the editIndex is rebuilt from them. At most one is set.
	editOf  uint64 // the ID of the message that this one edits
	keyHash uint64 // hash of the sending webhook and its parley.AttrKey

	// These also survive a redaction, which erases the attributes that they are taken from.
	notText  bool   // neither a text nor an edit: a reaction, for example
	mentions uint16 // number of names in parley.AttrMentions

	redacted  bool   // the message was deleted for all readers
	deletedBy string // the value of parley.AttrDeletedBy, if it is redacted
}

// applyRedaction marks the message as redacted, unless r is nil or it is redacted already.
func (h *messageHeader) applyRedaction(r *redaction) {
	if r != nil && !h.redacted {
		h.redacted, h.deletedBy = true, r.by
	}
}

// chargedSize returns what a message counts against the limits on bytes: its text, and costMention
// for each of its mentions. All running totals of a mailbox's bytes add up this size.
func chargedSize(textLen, mentions int) uint64 { return uint64(textLen + costMention*mentions) }

// flagRedacted marks a redacted message in the encoded header. It is the top bit of the sender's
// length, which is free because a name has at most maxName bytes. The header of a
// redacted message has deletedBy, with a length byte, after the sender's length.
const flagRedacted = 0x80

// The encoded header has flags in the bits above the attributes' length, and the number of mentions
// above those.
const (
	flagEdits     = 1 << 16 // one more varint follows: editOf
	flagKey       = 1 << 17 // one more varint follows: keyHash
	flagNotText   = 1 << 18
	mentionsShift = 19
)

// maxHeaderLen is the maximum size of an encoded messageHeader that is not redacted, in bytes.
const maxHeaderLen = 4*binary.MaxVarintLen64 + 8 + 1 + 5

func (h *messageHeader) append(dst []byte) []byte {
	dst = binary.AppendUvarint(dst, uint64(h.box))
	dst = binary.AppendUvarint(dst, h.number)
	dst = binary.BigEndian.AppendUint64(dst, uint64(h.time))
	dst = binary.AppendUvarint(dst, h.end)
	if h.redacted {
		dst = append(dst, h.senderLen|flagRedacted, uint8(len(h.deletedBy)))
		dst = append(dst, h.deletedBy...)
	} else {
		dst = append(dst, h.senderLen)
	}
	attrLen := uint64(h.attrLen) | uint64(h.mentions)<<mentionsShift
	if h.notText {
		attrLen |= flagNotText
	}
	switch {
	case h.editOf != 0:
		dst = binary.AppendUvarint(dst, attrLen|flagEdits)
		return binary.AppendUvarint(dst, h.editOf)
	case h.keyHash != 0:
		dst = binary.AppendUvarint(dst, attrLen|flagKey)
		return binary.AppendUvarint(dst, h.keyHash)
	default:
		return binary.AppendUvarint(dst, attrLen)
	}
}

// appendRedacted appends an encoded message as it is after a redaction: its attributes and body are
// zeroed. The sender's name and the size of the text stay, and so do the attributes of a redaction.
func appendRedacted(dst, payload []byte, r *redaction) []byte {
	h, text, ok := readHeader(payload)
	if !ok {
		return append(dst, payload...)
	}
	h.applyRedaction(r)
	kept := int(h.senderLen)
	if parley.Attributes(text[kept:][:h.attrLen]).Kind() == parley.KindRedaction {
		kept += int(h.attrLen)
	}
	dst = append(h.append(dst), text[:kept]...)
	return append(dst, make([]byte, len(text)-kept)...)
}

// message is a stored message: its header and its text.
type message struct {
	messageHeader
	text string // the sender's name, the attributes and the body, concatenated
}

// readHeader decodes a stored message. The returned text aliases payload.
func readHeader(payload []byte) (h messageHeader, text []byte, ok bool) {
	box, n := uvarint(payload)
	payload = payload[n:]
	id, k := uvarint(payload)
	payload = payload[k:]
	if n == 0 || k == 0 || len(payload) < 8 {
		return messageHeader{}, nil, false
	}
	h.time = int64(binary.BigEndian.Uint64(payload))
	payload = payload[8:]
	end, n := uvarint(payload)
	if n == 0 || n == len(payload) {
		return messageHeader{}, nil, false
	}
	h.box, h.number, h.end = parley.Incarnation(box), id, end
	h.senderLen = payload[n] &^ flagRedacted
	h.redacted = payload[n]&flagRedacted != 0
	payload = payload[n+1:]
	if h.redacted {
		if len(payload) == 0 || int(payload[0]) >= len(payload) {
			return messageHeader{}, nil, false
		}
		end := 1 + int(payload[0])
		h.deletedBy, payload = string(payload[1:end]), payload[end:]
	}
	attr, n := uvarint(payload)
	h.attrLen = uint16(attr)
	payload = payload[n:]
	h.notText = attr&flagNotText != 0
	h.mentions = uint16(attr >> mentionsShift)
	flags := attr&^flagNotText - uint64(h.attrLen) - uint64(h.mentions)<<mentionsShift
	extra := 0
	switch flags {
	case flagEdits:
		h.editOf, extra = uvarint(payload)
	case flagKey:
		h.keyHash, extra = uvarint(payload)
	}
	text = payload[extra:]
	flagsValid := flags == 0 || h.editOf != 0 || h.keyHash != 0
	return h, text, n > 0 && flagsValid && int(h.senderLen)+int(h.attrLen) <= len(text)
}

// public converts a stored message to the form that clients see. pos is its position in the log.
func (m *message) public(pos uint64) parley.Message {
	msg := parley.Message{
		ID:     parley.MessageID(pos &^ copyMask),
		Number: m.number,
		From:   m.text[:m.senderLen],
		Time:   time.Unix(0, m.time).UTC(),
	}
	rest := m.text[m.senderLen:]
	attrs := parley.Attributes(rest[:m.attrLen])
	switch {
	case m.redacted && attrs.Kind() == parley.KindRedaction: // readers must still learn what it has deleted
		msg.Attributes = attrs
		return msg
	case m.redacted && m.editOf != 0: // stays an edit, so clients do not show it as another deleted message
		msg.Attributes = parley.MakeAttributes(map[string]string{
			parley.AttrKind:      parley.KindEdit,
			parley.AttrRe:        parley.MessageID(m.editOf).String(),
			parley.AttrDeletedBy: m.deletedBy,
		})
		return msg
	case m.redacted:
		msg.Attributes = parley.MakeAttributes(map[string]string{
			parley.AttrKind:      parley.KindRedacted,
			parley.AttrDeletedBy: m.deletedBy,
		})
		return msg
	}
	msg.Attributes, msg.Body = attrs, rest[m.attrLen:]
	return msg
}
