package classic

import (
	"bytes"

	"github.com/parley-chat/parley/wire"
)

// Where does a classic frame end? It has no length field. These rules are always true:
//
//   - A NUL is never part of a text. It pads a header or a frame.
//   - A client that pads does so up to the 1,024th byte.
//   - So a NUL run that ends earlier belongs to the header of the next frame,
//     which starts with the command right before the run.
//   - If no more bytes follow soon, an unpadded frame ends with the received bytes.
//
// scan applies these rules to the received bytes. [reader] waits for more.

// frameEnd is the end of a frame, as far as it is known.
type frameEnd struct {
	text int // end of its text
	next int // start of the next frame
	// wait is waitFrame if the end is certain. Otherwise it says what to wait for. After a
	// timeout, text and next are valid, except for waitRest.
	wait    wait
	tooLong bool // the frame does not end within the window
}

// window is how many bytes scan needs to be certain: a frame, and the header of the next
// one.
const window = wire.ClassicFrame + wire.ClassicHeader

// commands are the known commands. scan uses their names to separate unpadded frames that arrive together.
var commands = [...]struct {
	name []byte
	args bool // it needs arguments
}{
	{[]byte("create"), true},
	{[]byte("connect"), true},
	{[]byte("delete"), true},
	{[]byte("list"), false},
	{[]byte("send"), true},
}

// scan finds the end of the first frame in b. b does not begin with a NUL and has at most
// window bytes. pads says that the client pads its frames.
func scan(b []byte, pads bool) frameEnd {
	if len(b) < wire.ClassicHeader {
		return frameEnd{wait: waitRest}
	}
	if pads {
		if len(b) < wire.ClassicFrame {
			return frameEnd{wait: waitRest}
		}
		if end, ok := padded(b[:wire.ClassicFrame]); ok {
			return frameEnd{text: end, next: wire.ClassicFrame}
		}
	}
	end := bytes.IndexByte(b[wire.ClassicHeader:], 0) + wire.ClassicHeader
	switch {
	case end >= wire.ClassicHeader && end < wire.ClassicFrame:
		return scanNUL(b, end)
	case len(b) < wire.ClassicFrame:
		return frameEnd{text: len(b), next: len(b), wait: waitAfter(b)}
	}
	return scanFull(b, end)
}

// padded reports whether a frame is one text and then padding, and where the text ends.
func padded(frame []byte) (end int, ok bool) {
	end = bytes.IndexByte(frame[wire.ClassicHeader:], 0) + wire.ClassicHeader
	if end < wire.ClassicHeader {
		return len(frame), true
	}
	return end, len(bytes.Trim(frame[end:], "\x00")) == 0
}

// waitAfter returns what to wait for if b, which has a whole header, ends in the middle of a text.
func waitAfter(b []byte) wait {
	lacksArgs := len(b) == wire.ClassicHeader && needsArgs(bytes.TrimRight(b, "\x00"))
	if lacksArgs || endsLikeCommand(b[wire.ClassicHeader:]) {
		return waitLikely
	}
	return waitMore
}

// scanNUL finds the end of a frame that has its first NUL at end.
func scanNUL(b []byte, end int) frameEnd {
	next := end
	for next < len(b) && b[next] == 0 {
		next++
	}
	c := frameEnd{text: end, next: next}
	if next >= wire.ClassicFrame {
		return c // padding
	}
	open := next == len(b) // more NULs may follow
	run := next - end
	if n := commandAtEnd(b[wire.ClassicHeader:end]); n > 0 {
		// The header of a known command, or padding after a text that ends like one.
		header := end - n
		switch pad := wire.ClassicHeader - n; {
		case run == pad && !open:
			return frameEnd{text: header, next: header}
		case run == pad && needsArgs(b[header:end]):
			return frameEnd{text: header, next: header, wait: waitLikely}
		case run == pad:
			return frameEnd{text: header, next: header, wait: waitMore}
		case run < pad && open:
			c.wait = waitLikely
			return c
		}
	}
	switch {
	case run >= wire.ClassicHeader: // too long for a header, so it is padding
	case open:
		c.wait = waitMore
	case next >= 2*wire.ClassicHeader && isLowercase(b[next-wire.ClassicHeader:end]):
		// The header of an unknown command, or a text that ends with NULs.
		switch known, certain := headerAt(b[next:]); {
		case !certain:
			c.wait = waitLikely
		case !known:
			c.text, c.next = next-wire.ClassicHeader, next-wire.ClassicHeader
		}
	}
	return c
}

// scanFull finds the end of a frame without a NUL in its first 1,024 bytes. end is the first
// NUL after them, if there is one.
func scanFull(b []byte, end int) frameEnd {
	c := frameEnd{text: wire.ClassicFrame, next: wire.ClassicFrame}
	next := b[wire.ClassicFrame:]
	if end >= wire.ClassicFrame {
		n := commandAtEnd(b[wire.ClassicHeader:end])
		if header := end - n; n > 0 && header <= wire.ClassicFrame {
			return frameEnd{text: header, next: header} // an unpadded frame, and the next header
		}
		if end == wire.ClassicFrame {
			return c // a full frame, and excess padding
		}
		next = b[wire.ClassicFrame:end]
		if len(next) < wire.ClassicHeader && isLowercase(next) {
			return c // a full frame, and a header of an unknown command
		}
		return frameEnd{tooLong: true}
	}
	switch {
	case len(next) == 0 && endsLikeCommand(b[wire.ClassicHeader:]):
		c.wait = waitLikely
	case len(next) == 0:
		c.wait = waitMore
	case len(next) < wire.ClassicHeader && isLowercase(next):
		c.wait = waitLikely // half a header, or too long
		c.tooLong = true
	default:
		c.tooLong = true
	}
	return c
}

// commandAtEnd returns the length of the known command at the end of b; 0 if there is none.
// No command is the end of another one.
func commandAtEnd(b []byte) int {
	for _, c := range commands {
		if bytes.HasSuffix(b, c.name) {
			return len(c.name)
		}
	}
	return 0
}

// headerAt reports whether b begins with the header of a known command, and whether more
// bytes cannot change the answer.
func headerAt(b []byte) (known, certain bool) {
	var header [wire.ClassicHeader]byte
	for _, c := range commands {
		header = [wire.ClassicHeader]byte{}
		copy(header[:], c.name)
		if n := min(len(b), len(header)); bytes.Equal(b[:n], header[:n]) {
			return true, n == len(header)
		}
	}
	return false, true
}

// endsLikeCommand reports whether a text ends with the first three or more letters of a known command.
func endsLikeCommand(text []byte) bool {
	for _, c := range commands {
		for n := 3; n <= len(c.name); n++ {
			if bytes.HasSuffix(text, c.name[:n]) {
				return true
			}
		}
	}
	return false
}

func needsArgs(command []byte) bool {
	for _, c := range commands {
		if bytes.Equal(c.name, command) {
			return c.args
		}
	}
	return false
}

// isLowercase reports whether b can be a command. It has at least one letter, and all are
// lower-case ASCII.
func isLowercase(b []byte) bool {
	for _, c := range b {
		if c < 'a' || c > 'z' {
			return false
		}
	}
	return len(b) > 0
}
