package fsm

import (
	"encoding/binary"
	"time"

	"go.etcd.io/bbolt"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm/internal/checkpoint"
)

// Messages. This file has the stored form of a message. Among the files message_*.go, begin with
// message_send.go, which stores one, and message_history.go, which reads them. These invariants hold:
//
//   - A message's ID is the position of its command in the log, so all readers see the same order.
//   - A mailbox is a FIFO queue: it grows only at its end, and loses only its oldest messages.
//   - A stored message changes only when it is redacted. An edit or a reaction is a message of its own.
//   - A send is checked against all quotas before it is stored, so a refused message evicts no other. Only
//     a send that stops an urgent message, and a few notices of the cluster, may exceed them.
//   - The indexes of edits and unread messages are not stored. A node rebuilds them from the messages when
//     it starts, so whatever they need must survive a redaction.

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

// appendMessage appends the message of a send command to a mailbox, and returns it. pos is the
// position under which it is stored. The text is copied. The mailbox's own record need not be
// rewritten, because verify recomputes its totals from the messages.
func (st *state) appendMessage(box *mailbox, pos uint64, send *sendCmd) message {
	size, attrs := send.size(), send.attributes()
	box.added++
	box.addedBytes += size
	m := message{text: send.text, messageHeader: messageHeader{
		box:       box.incarnation,
		number:    box.added,
		time:      st.now,
		end:       box.addedBytes,
		senderLen: uint8(send.senderLen),
		attrLen:   uint16(send.attrLen),
		editOf:    send.editOf,
		keyHash:   send.keyHash,
		notText:   send.editOf == 0 && !attrs.IsText(),
		mentions:  uint16(len(send.mentioned)),
	}}
	st.active.mail.add(pos, m.messageHeader, m.text)
	st.directory.push(box, pos)
	if send.file != nil {
		st.attachFile(pos, send.file.File)
	}
	st.messages++
	st.textBytes += size
	if st.directory.isHistory(box) {
		st.historySpace += space(1, size)
		st.histories().addUnread(box, &m.messageHeader, attrs, send.participants)
		st.editCount += st.editIndexes.add(pos, &m.messageHeader, size)
	}
	return m
}

// removeOldest removes the n oldest messages of a mailbox, and updates its metadata. n must not
// be 0.
func (st *state) removeOldest(box *mailbox, n int) {
	end := st.endOffset(box, n-1)
	st.removeMessages(box, n, end)
	box.removedBytes = end
	box.removed += uint64(n)
	st.active.change(st.directory, box)
}

// removeMessages deletes the n oldest messages of a mailbox, with their files and index entries.
// end is the end offset of the last of them. The caller updates the mailbox's metadata.
func (st *state) removeMessages(box *mailbox, n int, end uint64) {
	st.redactOrphanedEdits(box, n)
	hasReports := len(st.endedUrgent) > 0 && st.directory.isRoom(box)
	for i := range n {
		pos := st.directory.position(box, i)
		delete(st.redacted, pos)
		st.detachFile(pos)
		if hasReports {
			st.redactReport(parley.MessageID(pos))
		}
		if pos >= st.active.from {
			st.active.mail.remove(pos)
		} else {
			st.active.removed = append(st.active.removed, pos)
			st.active.bytes += costRemoval
		}
	}
	st.histories().trimUnread(box, n)
	st.trimEditIndex(box, n)
	st.directory.drop(box, n)
	st.messages -= uint64(n)
	st.textBytes -= end - box.removedBytes
	if st.directory.isHistory(box) {
		st.historySpace -= space(uint64(n), end-box.removedBytes)
	}
}

// space returns what a number of messages counts against Limits.MailBytes: the bytes of their
// texts, and a fixed overhead for each.
func space(messages, bytes uint64) uint64 { return bytes + costMessage*messages }

// spaceToFree returns how much space a mailbox must free before a message of the given size fits
// the cluster-wide quota, and that quota. isHistory is true for a room or a DM history. The excess
// is at most what the new message needs, so nobody loses more history than they add just because
// others have filled the cluster.
func (st *state) spaceToFree(send *sendCmd, isHistory bool, box mailboxMeta, size uint64) (excess, limit uint64) {
	size = space(1, size)
	used := st.usedHistorySpace()
	if !isHistory {
		used = space(st.messages, st.textBytes) - st.historySpace
	}
	limit = st.mailboxQuota(send, isHistory, box.space(), box.space()+size)
	return min(size, max(used+size, limit)-limit), limit
}

// countToFree returns how many of its oldest messages a mailbox must drop to free the needed
// space. It returns 0 if even dropping all of them is not enough.
func (st *state) countToFree(box *mailbox, needed uint64) int {
	if box.space() < needed {
		return 0
	}
	n := 1
	for space(uint64(n), st.endOffset(box, n-1)-box.removedBytes) < needed {
		n++
	}
	return n
}

// endOffset returns the total text bytes ever added to a mailbox, up to and including the message
// that is now at index i.
func (st *state) endOffset(box *mailbox, i int) (end uint64) {
	if i+1 == int(box.count()) {
		return box.addedBytes
	}
	return st.loadMessage(st.directory.position(box, i), nil).end
}

// loadMessage returns the header of the message at pos, which must exist. If text is not nil, it
// also copies the message's text to *text. A storage error sets st.err.
func (st *state) loadMessage(pos uint64, text *string) (h messageHeader) {
	found := func(header messageHeader, storedText []byte, err error) error {
		h = header
		if err == nil && text != nil {
			*text = string(storedText)
		}
		return err
	}
	var err error
	switch {
	case pos >= st.active.from:
		err = found(openRecent(st.active.mail.find(pos)))
	case pos >= st.older.from:
		err = found(openRecent(st.older.mail.find(pos)))
	default:
		err = st.readCheckpoint(func(tx *bbolt.Tx) error {
			return found(txMessage(checkpoint.Mail.Cursor(tx), pos))
		})
	}
	if err != nil {
		st.err = err
	}
	return h
}

// publicMessage returns the message at pos as clients see it. The message must exist.
func (st *state) publicMessage(pos uint64) parley.Message {
	var m message
	m.messageHeader = st.loadMessage(pos, &m.text)
	m.applyRedaction(st.redacted[pos])
	return m.public(pos)
}

// txMessage reads a message from the checkpoint. The text is valid until the transaction
// ends.
func txMessage(mail *bbolt.Cursor, pos uint64) (h messageHeader, text []byte, err error) {
	var buf [8]byte
	key := mailKey(buf[:0], pos)
	k, value := mail.Seek(key)
	if string(k) != string(key) {
		return messageHeader{}, nil, damaged("bucket mail, key %x: the message is missing", key)
	}
	return openMessage(key, value)
}

// openMessage verifies the checksum of a record in checkpoint.Mail, and decodes the message.
func openMessage(key, value []byte) (h messageHeader, text []byte, err error) {
	payload, err := checkpoint.Mail.Open(key, value)
	if err != nil {
		return messageHeader{}, nil, err
	}
	h, text, ok := readHeader(payload)
	if !ok {
		return messageHeader{}, nil, checkpoint.Mail.Malformed(key)
	}
	return h, text, nil
}
