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
	memory      fair.Account // for a long line
	buf         []byte
	from        int    // where the next line begins
	discard     bool   // the rest of a long line is still to come
	partialRune string // the beginning of a letter, which has ended the previous line
}

const (
	smallInput = 1 << 7
	maxText    = 64 << 10 // of a message. Some clients do not split what has no spaces
	maxInput   = ircmsg.MaxlenTagsFromClient + maxBody + maxText
	fullLine   = 400 // clients leave space for their name when they cut a line
)

// next returns the next line without its end. The error errLongLine says that a line was
// skipped. After all other errors but timeouts, the connection has ended.
func (in *input) next() (string, error) {
	for searched := 0; ; {
		rest := in.buf[in.from:]
		if i := bytes.IndexByte(rest[searched:], '\n'); i >= 0 {
			line := rest[:searched+i]
			in.from += len(line) + 1
			if long := in.discard || len(line) >= maxInput; long {
				in.discard = false
				return "", errLongLine
			}
			return in.repairSplitRune(string(bytes.TrimSuffix(line, []byte("\r")))), nil
		}
		if in.discard || len(rest) >= maxInput || !in.memory.Cover(2*len(rest)) { // the buffer grows to that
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
		if in.buf = in.buf[:len(in.buf)+n]; n == 0 && err != nil {
			return "", err
		}
	}
}

// repairSplitRune repairs the lines of clients that cut a long text after a number of bytes. Half a letter at the end of a full
// line is dropped. If the next text begins with the other half, it gets the whole letter.
func (in *input) repairSplitRune(line string) string {
	half := in.partialRune
	if in.partialRune = ""; utf8.ValidString(line) {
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

// parse returns the command in a line. It is lenient where clients would not notice a refusal: they have shown the
// message already, or have closed the window.
func parse(line string) (ircmsg.Message, error) {
	m, err := ircmsg.ParseLineStrict(line, true, maxBody)
	if errors.Is(err, ircmsg.ErrorBodyTooLong) {
		switch m.Command {
		case "PRIVMSG", "NOTICE":
			if len(m.Params) == 2 && !strings.Contains(m.Params[0], playback) && !isCTCPRequest(m.Params[1]) {
				m, err = ircmsg.ParseLineStrict(line, true, 0)
			}
		case "USER", "QUIT", "PART", "KICK", "AWAY", "TOPIC": // the text is cut
			for i, p := range m.Params {
				m.Params[i] = strings.Clone(p) // or the whole line would stay in memory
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
