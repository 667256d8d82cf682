package classic_test

import (
	"net"
	"net/netip"
	"testing"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client/parleytest"
	"github.com/parley-chat/parley/transport/classic"
)

// behindProxy is newWorld for clients that come from a trusted proxy.
func behindProxy(t *testing.T, cfg classic.Config) *world {
	t.Helper()
	fake := parleytest.NewFake()
	t.Cleanup(fake.Close)
	cfg.Service = parleytest.For(fake)
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	return serveOn(t, fake, ln, cfg, netip.MustParsePrefix("127.0.0.0/8"))
}

// TestProxiedClientGoes: what a proxy has taken stays unread if its client sends nothing after it.
func TestProxiedClientGoes(t *testing.T) {
	t.Parallel()
	for name, commands := range map[string]string{
		"reads": padded("connect", "u"), "does not read": padded("connect", "u"),
		"sends commands at once": padded("connect", "u") + padded("list", "") + padded("send", "u,3"),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := behindProxy(t, classic.Config{})
			texts := w.fill(3)
			c := w.dial()
			c.write(commands)
			if name == "reads" {
				c.expect("string 0", "string 1", "string 2", "ok")
			} else {
				w.eventually("the mail is there", func() bool { return w.received(c.nc.(*net.TCPConn)) >= 4*1024 })
			}
			if len(commands) > 1024 {
				texts = append(texts, "3")
				w.eventually("all commands are done", func() bool { return len(w.unread("u")) == 4 })
			}
			c.nc.Close()
			w.eventually("the connection has ended", func() bool { return w.fake.Watches() == 0 })
			w.stop()
			w.wantUnread("u", texts...)
		})
	}
}

// TestProxiedClientReads: mail is read when the client sends a command after an answer that followed it.
func TestProxiedClientReads(t *testing.T) {
	t.Parallel()
	w := behindProxy(t, classic.Config{})
	w.fill(3)
	c := w.dial()
	c.ask("connect", "u", "string 0", "string 1", "string 2", "ok")
	w.eventually("the mail is read", func() bool {
		c.silent()
		return len(w.unread("u")) == 0
	})
	w.run(parley.Send{To: "u", Body: "live"})
	c.expect("string live")
	c.silent() // the client may have sent this command before the message came
	time.Sleep(2 * 50 * time.Millisecond)
	w.wantUnread("u", "live")
	w.eventually("the live message is read", func() bool {
		c.silent()
		return len(w.unread("u")) == 0
	})
}

// TestProxiedPassiveReader: a client that only connects and reads does not get the same mail for ever.
func TestProxiedPassiveReader(t *testing.T) {
	t.Parallel()
	w := behindProxy(t, classic.Config{RedeliveryTime: 100 * time.Millisecond})
	w.fill(3)
	w.eventually("the mail is read", func() bool {
		c := w.dial()
		c.say("connect", "u")
		for c.hear() != "ok" {
		}
		c.nc.Close()
		return len(w.unread("u")) == 0
	})
}
