package classic_test

import (
	"context"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sys/unix"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client/parleytest"
	"github.com/parley-chat/parley/transport/classic"
)

// dialDeaf connects a client with a tiny receive buffer.
func (w *world) dialDeaf() (*client, *net.TCPConn) {
	w.Helper()
	d := net.Dialer{Control: func(_, _ string, raw syscall.RawConn) (err error) {
		e := raw.Control(func(fd uintptr) { err = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_RCVBUF, 4<<10) })
		if e != nil {
			return e
		}
		return err
	}}
	nc, err := d.Dial("tcp", w.addr)
	if err != nil {
		w.Fatal(err)
	}
	return w.client(nc), nc.(*net.TCPConn)
}

// received is how many bytes the kernel holds for a client that has not read them.
func (w *world) received(nc *net.TCPConn) (n int) {
	w.Helper()
	raw, err := nc.SyscallConn()
	if err != nil {
		w.Fatal(err)
	}
	raw.Control(func(fd uintptr) { n, err = unix.IoctlGetInt(int(fd), unix.SIOCINQ) })
	if err != nil {
		w.Fatal(err)
	}
	return n
}

// fill sends n messages of one frame each to u.
func (w *world) fill(n int) []string {
	w.Helper()
	w.run(parley.CreateUser{Name: "u"})
	texts := make([]string, n)
	for i := range texts {
		texts[i] = fmt.Sprint(i)
		w.run(parley.Send{To: "u", Body: texts[i]})
	}
	return texts
}

// TestLostConnection: exactly the messages that the client's TCP has not confirmed stay unread, however
// the connection ends.
func TestLostConnection(t *testing.T) {
	t.Parallel()
	for name, kill := range map[string]func(*net.TCPConn){
		"reset": func(nc *net.TCPConn) { nc.SetLinger(0); nc.Close() },
		// With unread data in its buffer, closing resets as well.
		"close":    func(nc *net.TCPConn) { nc.Close() },
		"half":     func(nc *net.TCPConn) { nc.CloseWrite() }, // and never reads
		"time-out": func(nc *net.TCPConn) {},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newWorld(t, classic.Config{WriteTimeout: 500 * time.Millisecond})
			texts := w.fill(1000)
			c, nc := w.dialDeaf()
			c.say("connect", "u")
			// Wait until the receive buffer is full, that is, nothing has come for 100 polls, and
			// what is in it is acknowledged.
			read := func() int { return 1000 - len(w.unread("u")) }
			got, polls := 0, 0
			w.eventually("the mail that was received is read", func() bool {
				if now := w.received(nc); now != got {
					got, polls = now, 0
				}
				polls++
				return got > 0 && polls > 100 && read() == got/1024
			})
			kill(nc)
			w.eventually("the connection has ended", func() bool { return w.fake.Watches() == 0 })
			w.stop()
			if n := read(); n < got/1024 || n > got/1024+4 || n >= 900 {
				t.Errorf("%d messages read, %d bytes received", n, got)
			}
			w.wantUnread("u", texts[read():]...)
		})
	}
}

// TestSlowReader: a slow client gets all its mail at its own pace, and the node's buffers stay bounded.
func TestSlowReader(t *testing.T) {
	t.Parallel()
	reg := prometheus.NewRegistry()
	w := newWorld(t, classic.Config{Metrics: reg})
	const n = 4000
	w.fill(n)
	c, nc := w.dialDeaf()
	c.say("connect", "u")
	last := -1
	w.eventually("pushing pauses", func() bool {
		now := int(counter(t, reg, "parley_classic_messages_pushed_total"))
		paused := now > 0 && now == last
		last = now
		time.Sleep(20 * time.Millisecond) // between two polls
		return paused
	})
	if kib := last - w.received(nc)/1024; kib > 256+256 {
		t.Errorf("%d KiB are buffered", kib)
	}
	for i := range n {
		c.expect(fmt.Sprintf("string %d", i))
	}
	c.expect("ok")
	w.allRead("u")
}

func counter(t *testing.T, reg *prometheus.Registry, name string) (sum float64) {
	t.Helper()
	families, err := reg.Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range families {
		if f.GetName() == name {
			for _, m := range f.GetMetric() {
				sum += m.GetCounter().GetValue()
			}
		}
	}
	return sum
}

// TestReadAndGone: mail counts as read even if the client disconnects right after reading it.
func TestReadAndGone(t *testing.T) {
	for _, n := range []int{1, 50, 500} {
		w := newWorld(t, classic.Config{})
		w.fill(n)
		c := w.dial()
		c.say("connect", "u")
		for i := range n {
			c.expect(fmt.Sprintf("string %d", i))
		}
		c.expect("ok")
		c.nc.Close()
		w.allRead("u")
		w.eventually("the session is closed", func() bool { return w.fake.Watches() == 0 })
	}
}

// TestHalfClose: a client that sends its commands and half-closes the connection still gets its answers.
func TestHalfClose(t *testing.T) {
	w := newWorld(t, classic.Config{})
	c := w.dial()
	c.write(header("create") + "u" + header("send") + "u,x" + header("connect") + "u" + header("list"))
	c.nc.(*net.TCPConn).CloseWrite()
	c.expect("ok", "ok", "string x", "ok", "list u")
	if rest := c.gone(); rest != "" {
		t.Errorf("then %q", rest)
	}
	w.allRead("u")
}

// TestAcksAreBatched: acknowledgements are batched, for queued mail and for live mail.
func TestAcksAreBatched(t *testing.T) {
	w := newWorld(t, classic.Config{})
	const queued, live = 3000, 1000
	w.fill(queued)
	var acks atomic.Int64
	w.fake.OnStart(func(r parley.Request) parleytest.Fault {
		if _, ok := r.Command.(parley.Ack); ok {
			acks.Add(1)
		}
		return parleytest.Fault{}
	})
	begin := time.Now()
	c := w.dial()
	c.say("connect", "u")
	for range queued + 1 {
		c.hear()
	}
	for range live {
		w.run(parley.Send{To: "u", Body: "x"})
		c.hear()
	}
	w.allRead("u")
	if most := (queued+live)/100 + int64(time.Since(begin)/(50*time.Millisecond)) + 2; acks.Load() > most {
		t.Errorf("%d acknowledgements, at most %d expected", acks.Load(), most)
	}
}

// TestNothingConfirmed: a client whose TCP stops confirming is disconnected, even if all that it was
// sent fits into the kernel's buffer.
func TestNothingConfirmed(t *testing.T) {
	t.Parallel()
	w := newWorld(t, classic.Config{IdleTimeout: 100 * time.Millisecond, WriteTimeout: time.Hour})
	w.fill(60)
	c, _ := w.dialDeaf()
	c.say("connect", "u")
	w.eventually("some mail is read", func() bool { return len(w.unread("u")) < 60 })
	w.eventually("the connection has ended", func() bool { return w.fake.Watches() == 0 })
	if len(w.unread("u")) == 0 {
		t.Error("all mail is read, though the client cannot have received it")
	}
}

// unhurried answers queries even if their time is over.
type unhurried struct{ *parleytest.Fake }

func (u unhurried) Get(ctx context.Context, q parley.Query) (parley.Result, error) {
	return u.Fake.Get(context.WithoutCancel(ctx), q)
}

// TestAckIsRetried: an acknowledgement that fails is tried again.
func TestAckIsRetried(t *testing.T) {
	t.Parallel()
	var fake atomic.Pointer[parleytest.Fake]
	w := newWorld(t, classic.Config{
		CommandTimeout: 20 * time.Millisecond,
		Service:        func(string) parley.Service { return unhurried{fake.Load()} },
	})
	fake.Store(w.fake)
	w.fill(3)
	var refusals atomic.Int64
	w.fake.OnStart(func(r parley.Request) parleytest.Fault {
		if _, ok := r.Command.(parley.Ack); ok && refusals.Add(1) <= 10 {
			return parleytest.Fault{Err: parley.Errorf(parley.CodeNoQuorum, "")}
		}
		return parleytest.Fault{}
	})
	c := w.dial()
	c.ask("connect", "u", "string 0", "string 1", "string 2", "ok")
	w.allRead("u")
	c.silent()
}

// TestConnectAfterAck: the rest of the queue is acknowledged through another
// connection while connect is under way; it is answered all the same.
func TestConnectAfterAck(t *testing.T) {
	w := newWorld(t, classic.Config{})
	w.fill(2)
	w.fake.OnWatch(func(string) error { // the watch does not come about before
		w.run(parley.Ack{User: "u", UpTo: 1 << 60})
		return nil
	})
	c := w.dial()
	c.ask("connect", "u", "ok")
	w.run(parley.Send{To: "u", Body: "live"})
	c.expect("string live")
}

// TestDrain: when the gateway stops, commands under way are answered, mail that
// was received is acknowledged, sessions are closed.
func TestDrain(t *testing.T) {
	t.Parallel()
	w := newWorld(t, classic.Config{})
	w.run(parley.CreateUser{Name: "u"})
	idle, busy, reader := w.dial(), w.dial(), w.dial()
	idle.ask("list", "", "list u")
	busy.ask("send", "u,first", "ok")
	reader.ask("connect", "u", "string first", "ok")
	started, release := make(chan struct{}), make(chan struct{})
	w.fake.OnStart(func(r parley.Request) parleytest.Fault {
		if s, ok := r.Command.(parley.Send); ok && s.Body == "second" {
			close(started)
			return parleytest.Fault{Hold: release}
		}
		return parleytest.Fault{}
	})
	busy.say("send", "u,second")
	<-started
	busy.write(strings.Repeat(padded("list", ""), 100)) // nobody will read this
	reader.expect("string second")
	stopped := make(chan struct{})
	go func() {
		defer close(stopped)
		w.stop()
	}()
	if rest := idle.gone(); rest != "" {
		t.Errorf("the idle connection got %q", rest)
	}
	close(release)
	busy.expect("ok")
	for _, c := range []*client{busy, reader} {
		if rest, err := io.ReadAll(c.nc); err != nil || strings.Trim(string(rest), "list\x00") != "" {
			t.Errorf("then %q, %v", rest, err)
		}
	}
	<-stopped
	w.wantUnread("u")
}

// TestClientGoes: nothing leaks, at whatever point a client disconnects.
func TestClientGoes(t *testing.T) {
	w := newWorld(t, classic.Config{})
	w.run(parley.CreateUser{Name: "u"})
	for _, last := range []string{"", "cre", header("send"), header("send") + "u,x", padded("connect", "u"), strings.Repeat("x", 5000)} {
		c := w.dial()
		c.ask("connect", "u", "ok")
		c.ask("delete", "nobody", "ok")
		io.WriteString(c.nc, last)
		c.nc.Close()
		w.eventually("the watch ends", func() bool { return w.fake.Watches() == 0 })
		w.run(parley.Ack{User: "u", UpTo: 1 << 60})
	}
}

// TestMultipath: with Multipath TCP the kernel cannot tell what was received, so no mail counts as read.
func TestMultipath(t *testing.T) {
	w := newWorld(t, classic.Config{})
	texts := w.fill(3)
	var d net.Dialer
	d.SetMultipathTCP(true)
	nc, err := d.DialContext(t.Context(), "tcp", w.addr)
	if err != nil {
		t.Fatal(err)
	}
	c := w.client(nc)
	if multi, err := nc.(*net.TCPConn).MultipathTCP(); err != nil || !multi {
		t.Skip("no MPTCP here")
	}
	c.ask("connect", "u", "string 0", "string 1", "string 2", "ok")
	c.nc.Close()
	w.eventually("the connection has ended", func() bool { return w.fake.Watches() == 0 })
	w.stop()
	w.wantUnread("u", texts...)
}

// TestCommandsBeforeReset: a client sends commands and closes at once. Its kernel resets
// the connection because of the answers that it has not read. All commands are
// carried out in order, but mail that comes after the reset stays unread.
func TestCommandsBeforeReset(t *testing.T) {
	for name, frame := range map[string]func(command, args string) string{
		"padded": padded, "unpadded": func(command, args string) string { return header(command) + args },
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, classic.Config{})
			w.run(parley.CreateUser{Name: "u"})
			w.run(parley.CreateUser{Name: "ann"})
			w.run(parley.Send{To: "ann", Body: "not received"})
			started, reset := make(chan struct{}), make(chan struct{})
			w.fake.OnStart(func(r parley.Request) parleytest.Fault {
				if s, ok := r.Command.(parley.Send); ok && s.Body == "0" {
					close(started)
					return parleytest.Fault{Hold: reset}
				}
				return parleytest.Fault{}
			})
			commands, want := frame("list", ""), []string{" 0"}
			for i := range 12 {
				commands += frame("send", fmt.Sprint("u,", i))
			}
			c := w.dial()
			c.write(commands + frame("connect", "ann") + frame("send", "u,last"))
			<-started
			w.eventually("the answer to list is there", func() bool { return w.received(c.nc.(*net.TCPConn)) > 0 })
			c.nc.Close()
			close(reset)
			for i := 1; i < 12; i++ {
				want = append(want, fmt.Sprint(" ", i))
			}
			want = append(want, "ann last")
			var r parley.Result
			w.eventually("the last command is done", func() bool {
				r, _ = w.fake.Get(t.Context(), parley.Inbox{User: "u"})
				return r.Unread == uint64(len(want))
			})
			var got []string
			for _, m := range r.Messages {
				got = append(got, m.From+" "+m.Body)
			}
			if !slices.Equal(got, want) {
				t.Errorf("got %q, want %q", got, want)
			}
			w.wantUnread("ann", "not received")
		})
	}
}
