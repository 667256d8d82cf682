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

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/alarm"
)

const (
	ctcp       = "\x01"
	ctcpAction = ctcp + "ACTION "
	maxTargets = 4 // of one command
)

// message runs PRIVMSG, NOTICE and TAGMSG.
func (c *conn) message(m *ircmsg.Message) error {
	// IRC forbids automatic replies to a NOTICE, including errors.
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
	targets := splitTargets(m.Params[0])
	if len(targets) > maxTargets {
		return refuse(c.numeric(errTooManyTargets, m.Params[0], "Too many targets: limit 4"))
	}
	for _, to := range targets {
		if l := c.sendTo(m, to, text); l.command != "" {
			_ = refuse(l) // always nil
		}
	}
	return nil
}

// isCTCPRequest reports whether text is a CTCP request or reply other than ACTION. These are meant
// for client software, not for people.
func isCTCPRequest(text string) bool {
	return strings.HasPrefix(text, ctcp) && !strings.HasPrefix(text, ctcpAction)
}

// sendTo sends a message to one user or room. It returns the reply, which a plain success does not have.
func (c *conn) sendTo(m *ircmsg.Message, to, text string) line {
	if to == playback && c.has(capPlayback) {
		c.play(strings.Fields(text))
		return line{}
	}
	if isService(to) {
		return c.numeric(errNoSuchNick, to, "No such nick: this chat has no services")
	}
	if m.Command == "PRIVMSG" && isConfirmWord(text) {
		return c.confirm(to)
	}
	attributes := make(map[string]string)
	tags := maps.Clone(m.ClientOnlyTags())
	re := cmp.Or(tags["+draft/reply"], tags["+reply"])
	if _, err := parley.ParseMessageID(re); err == nil {
		attributes[parley.AttrRe] = re
		delete(tags, "+draft/reply") // messageLines restores it from the attribute
	}
	action, isAction := strings.CutPrefix(text, ctcpAction)
	reaction := cmp.Or(tags["+draft/react"], tags["+react"])
	switch {
	case m.Command == "TAGMSG" && reaction != "" && attributes[parley.AttrRe] != "":
		text, attributes[parley.AttrKind] = reaction, parley.KindReaction
		delete(tags, "+draft/react")
	case m.Command == "TAGMSG", isCTCPRequest(text):
		if typing, ok := tags["+typing"]; ok { // the web client shows typing, too
			_, _ = c.get(parley.Presence{Conversation: to, By: c.nick, Typing: typing == "active"}) // best effort
		}
		return c.relay(m, to, text) // not worth storing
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
	// The echo of a room message normally comes through the watch, so that all members see the same
	// order. Echo at once instead for a direct message, whose copy the watch may never yield, and
	// for a labeled command with several targets, which needs a single response.
	echoNow := !isRoom || c.response.label != "" && strings.Contains(m.Params[0], ",")
	send := parley.Send{From: c.nick, To: to, Body: text, Attributes: parley.MakeAttributes(attributes)}
	r, err := c.submit(send, sentMessage{label: c.response.label, echoed: echoNow})
	switch {
	case err != nil || r.Code != parley.CodeOK:
		return c.sendRefusal(m.Command, to, r, err)
	case !echoNow && echo:
		c.response.label = "" // the echo from the watch carries the label
	case echo:
		msg := parley.Message{ID: r.Message, From: c.nick, To: to, Body: text, Time: time.Now(), Attributes: send.Attributes}
		stored, err := (&history{c: c, target: to}).page(r.Message+1, 0, 1)
		if err == nil && len(stored.Messages) > 0 && stored.Messages[0].ID == r.Message {
			msg.Time, msg.Attributes = stored.Messages[0].Time, stored.Messages[0].Attributes
		}
		for l := range c.messageLines(&msg, deliveryLive) {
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

// maxSent limits mailWatcher.sent. Without DM history, direct messages never come back through the
// watch, so their records would pile up.
const maxSent = 100

// submit sends a message to the cluster, and records that it came from this client.
func (c *conn) submit(send parley.Send, mine sentMessage) (parley.Result, error) {
	m := &c.mail
	m.sending.Lock()
	defer m.sending.Unlock()
	r, err := c.do(send)
	if err != nil || r.Code != parley.CodeOK {
		return r, err
	}
	mine.id = r.Message
	mine.label = strings.Clone(mine.label) // do not keep the whole line alive
	m.sent = append(m.sent, mine)
	if len(m.sent) > maxSent {
		m.sent = m.sent[1:]
	}
	switch {
	case !c.isFromPerson(send):
	case c.has(capReadMarker): // the client itself says what was read
		m.noteActive()
	default:
		m.markLater(send.To, r.Message) // which also says that the user is active
	}
	c.g.apply(c, messageSent{send.To, r.Message})
	return r, nil
}

// controlOffset shifts control characters into a Unicode private use area when tags are stored in
// [parley.AttrTags], because attributes cannot contain control characters.
const controlOffset = 0x10ff00

// formatTags encodes client-only tags as the value of [parley.AttrTags].
func formatTags(tags map[string]string) string {
	var b strings.Builder
	for _, key := range slices.Sorted(maps.Keys(tags)) {
		b.WriteString(key)
		if tags[key] != "" {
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

// parseTags is the inverse of formatTags. Its input is untrusted: any client can set the attribute.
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

// sendRefusal returns the error reply for a message that was refused or got no answer. Where no
// numeric tells the cause, a client that understands FAIL gets one with the name of the cause.
func (c *conn) sendRefusal(command, to string, r parley.Result, err error) line {
	isRoom := strings.HasPrefix(to, "#")
	var cause, text string
	switch {
	case parley.NotApplied(err):
		cause, text = "TRY_AGAIN", "the message to "+to+" was not sent, try again: "+err.Error()
	case err != nil:
		cause, text = "UNKNOWN_OUTCOME", "it is not known whether the message to "+to+" was sent: "+err.Error()
	case r.Code == parley.CodeNoSuchUser && isRoom:
		return c.numeric(errNoSuchChannel, to, "No such channel")
	case r.Code == parley.CodeNoSuchUser:
		return c.numeric(errNoSuchNick, to, "No such nick")
	case isRoom && (r.Code == parley.CodePermissionDenied || !c.has(capsWithFail)):
		return c.numeric(errCannotSendToChan, to, "Cannot send to channel: "+r.Err().Error())
	default:
		cause, text = string(parley.ReasonOf(r.Err())), "the message to "+to+" was refused: "+r.Err().Error()
	}
	if c.has(capsWithFail) {
		return line{source: c.g.server, command: "FAIL", params: []string{command, cause, safeParam(to), text}}
	}
	return c.numeric(rplTryAgain, command, text)
}

// maySend asks the cluster whether the client may send to a user or room. It returns the error reply,
// or a zero line if it may. Text that reaches others without being stored must pass this check.
func (c *conn) maySend(command, to string) line {
	r, err := c.get(parley.MaySend{From: c.nick, To: to})
	if err != nil || r.Code != parley.CodeOK {
		return c.sendRefusal(command, to, r, err)
	}
	return line{}
}

// relay forwards a message to the recipient's IRC clients on all nodes, without storing it.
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
	l := c.g.deliverLine(p, c)
	if c.has(capEchoMessage) {
		c.reply(l)
	}
	return line{}
}

// wouldMisattribute reports whether msg is the user's own direct message to somebody else, and the
// client does not expect such copies. It would show the message as a conversation with itself.
func (c *conn) wouldMisattribute(msg *parley.Message) bool {
	if c.has(capEchoMessage|capSelfMessage) || msg.To == "" || strings.HasPrefix(msg.To, "#") {
		return false
	}
	return fold(msg.To) != c.key && msg.Attributes.Kind() != parley.KindRedaction // a REDACT needs its reply
}

// echo sends the client its own room message, with the label of the command that sent it.
func (c *conn) echo(msg *parley.Message, mine sentMessage) {
	lines := slices.Collect(c.messageLines(msg, deliveryLive))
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
		params := []string{"+" + batch, "labeled-response"}
		open := line{source: c.g.server, command: "BATCH", params: params, label: mine.label}
		end := line{source: c.g.server, command: "BATCH", params: []string{"-" + batch}}
		lines = slices.Concat([]line{open}, lines, []line{end})
	}
	c.sendLines(slices.Values(lines))
}

// delivery says why a client gets a message.
type delivery int

const (
	deliveryLive    delivery = iota // it has just been sent
	deliveryReplay                  // it is from before the connection, and clients show it among new ones
	deliveryHistory                 // the client has asked for it with CHATHISTORY
)

// sendMessage queues a message from the watch, which flushes the outbox afterwards. A short, live
// message is encoded once for all clients with the same capabilities. old is true for the backlog.
func (c *conn) sendMessage(msg *parley.Message, old bool) {
	if old {
		c.sendLines(c.messageLines(msg, deliveryReplay))
		return
	}
	if len(msg.Body) > 8*maxBody || strings.Count(msg.Body, "\n") > 16 { // may be many lines
		c.sendLines(c.messageLines(msg, deliveryLive))
		return
	}
	caps := c.caps.Load()
	c.out.hold(c.g.encodings.Get(msg, uint64(caps), func() (b []byte) {
		for l := range c.messageLinesFor(capability(caps), msg, deliveryLive) {
			b = l.append(b, capability(caps))
		}
		return b
	}))
}

// messageLines converts a message to IRC lines for the client.
//
// A message can have 1,000 lines, so they are produced lazily.
func (c *conn) messageLines(msg *parley.Message, how delivery) iter.Seq[line] {
	return c.messageLinesFor(capability(c.caps.Load()), msg, how)
}

// messageLinesFor is like messageLines, for the given capabilities. For a room message, the result
// must not depend on anything else about the client, because it is cached and shared.
func (c *conn) messageLinesFor(caps capability, msg *parley.Message, how delivery) iter.Seq[line] {
	only := func(lines ...line) iter.Seq[line] { return slices.Values(lines) }
	values := msg.Attributes.Map()
	to, from := cmp.Or(msg.To, c.currentNick()), nickOf(msg.From)
	c.g.mu.RLock()
	l := c.g.lineOf(from, "PRIVMSG")
	if u := c.g.users[fold(from)]; u != nil && msg.ID < u.Protected { // sent before the user had a password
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
	case parley.KindConfirm, parley.KindCancel:
		before, text, after = ctcpAction, alarm.DescribeStop(msg), ctcp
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
		if msg.Body == "" { // the edited message was redacted
			return only()
		}
		if values[parley.AttrName]+values[parley.AttrHook] != "" { // from a bot or webhook: bots do not reply to a NOTICE
			l.command = "NOTICE"
		}
		if !alarm.IsResolvedByEdit(msg) {
			text = "(correction) " + text
		}
	case parley.KindRedacted:
		return only()
	case parley.KindMissing:
		params := []string{to, "Older messages of " + to + " are no longer kept."}
		return only(line{source: c.g.server, command: "NOTICE", params: params, time: msg.Time})
	}
	if alarm.IsResolvedByEdit(msg) {
		text = alarm.LabelResolved(text)
	} else if msg.Attributes.Urgent() {
		text = urgentPrefix(how) + text
	}
	if how == deliveryReplay && !caps.has(capServerTime) {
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
			l.id = ""                                   // clients would drop further lines with the same ID as duplicates
			if len(values[parley.AttrTags]) > maxBody { // large tags on 1,000 lines would be megabytes
				l.tags = nil
			}
		}
	}
}
