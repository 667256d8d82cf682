package classic_test

import (
	"errors"
	"os/exec"
	"testing"

	"github.com/parley-chat/parley/client/parleytest"
	"github.com/parley-chat/parley/test/lab/netns"
	"github.com/parley-chat/parley/transport/classic"
)

// TestWholeFrames: original clients call recv(1024) once for each frame. On a real
// network a segment holds 1,448 bytes, so a frame must be a segment of its own.
func TestWholeFrames(t *testing.T) {
	n, err := netns.New("server", "client")
	if errors.Is(err, netns.ErrUnavailable) {
		t.Skip(err)
	}
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close()
	for _, command := range [][]string{
		// Without segmentation offload, as on a network card that has none.
		{"ip", "link", "set", "dev", "eth0", "mtu", "1500", "gso_max_segs", "1"},
		{"tc", "qdisc", "replace", "dev", "eth0", "root", "tbf", "rate", "4mbit", "burst", "1600", "latency", "400ms"},
	} {
		argv := n.Command("server", command)
		if out, err := exec.Command(argv[0], argv[1:]...).CombinedOutput(); err != nil {
			t.Fatalf("%v: %v: %s", command, err, out)
		}
	}
	ln, err := n.Listen("server")
	if err != nil {
		t.Fatal(err)
	}
	fake := parleytest.NewFake()
	t.Cleanup(fake.Close)
	w := serveOn(t, fake, ln, classic.Config{Service: parleytest.For(fake)})
	texts := w.fill(60)
	nc, err := n.Dial(t.Context(), "client", "tcp", w.addr)
	if err != nil {
		t.Fatal(err)
	}
	c := w.client(nc)
	c.say("connect", "u")
	for _, text := range texts {
		if got := c.recv(); got != "string "+text {
			t.Errorf("got %q, want message %s", got, text)
		}
	}
}
