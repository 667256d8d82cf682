package irc

import (
	"cmp"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/ergochat/irc-go/ircmsg"

	"github.com/parley-chat/parley"
)

const (
	ctcp       = "\x01"
	ctcpAction = ctcp + "ACTION "
	maxTargets = 4 // of one command
)

// message runs PRIVMSG, NOTICE and TAGMSG.
func (c *conn) message(m *ircmsg.Message) error {
	// Nobody answers a NOTICE, not even with an error.
	quiet := m.Command == "NOTICE"
	refuse := func(l line) error {
		if !quiet {
			c.reply(l)
		}
		return nil
	}
	text := ""
	switch {
	case len(m.Params) == 0 || m.Params[0] == "":
		return refuse(c.numeric(errNoRecipient, "No recipient given ("+m.Command+")"))
	case m.Command == "TAGMSG":
		if !c.has(capMessageTags) {
			return refuse(c.numeric(errUnknownCommand, m.Command, "ask for the capability message-tags first"))
		}
	case c.multiline.add(m):
		return nil
	case len(m.Params) == 1 || m.Params[1] == "":
		return refuse(c.numeric(errNoTextToSend, "No text to send"))
	default:
		text = m.Params[1]
	}
	targets := strings.Split(m.Params[0], ",")
	if len(targets) > maxTargets {
		return refuse(c.numeric(errTooManyTargets, m.Params[0], "Too many targets: limit 4"))
	}
	for _, to := range targets {
		if to == "" {
			continue
		}
		if l := c.sendTo(m, to, text); l.command != "" {
			refuse(l) //nolint:errcheck // always nil
		}
	}
	return nil
}

// isCTCPRequest returns whether a text is a CTCP request or its answer, which is for programs.
func isCTCPRequest(text string) bool {
	return strings.HasPrefix(text, ctcp) && !strings.HasPrefix(text, ctcpAction)
}

// sendTo sends a message to one user or room. The result is a refusal, or an empty line.
func (c *conn) sendTo(m *ircmsg.Message, to, text string) line {
	if to == playback && c.has(capPlayback) {
		c.play(strings.Fields(text))
		return line{}
	}
	if isService(to) {
		return c.numeric(errNoSuchNick, to, "No such nick: this chat has no services")
	}
	attributes := make(map[string]string)
	tags := maps.Clone(m.ClientOnlyTags())
	re := cmp.Or(tags["+draft/reply"], tags["+reply"])
	if _, err := parley.ParseMessageID(re); err == nil {
		attributes[parley.AttrRe] = re
		delete(tags, "+draft/reply") // said adds it again
	}
	action, isAction := strings.CutPrefix(text, ctcpAction)
	reaction := cmp.Or(tags["+draft/react"], tags["+react"])
	switch {
	case m.Command == "TAGMSG" && reaction != "" && attributes[parley.AttrRe] != "":
		text, attributes[parley.AttrKind] = reaction, parley.KindReaction
		delete(tags, "+draft/react")
	case m.Command == "TAGMSG", isCTCPRequest(text):
		if typing, ok := tags["+typing"]; ok { // the others see that in the chat page, too
			c.get(parley.Presence{Conversation: to, By: c.nick, Typing: typing == "active"}) //nolint:errcheck // it does not matter
		}
		return c.relay(m, to, text) // nobody wants to read it later
	case isAction:
		text, attributes[parley.AttrKind] = strings.TrimSuffix(action, ctcp), parley.KindAction
	case m.Command == "NOTICE":
		attributes[parley.AttrKind] = parley.KindNotice
	}
	if _, cuts := m.GetTag(attrCuts); cuts != "" && len(cuts) <= maxCuts && m.Command != "TAGMSG" {
		attributes[attrCuts] = cuts
	}
	attributes[parley.AttrTags] = formatTags(tags)
	text, attributes[parley.AttrFile] = c.g.cutUpload(text)
	isRoom, echo := strings.HasPrefix(to, "#"), c.has(capEchoMessage)
	// A room shows the message to everybody in the same order. The copy of a direct message may be
	// missing in the watch, and one label can stand for several messages. These echoes are answers.
	answer := !isRoom || c.response.label != "" && strings.Contains(m.Params[0], ",")
	send := parley.Send{From: c.nick, To: to, Body: text, Attributes: parley.MakeAttributes(attributes)}
	r, err := c.submit(send, sentMessage{label: c.response.label, echoed: answer})
	switch {
	case err != nil || r.Code != parley.CodeOK:
		return c.sendRefusal(m.Command, to, r, err)
	case !answer && echo:
		c.response.label = "" // the echo has it
	case echo:
		msg := parley.Message{ID: r.Message, From: c.nick, To: to, Body: text, Time: time.Now(), Attributes: send.Attributes}
		if kept, err := (&history{c: c, target: to}).page(r.Message+1, 0, 1); err == nil && len(kept.Messages) > 0 && kept.Messages[0].ID == r.Message {
			msg.Time, msg.Attributes = kept.Messages[0].Time, kept.Messages[0].Attributes
		}
		for l := range c.messageLines(&msg, false) {
			c.reply(l)
		}
	}
	c.g.mu.RLock()
	defer c.g.mu.RUnlock()
	if u := c.g.users[fold(to)]; u != nil && u.Away != "" && m.Command == "PRIVMSG" {
		c.reply(c.numeric(rplAway, u.Name, u.Away))
	}
	return line{}
}

// submit sends a message, and remembers that it comes from this client.
func (c *conn) submit(send parley.Send, mine sentMessage) (parley.Result, error) {
	m := &c.mail
	m.sending.Lock()
	defer m.sending.Unlock()
	r, err := c.do(send)
	if err != nil || r.Code != parley.CodeOK {
		return r, err
	}
	mine.id, mine.label = r.Message, strings.Clone(mine.label) // without the rest of its line
	if m.sent = append(m.sent, mine); len(m.sent) > 100 {      // the cluster keeps no talks, so the watch does not bring them
		m.sent = m.sent[1:]
	}
	c.g.apply(c, messageSent{send.To, r.Message})
	return r, nil
}

// controlOffset is where control characters are in [parley.AttrTags]: in a range for private use. Attributes cannot have them.
const controlOffset = 0x10ff00

// formatTags returns client-only tags as an attribute.
func formatTags(tags map[string]string) string {
	var b strings.Builder
	for _, key := range slices.Sorted(maps.Keys(tags)) {
		if b.WriteString(key); tags[key] != "" {
			b.WriteString("=" + ircmsg.EscapeTagValue(tags[key]))
		}
		b.WriteByte(';')
	}
	return strings.Map(func(r rune) rune {
		if unicode.IsControl(r) {
			return r + controlOffset
		}
		return r
	}, b.String())
}

// parseTags is the inverse of formatTags. Anybody can send the attribute, so it may be anything.
func parseTags(text string) map[string]string {
	tags := make(map[string]string)
	text = strings.Map(func(r rune) rune {
		if r > controlOffset && unicode.IsControl(r-controlOffset) {
			return r - controlOffset
		}
		return r
	}, text)
	if m, err := ircmsg.ParseLine("@" + text + " TAGMSG"); text != "" && err == nil {
		maps.Copy(tags, m.ClientOnlyTags())
	}
	return tags
}

// sendRefusal returns the refusal of a message.
func (c *conn) sendRefusal(command, to string, r parley.Result, err error) line {
	name := to
	isRoom := strings.HasPrefix(to, "#")
	switch {
	case parley.NotApplied(err):
		return c.numeric(rplTryAgain, command, "the message to "+name+" was not sent, try again: "+err.Error())
	case err != nil:
		return c.numeric(rplTryAgain, command, "it is not known whether the message to "+name+" was sent: "+err.Error())
	case r.Code == parley.CodeNoSuchUser && isRoom:
		return c.numeric(errNoSuchChannel, name, "No such channel")
	case r.Code == parley.CodeNoSuchUser:
		return c.numeric(errNoSuchNick, name, "No such nick")
	case isRoom:
		return c.numeric(errCannotSendToChan, name, "Cannot send to channel: "+r.Err().Error())
	}
	return c.numeric(rplTryAgain, command, "the message to "+name+" was refused: "+r.Err().Error())
}

// maySend returns a refusal if the client cannot send to a user or a room, and else an empty line.
// Nobody gets a line of the client that the cluster does not store before this.
func (c *conn) maySend(command, to string) line {
	r, err := c.get(parley.MaySend{From: c.nick, To: to})
	if err != nil || r.Code != parley.CodeOK {
		return c.sendRefusal(command, to, r, err)
	}
	return line{}
}

// relay passes a message on to the clients that are here, and keeps it nowhere.
func (c *conn) relay(m *ircmsg.Message, to, text string) line {
	if refusal := c.maySend(m.Command, to); refusal.command != "" {
		return refusal
	}
	p := &relayedLine{From: c.nick, Command: m.Command, Params: []string{to}, Tags: m.ClientOnlyTags()}
	p.ID = fmt.Sprintf("%s-%x-%s", c.g.cfg.Node, c.g.started.UnixMilli(), newBatchID())
	c.g.mu.RLock()
	if r := c.rooms[fold(to)]; r != nil {
		p.Params[0] = r.name
	} else if u := c.g.users[fold(to)]; u != nil {
		p.Params[0] = u.nick()
	}
	c.g.mu.RUnlock()
	if text != "" {
		p.Params = append(p.Params, text)
	}
	c.g.broadcast(peerEvent{Line: p})
	if l := c.g.deliverLine(p, c); c.has(capEchoMessage) {
		c.reply(l)
	}
	return line{}
}

// wouldMisattribute returns whether the client would take a message for a talk with itself: its user has sent it to
// another person.
func (c *conn) wouldMisattribute(msg *parley.Message) bool {
	if c.has(capEchoMessage|capSelfMessage) || msg.To == "" || strings.HasPrefix(msg.To, "#") {
		return false
	}
	return fold(msg.To) != c.key && msg.Attributes.Kind() != parley.KindRedaction // that answers a REDACT
}

// echo shows the client its own message in a room.
func (c *conn) echo(msg *parley.Message, mine sentMessage) {
	lines := slices.Collect(c.messageLines(msg, false))
	switch {
	case mine.label == "":
	case len(lines) == 0: // such as /me without a text
		lines = []line{{source: c.g.server, command: "ACK", label: mine.label}}
	case len(lines) == 1 || lines[0].command == "BATCH":
		lines[0].label = mine.label
	default:
		batch := newBatchID()
		for i := range lines {
			lines[i].batch = batch
		}
		open := line{source: c.g.server, command: "BATCH", params: []string{"+" + batch, "labeled-response"}, label: mine.label}
		lines = append(append([]line{open}, lines...), line{source: c.g.server, command: "BATCH", params: []string{"-" + batch}})
	}
	c.sendLines(slices.Values(lines))
}

// sendMessage queues a message of the watch, which flushes the outbox. old is as for said.
func (c *conn) sendMessage(msg *parley.Message, old bool) {
	if old || len(msg.Body) > 8*maxBody || strings.Count(msg.Body, "\n") > 16 { // these can be many lines
		c.sendLines(c.messageLines(msg, old))
		return
	}
	caps := c.caps.Load()
	c.out.hold(c.g.encodings.Get(msg, uint64(caps), func() (b []byte) {
		for l := range c.messageLinesFor(capability(caps), msg, false) {
			b = l.append(b, capability(caps))
		}
		return b
	}))
}

// messageLines returns a message as lines for the client. old says that it is from before the connection.
//
// A message can be 1,000 lines. So each is made when the client takes it.
func (c *conn) messageLines(msg *parley.Message, old bool) iter.Seq[line] {
	return c.messageLinesFor(capability(c.caps.Load()), msg, old)
}

// messageLinesFor is said for certain capabilities. The lines for a room depend on nothing else of the client, because
// other clients get them, too.
func (c *conn) messageLinesFor(caps capability, msg *parley.Message, old bool) iter.Seq[line] {
	only := func(lines ...line) iter.Seq[line] { return slices.Values(lines) }
	values := msg.Attributes.Map()
	to, from := cmp.Or(msg.To, c.currentNick()), nickOf(msg.From)
	c.g.mu.RLock()
	l := c.g.lineOf(from, "PRIVMSG")
	if u := c.g.users[fold(from)]; u != nil && msg.ID < u.Protected { // anybody can have sent it
		l.account = ""
	}
	c.g.mu.RUnlock()
	l.time, l.id = msg.Time, msg.ID.String()
	l.addTags(parseTags(values[parley.AttrTags]))
	if re := values[parley.AttrRe]; re != "" && values[parley.AttrKind] != parley.KindRedaction {
		l.addTags(map[string]string{"+draft/reply": re})
	}
	before, text, after := "", c.textOf(msg), ""
	switch kind := values[parley.AttrKind]; kind {
	case parley.KindNotice:
		l.command = "NOTICE"
	case parley.KindAction:
		before, after = ctcpAction, ctcp
	case parley.KindReaction:
		if !caps.has(capMessageTags) {
			return only()
		}
		l.command, l.params = "TAGMSG", []string{to}
		l.addTags(map[string]string{"+draft/react": stripLineBreaks(msg.Body)})
		return only(l)
	case parley.KindRedaction:
		if !caps.has(capRedaction) {
			return only()
		}
		l.command, l.params = "REDACT", []string{to, values[parley.AttrRe]}
		if msg.Body != "" {
			l.params = append(l.params, stripLineBreaks(msg.Body))
		}
		return only(l)
	case parley.KindEdit:
		if msg.Body == "" { // its message was taken back
			return only()
		}
		if values[parley.AttrName]+values[parley.AttrHook] != "" { // no bot must answer a program
			l.command = "NOTICE"
		}
		text = "(correction) " + text
	case parley.KindRedacted:
		return only()
	case parley.KindMissing:
		l = line{source: c.g.server, command: "NOTICE", params: []string{to, "Older messages of " + to + " are no longer kept."}, time: msg.Time}
		return only(l)
	}
	if msg.Attributes.Urgent() {
		text = "(urgent) " + text
	}
	if old && !caps.has(capServerTime) {
		before += "[" + msg.Time.Local().Format("Jan 2 15:04") + "] "
	}
	if name := values[parley.AttrName]; name != "" {
		before += "<" + stripLineBreaks(name) + "> "
	}
	size := maxBody - len(": "+l.source+" "+l.command+" "+to+" :\r\n") - len(before) - len(after)
	multiline := caps.has(capMultiline) && caps.has(capBatch) && before == ""
	parts := splitText(text, parseCuts(values[attrCuts]), max(size, 64), multiline)
	if multiline && len(parts) > 1 {
		return multilineBatch(l, to, parts)
	}
	return func(yield func(line) bool) {
		l := l
		for _, p := range parts {
			l.params = []string{to, before + p.text + after}
			if !yield(l) {
				return
			}
			l.id = ""                                   // two lines with one ID would be one message
			if len(values[parley.AttrTags]) > maxBody { // or 1,000 short lines would be megabytes
				l.tags = nil
			}
		}
	}
}
