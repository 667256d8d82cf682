package cli

import (
	"cmp"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/alarm"
	"github.com/parley-chat/parley/internal/markup"
)

// MaxText is the maximum size in bytes of a message body that the commands accept. The cluster's
// limit is usually lower.
const MaxText = 16 << 20

// jsonMessage is a message in the output of --json.
type jsonMessage struct {
	ID     parley.MessageID `json:"id"`
	Number uint64           `json:"number"` // sequence number within the mailbox
	From   string           `json:"from"`
	To     string           `json:"to"` // the user or the room
	Body   string           `json:"body"`
	Time   time.Time        `json:"time"`
	Kind   string           `json:"kind"` // "" for an ordinary message

	Attributes map[string]string `json:"attributes,omitempty"` // all attributes except the kind
}

func toJSONMessage(m parley.Message, to string) jsonMessage {
	attributes := m.Attributes.Map()
	delete(attributes, parley.AttrKind)
	return jsonMessage{
		ID: m.ID, Number: m.Number, From: m.From, To: to, Body: m.Body, Time: m.Time,
		Kind: m.Attributes.Kind(), Attributes: attributes,
	}
}

// PrintMessage prints a message as text or JSON; to is the user or room that it was sent to. The
// output is a single line unless w is a terminal.
func PrintMessage(w io.Writer, m parley.Message, to string, asJSON bool) error {
	if asJSON {
		return PrintJSON(w, toJSONMessage(m, to))
	}
	show := Escape
	if IsTerminal(w) {
		show = EscapeLines
	}
	return PrintLine(w, m.Time, FormatMessage(m, show))
}

// PrintLine prints the local time of a message and its text, which must be safe to print.
func PrintLine(w io.Writer, at time.Time, text string) error {
	_, err := fmt.Fprintf(w, "%s %s\n", at.Local().Format(time.DateTime), text)
	return err
}

// FormatMessage renders a message and its sender as text, such as "#ops ann: hi". The body is
// passed through escape, which must make it safe to print.
func FormatMessage(m parley.Message, escape func(string) string) string {
	m.Body = markup.Plain(&m)
	if alarm.IsResolvedByEdit(&m) {
		return FormatSender(m) + ": " + escape(alarm.LabelResolved(m.Body))
	}
	if m.Attributes.Get(parley.AttrEdited) != "" {
		m.Body += " (edited)"
	}
	if m.Attributes.Urgent() {
		m.Body = "(urgent) " + m.Body
	}
	switch m.Attributes.Kind() {
	case parley.KindConfirm, parley.KindCancel:
		return FormatSender(m) + " " + Escape(alarm.DescribeStop(&m))
	case parley.KindEdit:
		return FormatSender(m) + " corrected: " + escape(cmp.Or(m.Body, formatDeleted(m)))
	case parley.KindAction:
		return "* " + FormatSender(m) + " " + escape(m.Body)
	case parley.KindReaction:
		return FormatSender(m) + " reacted: " + escape(m.Body)
	case parley.KindRedaction:
		return FormatSender(m) + " deleted a message"
	case parley.KindRedacted:
		return FormatSender(m) + ": " + escape(formatDeleted(m))
	case parley.KindMissing:
		return "older messages of " + Escape(m.To) + " are no longer kept"
	}
	return FormatSender(m) + ": " + escape(m.Body)
}

// formatDeleted returns what stands in for the text of a deleted message, not yet escaped.
func formatDeleted(m parley.Message) string {
	if by := m.Attributes.Get(parley.AttrDeletedBy); by != "" {
		return "(deleted by " + by + ")"
	}
	return "(deleted)"
}

// FormatSender returns the escaped name of a message's sender, preceded by the room if there is
// one. The name that a bot gave itself comes first, as in "[alerts] #ops". It is in brackets, which it
// cannot close, so that a bot cannot pose as a person.
func FormatSender(m parley.Message) string {
	name := Escape(m.From)
	if m.From == "" {
		name = "(anonymous)"
	}
	if m.Attributes.IsSystem() { // no user has such a name, and a bot's is in square brackets
		return strings.TrimSpace(Escape(roomOf(m)) + " (" + parley.SystemName + ")")
	}
	if roomOf(m) != "" && m.From != m.To { // a webhook posts under the room's own name
		name = Escape(m.To) + " " + name
	}
	if bot := m.Attributes.Get(parley.AttrName); bot != "" {
		name = "[" + Escape(withoutBrackets(bot)) + "] " + name
	}
	return name
}

// roomOf returns the room of a message, or "" for a direct message.
func roomOf(m parley.Message) string {
	if strings.HasPrefix(m.To, "#") {
		return m.To
	}
	return ""
}

var withoutBrackets = strings.NewReplacer("[", "(", "]", ")").Replace
