package root

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"strings"
	"syscall"
	"testing"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client/parleytest"
	"github.com/parley-chat/parley/internal/wait"
	"github.com/parley-chat/parley/transport"
	"github.com/parley-chat/parley/transport/auth"
	"github.com/parley-chat/parley/transport/framed"
	"github.com/parley-chat/parley/wire/mux"
)

// serveFake serves a fake cluster on a port and returns its address.
func serveFake(t *testing.T, f *parleytest.Fake) string {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	auth := auth.New(auth.Config{Cluster: f})
	protocols := []transport.Protocol{framed.New("n1", mux.ServerConfig{Service: auth.Anonymous, Login: auth.Login}).Protocol()}
	go func() { done <- transport.New(transport.Config{Protocols: protocols}).Serve(ctx, ln) }()
	t.Cleanup(func() {
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
	return ln.Addr().String()
}

// TestListenDrainReadElsewhere checks that 'listen --drain' does not wait for messages that another
// client acknowledges in the meantime.
func TestListenDrainReadElsewhere(t *testing.T) {
	t.Parallel()
	f := parleytest.NewFake()
	defer f.Close()
	for _, cmd := range []parley.Command{parley.CreateUser{Name: "u"}, parley.Send{To: "u", Body: "a"}, parley.Send{To: "u", Body: "b"}} {
		if r, err := parley.Do(t.Context(), f, parley.Request{Command: cmd}); err != nil || r.Err() != nil {
			t.Fatal(r, err)
		}
	}
	f.OnWatch(func(string) error { // the other client acknowledges everything first
		_, err := parley.Do(context.Background(), f, parley.Request{Command: parley.Ack{User: "u", UpTo: 1 << 60}})
		return err
	})
	ctx, cancel := context.WithTimeout(t.Context(), wait.Timeout)
	defer cancel()
	var out, errs bytes.Buffer
	err := run(ctx, []string{"listen", "u", "--drain", "--servers", serveFake(t, f)}, strings.NewReader(""), &out, &errs)
	if err != nil || ctx.Err() != nil || out.Len() > 0 {
		t.Errorf("%v, %v, printed %q, stderr %q", err, ctx.Err(), out.String(), errs.String())
	}
}

// failingWriter is a disk that is full after one message.
type failingWriter struct{ bytes.Buffer }

func (w *failingWriter) Write(p []byte) (int, error) {
	if strings.Contains(w.String(), "first") {
		return 0, syscall.ENOSPC
	}
	return w.Buffer.Write(p)
}

// TestUnprintedMailStaysUnread writes to a full disk. What could not be printed must not be
// acknowledged.
func TestUnprintedMailStaysUnread(t *testing.T) {
	t.Parallel()
	for _, args := range []string{"listen u", "listen u --drain", "listen u --count 2", "chat --user u"} {
		t.Run(args, func(t *testing.T) {
			f := parleytest.NewFake()
			defer f.Close()
			for _, cmd := range []parley.Command{parley.CreateUser{Name: "u"}, parley.Send{To: "u", Body: "first"}, parley.Send{To: "u", Body: "second"}} {
				if r, err := parley.Do(t.Context(), f, parley.Request{Command: cmd}); err != nil || r.Err() != nil {
					t.Fatal(r, err)
				}
			}
			ctx, cancel := context.WithTimeout(t.Context(), wait.Timeout)
			defer cancel()
			stdin, _ := io.Pipe() // nobody types
			var out failingWriter
			err := run(ctx, append(strings.Fields(args), "--servers", serveFake(t, f)), stdin, &out, io.Discard)
			if !errors.Is(err, syscall.ENOSPC) {
				t.Errorf("ended with %v, want %v; printed %q", err, syscall.ENOSPC, out.String())
			}
			box, err := parley.Ask(t.Context(), f, parley.Inbox{User: "u", Limit: -1})
			if err != nil || box.Unread != 1 {
				t.Errorf("%d unread messages, want 1 (%v)", box.Unread, err)
			}
		})
	}
}
