package fsm

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/parley-chat/parley/api/parley"
)

var searchSeeds = flag.Uint64("search-seeds", 3, "`number` of random histories of TestSearchIndexChangesNoResult")

// indexScript is a script whose FSM writes checkpoints and updates its index only when the test says so.
type indexScript struct{ *script }

func newIndexScript(t *testing.T) indexScript {
	s := indexScript{newScript(t)}
	stopBackground(s.f)
	for _, line := range []string{
		"create ann", "create bob", "room ann #all open 0", "room ann #few open 150/1", "room bob #secret invite 0",
		"role bob #all _ member",
	} {
		s.line(line)
	}
	return s
}

// stopBackground ends the checkpointer and the indexer, so that a test can do their work.
func stopBackground(f *FSM) {
	close(f.stop)
	f.background.Wait()
	f.stop = make(chan struct{}) // for Close
}

func (s indexScript) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s indexScript) indexAll() {
	s.must(s.f.checkpoint())
	s.f.updateSearchIndex(func() bool { return true })
}

func (s indexScript) compact() {
	s.must(s.f.checkpoint())
	s.must(s.f.Compact(s.t.Context(), proceed))
}

// sendMany sends n ordinary messages. ends has the sender and the recipient.
func (s indexScript) sendMany(ends string, n int) {
	for i := range n {
		s.line(fmt.Sprintf("send %s the database answers again after deploy number %d of the orders service", ends, i))
	}
}

// lookups returns how many messages ann's search for a word looks up, and whether it goes over to a scan.
func (s indexScript) lookups(word string) (n int, scans bool) {
	search, _ := s.f.newSearch(parley.Search{By: "ann", Words: []string{word}})
	for search.before > search.floor {
		s.must(s.f.searchStep(search).Err())
	}
	return search.plan.planned, search.plan.end == 0
}

// randomChat makes random changes and queries. Its words are rare, so that the index excludes most messages.
type randomChat struct {
	indexScript
	rng   *rand.Rand
	sent  []string // for each message: its log index, its sender and its recipient
	texts []string
}

func (c *randomChat) pick(all ...string) string { return all[c.rng.IntN(len(all))] }

// pickOftenRecent prefers the end of a list, where the index and the scan meet.
func (c *randomChat) pickOftenRecent(all []string) string {
	return c.pick(c.pick(all...), c.pick(all[max(0, len(all)-20):]...))
}

func (c *randomChat) newText() string {
	words := make([]string, 1+c.rng.IntN(12))
	if c.rng.IntN(15) == 0 {
		words = make([]string, 80)
	}
	for i := range words {
		words[i] = fmt.Sprintf(c.pick("DB-%x", "Серв%x", "`%x`:up", "--É%x", "満杯%x", "ß_%x-"), c.rng.IntN(1<<24))
	}
	text := strings.Join(words, " ")
	c.texts = append(c.texts, text)
	return text
}

func (c *randomChat) send() {
	ends := c.pick("ann #all", "ann #all", "bob #all", "ann #few", "bob #secret", "ann bob", "bob ann", "ann ann")
	if strings.HasPrefix(ends, "ann") && c.rng.IntN(30) == 0 {
		c.line(fmt.Sprintf("file %d 100 1 %s", len(c.sent), ends))
	} else {
		c.line("send " + ends + " " + c.newText())
	}
	c.sent = append(c.sent, fmt.Sprint(c.l.index, " ", ends))
}

// disturb does one of the rare things that remove messages or rights, or replace the checkpoint.
func (c *randomChat) disturb(kind int) {
	switch kind {
	case 0:
		c.line("restart")
		stopBackground(c.f)
	case 1:
		c.compact()
	case 2: // continue on another node, which gets a snapshot
		other := newIndexScript(c.t)
		other.sendMany("ann #all", minIndexed)
		other.indexAll()
		c.must(c.f.checkpoint())
		install(c.t, c.f, other.f)
		c.must(c.f.Close())
		c.f, c.l.f, c.dir = other.f, other.f, other.dir
	case 3:
		c.line("erase bob")
	case 4:
		c.line("time 23h")
		c.line("trim")
	case 5:
		c.line("role bob #all _ " + c.pick("member", "nobody"))
	case 6:
		c.line("unroom bob #secret")
		c.line("room bob #secret invite 0")
	}
}

const disturbances = 7

// newQuery asks for parts of an earlier text, which can be phrases.
func (c *randomChat) newQuery() parley.Search {
	q := parley.Search{
		By:    c.pick("ann", "ann", "bob"),
		From:  c.pick("", "", "", "ann"),
		In:    c.pick("", "", "", "", "@ann"),
		Limit: c.rng.IntN(4),
	}
	text := []rune(strings.ReplaceAll(c.pickOftenRecent(c.texts), c.pick("`", "nothing"), ""))
	for range 1 + c.rng.IntN(2) {
		length := min(2+c.rng.IntN(20), len(text))
		q.Words = append(q.Words, string(text[c.rng.IntN(len(text)-length+1):][:length]))
	}
	switch c.rng.IntN(12) {
	case 0:
		q.Words = []string{"a.png", c.pick("", "db-", "серв")}
	case 1:
		q.Since, q.Until = c.l.now.Add(-6*time.Hour), c.l.now
	case 2:
		q.Before = parley.MessageID(position(c.rng.Uint64N(c.l.index), 0))
	}
	return q
}

// compare runs a random search with and without the index, and returns the number of results.
func (c *randomChat) compare() int {
	q := c.newQuery()
	got := searchAll(c.t, c.f, q, time.Duration(c.rng.IntN(2))*time.Hour)
	defer c.f.searchIndex.Store(c.f.searchIndex.Swap(newSearchIndex()))
	q.Limit = 0
	if want := searchAll(c.t, c.f, q, time.Hour); !slices.Equal(got, want) {
		c.t.Fatalf("%+v:\nwith the index %.30v\n    without it %.30v", q, got, want)
	}
	return len(got)
}

// TestSearchIndexChangesNoResult compares searches with and without the index, through edits, deletions,
// erasure, retention, snapshots, compaction and restarts. The index is mostly incomplete.
func TestSearchIndexChangesNoResult(t *testing.T) {
	t.Parallel()
	for seed := range *searchSeeds {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			c := &randomChat{indexScript: newIndexScript(t), rng: rand.New(rand.NewPCG(seed, 0))}
			c.l.setLimits(Limits{DMHistory: 100})
			c.newText()
			c.send()
			found := 0
			for _, kind := range c.rng.Perm(disturbances) {
				for range 500 {
					found += c.step()
				}
				c.disturb(kind)
			}
			if found < 100 {
				t.Errorf("only %d messages were found", found)
			}
		})
	}
}

// step does one of the frequent things. It returns the number of results if that is a search.
func (c *randomChat) step() (found int) {
	switch n := c.rng.IntN(100); {
	case n < 70:
		c.send()
	case n < 85:
		kind := c.pick("edit", "edit", "edit", "redaction", "reaction")
		c.line("say " + kind + " " + c.pickOftenRecent(c.sent) + " " + c.newText())
	case n < 86:
		c.line("time 1h")
		c.must(c.f.checkpoint())
	case n < 88:
		x := c.f.searchIndex.Load()
		c.must(c.f.indexStep(x, new(indexBatch)))
		c.f.trimSearchIndex(x)
	default:
		return c.compare()
	}
	return 0
}

func TestSearchIndexSkipsMostOfRoomsAndDirectMessages(t *testing.T) {
	t.Parallel()
	s := newIndexScript(t)
	for _, ends := range []string{"ann #all", "bob ann"} {
		s.line("send " + ends + " zeppelin")
		s.sendMany(ends, 900)
	}
	s.indexAll()
	if n, scans := s.lookups("zeppelin"); n < 2 || n > 20 || scans {
		t.Errorf("looked up %d messages; scanned: %v", n, scans)
	}
}

func TestSearchScansIfTheIndexExcludesTooLittle(t *testing.T) {
	t.Parallel()
	const messages = 2 * planSample
	s := newIndexScript(t)
	s.sendMany("ann #all", messages)
	s.line("send ann #all last")
	s.indexAll()
	search, _ := s.f.newSearch(parley.Search{By: "ann", Words: []string{"da"}})
	found := 0
	for search.before > search.floor {
		s.must(s.f.searchStep(search).Err())
		found += len(search.candidates)
	}
	if found != messages || search.plan.end != 0 {
		t.Errorf("found %d of %d messages, and the plan ends at %d", found, messages, search.plan.end)
	}
}

// Otherwise, the response time would tell what others have written.
func TestSearchWorkIsIndependentOfUnreadableTexts(t *testing.T) {
	t.Parallel()
	lookupsBeside := func(secret string) int {
		s := newIndexScript(t)
		for range 100 {
			s.sendMany("ann #all", 1)
			s.line("send bob #secret " + secret)
			s.line("send bob bob " + secret)
		}
		s.indexAll()
		n, _ := s.lookups("takeover")
		return n
	}
	if right, wrong := lookupsBeside("takeover"), lookupsBeside("birthday"); right != wrong {
		t.Errorf("a right guess looks up %d messages, and a wrong one %d", right, wrong)
	}
}

func TestCompactionRemovesErasedTextsFromSearchIndex(t *testing.T) {
	t.Parallel()
	s := newIndexScript(t)
	s.line("send bob #all zeppelin")
	s.sendMany("ann #all", 100)
	s.indexAll()
	s.line("erase bob")
	s.compact()
	s.indexAll()
	if n, scans := s.lookups("zeppelin"); n > 0 || scans {
		t.Errorf("looked up %d messages; scanned: %v", n, scans)
	}
}

func TestSearchIndexShrinksWithTheHistory(t *testing.T) {
	t.Parallel()
	s := newIndexScript(t)
	s.sendMany("ann #all", 3000)
	s.indexAll()
	full := s.f.SearchIndexBytes()
	s.line("setroom ann #all open 20")
	s.line("trim")
	s.indexAll()
	trimmed := s.f.SearchIndexBytes()
	s.line("unroom ann #all")
	s.indexAll()
	if left := len(s.f.searchIndex.Load().histories); trimmed == 0 || trimmed > full/3 || left > 0 {
		t.Errorf("%d bytes became %d, and %d histories remain without the room", full, trimmed, left)
	}
}

// The sleeps in this test advance a fake clock.
func TestIndexerWorksUnaskedButNotUnderLoad(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newScript(t)
		wantIndex := func(when string, want bool) {
			if size := s.f.SearchIndexBytes(); (size > 0) != want {
				t.Errorf("%s, the index has %d bytes", when, size)
			}
		}
		s.line("create ann")
		s.line("room ann #all open 0")
		time.Sleep(time.Second)
		for range 2 * minIndexed {
			s.line("send ann #all x*60000")
			s.line("checkpoint")
			time.Sleep(indexPause / 4)
		}
		wantIndex("under load", false)
		time.Sleep(time.Second)
		wantIndex("after the load", true)
		s.line("restart")
		time.Sleep(time.Second)
		wantIndex("after a restart", true)
	})
}

func TestSearchMissesNothingWhileTheIndexChanges(t *testing.T) {
	t.Parallel()
	s := newIndexScript(t)
	var sent atomic.Int64
	var searching sync.WaitGroup
	ctx, stop := context.WithCancel(t.Context())
	defer searching.Wait()
	defer stop()
	searching.Go(func() {
		for ctx.Err() == nil {
			want := int(sent.Load())
			if r := s.f.search(parley.Search{By: "ann", Words: []string{"zeppelin"}, In: "#all"}, time.Hour); len(r.Messages) < want {
				t.Errorf("found %d of %d messages: %v", len(r.Messages), want, r.Err())
				return
			}
			// This room drops messages while they are searched.
			if r := s.f.search(parley.Search{By: "ann", In: "#few", From: "bob"}, time.Hour); r.Err() != nil {
				t.Error(r.Err())
				return
			}
		}
	})
	for round := range 20 {
		s.line("send ann #all zeppelin")
		sent.Add(1)
		s.sendMany("ann #all", 50)
		s.sendMany("ann #few", 50)
		if round%8 == 0 {
			s.compact()
		}
		s.indexAll()
	}
}

func TestIndexStaysSmallWhenFoldingExpandsTheTexts(t *testing.T) {
	const messages = 100
	s := newIndexScript(t)
	text := strings.Repeat("\ufdfa", 300) // a ligature of 3 bytes that folds to 33
	for range messages {
		s.line("send ann #all " + text)
	}
	s.indexAll()
	if size, texts := s.f.SearchIndexBytes(), uint64(messages*len(text)); size == 0 || size > texts/2 {
		t.Errorf("the index has %d bytes for %d bytes of text", size, texts)
	}
}
