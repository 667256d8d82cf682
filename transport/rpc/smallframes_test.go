package rpc

import (
	"bytes"
	"errors"
	"io"
	"net"
	"testing"
	"testing/iotest"

	"golang.org/x/net/http2"
)

// TestSmallFramesEndConnection: only a client that sends its requests in tiny frames is disconnected.
func TestSmallFramesEndConnection(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		frames []int // sizes; the last one ends the request
		err    error
	}{
		"small requests":                 {[]int{5, 20, 0}, nil},
		"large requests":                 {[]int{16384, 16384, 1}, nil},
		"a window that is nearly full":   {[]int{16384, 1, 1, 1, 1, 16384}, nil},
		"tiny frames":                    {append(make([]int, 100), 1), errSmallFrames},
		"tiny frames and a larger frame": {append(make([]int, 100), 300), errSmallFrames},
	} {
		var b bytes.Buffer
		b.WriteString(http2.ClientPreface)
		f := http2.NewFramer(&b, nil)
		f.WriteSettings()
		for range 100 {
			for i, size := range c.frames {
				f.WriteData(1, i == len(c.frames)-1, make([]byte, size))
			}
		}
		for way, r := range map[string]io.Reader{"at once": &b, "by bytes": iotest.OneByteReader(bytes.NewReader(b.Bytes()))} {
			if _, err := io.Copy(io.Discard, struct{ io.Reader }{newSmallFrameLimiter(stream{Reader: r})}); !errors.Is(err, c.err) {
				t.Errorf("%s, %s: %v, want %v", name, way, err, c.err)
			}
		}
	}
}

// stream is a connection that only reads.
type stream struct {
	net.Conn
	io.Reader
}

func (s stream) Read(p []byte) (int, error) { return s.Reader.Read(p) }
