package wire

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"

	"github.com/parley-chat/parley/internal/strutil"
)

// Sizes in the classic protocol, in bytes.
const (
	ClassicHeader = 15                           // the command, padded with NULs
	ClassicFrame  = 1024                         // a whole frame
	ClassicText   = ClassicFrame - ClassicHeader // the arguments that fit into one frame
)

// Classic is one frame of the classic protocol.
type Classic struct {
	Command string // the header without its padding; not checked against the known commands
	Args    string // the text after the header, without padding
}

// Errors of [ParseClassic]. All of them wrap ErrClassic.
var (
	ErrClassic       = errors.New("bad classic frame")
	ErrClassicHeader = fmt.Errorf("%w: no command in its first %d bytes", ErrClassic, ClassicHeader)
	ErrClassicText   = fmt.Errorf("%w: not valid UTF-8", ErrClassic)
)

// AppendClassic appends one frame of 1,024 bytes. Arguments that are too long are truncated at a
// UTF-8 character boundary.
func AppendClassic(dst []byte, command, args string) []byte {
	dst, _ = appendClassic(dst, command, replaceNUL(args))
	return dst
}

// AppendClassicText appends a text in as many frames as it needs, splitting it at UTF-8 character
// boundaries.
func AppendClassicText(dst []byte, command, text string) []byte {
	dst, rest := appendClassic(dst, command, replaceNUL(text))
	for rest != "" {
		dst, rest = appendClassic(dst, command, rest)
	}
	return dst
}

// AppendClassicList appends a comma-separated list of names in one or more frames. No name is split
// across two frames.
func AppendClassicList(dst []byte, command string, names []string) []byte {
	for {
		n := countFittingNames(names)
		dst = AppendClassic(dst, command, strings.Join(names[:n], ","))
		names = names[n:]
		if len(names) == 0 {
			return dst
		}
	}
}

// countFittingNames returns how many of the first names fit into one frame, with commas between
// them. The first name always counts, even if it is too long.
func countFittingNames(names []string) int {
	size := 0
	for i, name := range names {
		size += len(name)
		if i > 0 && size > ClassicText {
			return i
		}
		size += len(",")
	}
	return len(names)
}

// appendClassic appends one frame, and returns the part of the arguments that did not fit.
func appendClassic(dst []byte, command, args string) (frame []byte, rest string) {
	if len(command) > ClassicHeader {
		panic("wire: classic command longer than its header: " + command)
	}
	n := len(strutil.Truncate(args, ClassicText))
	start := len(dst)
	dst = append(dst, zeros[:]...)
	copy(dst[start:], command)
	copy(dst[start+ClassicHeader:], args[:n])
	return dst, args[n:]
}

var zeros [ClassicFrame]byte

// replaceNUL replaces each NUL by U+FFFD, because a NUL would end the text of a frame.
func replaceNUL(text string) string { return strings.ReplaceAll(text, "\x00", "\uFFFD") }

// ParseClassic parses a frame, with or without the padding after its text.
func ParseClassic(frame []byte) (Classic, error) {
	if len(frame) < ClassicHeader || len(frame) > ClassicFrame {
		return Classic{}, fmt.Errorf("%w: %d bytes instead of %d to %d", ErrClassic, len(frame), ClassicHeader, ClassicFrame)
	}
	header, text := frame[:ClassicHeader], frame[ClassicHeader:]
	if i := bytes.IndexByte(text, 0); i >= 0 {
		text = text[:i]
	}
	command, padding, ok := bytes.Cut(header, zeros[:1])
	switch {
	case !ok || len(command) == 0 || len(bytes.Trim(padding, "\x00")) > 0 || !utf8.Valid(command):
		return Classic{}, ErrClassicHeader
	case !utf8.Valid(text):
		return Classic{}, ErrClassicText
	}
	return Classic{Command: string(command), Args: string(text)}, nil
}
