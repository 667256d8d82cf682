package wire

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"reflect"
	"testing"

	"github.com/parley-chat/parley/internal/codec"
)

// A frame that can be read can be written again, and then reads as the same value. CBOR has several
// encodings of a value, and writing clamps times, so the bytes are stable only from then on.
func FuzzFrame(f *testing.F) {
	for _, s := range samples() {
		f.Add(mustAppend(f, nil, &s.frame))
	}
	f.Fuzz(func(t *testing.T, in []byte) {
		const limit = 4096
		r := NewFrameReader(bufio.NewReaderSize(bytes.NewReader(in), 64), limit)
		rest := in
		for {
			var frame Frame
			err := r.Read(&frame)
			switch {
			case errors.Is(err, ErrUnsupported):
				rest = rest[prefixLen+r.Len():]
				continue
			case err != nil:
				if err == io.EOF && len(rest) > 0 {
					t.Fatalf("%d bytes ignored", len(rest))
				}
				return
			}
			if r.Len() > limit {
				t.Fatalf("a frame of %d bytes", r.Len())
			}
			out := mustAppend(t, nil, &frame)
			again, err := readOne(out, 1<<20)
			if err != nil || !bytes.Equal(mustAppend(t, nil, &again), out) {
				t.Fatalf("%+v became %+v, %v", frame, again, err)
			}
			frame.Request.Command, frame.Query = codec.ClampTimes(frame.Request.Command), codec.ClampTimes(frame.Query)
			if frame.Kind != KindResult && !reflect.DeepEqual(again, frame) { // results can change their time zones
				t.Fatalf("%+v became %+v", frame, again)
			}
			rest = rest[prefixLen+r.Len():]
		}
	})
}

// Any bytes can answer a hello.
func FuzzWelcome(f *testing.F) {
	f.Add("ok", "1,n1,131072,90")
	f.Add("redirect", "1,n2,host:3000")
	f.Add("notok", "1,107,version 2")
	f.Fuzz(func(t *testing.T, command, args string) {
		if len(command) > ClassicHeader {
			return
		}
		w, err := ReadWelcome(bytes.NewReader(AppendClassic(nil, command, args)))
		if err == nil && (w.Node == "" || w.MaxFrame < minFrame || w.Idle <= 0) {
			t.Fatalf("%+v", w)
		}
	})
}

// The first frame is a hello that can be written again, or it gets a refusal that fits into
// a frame.
func FuzzHello(f *testing.F) {
	f.Add("hello", "1,leader")
	f.Add("hello", "1,any")
	f.Add("hello", "2,any")
	f.Add("hello", "01,any")
	f.Add("create", "ann")
	f.Fuzz(func(t *testing.T, command, args string) {
		if len(command) > ClassicHeader || len(args) > ClassicText {
			return
		}
		mode, refusal := ParseHello(Classic{Command: command, Args: args})
		if refusal != nil {
			if b := AppendHelloRefusal(nil, refusal); len(b) != ClassicFrame {
				t.Fatalf("the refusal has %d bytes", len(b))
			}
			return
		}
		c, err := ParseClassic(AppendHello(nil, mode))
		if err != nil {
			t.Fatal(err)
		}
		if again, refusal := ParseHello(c); refusal != nil || again != mode {
			t.Fatalf("%q became %q, %v", mode, again, refusal)
		}
	})
}
