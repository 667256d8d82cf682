package irc

import (
	"bytes"
	"errors"
	"net"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/ergochat/irc-go/ircmsg"

	"github.com/parley-chat/parley/internal/fair"
)

// maxBody is the maximum length of a line without tags, with CR LF.
const maxBody = 512

var errLongLine = errors.New("the line is too long")

// input reads the lines of a client. An idle connection keeps only a small buffer.
type input struct {
	nc          net.Conn
	memory      fair.Account // pays for the buffer while a long line arrives
	buf         []byte
	from        int    // where the next line begins
	discard     bool   // the current line is too long, and is being skipped
	partialRune string // the first bytes of a UTF-8 sequence that was cut off at the end of the previous line
}

const (
	smallInput = 1 << 7   // buffer size of an idle connection
	maxText    = 64 << 10 // bytes in a message; some clients do not split a text without spaces
	maxInput   = ircmsg.MaxlenTagsFromClient + maxBody + maxText
	fullLine   = 400 // a line this long may have been split by the client, which leaves room for its prefix
)

// next returns the next line without its line ending. errLongLine means that a line was skipped.
// Any other error except a timeout means that the connection has ended.
func (in *input) next() (string, error) {
	for searched := 0; ; {
		rest := in.buf[in.from:]
		if i := bytes.IndexByte(rest[searched:], '\n'); i >= 0 {
			line := rest[:searched+i]
			in.from += len(line) + 1
			if in.discard || len(line) >= maxInput {
				in.discard = false
				return "", errLongLine
			}
			return in.repairSplitRune(string(bytes.TrimSuffix(line, []byte("\r")))), nil
		}
		if in.discard || len(rest) >= maxInput || !in.memory.Cover(2*len(rest)) { // the buffer doubles
			in.discard, rest = true, nil
		}
		searched = len(rest)
		in.buf, in.from = in.buf[:copy(in.buf, rest)], 0
		switch {
		case len(in.buf) == 0 && cap(in.buf) != smallInput && !in.discard:
			in.buf = make([]byte, 0, smallInput)
			in.memory.Settle(0)
		case len(in.buf) == cap(in.buf):
			in.buf = slices.Grow(in.buf, len(in.buf))
		}
		n, err := in.nc.Read(in.buf[len(in.buf):cap(in.buf)])
		in.buf = in.buf[:len(in.buf)+n]
		if n == 0 && err != nil {
			return "", err
		}
	}
}

// repairSplitRune repairs the lines of clients that split long texts in the middle of a UTF-8
// sequence. It removes an incomplete sequence from the end of a full line, and prepends it to the
// next line's text if that begins with the remaining bytes.
func (in *input) repairSplitRune(line string) string {
	half := in.partialRune
	in.partialRune = ""
	if utf8.ValidString(line) {
		return line
	}
	if head, text, _ := strings.Cut(line, " :"); text != "" && !utf8.RuneStart(text[0]) {
		line = head + " :" + half + text
	}
	text := strings.TrimSuffix(line, ctcp)
	for i := len(text) - 1; len(line) >= fullLine && i > len(text)-utf8.UTFMax; i-- {
		if !utf8.FullRuneInString(text[i:]) {
			in.partialRune = strings.Clone(text[i:])
			return text[:i] + line[len(text):]
		}
	}
	return line
}

var errNotUTF8 = errors.New("the line is not valid UTF-8: set your client to UTF-8")

// parse parses a line. It tolerates overlong lines and invalid UTF-8 in some commands whose refusal
// the user would not notice, because the client has already shown the message or closed the window.
func parse(line string) (ircmsg.Message, error) {
	m, err := ircmsg.ParseLineStrict(line, true, maxBody)
	if errors.Is(err, ircmsg.ErrorBodyTooLong) {
		switch m.Command {
		case "PRIVMSG", "NOTICE":
			if len(m.Params) == 2 && !strings.Contains(m.Params[0], playback) && !isCTCPRequest(m.Params[1]) {
				m, err = ircmsg.ParseLineStrict(line, true, 0)
			}
		case "USER", "QUIT", "PART", "KICK", "AWAY", "TOPIC": // accept the truncated text
			for i, p := range m.Params {
				m.Params[i] = strings.Clone(p) // do not keep the whole line alive
			}
			err = nil
		}
	}
	if utf8.ValidString(line) {
		return m, err
	}
	switch m.Command {
	case "USER", "NICK", "SETNAME", "QUIT", "PART", "KICK", "AWAY":
		for i, p := range m.Params {
			m.Params[i] = strings.ToValidUTF8(p, string(utf8.RuneError))
		}
		return m, err
	}
	return m, errNotUTF8
}
