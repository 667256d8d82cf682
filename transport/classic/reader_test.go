package classic

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/iotest"
	"unicode/utf8"

	"github.com/parley-chat/parley/wire"
)

// patient reads from r like a reader whose client never pauses.
func patient(r io.Reader) *reader {
	return newReader(bufio.NewReader(r), func(wait) {})
}

// all reads all frames. It returns errors as frames.
func all(r *reader) (frames []wire.Classic) {
	for range 10000 {
		f, err := r.next()
		if err != nil {
			f = wire.Classic{Command: "error", Args: err.Error()}
		}
		frames = append(frames, f)
		if err != nil && !errors.Is(err, wire.ErrClassic) {
			return frames
		}
	}
	panic("no end")
}

// Random conversations, padded or not, must be read as they were written, however the reads
// split them.
func TestReaderStreams(t *testing.T) {
	rnd := rand.New(rand.NewPCG(1, 2))
	text := func(n int) string {
		var s strings.Builder
		for s.Len() < n {
			s.WriteString([]string{"a", ",", " ", "ü", "😀", "create ", "list.", "0"}[rnd.IntN(8)])
		}
		return s.String()
	}
	for round := range 300 {
		padded := round%2 == 0
		var want []wire.Classic
		var stream []byte
		for range 1 + rnd.IntN(20) {
			command := []string{"create", "connect", "delete", "list", "send"}[rnd.IntN(5)]
			c := wire.Classic{Command: command, Args: text(1+rnd.IntN(30)) + "."}
			if rnd.IntN(10) == 0 {
				c.Args = text(900) + "."
			}
			if c.Command == "list" && rnd.IntN(2) == 0 {
				c.Args = ""
			}
			want = append(want, c)
			b := wire.AppendClassic(nil, c.Command, c.Args)
			if !padded {
				b = b[:wire.ClassicHeader+len(c.Args)]
			}
			stream = append(stream, b...)
		}
		want = append(want, wire.Classic{Command: "error", Args: "EOF"})
		for name, r := range map[string]io.Reader{
			"at once": bytes.NewReader(stream), "byte by byte": iotest.OneByteReader(bytes.NewReader(stream)),
			"random": &pieces{rnd, bytes.NewReader(stream)},
		} {
			if got := all(patient(r)); !slices.Equal(got, want) {
				t.Fatalf("padded %v, %s:\n got %q\nwant %q\nfrom %q", padded, name, got, want, stream)
			}
		}
	}
}

// pieces reads a random number of bytes at a time.
type pieces struct {
	rnd *rand.Rand
	r   io.Reader
}

func (p *pieces) Read(b []byte) (int, error) { return p.r.Read(b[:1+p.rnd.IntN(min(len(b), 700))]) }

// The same bytes must give the same frames, however the reads split them. Each frame must be
// possible.
func FuzzReader(f *testing.F) {
	text, err := os.ReadFile("testdata/frames.txt")
	if err != nil {
		f.Fatal(err)
	}
	for _, c := range strings.Split(string(text), "\ncase ")[1:] {
		var stream []byte
		for _, line := range strings.Split(c, "\n") {
			if arg, ok := strings.CutPrefix(line, "recv "); ok {
				stream = append(stream, expand(arg)...)
			}
		}
		if len(stream) < 8000 {
			f.Add(stream)
		}
	}
	f.Fuzz(func(t *testing.T, in []byte) {
		if len(in) > 32<<10 {
			return
		}
		atOnce := all(patient(bytes.NewReader(in)))
		for name, r := range map[string]io.Reader{
			"byte by byte": iotest.OneByteReader(bytes.NewReader(in)), "by halves": iotest.HalfReader(bytes.NewReader(in)),
		} {
			if got := all(patient(r)); !slices.Equal(got, atOnce) {
				t.Fatalf("%s:\n got %q\n instead of %q", name, got, atOnce)
			}
		}
		for _, c := range atOnce {
			if strings.Contains(c.Command+c.Args, "\x00") || !utf8.ValidString(c.Command+c.Args) ||
				len(c.Args) > wire.ClassicText || c.Command == "" {
				t.Fatalf("frame %q", c)
			}
		}
	})
}
