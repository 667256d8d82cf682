package cli

import (
	"cmp"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/internal/markup"
)

// MaxText is the maximum size of a message from stdin. The limit of the cluster is
// usually lower.
const MaxText = 16 << 20

// jsonMessage is a message in the output of --json.
type jsonMessage struct {
	ID     parley.MessageID `json:"id"`
	Number uint64           `json:"number"` // in the mailbox
	From   string           `json:"from"`
	To     string           `json:"to"` // the user or the room
	Body   string           `json:"body"`
	Time   time.Time        `json:"time"`
	Kind   string           `json:"kind"` // "" for an ordinary message

	Attributes map[string]string `json:"attributes,omitempty"` // without the kind
}

// PrintMessage prints a message. It has one line, unless w is a terminal. to is its user or room.
func PrintMessage(w io.Writer, m parley.Message, to string, asJSON bool) error {
	if asJSON {
		attributes := m.Attributes.Map()
		delete(attributes, parley.AttrKind)
		return PrintJSON(w, jsonMessage{
			ID: m.ID, Number: m.Number, From: m.From, To: to, Body: m.Body, Time: m.Time, Kind: m.Attributes.Kind(), Attributes: attributes,
		})
	}
	show := Escape
	if IsTerminal(w) {
		show = EscapeLines
	}
	_, err := fmt.Fprintf(w, "%s %s\n", m.Time.Local().Format(time.DateTime), FormatMessage(m, show))
	return err
}

// FormatMessage returns a message as people read it, with its sender. show makes its body safe to print.
func FormatMessage(m parley.Message, show func(string) string) string {
	if m.Body = markup.Plain(&m); m.Attributes.Get(parley.AttrEdited) != "" {
		m.Body += " (edited)"
	}
	if m.Attributes.Urgent() {
		m.Body = "(urgent) " + m.Body
	}
	switch m.Attributes.Kind() {
	case parley.KindConfirm:
		return FormatSender(m) + " confirmed an urgent message"
	case parley.KindEdit:
		return FormatSender(m) + " corrected: " + show(cmp.Or(m.Body, "(taken back)"))
	case parley.KindAction:
		return "* " + FormatSender(m) + " " + show(m.Body)
	case parley.KindReaction:
		return FormatSender(m) + " reacted: " + show(m.Body)
	case parley.KindRedaction:
		return FormatSender(m) + " took a message back"
	case parley.KindRedacted:
		return FormatSender(m) + ": (taken back)"
	case parley.KindMissing:
		return "older messages of " + Escape(m.To) + " are no longer kept"
	}
	return FormatSender(m) + ": " + show(m.Body)
}

// FormatSender returns the name to show for the sender of a message, after the name of its room.
func FormatSender(m parley.Message) string {
	name := Escape(m.From)
	if m.From == "" {
		name = "(anonymous)"
	}
	if program := m.Attributes.Get(parley.AttrName); program != "" {
		name += " (" + Escape(program) + ")"
	}
	if strings.HasPrefix(m.To, "#") && m.From != m.To { // a webhook has the name of its room
		return Escape(m.To) + " " + name
	}
	return name
}
