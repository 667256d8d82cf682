package e2e

import (
	"context"
	"flag"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/cmd/parley/local"
	"github.com/parley-chat/parley/test/internal/harness"
)

var (
	searchedFlag      = flag.Int("searched", 0, "number of messages for TestSearchSpeed; 0: skip it")
	searchedWordsFlag = flag.String("searched-words", "The database answers again after deploy of orders-api on "+
		"web-17.example.org, Priya checks why disk 3 is full: timeout INC-4711 10.0.3.12", "what these messages are made of")
)

const (
	searchRooms = 200
	needleEvery = 100_000 // one message in this many matches the search
)

// TestSearchSpeed measures a search through all messages of three nodes, and its effect on the
// latency of another sender. It needs an otherwise idle machine.
func TestSearchSpeed(t *testing.T) {
	if *searchedFlag == 0 {
		t.Skip("needs minutes and 5 GB of disk: make bench-search")
	}
	dir := t.TempDir()
	args := append(harness.SlowElectionFlags(), "--max-mail", "100GiB")
	c, err := local.Run(t.Context(), local.Config{Binary: harness.Binary, Dir: dir, Args: args})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	ann, other := harness.NewClient(t, c.Servers()...), harness.NewClient(t, c.Servers()...).Session()
	fillRooms(t, ann.Session(), *searchedFlag)
	ask := func(q parley.Query) parley.Result {
		r, err := parley.Ask(t.Context(), ann, q)
		if err != nil {
			t.Fatal(err)
		}
		return r
	}
	var first, all time.Duration
	search := func() {
		began, found := time.Now(), 0
		q := parley.Search{By: "ann", Words: []string{"db-2", "timeout"}}
		for more := true; more; {
			r := ask(q)
			if found == 0 {
				first = time.Since(began)
			}
			found += len(r.Messages)
			q.Before = r.Last
			more = r.More
		}
		all = time.Since(began)
		if found != *searchedFlag/needleEvery {
			t.Errorf("the search found %d messages", found)
		}
	}
	atMost := func(what string, got, limit time.Duration) {
		t.Logf("%-44s %10v  (limit %v)", what, got.Round(10*time.Microsecond), limit.Round(10*time.Microsecond))
		if got > limit {
			t.Fail()
		}
	}
	p99 := func(all []time.Duration) time.Duration { return slices.Sorted(slices.Values(all))[len(all)*99/100] }

	dropPageCache(t, dir)
	besideCold := sendDuring(t, other, search)
	atMost("file not in memory: first results", first, 300*time.Millisecond)
	atMost("file not in memory: everything", all, 15*time.Second)
	var quiet, beside []time.Duration
	for range 5 {
		beside = append(beside, sendDuring(t, other, search)...)
		quiet = append(quiet, sendDuring(t, other, func() { time.Sleep(all) })...)
	}
	atMost("file in memory: first results", first, 300*time.Millisecond)
	atMost("file in memory: everything", all, 5*time.Second)
	t.Logf("p99 of others: %v without a search, %v while the file was read", p99(quiet), p99(besideCold))
	atMost("file in memory: p99 of others", p99(beside), p99(quiet)*3/2)

	began, found := time.Now(), 0
	sendDuring(t, other, func() {
		for room := range searchRooms {
			q := parley.History{Of: fmt.Sprint("#room-", room), By: "ann"}
			for page := ask(q).Messages; len(page) > 0; page = ask(q).Messages {
				q.Before = page[0].ID
				for _, m := range page {
					if strings.Contains(strings.ToLower(m.Body), "db-2") {
						found++
					}
				}
			}
		}
	})
	download := time.Since(began)
	t.Logf("to download and compare finds %d in %v: %.1f times as long", found, download, float64(download)/float64(all))
	atMost("a twentieth of that", all, download/20)
}

// fillRooms creates searchRooms rooms, and sends n messages of 3 to 20 random words to them.
func fillRooms(t *testing.T, s *parley.Session, n int) {
	harness.MustDo(t, s, parley.CreateUser{Name: "ann"})
	harness.MustDo(t, s, parley.CreateUser{Name: "bob"})
	harness.MustDo(t, s, parley.CreateRoom{Name: "#other", By: "bob"})
	for room := range searchRooms {
		harness.MustDo(t, s, parley.CreateRoom{Name: fmt.Sprint("#room-", room), By: "ann"})
	}
	words := strings.Fields(*searchedWordsFlag)
	var sent sync.WaitGroup
	for i := range n {
		var body []byte
		for range 3 + rand.N(18) {
			body = append(append(body, words[rand.N(len(words))]...), ' ')
		}
		if i%needleEvery == needleEvery/2 {
			body = append(body, "Timeouts at DB-2"...)
		}
		if i > 0 && i%1_000_000 == 0 {
			t.Logf("%d of %d messages are sent", i, n)
		}
		sent.Add(1)
		send := parley.Send{From: "ann", To: fmt.Sprint("#room-", rand.N(searchRooms)), Body: string(body)}
		s.Start(t.Context(), send, func(r parley.Result, err error) {
			defer sent.Done()
			if (err != nil || r.Err() != nil) && !t.Failed() {
				t.Errorf("message %d: %v, %v", i, r.Err(), err)
			}
		})
	}
	sent.Wait()
}

// dropPageCache evicts the files below dir from the kernel's page cache. Pages that a node has
// already mapped stay.
func dropPageCache(t *testing.T, dir string) {
	unix.Sync()
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || !d.Type().IsRegular() {
			return err
		}
		f, err := os.Open(path)
		if err != nil {
			return err
		}
		defer f.Close()
		return unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED)
	})
	if err != nil {
		t.Fatal(err)
	}
}

// sendDuring sends up to 200 messages a second during work, and returns the time for each. They
// go to a room, which drops its oldest messages. A user's mailbox would be full after six minutes.
func sendDuring(t *testing.T, s *parley.Session, work func()) (times []time.Duration) {
	ctx, stop := context.WithCancel(t.Context())
	var sending sync.WaitGroup
	defer sending.Wait()
	defer stop()
	sending.Go(func() {
		for tick := time.Tick(5 * time.Millisecond); ctx.Err() == nil; <-tick {
			began := time.Now()
			if r, err := s.Do(t.Context(), parley.Send{From: "bob", To: "#other", Body: "hello"}); err != nil || r.Err() != nil {
				t.Error(r.Err(), err)
			}
			times = append(times, time.Since(began))
		}
	})
	work()
	return
}
