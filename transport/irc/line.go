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

	"github.com/parley-chat/parley/internal/strutil"
)

// capability is a set of IRCv3 capabilities, as a bit mask.
type capability uint32

// has reports whether c contains any of the capabilities in x.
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

// capabilities maps the names used in CAP to the supported capabilities.
var capabilities = map[string]capability{
	"account-notify":             capAccountNotify,
	"account-tag":                capAccountTag,
	"away-notify":                capAwayNotify,
	"batch":                      capBatch,
	"cap-notify":                 capCapNotify,
	"chghost":                    capChghost,
	"draft/account-registration": capAccounts,
	"draft/chathistory":          capChatHistory,
	"draft/message-redaction":    capRedaction,
	"draft/multiline":            capMultiline,
	"draft/no-implicit-names":    capNoNames,
	"draft/read-marker":          capReadMarker,
	"echo-message":               capEchoMessage,
	"extended-join":              capExtendedJoin,
	"invite-notify":              capInviteNotify,
	"labeled-response":           capLabels,
	"message-tags":               capMessageTags,
	"multi-prefix":               capMultiPrefix,
	"sasl":                       capSASL,
	"server-time":                capServerTime,
	"setname":                    capSetname,
	"standard-replies":           capStandardReplies,
	"userhost-in-names":          capUserhostInNames,
	"znc.in/playback":            capPlayback,
	"znc.in/self-message":        capSelfMessage,
}

// capValues are the values that CAP LS 302 appends to the names of capabilities.
var capValues = map[string]string{
	"sasl":            "=PLAIN",
	"draft/multiline": fmt.Sprintf("=max-bytes=%d,max-lines=%d", multilineBytes, multilineLines),
}

// line is an IRC message to a client. The client's capabilities decide which tags are encoded.
type line struct {
	source, command string
	params          []string

	time     time.Time         // for the time tag; zero means now
	id       string            // for the msgid tag
	account  string            // the source's account, or "" if it is not logged in
	tags     map[string]string // only for clients with message-tags
	batch    string            // ID of the enclosing batch, or ""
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

// append encodes the line for a client with the given capabilities, and appends it to dst.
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
		if valid := strings.ReplaceAll(safeParam(p), " ", "_"); valid != p { // it may quote a client's input
			params = slices.Clone(params)
			params[i] = valid
		}
	}
	m := ircmsg.MakeMessage(tags, l.source, l.command, params...)
	if l.command == "PRIVMSG" || l.command == "NOTICE" {
		m.ForceTrailing() // some clients expect the colon
	}
	b, err := m.LineBytesStrict(false, maxBody)
	if errors.Is(err, ircmsg.ErrorTagsTooLong) && l.tags != nil { // drop the tags rather than the message
		bare := *l
		bare.tags = nil
		return bare.append(dst, caps)
	}
	if err != nil && b == nil {
		return dst // callers pass only parameters that can be encoded
	}
	return append(dst, b...)
}

// timeFormat is the format of IRCv3 server-time.
const timeFormat = "2006-01-02T15:04:05.000Z"

func formatTime(t time.Time) string { return t.UTC().Format(timeFormat) }

// nickOf converts the sender of a message to a valid nick. Anonymous senders can choose any name.
// A name that had to be changed begins with an asterisk, which no user's name contains.
func nickOf(from string) string {
	if from == "" {
		return "*anonymous"
	}
	if room, isWebhook := strings.CutPrefix(from, "#"); isWebhook { // clients would mistake the nick for a channel
		return "*" + strings.TrimPrefix(nickOf(room), "*")
	}
	invalid := func(r rune) bool { return r == '!' || r == '@' || unicode.IsSpace(r) || !unicode.IsPrint(r) }
	if from[0] == ':' || strings.ContainsFunc(from, invalid) {
		return "*" + strings.Map(func(r rune) rune {
			if invalid(r) {
				return '_'
			}
			return r
		}, from)
	}
	return from
}

// part is a piece of a message's text that fits into one IRC line.
type part struct {
	text      string
	continues bool // it continues the previous part without a line break
}

// maxLines limits how many lines a text is split into; further line breaks become spaces. Without
// the limit, a message of many short lines could take 100 times its size for each client.
const maxLines = 1000

// splitText splits text into parts of at most size bytes: at line breaks, at the byte offsets in
// cuts, and otherwise preferably after a space. Empty lines are kept only if empty is true, because
// only a multiline batch can carry them.
func splitText(text string, cuts []int, size int, empty bool) (parts []part) {
	begin := 0
	for _, l := range strings.SplitN(text, "\n", maxLines) {
		for continues := false; ; continues = true {
			end := len(l)
			i := slices.IndexFunc(cuts, func(cut int) bool { return cut > begin })
			if i >= 0 && cuts[i]-begin < end && utf8.RuneStart(l[cuts[i]-begin]) {
				end = cuts[i] - begin
			}
			if end > size {
				end = len(strutil.Truncate(l, size))
				if i := strings.LastIndexByte(l[:end], ' '); i > size/2 {
					end = i + 1
				}
			}
			if end > 0 || empty {
				parts = append(parts, part{stripLineBreaks(strings.ReplaceAll(l[:end], "\n", " ")), continues})
			}
			begin += end
			l = l[end:]
			if l == "" {
				break
			}
		}
		begin++
	}
	return parts
}

// stripLineBreaks removes CR, LF and NUL, which cannot appear inside an IRC line.
func stripLineBreaks(s string) string {
	return strings.Map(func(r rune) rune {
		if r == '\r' || r == '\n' || r == 0 {
			return -1
		}
		return r
	}, s)
}
