package matrix

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/coder/websocket"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/cmd/parley/local"
	"github.com/parley-chat/parley/internal/pause"
	"github.com/parley-chat/parley/internal/wait"
	"github.com/parley-chat/parley/test/internal/harness"
)

// resourceScenarios returns the scenarios with scarce memory or file descriptors, and with idle or
// slow readers.
func resourceScenarios() []scenario {
	return []scenario{
		{
			name: "memory-limit",
			fault: "nodes that are limited to 512 MiB (`RLIMIT_DATA`, half of it for `GOMEMLIMIT`) get 192 MiB of mail " +
				"that nobody reads, besides the load",
			expect: "all of it is acknowledged and stored, also after all nodes were killed; no node exits on its own",
			needs:  []requirement{needBinary("prlimit")},
			run:    memoryLimit,
		},
		{
			name: "descriptors",
			fault: "a node that is limited to 200 file descriptors (`RLIMIT_NOFILE`) gets 600 connections, for 10 s, " +
				"three times",
			expect: "existing clients pause for at most 10 s, and a new one is served within 10 s afterwards; no node " +
				"exits on its own",
			needs: []requirement{needBinary("prlimit")},
			run:   exhaustDescriptors,
		},
		{
			name:   "idle-and-slow-readers",
			fault:  "5,000 readers are connected and get nothing; 500 get many messages and do not read them",
			expect: "no node grows by more than 400 MiB; the p99 of sending by others is printed",
			needs:  []requirement{needDescriptors(8000)},
			run:    manyReaders,
		},
		{
			name:   "idle-pages",
			fault:  "5,000 web clients watch at one node, get one message, and are then idle",
			expect: "the node has grown by at most 35 KiB for each",
			needs:  []requirement{needProc, needDescriptors(8000)},
			run:    idleWebClients,
		},
		{
			name:  "never-acknowledged",
			fault: "120,000 messages, an hour's worth at 33 per second, are sent to a reader that acknowledges none",
			expect: "75,000 are accepted, the quota of anonymous senders, and the others are refused with the limit named; " +
				"no node grows by more than 256 MiB, nor its data beyond 512 MiB; once the reader acknowledges, mail is accepted again",
			needs: []requirement{needProc},
			run:   neverAcknowledged,
		},
	}
}

var needProc = requirement{"`/proc`", func() string {
	if _, err := os.Stat("/proc/self/statm"); err != nil {
		return err.Error()
	}
	return ""
}}

// needDescriptors requires that this process may open at least so many files (RLIMIT_NOFILE).
func needDescriptors(least int) requirement {
	return requirement{fmt.Sprintf("%d descriptors", least), func() string {
		limits, err := os.ReadFile("/proc/self/limits")
		if err != nil {
			return err.Error()
		}
		have := 0
		_, rest, _ := strings.Cut(string(limits), "Max open files")
		if _, err := fmt.Sscan(rest, &have); err != nil || have < least {
			return fmt.Sprintf("the limit is %d (ulimit -n)", have)
		}
		return ""
	}}
}

// wrapNodes returns a configuration change that prefixes each node's command line, such as with prlimit.
func wrapNodes(by ...string) func(*local.Config) {
	return func(cfg *local.Config) {
		cfg.Wrap = func(_ string, argv []string) []string { return append(by[:len(by):len(by)], argv...) }
	}
}

// sendBulk sends n messages of size bytes, 512 at a time. It returns how many were accepted, and
// how many failed with each error text.
func (e *env) sendBulk(to string, n, size int) (taken int64, refused map[string]int) {
	e.Helper()
	var mu sync.Mutex
	var ok atomic.Int64
	refused = make(map[string]int)
	s := harness.NewClientWith(e.T, client.Config{Servers: e.Servers(), Dial: e.Dial}).Session()
	ctx, cancel := context.WithTimeout(e.Context(), 5*time.Minute)
	defer cancel()
	var under sync.WaitGroup
	slots := make(chan struct{}, 512)
	body := strings.Repeat("x", size)
	for range n {
		slots <- struct{}{}
		under.Add(1)
		s.Start(ctx, parley.Send{From: "bulk", To: to, Body: body}, func(r parley.Result, err error) {
			defer under.Done()
			<-slots
			if err = errors.Join(err, r.Err()); err == nil {
				ok.Add(1)
				return
			}
			mu.Lock()
			defer mu.Unlock()
			refused[err.Error()]++
		})
	}
	under.Wait()
	return ok.Load(), refused
}

func memoryLimit(e *env) {
	const limit = 512 << 20
	e.start(setup{
		senders:   1,
		args:      []string{"--checkpoint-bytes", fmt.Sprint(8 << 20), "--queue-bytes", fmt.Sprint(4 << 20)},
		configure: wrapNodes("env", "GOMEMLIMIT=256MiB", "prlimit", fmt.Sprintf("--data=%d", limit)),
	})
	c := harness.NewClientWith(e.T, client.Config{Servers: e.Servers(), Dial: e.Dial})
	s := c.Session()
	harness.MustDo(e.T, s, parley.CreateUser{Name: "heap"})
	// With the name of the sender, that is exactly the quota of anonymous clients in a mailbox: 192 MiB.
	const messages, size = 12288, 16<<10 - len("bulk")
	e.fault("memory is short", "%d messages of %d bytes", messages, size)
	if taken, refused := e.sendBulk("heap", messages, size); taken != messages {
		e.Errorf("%d of %d messages were taken: %v", taken, messages, refused)
	}
	for _, n := range e.Nodes() {
		if pid := n.PID(); pid != 0 {
			e.remarks = append(e.remarks, fmt.Sprintf("%s has %d MiB", n.Name, harness.ResidentMemory(e.T, pid)>>20))
		}
	}
	e.fault("kill all", "")
	e.Kill()
	if err := e.Start(); err != nil {
		e.Fatal(err)
	}
	e.awaitReady()
	e.healed()
	ctx, cancel := context.WithTimeout(e.Context(), wait.Timeout)
	defer cancel()
	r, err := c.Get(ctx, parley.Inbox{User: "heap", Limit: -1})
	if err != nil || r.Unread != messages {
		e.Errorf("%d of %d messages are there, %v", r.Unread, messages, err)
	}
}

func exhaustDescriptors(e *env) {
	e.start(setup{configure: wrapNodes("prlimit", "--nofile=200:200")})
	for range 3 {
		n := e.leader()
		if e.rng.IntN(3) == 0 {
			n = e.follower()
		}
		e.fault("descriptors used up", "%s", n.Name)
		var conns []net.Conn
		gap := e.longestGap(func() {
			for range 600 {
				from := net.Dialer{LocalAddr: newAddress(), Timeout: 100 * time.Millisecond} // a single address would hit its own limit first
				conn, err := from.Dial("tcp", n.Client)
				if err != nil {
					break // the listen backlog is full
				}
				conns = append(conns, conn)
			}
			time.Sleep(10 * time.Second)
		})
		// With so low a limit, clients get half of the descriptors, and the node reserves the rest.
		if open, err := os.ReadDir(fmt.Sprintf("/proc/%d/fd", n.PID())); err != nil || len(open) < 100 || len(open) > 190 {
			e.Errorf("%s has %d open descriptors, want 100 that clients use up, and some of the others left: %v", n.Name, len(open), err)
		}
		for _, conn := range conns {
			conn.Close()
		}
		e.healed()
		e.remarks = append(e.remarks, fmt.Sprintf("%d connections, longest pause %v", len(conns), gap.Round(time.Millisecond)))
		if gap > commitsWithin {
			e.Errorf("nothing was acknowledged for %v while %s had %d connections", gap, n.Name, len(conns))
		}
		ctx, cancel := context.WithTimeout(e.Context(), commitsWithin)
		defer cancel()
		c := harness.NewClientWith(e.T, client.Config{Servers: []string{n.Client}, Any: true})
		if _, err := parley.Do(ctx, c, parley.Request{Command: parley.Ack{User: "nobody"}}); err != nil {
			e.Errorf("%s does not serve a new client %v after the others were gone: %v", n.Name, commitsWithin, err)
		}
	}
}

// dialSlowReader connects as a user with the classic protocol, and never reads.
func dialSlowReader(addr, user string) (net.Conn, error) {
	conn, err := net.DialTimeout("tcp", addr, wait.Timeout)
	if err != nil {
		return nil, err
	}
	frame := make([]byte, 1024)
	copy(frame, "connect")
	copy(frame[15:], user)
	err = errors.Join(conn.(*net.TCPConn).SetReadBuffer(4096), conn.SetDeadline(time.Now().Add(wait.Timeout)))
	if _, err2 := conn.Write(frame); err != nil || err2 != nil {
		conn.Close()
		return nil, errors.Join(err, err2)
	}
	return conn, nil
}

func manyReaders(e *env) {
	const idle, slow = 5000, 500
	e.start(setup{senders: 1, mailboxes: 2})
	s := harness.NewClientWith(e.T, client.Config{Servers: e.Servers(), Dial: e.Dial}).Session()
	for i := range 10 {
		harness.MustDo(e.T, s, parley.CreateUser{Name: fmt.Sprint("idle", i)})
		harness.MustDo(e.T, s, parley.CreateUser{Name: fmt.Sprint("slow", i)})
	}
	p99 := func(d time.Duration) time.Duration {
		e.load.Latency.Reset()
		time.Sleep(d)
		return e.load.Latency.Percentile(99)
	}
	alone, before := p99(5*time.Second), e.residentMemory()
	var conns []net.Conn
	defer func() {
		for _, conn := range conns {
			conn.Close()
		}
	}()
	e.fault("idle and slow readers", "%d, %d", idle, slow)
	for i := range idle + slow {
		user := fmt.Sprint("idle", i%10)
		if i >= idle {
			user = fmt.Sprint("slow", i%10)
		}
		conn, err := dialSlowReader(e.Nodes()[i%3].Client, user)
		if err != nil {
			e.Fatalf("reader %d: %v", i, err)
		}
		conns = append(conns, conn)
	}
	var fill sync.WaitGroup
	for i := range 10 {
		fill.Go(func() {
			if taken, refused := e.sendBulk(fmt.Sprint("slow", i), 500, 900); taken != 500 {
				e.Errorf("%d of 500 messages to slow%d were taken: %v", taken, i, refused)
			}
		})
	}
	fill.Wait()
	busy := p99(10 * time.Second)
	grown := e.memoryGrowth(before)
	e.remarks = append(e.remarks, fmt.Sprintf("p99 of sending %v, alone %v", busy, alone))
	e.wantGrowthBelow(grown, 400<<20)
	e.healed()
}

// residentMemory returns each node's resident set size in bytes, by name.
func (e *env) residentMemory() map[string]int {
	all := make(map[string]int)
	for _, n := range e.Nodes() {
		all[n.Name] = harness.ResidentMemory(e.T, n.PID())
	}
	return all
}

// memoryGrowth returns the largest increase of any node's resident memory since before, in bytes.
func (e *env) memoryGrowth(before map[string]int) (most int) {
	for name, now := range e.residentMemory() {
		most = max(most, now-before[name])
	}
	return most
}

// wantGrowthBelow reports the memory growth, and fails the run if it exceeds most bytes.
func (e *env) wantGrowthBelow(grown, most int) {
	e.Helper()
	e.remarks = append(e.remarks, fmt.Sprintf("grown by %d MiB", grown>>20))
	if grown > most {
		e.Errorf("a node has grown by %d MiB, want at most %d", grown>>20, most>>20)
	}
}

func neverAcknowledged(e *env) {
	const limit, sent = 75_000, 120_000 // anonymous clients may fill three quarters of a mailbox
	e.start(setup{senders: 1, mailboxes: 2})
	c := harness.NewClientWith(e.T, client.Config{Servers: e.Servers(), Dial: e.Dial})
	s := c.Session()
	harness.MustDo(e.T, s, parley.CreateUser{Name: "never"})
	before := e.residentMemory()
	shown, last := e.watchWithoutAck(c, "never")
	e.fault("nothing acknowledged", "")
	taken, refused := e.sendBulk("never", sent, 100)
	if taken != limit {
		e.Errorf("%d messages were taken, want %d", taken, limit)
	}
	for why, n := range refused {
		if !strings.Contains(why, fmt.Sprint(limit)) {
			e.Errorf("%d messages were refused without the limit: %s", n, why)
		}
	}
	harness.Eventually(e.T, func() error {
		if shown.Load() != limit {
			return fmt.Errorf("%d messages were shown, want %d", shown.Load(), limit)
		}
		return nil
	})
	e.wantGrowthBelow(e.memoryGrowth(before), 256<<20)
	for _, n := range e.Nodes() {
		size := dirSize(n.Data)
		e.remarks = append(e.remarks, fmt.Sprintf("data of %s: %d MiB", n.Name, size>>20))
		if size > 512<<20 {
			e.Errorf("the data of %s have %d MiB", n.Name, size>>20)
		}
	}
	harness.MustDo(e.T, s, parley.Ack{User: "never", UpTo: parley.MessageID(last.Load())})
	harness.MustDo(e.T, s, parley.Send{To: "never", Body: "room again"})
	e.healed()
}

// watchWithoutAck watches a mailbox and never acknowledges. It returns a counter of the received
// messages, and the ID of the last one.
func (e *env) watchWithoutAck(c *client.Client, user string) (shown *atomic.Int64, last *atomic.Uint64) {
	shown, last = new(atomic.Int64), new(atomic.Uint64)
	ctx, cancel := context.WithCancel(context.Background())
	var done sync.WaitGroup
	done.Go(func() {
		var at parley.MessageID
		for pause.For(ctx, 10*time.Millisecond) {
			for m, err := range c.Watch(ctx, user, at) {
				if err != nil {
					break
				}
				at = m.ID
				last.Store(uint64(at))
				shown.Add(1)
			}
		}
	})
	e.Cleanup(func() { cancel(); done.Wait() })
	return shown, last
}

// dirSize returns the total size of the files below dir.
func dirSize(dir string) (size int64) {
	_ = filepath.WalkDir(dir, func(_ string, d fs.DirEntry, err error) error {
		if err == nil && d.Type().IsRegular() {
			if info, err := d.Info(); err == nil {
				size += info.Size()
			}
		}
		return nil // files come and go
	})
	return size
}

func idleWebClients(e *env) {
	const pages, users = 5000, 250
	e.start(setup{noLoad: true})
	setup, n := harness.NewClient(e.T, e.Servers()...).Session(), e.leader()
	for i := range users {
		harness.MustDo(e.T, setup, parley.CreateUser{Name: fmt.Sprint("page", i)})
		harness.MustDo(e.T, setup, parley.Send{To: fmt.Sprint("page", i), Body: "hello"})
	}
	before := harness.ResidentMemory(e.T, n.PID())
	for i := range pages {
		ws, _, err := websocket.Dial(e.Context(), "ws://"+n.Client+"/watch", nil)
		if err != nil {
			e.Fatal(err)
		}
		defer ws.CloseNow()
		err = ws.Write(e.Context(), websocket.MessageText, fmt.Appendf(nil, `{"user":"page%d"}`, i%users))
		if _, frame, _ := ws.Read(e.Context()); !strings.Contains(string(frame), "hello") {
			e.Fatalf("page %d got %q: %v", i, frame, err)
		}
		ws.CloseRead(e.Context()) // which answers pings
	}
	each := (harness.ResidentMemory(e.T, n.PID()) - before) / pages
	e.remarks = append(e.remarks, fmt.Sprintf("an idle web client costs %d KiB", each>>10))
	if each > 35<<10 {
		e.Errorf("an idle web client costs %d bytes", each)
	}
}
