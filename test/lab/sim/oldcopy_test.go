package sim

import (
	"context"
	"flag"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/parley-chat/parley/api/parley"
)

var stories = flag.Int("stories", 6, "`number` of random stories in TestRandomOldCopy")

// TestOldCopy: a machine gets an old copy of its disk back. Either no acknowledged message is lost, or a
// node says so.
func TestOldCopy(t *testing.T) {
	for _, c := range []struct {
		what, steps string
		lost        int
		says        string
	}{
		{"the others go on", "copy n2; send 5; back n2; start n2; send 1", 0, "n2 runs with an old copy of its data: it had"},
		{"all start together", "copy n2; crash n3; send 5; back n2; crash n1; start n1 n2 n3; send 1", 0, ""},
		{"the node with the messages is far away", "copy n2; crash n3; send 5; back n2; crash n1; far n1; start n1 n2 n3; wait 10s", 0, ""},
		{"the node with the messages starts last", "copy n2; crash n3; send 5; back n2; crash n1; start n2 n3; send 1; start n1", 5, "n1 acknowledged messages are missing"},
		{"two leaders have the same term", "crash n3; copy n2; lead n2; send 5; back n2; crash n1; start n2 n3; send 7; start n1", 5, "n1 acknowledged messages are missing"},
		{"the node with the messages has a later term", "crash n3; copy n2; lead n2; lead n1; lead n2; lead n1; send 5; back n2; crash n1; start n2 n3; send 7; start n1", 5, "n1 acknowledged messages are missing"},
		{"no old copy", "copy n2; crash n3; send 5; crash n1 n2; start n2 n3; wait 1s; start n1; send 1", 0, ""},
	} {
		t.Run(c.what, func(t *testing.T) {
			s := tell(t, 1, c.steps)
			if s.lost != c.lost || !strings.Contains(s.said, c.says) || c.says == "" && s.said != "" || s.wrong != "" {
				t.Errorf("%d messages are lost, want %d; %s\nthe nodes say: %q", s.lost, c.lost, s.wrong, s.said)
			}
		})
	}
}

// TestRandomOldCopy changes the story in which messages are lost. Without an old copy, no node may stop or
// say anything.
func TestRandomOldCopy(t *testing.T) {
	first := max(*seed, 1)
	outcomes := make(map[string]int)
	for i := range 2 * uint64(*stories) {
		old := i%2 == 1
		steps := randomSteps(rand.New(rand.NewPCG(first+i/2, 5)), old)
		s := tell(t, first+i/2, steps)
		if s.wrong != "" || s.lost > 0 && s.said == "" || !old && s.said != "" {
			t.Errorf("seed %d: %s\n%d messages are lost; %s\nthe nodes say: %q", first+i/2, steps, s.lost, s.wrong, s.said)
		}
		outcomes[fmt.Sprintf("old copy %v, lost %v, said %v", old, s.lost > 0, s.said != "")]++
	}
	t.Log(outcomes)
}

// randomSteps leaves out steps of the story and adds others. Only with old, a node gets its old copy back.
func randomSteps(rng *rand.Rand, old bool) string {
	names := []string{"n1", "n2", "n3"}
	rng.Shuffle(3, func(i, j int) { names[i], names[j] = names[j], names[i] })
	a, b, c := names[0], names[1], names[2]
	var steps []string
	for _, step := range []string{
		"crash " + c, "copy " + b, "lead " + a, "send 3", "crash " + b, "back " + b, "crash " + a,
		"start " + b, "start " + c, "send 3", "start " + a, "send 3",
	} {
		if rng.IntN(8) > 0 && (old || step != "back "+b) || strings.HasPrefix(step, "copy") {
			steps = append(steps, step)
		}
		for rng.IntN(3) == 0 {
			steps = append(steps, [...]string{
				"send 2", "send 2", "crash " + a, "start " + a, "start " + b, "start " + c, "lead " + a, "lead " + b, "lead " + c,
				fmt.Sprintf("wait %dms", rng.IntN(4000)),
			}[rng.IntN(10)])
		}
	}
	return strings.Join(steps, "; ")
}

// story is a cluster to which something happens, step by step.
type story struct {
	t      *testing.T
	c      *Cluster
	log    nodeLog
	client *Client
	copied image
	sent   int
	acked  []string // texts of messages

	lost  int    // number of acknowledged messages
	said  string // what the nodes have said about old copies
	wrong string // what must never happen
}

// tell runs a story. Its steps are separated by semicolons.
func tell(t *testing.T, seed uint64, steps string) *story {
	t.Helper()
	dir, err := os.MkdirTemp(place(), "parley-story-")
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)
	s := &story{t: t}
	synctest.Test(t, func(*testing.T) {
		s.c = NewCluster(seed, dir, 3, LAN, slog.New(slog.NewTextHandler(&s.log, nil)))
		s.client = NewClient(s.c.net, "client", s.c.names, rand.New(rand.NewPCG(seed, 0)))
		for step := range strings.SplitSeq("start n1 n2 n3; lead n1; create ann; "+steps, "; ") {
			words := strings.Fields(step)
			for _, word := range words[1:] {
				s.step(words[0], word)
				s.endFailed()
			}
		}
		s.end()
		s.c.Close()
		s.c.net.KillAll()
		time.Sleep(drains)
	})
	return s
}

func (s *story) step(what, arg string) {
	n := s.c.node(arg)
	switch what {
	case "create":
		s.do(parley.CreateUser{Name: arg})
	case "send":
		for range int(arg[0] - '0') {
			s.sent++
			if text := fmt.Sprint("message ", s.sent); s.do(parley.Send{To: "ann", Body: text}) {
				s.acked = append(s.acked, text)
			}
		}
	case "wait":
		d, err := time.ParseDuration(arg)
		if err != nil {
			s.t.Error(err)
		}
		time.Sleep(d)
	case "lead":
		within(30*time.Second, func() bool {
			l := s.c.leader()
			if l != "" && l != arg {
				ctx, cancel := context.WithTimeout(context.Background(), time.Second)
				defer cancel()
				_ = s.c.node(l).HandOver(ctx, arg) // it fails if the node does not run
			}
			return l == arg
		})
	case "start":
		if n == nil {
			if err := s.c.Start(arg); err != nil {
				s.t.Errorf("%s does not start: %v", arg, err)
			}
		}
	case "far": // the first call takes 1.4 s, like one that must connect over a round trip of 350 ms
		for _, other := range s.c.names {
			s.c.net.SetDelay(arg, other, 700*time.Millisecond)
		}
	case "crash":
		s.c.Crash(arg, true)
	case "copy":
		var err error
		if s.copied, err = s.c.copies.take(s.c.dirOf(arg)); err != nil {
			s.t.Error(err)
		}
	case "back":
		s.c.Crash(arg, true)
		dir := s.c.dirOf(arg)
		if err := os.RemoveAll(dir); err != nil {
			s.t.Error(err)
		}
		if err := s.copied.write(dir); err != nil {
			s.t.Error(err)
		}
	default:
		s.t.Errorf("no such step: %s", what)
	}
}

func (s *story) do(c parley.Command) bool {
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Second)
	defer cancel()
	r, err := parley.NewSession(s.client).Do(ctx, c)
	return err == nil && r.Err() == nil
}

// endFailed cleans up the nodes that have stopped with an error.
func (s *story) endFailed() {
	for _, name := range s.c.running() {
		if err := s.c.node(name).Err(); err != nil {
			fmt.Fprintln(&s.log, name, err)
			s.c.Crash(name, true)
		}
	}
}

// end starts all nodes, waits until the running ones agree, and looks for the messages.
func (s *story) end() {
	for _, name := range s.c.names {
		s.step("start", name)
	}
	stopped := func() bool { return len(s.c.running()) < 2 } // two nodes have said why
	agree := func() bool {
		var states []string
		for _, name := range s.c.running() {
			index, sum, _ := s.c.compare(name)
			states = append(states, fmt.Sprint(index, sum))
		}
		return len(slices.Compact(states)) == 1
	}
	if !within(time.Minute, func() bool {
		s.endFailed()
		// A far node applies the message later than the client gets its answer.
		return stopped() || s.do(parley.Send{To: "ann", Body: "the end"}) && within(2*time.Second, agree)
	}) {
		s.wrong = "the nodes do not agree, or have no leader"
	}
	found := make(map[string]bool)
	if !stopped() {
		r, err := s.client.Get(context.Background(), parley.Inbox{User: "ann"})
		if err != nil || r.More {
			s.wrong = fmt.Sprint("the mailbox cannot be read: ", err)
		}
		for _, m := range r.Messages {
			found[m.Body] = true
		}
	}
	for _, text := range s.acked {
		if !found[text] {
			s.lost++
		}
	}
	for line := range strings.Lines(s.log.b.String()) {
		if strings.Contains(line, "old copy of its data") {
			s.said += line
		}
	}
}
