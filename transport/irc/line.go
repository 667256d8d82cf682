package irc

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/ergochat/irc-go/ircmsg"
)

// capability is a set of extensions that a client has asked for.
type capability uint32

// has returns whether the set has one of x.
func (c capability) has(x capability) bool { return c&x != 0 }

const (
	capAccountNotify capability = 1 << iota
	capAccountTag
	capAccounts
	capAwayNotify
	capBatch
	capCapNotify
	capChatHistory
	capChghost
	capEchoMessage
	capExtendedJoin
	capInviteNotify
	capLabels
	capMessageTags
	capMultiline
	capMultiPrefix
	capNoNames
	capReadMarker
	capRedaction
	capSASL
	capSelfMessage
	capServerTime
	capSetname
	capStandardReplies
	capUserhostInNames
	capPlayback
)

// capabilities are the extensions by their names.
var capabilities = map[string]capability{
	"account-notify": capAccountNotify, "draft/account-registration": capAccounts, "account-tag": capAccountTag, "away-notify": capAwayNotify, "batch": capBatch,
	"cap-notify": capCapNotify, "draft/chathistory": capChatHistory, "chghost": capChghost, "echo-message": capEchoMessage,
	"extended-join": capExtendedJoin, "invite-notify": capInviteNotify, "labeled-response": capLabels,
	"message-tags": capMessageTags, "multi-prefix": capMultiPrefix, "draft/read-marker": capReadMarker,
	"draft/message-redaction": capRedaction, "draft/multiline": capMultiline, "draft/no-implicit-names": capNoNames, "sasl": capSASL, "znc.in/self-message": capSelfMessage,
	"server-time": capServerTime, "setname": capSetname, "standard-replies": capStandardReplies,
	"userhost-in-names": capUserhostInNames, "znc.in/playback": capPlayback,
}

// capValues are what CAP LS says about extensions.
var capValues = map[string]string{
	"sasl": "=PLAIN", "draft/multiline": fmt.Sprintf("=max-bytes=%d,max-lines=%d", multilineBytes, multilineLines),
}

// line is a message to a client. What the client has asked for decides how it looks.
type line struct {
	source, command string
	params          []string

	time     time.Time         // zero: now
	id       string            // of a message
	account  string            // of the source; "": none
	tags     map[string]string // only for clients with message-tags
	batch    string            // the batch that has the line
	label    string            // the label of the command that the line answers
	realname string            // the real name of a user who has joined, for extended-join
}

// addTags adds tags that only clients with message-tags get.
func (l *line) addTags(tags map[string]string) {
	if l.tags == nil {
		l.tags = make(map[string]string)
	}
	maps.Copy(l.tags, tags)
}

// append appends the line as a client with these capabilities gets it.
func (l *line) append(dst []byte, caps capability) []byte {
	tags := make(map[string]string)
	if caps&capMessageTags != 0 {
		maps.Copy(tags, l.tags)
		if l.id != "" {
			tags["msgid"] = l.id
		}
	}
	if caps&capServerTime != 0 {
		at := l.time
		if at.IsZero() {
			at = time.Now()
		}
		tags["time"] = formatTime(at)
	}
	if caps&capAccountTag != 0 && l.account != "" {
		tags["account"] = l.account
	}
	if l.batch != "" {
		tags["batch"] = l.batch
	}
	if l.label != "" {
		tags["label"] = l.label
	}
	params := l.params
	if l.command == "JOIN" && caps&capExtendedJoin != 0 {
		account := l.account
		if account == "" {
			account = "*"
		}
		params = append(params[:len(params):len(params)], account, l.realname)
	}
	for i, p := range params[:max(len(params)-1, 0)] {
		if valid := strings.ReplaceAll(safeParam(p), " ", "_"); valid != p { // a client has sent it
			params = slices.Clone(params)
			params[i] = valid
		}
	}
	m := ircmsg.MakeMessage(tags, l.source, l.command, params...)
	if l.command == "PRIVMSG" || l.command == "NOTICE" {
		m.ForceTrailing() // some programs expect it
	}
	b, err := m.LineBytesStrict(false, maxBody)
	if errors.Is(err, ircmsg.ErrorTagsTooLong) && l.tags != nil { // tags must not hide a message
		bare := *l
		bare.tags = nil
		return bare.append(dst, caps)
	}
	if err != nil && b == nil {
		return dst // the callers know what a parameter can be
	}
	return append(dst, b...)
}

// timeFormat is that of server-time.
const timeFormat = "2006-01-02T15:04:05.000Z"

func formatTime(t time.Time) string { return t.UTC().Format(timeFormat) }

// nickOf returns the sender of a message as a nick. Anonymous senders choose any name, so it
// may be no valid one. An asterisk is in no user's name.
func nickOf(from string) string {
	if from == "" {
		return "*anonymous"
	}
	if room, isWebhook := strings.CutPrefix(from, "#"); isWebhook { // clients take a nick with # for a channel
		return "*" + strings.TrimPrefix(nickOf(room), "*")
	}
	if from[0] == ':' || strings.ContainsFunc(from, func(r rune) bool { return r == '!' || r == '@' || unicode.IsSpace(r) || !unicode.IsPrint(r) }) {
		return "*" + strings.Map(func(r rune) rune {
			if r == '!' || r == '@' || unicode.IsSpace(r) || !unicode.IsPrint(r) {
				return '_'
			}
			return r
		}, from)
	}
	return from
}

// part is a part of a text that fits a line.
type part struct {
	text      string
	continues bool // the part before it is on the same line of the text
}

// maxLines is how many lines of a text are shown as lines. The others follow each other without a break.
// Otherwise, one message could need 100 times its size in memory for each client.
const maxLines = 1000

// splitText returns a text as parts of at most size bytes. cuts are places where parts end. Only
// batches can have empty lines.
func splitText(text string, cuts []int, size int, empty bool) (parts []part) {
	begin := 0
	for _, l := range strings.SplitN(text, "\n", maxLines) {
		for continues := false; ; continues = true {
			end := len(l)
			if i := slices.IndexFunc(cuts, func(cut int) bool { return cut > begin }); i >= 0 && cuts[i]-begin < end && utf8.RuneStart(l[cuts[i]-begin]) {
				end = cuts[i] - begin
			}
			if end > size {
				end = len(ircmsg.TruncateUTF8Safe(l, size))
				if i := strings.LastIndexByte(l[:end], ' '); i > size/2 {
					end = i + 1
				}
			}
			if end > 0 || empty {
				parts = append(parts, part{stripLineBreaks(strings.ReplaceAll(l[:end], "\n", " ")), continues})
			}
			if begin, l = begin+end, l[end:]; l == "" {
				break
			}
		}
		begin++
	}
	return parts
}

// stripLineBreaks removes the characters that would end a line.
func stripLineBreaks(s string) string {
	return strings.Map(func(r rune) rune {
		if r == '\r' || r == '\n' || r == 0 {
			return -1
		}
		return r
	}, s)
}
