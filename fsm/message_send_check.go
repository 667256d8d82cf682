package fsm

import (
	"encoding/binary"
	"unicode/utf8"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/name"
)

// checkedSend is a message that the leader has validated and is about to encode in a log entry. Its
// recipient's name is case-folded. Each node decodes it as a sendCmd.
type checkedSend struct {
	parley.Send
	senderKey string // the sender's case-folded name; "" if folding does not change it
}

// checkSend runs on the leader before a message is logged. It refuses a message that is invalid in
// any state, and otherwise normalizes its names and attributes. as is nil for an anonymous client,
// and file is nil unless the message has an uploaded file attached.
func checkSend(c parley.Send, as *parley.Actor, file *ReplicatedFile) (checked checkedSend, rep reply) {
	if rep := checkTexts(c); rep.refused() {
		return checked, rep
	}
	if rep := checkFile(c.Attributes, file); rep.refused() {
		return checked, rep
	}
	if kind := c.Attributes.Kind(); stopsUrgent(kind) {
		c.Attributes = parley.MakeAttributes(map[string]string{
			parley.AttrKind: kind,
			parley.AttrRe:   c.Attributes.Get(parley.AttrRe),
		})
		c.Body = stopBodies[kind]
	}
	if c.Attributes.Kind() == parley.KindRedaction {
		c.Attributes = redactionAttributes(c.Attributes)
	}
	c.Attributes = loggedAttributes(c, file)
	checked.Send = c
	if rep := checked.checkSender(as); rep.refused() {
		return checked, rep
	}
	checked.To, rep = foldConversation(c.To)
	return checked, rep
}

// checkTexts refuses a message whose body is too long or is not UTF-8, or whose attributes are
// invalid.
func checkTexts(c parley.Send) reply {
	switch {
	case len(c.Body) > maxText:
		return refusedTextTooLarge.withValue(maxText).withSize(len(c.Body))
	case !utf8.ValidString(c.Body):
		return refusedInvalidUTF8
	case c.Attributes.Urgent() && !c.Attributes.IsText():
		return refusedUrgentNotAllowed
	case !c.Attributes.Valid():
		return refusedBadAttributes
	}
	return reply{}
}

// checkSender validates and normalizes the sender's name. A webhook always sends under the name of
// its room.
func (c *checkedSend) checkSender(as *parley.Actor) reply {
	parse := name.User
	if as != nil && !as.Root && isRoom(as.User) {
		c.From, parse = as.User, name.Room
	}
	if c.From == "" {
		return reply{}
	}
	from, err := parse(c.From)
	if err != nil {
		return refusedBadSender
	}
	c.From = from.DisplayName
	// A webhook's case-folded name is not stored here, because the command's actor already has it.
	if from.Key != from.DisplayName && !isRoom(from.Key) {
		c.senderKey = from.Key
	}
	return reply{}
}

// loggedAttributes returns a message's attributes as the log stores them. Those that only the
// cluster may set, such as the mentions, are replaced or removed, so that no client can forge them.
func loggedAttributes(c parley.Send, file *ReplicatedFile) parley.Attributes {
	mentions := ""
	if kind := c.Attributes.Kind(); isRoom(c.To) && kind != parley.KindReaction && kind != parley.KindRedaction {
		mentions = mentionCandidates(c.Body)
	}
	if mentions == "" && c.Attributes == "" {
		return ""
	}
	changes := map[string]string{
		parley.AttrMentions:  mentions,
		parley.AttrEdited:    "",
		parley.AttrAgain:     "",
		parley.AttrHook:      "",
		parley.AttrVia:       "",
		parley.AttrSystem:    "",
		parley.AttrDeletedBy: "",

		parley.AttrAddedMentions: "",
	}
	if !c.Attributes.Urgent() {
		changes[parley.AttrUrgent] = "" // drops a value such as "false", so that readers need not parse it
	}
	return c.Attributes.With(addFileAttributes(changes, file))
}

// append encodes the message. The sender's name, the attributes and the body are adjacent, so that
// a mailbox can store them with one copy.
func (c *checkedSend) append(dst []byte) []byte {
	dst = appendString(dst, c.To)
	dst = appendString(dst, c.senderKey)
	dst = binary.AppendUvarint(dst, uint64(len(c.From)))
	dst = binary.AppendUvarint(dst, uint64(len(c.Attributes)))
	dst = binary.AppendUvarint(dst, uint64(len(c.From)+len(c.Attributes)+len(c.Body)))
	dst = append(dst, c.From...)
	dst = append(dst, c.Attributes...)
	return append(dst, c.Body...)
}

// read decodes a message from a log entry. It is the inverse of [checkedSend.append].
func (send *sendCmd) read(r *reader) {
	send.to = readName(r)
	send.senderKey = r.string(maxName)
	send.senderLen = int(r.uvarintAtMost(maxName))
	send.attrLen = int(r.uvarintAtMost(maxAttr))
	send.text = r.string(maxName + maxAttr + maxText)
	if send.senderLen+send.attrLen > len(send.text) {
		r.fail()
	}
}
