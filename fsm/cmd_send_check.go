package fsm

import (
	"encoding/binary"
	"unicode/utf8"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/internal/name"
)

// checkedSend is a message that the leader has validated and is about to encode. To is case-folded.
// Decoding yields a sendCmd.
type checkedSend struct {
	parley.Send
	senderKey string // case-folded From; "" if folding does not change it
}

// checkSend refuses a message that is invalid in any state, and otherwise prepares it for the log.
// as is the actor of the request, and file is the upload that the message names; both may be nil.
func checkSend(c parley.Send, as *parley.Actor, file *ReplicatedFile) (checked checkedSend, rep reply) {
	if rep := checkTexts(c); rep.refused() {
		return checked, rep
	}
	if rep := checkFile(c.Attributes, file); rep.refused() {
		return checked, rep
	}
	if c.Attributes.Kind() == parley.KindConfirm {
		// A confirmation cannot be deleted, so it must not carry any text of its sender.
		c.Attributes = parley.MakeAttributes(map[string]string{
			parley.AttrKind: parley.KindConfirm,
			parley.AttrRe:   c.Attributes.Get(parley.AttrRe),
		})
		c.Body = "confirmed" // for clients that show only bodies
	}
	c.Attributes = loggedAttributes(c, file)
	checked.Send = c
	if rep := checked.checkSender(as); rep.refused() {
		return checked, rep
	}
	checked.To, rep = foldConversation(c.To)
	return checked, rep
}

func checkTexts(c parley.Send) reply {
	switch {
	case len(c.Body) > maxText:
		return reply{code: parley.CodeBodyTooLarge, reason: reasonBody, value: maxText, size: clampUint32(len(c.Body))}
	case !utf8.ValidString(c.Body):
		return reply{code: parley.CodeBadText, reason: reasonNotUTF8}
	case c.Attributes.Urgent() && !c.Attributes.IsText():
		return reply{code: parley.CodeBadText, reason: reasonUrgentKind}
	case !c.Attributes.Valid():
		return reply{code: parley.CodeBadText, reason: reasonAttributes}
	}
	return reply{}
}

// checkSender normalizes the sender's name. A webhook always sends under the name of its room.
func (c *checkedSend) checkSender(as *parley.Actor) reply {
	parse := name.User
	if as != nil && !as.Admin && isRoom(as.User) {
		c.From, parse = as.User, name.Room
	}
	if c.From == "" {
		return reply{}
	}
	from, err := parse(c.From)
	if err != nil {
		return reply{code: parley.CodeBadText, reason: reasonFrom}
	}
	c.From = from.DisplayName
	if from.Key != from.DisplayName && !isRoom(from.Key) { // the actor has the key of a webhook
		c.senderKey = from.Key
	}
	return reply{}
}

// loggedAttributes returns the attributes of a message with those that only the cluster may set
// replaced or removed, so that no client can forge them.
func loggedAttributes(c parley.Send, file *ReplicatedFile) parley.Attributes {
	mentions := ""
	if kind := c.Attributes.Kind(); isRoom(c.To) && kind != parley.KindReaction && kind != parley.KindRedaction {
		mentions = mentionCandidates(c.Body)
	}
	if mentions == "" && c.Attributes == "" {
		return ""
	}
	changes := map[string]string{
		parley.AttrMentions: mentions,
		parley.AttrEdited:   "",
		parley.AttrAgain:    "",
		parley.AttrHook:     "",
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

// read decodes what [checkedSend.append] has written.
func (send *sendCmd) read(r *reader) {
	send.to = readName(r)
	send.senderKey = r.string(maxName)
	send.senderLen = int(r.small(maxName))
	send.attrLen = int(r.small(maxAttr))
	send.text = r.string(maxName + maxAttr + maxText)
	if send.senderLen+send.attrLen > len(send.text) {
		r.fail()
	}
}
