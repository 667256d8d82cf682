package peer

import (
	"bytes"
	"context"
	"crypto/tls"
	"io"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"errors"
)

// A preface that can be read must be written as the same bytes. No byte after it is read.
func FuzzPreface(f *testing.F) {
	for _, p := range []preface{{}, {kind: kindForward, from: "n2"}, {kind: kindRaft, from: strings.Repeat("n", 255)}} {
		var b bytes.Buffer
		must(f, p.write(&b))
		f.Add(b.Bytes())
		f.Add(append(b.Bytes(), "rest"...))
	}
	f.Add([]byte(magic + "\x02"))
	f.Fuzz(func(t *testing.T, in []byte) {
		r := bytes.NewReader(in)
		p, err := readPreface(r)
		if err != nil {
			return
		}
		var out bytes.Buffer
		must(t, p.write(&out))
		if read := in[:len(in)-r.Len()]; !bytes.Equal(out.Bytes(), read) {
			t.Fatalf("read from %x\n written %x", read, out.Bytes())
		}
	})
}

// Any bytes can answer a preface, but only one answer accepts it.
func FuzzAnswer(f *testing.F) {
	for _, why := range []error{nil, errUnknownKey, errors.New("why")} {
		var b bytes.Buffer
		must(f, writeAnswer(&b, 7, 9, why))
		f.Add(b.Bytes())
	}
	f.Fuzz(func(t *testing.T, in []byte) {
		r := bytes.NewReader(in)
		_, err := readAnswer(r)
		if used := len(in) - r.Len(); used > answerHead+255 {
			t.Fatalf("%d bytes read", used)
		}
		if err == nil && in[answerHead-2] != accepted {
			t.Fatalf("%x was taken for a yes", in)
		}
	})
}

// Without a key, no bytes get through the TLS handshake, and the answer has nothing of a
// preface.
func FuzzHandshake(f *testing.F) {
	server := tlsOf("n1")
	f.Add(flight(f, tlsOf("n2")))
	f.Add(flight(f, &tls.Config{InsecureSkipVerify: true, MaxVersion: tls.VersionTLS12}))
	f.Add([]byte(magic + "\x01"))
	f.Fuzz(func(t *testing.T, in []byte) {
		c := &script{in: in}
		if err := tls.Server(c, server).HandshakeContext(t.Context()); err == nil {
			t.Fatalf("%x was let in", in)
		}
		if bytes.Contains(c.out.Bytes(), []byte(magic)) {
			t.Fatalf("%x was told %x", in, c.out.Bytes())
		}
	})
}

// FuzzJoin sends any bytes to the real port, after a TLS handshake with an unknown key. Without the secret,
// they must reach neither Raft nor a handler, and get nothing but refusals.
func FuzzJoin(f *testing.F) {
	n1, _ := listen(f, "n1", slowHandshakes, func(c *Config) { c.Logger = nil })
	h := joinHandler()
	var reached atomic.Bool
	h.Join = func(context.Context, string, string, []byte) []byte {
		reached.Store(true)
		return nil
	}
	h.Call = func(context.Context, string, string, []byte) ([]byte, error) {
		reached.Store(true)
		return nil, nil
	}
	n1.Serve(h)
	rpcs := answerRaft(f, n1)
	for _, k := range []kind{kindJoin, kindRaft, kindForward, kindFiles} {
		for _, id := range []string{"", token.TokenID, "unknown"} {
			var b bytes.Buffer
			must(f, preface{kind: k, from: "n2"}.write(&b))
			for _, message := range [][]byte{[]byte(id), proof("", roleDialer, nil), []byte("{}")} {
				must(f, writeMessage(&b, message))
			}
			f.Add(b.Bytes())
		}
	}
	attacker := tlsOf("n9")
	f.Fuzz(func(t *testing.T, in []byte) {
		raw, err := net.Dial("tcp", n1.Addr().String())
		must(t, err)
		defer raw.Close()
		must(t, raw.(*net.TCPConn).SetLinger(0)) // otherwise a long run uses up the ports
		c := tls.Client(raw, attacker)
		must(t, c.Handshake())
		c.Write(in) // fails if the node has had enough
		c.CloseWrite()
		r := bytes.NewReader(drainUntilClosed(t, c))
		readAnswer(r) // a join is accepted up to here
		if rest, _ := io.ReadAll(r); len(rest) > 0 && !bytes.Equal(rest, []byte{0, 0}) {
			t.Errorf("%x was told %x", in, rest)
		}
		if reached.Load() || rpcs() > 0 {
			t.Errorf("%x was let in", in)
		}
	})
}

// flight returns the first bytes of a TLS client.
func flight(t testing.TB, cfg *tls.Config) []byte {
	c := &script{}
	if err := tls.Client(c, cfg).Handshake(); err == nil {
		t.Fatal("a handshake with nobody succeeded")
	}
	return c.out.Bytes()
}

// script is a connection whose other end sends in, and then closes.
type script struct {
	net.Conn
	in  []byte
	out bytes.Buffer
}

func (s *script) Read(b []byte) (int, error) {
	if len(s.in) == 0 {
		return 0, io.EOF
	}
	n := copy(b, s.in)
	s.in = s.in[n:]
	return n, nil
}

func (s *script) Write(b []byte) (int, error)      { return s.out.Write(b) }
func (s *script) Close() error                     { return nil }
func (s *script) SetDeadline(time.Time) error      { return nil }
func (s *script) SetReadDeadline(time.Time) error  { return nil }
func (s *script) SetWriteDeadline(time.Time) error { return nil }
