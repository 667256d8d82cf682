package fsm

import (
	"fmt"
	"math/rand/v2"
	"os"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/api/parley"
)

// world is a benchmark fixture: a state with many users, and a generator of load for it.
type world struct {
	*testLog
	users    int
	sessions []parley.SessionID
	seqs     []uint64
	batch    Batch
	rng      *rand.Rand
	sent     int
}

// newWorld creates a state with the given number of users, and writes a checkpoint.
func newWorld(b *testing.B, users int) *world { return newWorldAt(b, b.TempDir(), users) }

func newWorldAt(b *testing.B, dir string, users int) *world {
	w := &world{testLog: newTestLog(b, start(b, Config{Dir: dir})), users: users, rng: rand.New(rand.NewPCG(1, 2))}
	w.batch.AddSetLimits(Limits{MailboxMessages: 1 << 40, MailboxBytes: 1 << 50, MailBytes: 1 << 50, Users: 1 << 40})
	for i := range users {
		w.batch.Add(parley.Request{Command: parley.CreateUser{Name: w.name(i)}})
		if w.batch.Len() >= 4096 || i == users-1 {
			w.apply(w.encode())
		}
	}
	for range 64 {
		w.sessions = append(w.sessions, w.session())
	}
	w.seqs = make([]uint64, len(w.sessions))
	w.checkpoint()
	return w
}

func (w *world) name(i int) string { return fmt.Sprintf("user-%d", i) }

func (w *world) encode() []byte {
	entry := slices.Clone(w.batch.Encode(epoch))
	w.batch.Reset()
	return entry
}

func (w *world) apply(entry []byte) {
	w.index++
	if r := w.f.Apply(&raft.Log{Index: w.index, Term: 1, Data: entry}).(Results); r.At(0).Code != parley.CodeOK {
		w.t.Fatalf("%+v", r[0])
	}
}

// load describes who receives the messages of a benchmark, and whether they are acknowledged.
type load struct {
	name   string
	random bool // pick recipients at random instead of round-robin
	acked  bool // acknowledge each message two entries later, as a connected reader would
}

// entries encodes n entries of 256 messages of 100 bytes.
func (w *world) entries(n int, l load) [][]byte {
	const perEntry = 256
	body := strings.Repeat("x", 100)
	var entries [][]byte
	var before, now []string
	for range n {
		for _, name := range before {
			w.batch.Add(parley.Request{Command: parley.Ack{User: name, UpTo: 1 << 60}})
		}
		before, now = now, before[:0]
		for range perEntry {
			to := w.sent % w.users
			if l.random {
				to = w.rng.IntN(w.users)
			}
			w.sent++
			s := w.sent % len(w.sessions)
			w.seqs[s]++
			name := w.name(to)
			w.batch.Add(parley.Request{
				Session: w.sessions[s], Seq: w.seqs[s], Answered: max(w.seqs[s], 32) - 32,
				Command: parley.Send{From: "sender", To: name, Body: body},
			})
			if l.acked {
				now = append(now, name)
			}
		}
		entries = append(entries, w.encode())
	}
	return entries
}

// run applies b.N messages while checkpoints are written. It reports the total CPU time, and the
// percentiles of the time to apply one entry.
func (w *world) run(b *testing.B, l load) {
	b.ReportAllocs()
	b.ResetTimer()
	var took []time.Duration
	var cpu time.Duration
	for done := 0; done < b.N; {
		b.StopTimer()
		entries := w.entries(min(200, (b.N-done+255)/256), l)
		b.StartTimer()
		before := cpuTime()
		for _, e := range entries {
			at := time.Now()
			w.apply(e)
			took = append(took, time.Since(at))
			done += 256
		}
		cpu += cpuTime() - before
	}
	before := cpuTime()
	w.checkpoint()
	cpu += cpuTime() - before
	slices.Sort(took)
	b.ReportMetric(float64(cpu.Nanoseconds())/float64(b.N), "cpu-ns/op")
	b.ReportMetric(float64(took[len(took)/2].Microseconds())/1000, "p50-ms")
	b.ReportMetric(float64(took[len(took)*99/100].Microseconds())/1000, "p99-ms")
	b.ReportMetric(float64(took[len(took)-1].Microseconds())/1000, "max-ms")
}

func cpuTime() time.Duration {
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		return 0
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// BenchmarkScale is like BenchmarkApply, with up to a million users. One op is one message.
func BenchmarkScale(b *testing.B) {
	for _, users := range []int{1_000, 100_000, 1_000_000} {
		b.Run(fmt.Sprintf("users=%d", users), func(b *testing.B) {
			w := newWorld(b, users)
			for _, l := range []load{
				{"inturn/acked", false, true}, {"random/acked", true, true},
				{"inturn/unread", false, false}, {"random/unread", true, false},
			} {
				b.Run(l.name, func(b *testing.B) { w.t = b; w.run(b, l) })
			}
		})
	}
}

// BenchmarkUsers lists a page of 100 names in three situations: from a checkpoint with a million
// users, from changes in memory, and while users are being created.
func BenchmarkUsers(b *testing.B) {
	patterns := []struct{ name, pattern string }{
		{"all", ""}, {"prefix", "^user-12"}, {"narrow", "^user-12345$"},
		{"fold", "(?i)^USER-12"}, {"literal", "er-77777"}, {"none", "x{2}"},
	}
	for _, where := range []string{"stored", "memory", "created"} {
		users := 1_000_000
		if where != "stored" {
			users = 1000
		}
		b.Run(where, func(b *testing.B) {
			w := newWorld(b, users)
			w.t = b
			create := func(n int) {
				for range n {
					w.users++
					w.batch.Add(parley.Request{Command: parley.CreateUser{Name: w.name(w.users)}})
				}
				w.apply(w.encode())
			}
			if where != "stored" {
				for range 20 {
					create(1000)
				}
			}
			for _, p := range patterns {
				b.Run(p.name, func(b *testing.B) {
					b.ReportAllocs()
					for range b.N {
						if where == "created" {
							b.StopTimer()
							w.t = b
							create(20)
							b.StartTimer()
						}
						if r := w.f.listUsers(parley.Users{Pattern: p.pattern, Limit: 100}); r.Code != parley.CodeOK {
							b.Fatalf("%+v", r)
						}
					}
				})
			}
		})
	}
}

// BenchmarkRooms sends b.N messages of 100 bytes to 1,000 rooms, or to one room that retains the
// last 1,000. It reports their memory and file size, and the time to read a page of history. Run it
// with -benchtime 10000000x.
func BenchmarkRooms(b *testing.B) {
	for name, keep := range map[string]uint32{"all": 0, "last": 1000} {
		b.Run(name, func(b *testing.B) {
			w := newWorld(b, 1)
			rooms := 1000
			if keep > 0 {
				rooms = 1
			}
			room := func(i int) string { return fmt.Sprint("#room-", i%rooms) }
			for i := range rooms {
				settings := parley.RoomSettings{RetentionMessages: keep}
				w.batch.Add(parley.Request{Command: parley.CreateRoom{Name: room(i), By: w.name(0), Settings: settings}})
			}
			w.apply(w.encode())
			body := strings.Repeat("x", 100)
			say := func(from, to int) {
				for i := from; i < to; i++ {
					w.batch.Add(parley.Request{Command: parley.Send{From: w.name(0), To: room(i), Body: body}})
					if w.batch.Len() == 4096 || i == to-1 {
						w.apply(w.encode())
					}
				}
				w.checkpoint()
			}
			say(0, 1000)
			before, file := liveHeap(), w.fileSize()
			b.ResetTimer()
			say(0, b.N)
			b.StopTimer()
			say(0, 1) // one more checkpoint frees the older delta, which would count as heap
			b.ReportMetric(float64(liveHeap()-before)/1e6, "heap-MB")
			b.ReportMetric(float64(w.fileSize()-file)/1e6, "file-MB")
			all := w.f.history(parley.History{Of: room(0), By: w.name(0), After: 1})
			middle := all.Messages[0].ID + (parley.MessageID(w.index<<16)-all.Messages[0].ID)/2
			for where, before := range map[string]parley.MessageID{"end": 0, "middle": middle} {
				at := time.Now()
				for i := range 1000 {
					if r := w.f.history(parley.History{Of: room(i), By: w.name(0), Before: before, Limit: 50}); r.Code != parley.CodeOK {
						b.Fatalf("%+v", r)
					}
				}
				b.ReportMetric(float64(time.Since(at).Microseconds())/1000, where+"-µs/page")
			}
		})
	}
}

func liveHeap() int64 {
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

func (w *world) fileSize() int64 {
	info, err := os.Stat(w.f.path)
	if err != nil {
		w.t.Fatal(err)
	}
	return info.Size()
}
