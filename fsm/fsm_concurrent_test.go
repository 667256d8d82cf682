package fsm

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/api/parley"
)

// TestReadersWhileApplying checks that queries see only consistent states while entries are
// applied, checkpoints are written, and snapshots replace the state.
func TestReadersWhileApplying(t *testing.T) {
	t.Parallel()
	f := start(t, Config{CheckpointBytes: 5000})
	source := start(t, Config{})
	l, ls := newTestLog(t, f), newTestLog(t, source)
	const users = 20
	for i := range users {
		c := parley.CreateUser{Name: fmt.Sprintf("user%02d", i)}
		l.cmd(c)
		ls.cmd(c)
	}
	var stop atomic.Bool
	var readers sync.WaitGroup
	read := func(fn func(n int)) {
		readers.Go(func() {
			for n := 0; !stop.Load(); n++ {
				fn(n)
			}
		})
	}
	for range 3 {
		read(func(n int) {
			r := f.inbox(parley.Inbox{User: fmt.Sprintf("user%02d", n%users)})
			if r.Code != parley.CodeOK {
				t.Errorf("%+v", r)
			}
			for i, m := range r.Messages {
				if m.Number != r.Messages[0].Number+uint64(i) || m.Body != fmt.Sprintf("%d/%d", r.Incarnation>>16, m.Number) {
					t.Errorf("message %d after %d is %+v", i, r.Messages[0].Number, m)
				}
			}
			if !r.More && r.Unread != uint64(len(r.Messages)) {
				t.Errorf("%d messages, %d unread", len(r.Messages), r.Unread)
			}
		})
	}
	read(func(int) {
		// Users are deleted and created again within one entry, so no listing may miss one.
		if r := f.listUsers(parley.Users{Pattern: "^user"}); len(r.Names) != users {
			t.Errorf("%d users: %v", len(r.Names), r.Names)
		}
	})
	read(func(int) {
		if _, sum, err := f.Digest(); err != nil || sum == "" {
			t.Error(err)
		}
		f.Nodes()
		f.Limits()
	})
	read(func(int) {
		meta, r, err := f.Snapshots().Open(checkpointID)
		if err != nil {
			t.Error(err)
			return
		}
		defer r.Close()
		if n, err := io.Copy(io.Discard, r); err != nil && !errors.Is(err, errAborted) || err == nil && n != meta.Size {
			t.Errorf("%d of %d bytes: %v", n, meta.Size, err)
		}
	})

	type mailbox struct {
		l           *testLog
		incarnation parley.Incarnation
	}
	numbers := make(map[mailbox]uint64) // sequence number of each mailbox's last message
	round := func(n int, l *testLog) {
		name := fmt.Sprintf("user%02d", n%users)
		inbox := l.f.inbox(parley.Inbox{User: name})
		inc := inbox.Incarnation
		last := numbers[mailbox{l, inc}]
		if inbox.Unread > 0 {
			last = inbox.Messages[0].Number + inbox.Unread - 1
		}
		numbers[mailbox{l, inc}] = last + 10
		var requests []parley.Request
		for i := range uint64(10) {
			requests = append(requests, parley.Request{Command: parley.Send{To: name, Body: fmt.Sprintf("%d/%d", inc>>16, last+i+1)}})
		}
		requests = append(requests, parley.Request{Command: parley.Ack{User: name, UpTo: inbox.Last}})
		if n%7 == 0 {
			requests = append(requests,
				parley.Request{Command: parley.DeleteUser{Name: name}},
				parley.Request{Command: parley.CreateUser{Name: name}})
		}
		l.do(requests...)
	}
	for n := range 300 {
		round(n, l)
		round(n, ls)
		if n%60 == 59 { // let f fall behind, and catch it up with a snapshot
			round(n+1, ls)
			ls.checkpoint()
			install(t, source, f)
			l.index = f.Applied()
		}
	}
	stop.Store(true)
	readers.Wait()
	if a, b := dump(t, f), dump(t, source); a != b {
		t.Errorf("%s\nwant\n%s", a, b)
	}
}

// TestBackPressure checks that Apply blocks while too many changes wait for a checkpoint, and
// resumes once one is written.
func TestBackPressure(t *testing.T) {
	t.Parallel()
	f := start(t, Config{CheckpointBytes: 5000})
	l := newTestLog(t, f)
	l.cmd(parley.CreateUser{Name: "bob"})
	l.checkpoint()
	f.checkpoints.Lock() // blocks all checkpoints
	done := make(chan int)
	var n atomic.Int64
	go func() {
		for range 100 {
			l.cmd(parley.Send{To: "bob", Body: strings.Repeat("x", 1000)})
			n.Add(1)
		}
		close(done)
	}()
	eventually(t, "bound", func() bool {
		f.mu.RLock()
		defer f.mu.RUnlock()
		return f.st.unstoredBytes() >= 20_000
	})
	select {
	case <-done:
		t.Fatal("applied all without a checkpoint")
	case <-time.After(50 * time.Millisecond):
	}
	if got := n.Load(); got > 20 {
		t.Errorf("%d messages applied without a checkpoint", got)
	}
	f.checkpoints.Unlock()
	<-done
	if r := f.inbox(parley.Inbox{User: "bob"}); r.Unread != 100 {
		t.Errorf("%d messages", r.Unread)
	}
}

// TestShortLivedMessagesAreNotStored checks that a message which is sent and acknowledged between
// two checkpoints is never written to the file.
func TestShortLivedMessagesAreNotStored(t *testing.T) {
	f := start(t, Config{CheckpointEvery: time.Hour})
	l := newTestLog(t, f)
	l.cmd(parley.CreateUser{Name: "bob"})
	for range 50 {
		l.cmd(parley.Ack{User: "bob", UpTo: l.cmd(parley.Send{To: "bob", Body: "very secret"}).Message})
	}
	if got := f.st.active.memory(); got > costChange+costName {
		t.Errorf("%d bytes for a mailbox that is empty", got)
	}
	l.checkpoint()
	file, err := os.ReadFile(f.path)
	if err != nil {
		t.Fatal(err)
	}
	if strings.Contains(string(file), "secret") {
		t.Error("the message was written")
	}
}

func TestEvents(t *testing.T) {
	var got strings.Builder
	f := start(t, Config{OnEvents: func(events []Event) {
		for _, e := range events {
			fmt.Fprintf(&got, "%d %s %d %d %s\n", e.Kind, e.Key, e.Incarnation>>16, e.Message.Number, e.Message.Body)
		}
		got.WriteString("-\n")
	}})
	create, send := parley.CreateUser{Name: "Bob"}, parley.Send{To: "BOB", Body: "one"}
	f.ApplyBatch([]*raft.Log{
		entryOf(t, 1, epoch, parley.Request{Command: create}, parley.Request{Command: send}),
		entryOf(t, 2, epoch, parley.Request{Command: send}, parley.Request{Command: send}),
	})
	remove := parley.Request{Command: parley.DeleteUser{Name: "bob"}}
	f.ApplyBatch([]*raft.Log{entryOf(t, 3, epoch, remove, remove)})
	f.ApplyBatch([]*raft.Log{entryOf(t, 3, epoch, parley.Request{Command: create})}) // index 3 again: skipped
	want := "1 bob 1 1 one\n1 bob 1 2 one\n1 bob 1 3 one\n-\n2 bob 1 0 \n-\n"
	if got.String() != want {
		t.Errorf("got\n%s\nwant\n%s", got.String(), want)
	}
}

func TestWaitApplied(t *testing.T) {
	f := start(t, Config{})
	ctx, cancel := context.WithCancel(t.Context())
	var waiting sync.WaitGroup
	waiting.Go(func() {
		if err := f.WaitApplied(ctx, 3); err != nil || f.Applied() < 3 {
			t.Errorf("%v at %d", err, f.Applied())
		}
	})
	waiting.Go(func() {
		if err := f.WaitApplied(ctx, 4); !errors.Is(err, context.Canceled) {
			t.Errorf("cancelled: %v", err)
		}
	})
	l := newTestLog(t, f)
	for range 3 {
		l.do()
	}
	cancel()
	waiting.Wait()
	waiting.Go(func() {
		if err := f.WaitApplied(t.Context(), 4); !errors.Is(err, ErrClosed) {
			t.Errorf("closed: %v", err)
		}
	})
	if err := errors.Join(f.Close(), f.Close()); err != nil {
		t.Fatal(err)
	}
	waiting.Wait()
	if r := f.listUsers(parley.Users{}); r.Code.IsAnswer() {
		t.Errorf("answer after Close: %+v", r)
	}
}

// TestRotatedDeltaDoesNotChange checks that later commands never modify a rotated delta, which the
// checkpointer reads without the lock.
func TestRotatedDeltaDoesNotChange(t *testing.T) {
	f := start(t, Config{CheckpointEvery: time.Hour})
	h := generate(t, rand.New(rand.NewPCG(3, 3)), 300)
	write := func(g *delta) string {
		var b strings.Builder
		for _, c := range g.byName() {
			fmt.Fprintln(&b, *c)
		}
		g.mail.all(func(pos uint64, value []byte) { fmt.Fprintln(&b, pos, value) })
		fmt.Fprintln(&b, g.removed)
		for _, id := range slices.SortedFunc(maps.Keys(g.sessions), compareIDs) {
			fmt.Fprintln(&b, id, g.sessions[id] != nil)
			if s := g.sessions[id]; s != nil {
				fmt.Fprintln(&b, s.answered, s.lastUsed, s.replies)
			}
		}
		fmt.Fprintln(&b, g.names, g.nodes, g.limits, g.raftMeta, g.counts)
		return b.String()
	}
	for i := 0; i < len(h.logs); i += 30 {
		f.ApplyBatch(h.logs[i : i+15])
		g, _, err := f.rotate()
		if err != nil {
			t.Fatal(err)
		}
		before := write(g)
		f.ApplyBatch(h.logs[i+15 : i+30])
		if after := write(g); after != before {
			t.Fatalf("was\n%s\nis\n%s", before, after)
		}
		if err := f.st.db.Update(g.write); err != nil { // finish the checkpoint by hand
			t.Fatal(err)
		}
		g.stored = true
	}
	if got := dump(t, f); got != h.dump {
		t.Errorf("got\n%s\nwant\n%s", got, h.dump)
	}
}
