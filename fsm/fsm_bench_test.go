package fsm

import (
	"fmt"
	"log/slog"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/api/parley"
)

// BenchmarkApply applies entries of 256 messages of 100 bytes, for many users and in many sessions,
// while checkpoints are written. One op is one message. With acks, messages are acknowledged soon
// after they arrive, as connected readers would do.
func BenchmarkApply(b *testing.B) {
	for _, acks := range []bool{true, false} {
		b.Run(fmt.Sprintf("acks=%v", acks), func(b *testing.B) { benchmarkApply(b, acks) })
	}
}

func benchmarkApply(b *testing.B, acks bool) {
	const users, sessions, perEntry = 10_000, 64, 256
	f := start(b, Config{Dir: b.TempDir()})
	l := newTestLog(b, f)
	var batch Batch
	batch.AddSetLimits(Limits{MailboxMessages: 1 << 40, MailboxBytes: 1 << 50})
	l.index++
	f.Apply(&raft.Log{Index: l.index, Data: batch.Encode(epoch)})
	name := func(i int) string { return fmt.Sprintf("user%05d", i%users) }
	for i := range users {
		l.cmd(parley.CreateUser{Name: name(i)})
	}
	var ids []parley.SessionID
	for range sessions {
		ids = append(ids, l.session())
	}
	body := strings.Repeat("x", 100)
	entries := make([][]byte, 200) // the same commands in each round, with new sequence numbers
	seqs := make([]uint64, sessions)
	encode := func(n int) []byte {
		batch.Reset()
		for i := range perEntry {
			k := n*perEntry + i
			s := k % sessions
			seqs[s]++
			batch.Add(parley.Request{
				Session: ids[s], Seq: seqs[s], Answered: max(seqs[s], 32) - 32,
				Command: parley.Send{From: "sender", To: name(k * 7919), Body: body},
			})
		}
		if acks {
			for i := range perEntry / 16 {
				batch.Add(parley.Request{Command: parley.Ack{User: name((n*perEntry + i*16) * 7919), UpTo: 1 << 60}})
			}
		}
		return append([]byte(nil), batch.Encode(epoch)...)
	}
	b.ReportAllocs()
	b.SetBytes(100)
	b.ResetTimer()
	var applying time.Duration
	for done := 0; done < b.N; {
		b.StopTimer()
		for i := range entries {
			entries[i] = encode(i)
		}
		b.StartTimer()
		at := time.Now()
		for _, e := range entries {
			if done >= b.N {
				break
			}
			l.index++
			if r := f.Apply(&raft.Log{Index: l.index, Term: 1, Data: e}).(Results); r.At(0).Code != parley.CodeOK {
				b.Fatalf("%+v", r[0])
			}
			done += perEntry
		}
		applying += time.Since(at)
	}
	b.ReportMetric(float64(b.N)/applying.Seconds()/1000, "kmsg/s")
}

// BenchmarkEncode encodes log entries of 256 messages of 100 bytes. One op is one message.
func BenchmarkEncode(b *testing.B) {
	var batch Batch
	body := strings.Repeat("x", 100)
	var r parley.Request = in(sessionID(1, 1), 1, 0, parley.Send{From: "sender", To: "someone", Body: body})
	b.ReportAllocs()
	for i := range b.N {
		batch.Add(r)
		if i%256 == 255 {
			batch.Encode(epoch)
			batch.Reset()
		}
	}
}

// BenchmarkInbox reads a page of 100 messages from memory or the checkpoint.
func BenchmarkInbox(b *testing.B) {
	for _, where := range []string{"memory", "checkpoint"} {
		b.Run(where, func(b *testing.B) {
			f := start(b, Config{})
			l := newTestLog(b, f)
			l.cmd(parley.CreateUser{Name: "bob"})
			for range 100 {
				l.cmd(parley.Send{From: "ann", To: "bob", Body: strings.Repeat("x", 100)})
			}
			if where == "checkpoint" {
				for range 3 {
					l.cmd(parley.DeleteUser{Name: "nobody"})
					l.checkpoint()
				}
			}
			b.ReportAllocs()
			for b.Loop() {
				if r := f.inbox(parley.Inbox{User: "bob"}); len(r.Messages) != 100 {
					b.Fatal(r)
				}
			}
		})
	}
}

// BenchmarkCheckpoint writes a checkpoint with 10,000 new messages of 100 bytes, spread over 1,000
// of 100,000 users.
func BenchmarkCheckpoint(b *testing.B) {
	const users = 100_000
	f := start(b, Config{CheckpointEvery: time.Hour})
	l := newTestLog(b, f)
	for i := range users {
		l.cmd(parley.CreateUser{Name: fmt.Sprintf("user%05d", i)})
	}
	l.checkpoint()
	body := strings.Repeat("x", 100)
	for i := 0; b.Loop(); i++ {
		b.StopTimer()
		for k := range 10_000 {
			l.cmd(parley.Send{To: fmt.Sprintf("user%05d", (i*31+k%1000)*101%users), Body: body})
		}
		b.StartTimer()
		l.checkpoint()
	}
}

// BenchmarkVerify verifies a checkpoint of 300,000 messages of 100 bytes, as Open does. The file is
// in the page cache.
func BenchmarkVerify(b *testing.B) {
	w := newWorld(b, 1000)
	for _, e := range w.entries(300_000/256, load{}) {
		w.apply(e)
	}
	w.checkpoint()
	info, err := os.Stat(w.f.path)
	if err != nil {
		b.Fatal(err)
	}
	b.SetBytes(info.Size())
	b.ReportAllocs()
	for b.Loop() {
		if _, err := verify(w.f.path, slog.New(slog.DiscardHandler)); err != nil {
			b.Fatal(err)
		}
	}
}
