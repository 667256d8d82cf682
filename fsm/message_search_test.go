package fsm

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm/internal/match"
)

// TestSearchAgreesWithHistory compares search results with a brute-force filter over all history
// that the user can read. Messages are edited, redacted and dropped, both in memory and in the
// checkpoint, and pages end at arbitrary points.
func TestSearchAgreesWithHistory(t *testing.T) {
	t.Parallel()
	users := []string{"ann", "Bob", "cy"}
	words := []string{"DB-2", "db-21.example.org", "Timeout", "СЕРВЕР", "сервер", "x*9000"}
	places := append([]string{"#all", "#few", "#secret"}, users...)
	found := 0
	for seed := range uint64(4) {
		s, rng := newScript(t), rand.New(rand.NewPCG(seed, 0))
		pick := func(all ...string) string { return all[rng.IntN(len(all))] }
		for _, line := range []string{
			"create ann", "create Bob", "create cy", "room ann #all open 0", "room Bob #few open 5", "room cy #secret invite 0",
			"role Bob #all _ member", "role ann #few _ member", "role cy #secret ann invited",
		} {
			s.line(line)
		}
		sent := []string{"1 ann #all"}
		for range 600 {
			text := pick(words...) + " " + pick(words...)
			switch n := rng.IntN(100); {
			case n < 50:
				ends := pick(users...) + " " + pick(places...)
				s.line("send " + ends + " " + text)
				sent = append(sent, fmt.Sprint(s.l.index, " ", ends))
			case n < 80:
				s.line("say " + pick("edit", "edit", "edit", "reaction", "redaction") + " " + pick(sent...) + " " + text)
			case n < 87:
				s.line(pick("checkpoint", "time 1m", "time 1m", "ack ann 9999", "role Bob #all _ "+pick("member", "nobody")))
			default:
				q := parley.Search{
					By:    pick(users...),
					Words: strings.Fields(pick("", "db-2", "OUT 21", "Серв")),
					From:  pick("", "", "bob"),
					Limit: rng.IntN(4),
				}
				if rng.IntN(4) == 0 {
					q.Since, q.Until = s.l.now.Add(-5*time.Minute), s.l.now
				}
				got := searchAll(t, s.f, q, time.Duration(rng.IntN(2))*time.Hour)
				want := searchByBruteForce(s.f, q, places)
				found += len(got)
				if !slices.Equal(got, want) {
					t.Fatalf("seed %d, %+v:\n got %.30v\nwant %.30v", seed, q, got, want)
				}
			}
		}
	}
	if found < 1000 {
		t.Errorf("only %d messages were found", found)
	}
}

func TestSearchFindsMoreEditsThanItTracks(t *testing.T) {
	s := newScript(t)
	s.line("create ann")
	s.line("room ann #ops open 0")
	const n = 2 * maxEdited
	for range n {
		s.line("send ann #ops firing")
	}
	for i := range n {
		s.line(fmt.Sprintf("say edit %d ann #ops resolved", 3+i))
	}
	q := parley.Search{By: "ann", Words: []string{"resolved"}, Before: parley.MessageID(position(3+n, 0))}
	if got := searchAll(t, s.f, q, time.Hour); len(got) != n {
		t.Errorf("found %d of %d", len(got), n)
	}
}

// Anybody can send a text that is slow to match, and search for it. That must not hold up commands.
func TestSearchMatchesNothingUnderTheLock(t *testing.T) {
	s := newScript(t)
	s.line("create ann")
	s.line("send ann ann hello")
	search, _ := s.f.newSearch(parley.Search{By: "ann", Words: []string{"hello"}})
	s.f.query(func(st *state) {
		search.scanRecent(st)
		if !reflect.DeepEqual(search.words, match.NewWords([]string{"hello"})) { // matching fills its buffers
			t.Error("a text was matched under the lock")
		}
	}, search.scanStored)
	if len(search.candidates) == 0 {
		t.Error("the message was not found")
	}
}

func TestSearchFindsNamesOfFiles(t *testing.T) {
	s := newScript(t)
	for _, line := range []string{
		"create ann", "room ann #ops open 0", "file 1 100 1 ann #ops", "say edit 3 ann #ops the graph",
	} {
		s.line(line)
	}
	for words, want := range map[string]int{"A.PNG": 1, "graph png": 1, "graph jpg": 0, "image": 0} {
		if got := searchAll(t, s.f, parley.Search{By: "ann", Words: strings.Fields(words)}, time.Hour); len(got) != want {
			t.Errorf("%s: found %d, want %d", words, len(got), want)
		}
	}
}

// bodiesFound returns the bodies of the messages that a search finds, oldest first.
func bodiesFound(t *testing.T, f *FSM, q parley.Search) string {
	var bodies []string
	for _, m := range slices.Backward(searchAll(t, f, q, time.Hour)) {
		bodies = append(bodies, m.Body)
	}
	return strings.Join(bodies, ",")
}

func TestSearchFindsPhrasesAcrossMarkup(t *testing.T) {
	s := newScript(t)
	for _, line := range []string{"create ann", "send ann ann **Status**: `disk_full` again", "send ann ann SELECT a"} {
		s.line(line)
	}
	for phrase, want := range map[string]int{"status: disk_full again": 1, "**status**: `disk": 1, "select *": 0, "diskfull": 0} {
		if got := searchAll(t, s.f, parley.Search{By: "ann", Words: []string{phrase}}, time.Hour); len(got) != want {
			t.Errorf("%s: found %d, want %d", phrase, len(got), want)
		}
	}
}

func TestSearchTakesNamesAsPeopleWriteThem(t *testing.T) {
	s := newScript(t)
	for _, line := range []string{
		"create ann", "create ops", "create José", "create Rene", "create René", "create quiet", "create Me",
		"room ann #ops open 0", "room ann #Zürich open 0", "room ops #closed invite 0", "role ops #closed ann invited",
		"send ann #ops room", "send ops ann dm", "send ann #Zürich city", "send ops #closed secret",
		"send José ann josé", "send Rene ann rene", "send René ann rené", "send Me ann me",
	} {
		s.line(line)
	}
	for in, want := range map[string]string{
		"#ops": "room", "@ops": "dm", "OPS": "room,dm", "zurich": "city", "jose": "josé", "rene": "rene", "quiet": "",
		"#zurich": "city", "@jose": "josé", "@rene": "rene",
	} {
		if got := bodiesFound(t, s.f, parley.Search{By: "ann", In: in}); got != want {
			t.Errorf("in:%s finds %q, want %q", in, got, want)
		}
	}
	for from, want := range map[string]string{
		"jose": "josé", "@jose": "josé", "rene": "rene", "RENÉ": "rené", "me": "room,city", "@me": "me", "an": "",
	} {
		if got := bodiesFound(t, s.f, parley.Search{By: "ann", From: from}); got != want {
			t.Errorf("from:%s finds %q, want %q", from, got, want)
		}
	}
	for in, want := range map[string]string{
		"closed": "only members", "nobody": "no room or user is named", "@closed": "no user is named",
		"#jose": "no room is named", "@zurich": "no user is named", strings.Repeat("x", maxWord+1): "too long",
	} {
		r, _ := s.f.Get(parley.Search{By: "ann", In: in})
		if !strings.Contains(fmt.Sprint(r.Err()), want) {
			t.Errorf("in:%s: %v, want %q", in, r.Err(), want)
		}
	}
}

func TestSearchTakesTimesFarAway(t *testing.T) {
	s := newScript(t)
	s.line("create ann")
	s.line("send ann ann hello")
	for year := 1000; year < 10_000; year += 400 {
		at := time.Date(year, 1, 1, 0, 0, 0, 0, time.UTC)
		since := searchAll(t, s.f, parley.Search{By: "ann", Since: at}, time.Hour)
		until := searchAll(t, s.f, parley.Search{By: "ann", Until: at}, time.Hour)
		if later := at.After(epoch); (len(since) == 0) != later || (len(until) == 1) != later {
			t.Errorf("found %d since the year %d, and %d until then", len(since), year, len(until))
		}
	}
}

// searchAll returns the messages from all pages of a search. each is the time budget for one page.
func searchAll(t *testing.T, f *FSM, q parley.Search, each time.Duration) (all []parley.Message) {
	for {
		r := f.search(q, each)
		if r.Code != parley.CodeOK || r.More && q.Before != 0 && r.Last >= q.Before {
			t.Fatalf("%+v: %v, goes on before %v", q, r.Err(), r.Last)
		}
		all = append(all, r.Messages...)
		q.Before = r.Last
		if !r.More {
			return all
		}
	}
}

func searchByBruteForce(f *FSM, q parley.Search, conversations []string) (all []parley.Message) {
	for _, c := range conversations {
		h := parley.History{Of: c, By: q.By}
		for page := f.history(h).Messages; len(page) > 0; page = f.history(h).Messages {
			all, h.Before = append(all, page...), page[0].ID
		}
	}
	slices.SortFunc(all, func(a, b parley.Message) int { return cmp.Compare(b.ID, a.ID) })
	return slices.DeleteFunc(all, func(m parley.Message) bool {
		lacks := func(w string) bool { return !strings.Contains(strings.ToLower(m.Body), strings.ToLower(w)) }
		return m.Attributes.Kind() != "" || q.From != "" && !strings.EqualFold(m.From, q.From) ||
			m.Time.Before(q.Since) || !q.Until.IsZero() && !m.Time.Before(q.Until) || slices.ContainsFunc(q.Words, lacks)
	})
}
