package fsm

import (
	"strings"
	"testing"
	"time"

	"github.com/parley-chat/parley/api/parley"
)

// TestThrottle simulates backpressure with a disk that is slower than the commands. Memory must not
// fill up, the disk must stay busy, and no batch of entries may wait for long.
func TestThrottle(t *testing.T) {
	const (
		limit  = 256 << 20 // bytes that may wait for a checkpoint
		stored = 20 << 20  // bytes that the disk stores per second
		batch  = 100 << 10 // bytes that one batch of entries changes
	)
	var unstored, longest, total float64
	for range 20_000 {
		unstored += batch
		delay := throttle(int64(unstored), limit)
		took := delay.Seconds() + 0.0005 // without delays, applying is ten times as fast as the disk
		unstored = max(0, unstored-took*stored)
		longest, total = max(longest, delay.Seconds()), total+took
	}
	if unstored > 0.6*limit {
		t.Errorf("%.0f MiB are not stored in the end", unstored/(1<<20))
	}
	if longest > 0.02 {
		t.Errorf("a batch waited for %.3f s", longest)
	}
	if rate := 20_000 * batch / total; rate < 0.9*stored {
		t.Errorf("%.0f bytes/s were applied, but the disk can store %d", rate, stored)
	}
	if got := throttle(limit, limit); got != maxThrottle {
		t.Errorf("full memory: %v", got)
	}
}

// TestCheckpointDue checks that new messages trigger early, small checkpoints, while other changes
// wait for a large one.
func TestCheckpointDue(t *testing.T) {
	const limit = smallCheckpointDivisor * 10_000
	f := start(t, Config{CheckpointBytes: limit, CheckpointEvery: time.Hour})
	for _, c := range []struct {
		messages, users, read, logged int
		now, soon                     bool // whether a checkpoint is due now, and after smallCheckpointInterval
	}{
		{messages: 8},
		{messages: 12, soon: true},
		{messages: 12, users: 1, soon: true},
		{messages: 12, read: 1, soon: true},
		{messages: 12, users: 8},
		{messages: 12, read: 8},
		{users: 300},
		{users: limit/costChange + 1, now: true, soon: true},
		{logged: limit - 1},
		{logged: limit, now: true, soon: true},
	} {
		d, table := newDelta(2), newDirectory()
		for i := range c.messages {
			d.mail.add(uint64(i), messageHeader{}, strings.Repeat("x", 1000))
		}
		for range c.users {
			d.change(table, table.add("ann", "ann", mailboxMeta{}))
		}
		d.removed, d.logged = make([]uint64, c.read), int64(c.logged)
		if got := f.checkpointDue(d); got != c.now {
			t.Errorf("%+v: due at once: %v", c, got)
		}
		d.begun = d.begun.Add(-smallCheckpointInterval)
		if got := f.checkpointDue(d); got != c.soon {
			t.Errorf("%+v: due after a moment: %v", c, got)
		}
	}
}

// TestCheckpointStartsAlone checks that enough applied log entries trigger a checkpoint.
func TestCheckpointStartsAlone(t *testing.T) {
	f := start(t, Config{CheckpointBytes: 10_000, CheckpointEvery: time.Hour})
	l := newTestLog(t, f)
	l.cmd(parley.CreateUser{Name: "ann"})
	for range 20 { // the state barely changes, but a restart would have to replay all of this
		l.cmd(parley.Ack{User: "ann", UpTo: l.cmd(parley.Send{To: "ann", Body: strings.Repeat("x", 1000)}).Message})
	}
	if err := f.stored.wait(t.Context(), 1); err != nil {
		t.Error(err)
	}
}
