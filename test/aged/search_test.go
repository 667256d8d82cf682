package aged

import (
	"bytes"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/cmd/parley/local"
	"github.com/parley-chat/parley/test/internal/english"
	"github.com/parley-chat/parley/test/internal/harness"
)

var messagesFlag = flag.Int("messages", 2_000_000, "the number of messages to search")

const (
	filledRooms = 200
	rareWords   = 51
)

// filledCluster is a cluster in which the user ann has written to filledRooms rooms.
type filledCluster struct {
	*local.Cluster
	t      *testing.T
	client *client.Client
}

func loadCorpus(t *testing.T) english.Corpus {
	corpus, err := english.Load()
	if err != nil {
		t.Fatal(err)
	}
	return corpus
}

// startWithRooms starts a cluster whose rooms are still empty.
func startWithRooms(t *testing.T, binary string, flags ...string) filledCluster {
	cluster := startCluster(t, binary, flags...)
	c := filledCluster{cluster, t, harness.NewClient(t, cluster.Servers()...)}
	session := c.client.Session()
	harness.MustDo(t, session, parley.CreateUser{Name: "ann"})
	for room := range filledRooms {
		harness.MustDo(t, session, parley.CreateRoom{Name: fmt.Sprint("#room-", room), By: "ann"})
	}
	return c
}

// fill sends each text to a random room, as fast as the cluster takes them.
func (c filledCluster) fill(texts []string) {
	session, rng := c.client.Session(), rand.New(rand.NewPCG(3, 3))
	var sent sync.WaitGroup
	for i, text := range texts {
		sent.Add(1)
		send := parley.Send{From: "ann", To: fmt.Sprint("#room-", rng.IntN(filledRooms)), Body: text}
		session.Start(c.t.Context(), send, func(r parley.Result, err error) {
			defer sent.Done()
			if err := errors.Join(err, r.Err()); err != nil && !c.t.Failed() {
				c.t.Errorf("message %d: %v", i, err)
			}
		})
	}
	sent.Wait()
	if c.t.Failed() {
		c.t.FailNow()
	}
}

func (c filledCluster) ask(q parley.Query) parley.Result {
	r, err := parley.Ask(c.t.Context(), c.client, q)
	if err != nil {
		c.t.Fatal(err)
	}
	return r
}

// search reads all pages of a search.
func (c filledCluster) search(q parley.Search) (took time.Duration, found int) {
	q.By = "ann"
	began := time.Now()
	for more := true; more; {
		r := c.ask(q)
		found += len(r.Messages)
		q.Before, more = r.Last, r.More
	}
	return time.Since(began), found
}

// fillByTurns fills two clusters, and returns their processor times for each message. That includes the last
// checkpoint and the indexing, which happen afterwards, but not what idle nodes would use meanwhile.
func fillByTurns(t *testing.T, old, current filledCluster, texts []string) (oldCost, cost time.Duration) {
	const (
		turn   = 100_000          // messages; short turns cancel out changes in the speed of the machine
		settle = 40 * time.Second // checkpoints are at most 30 s apart
		idle   = 10 * time.Second
	)
	timeBoth := func(work func()) (oldUsed, used time.Duration) {
		oldBefore, before := processorTime(old.t, old.Cluster), processorTime(current.t, current.Cluster)
		work()
		return processorTime(old.t, old.Cluster) - oldBefore, processorTime(current.t, current.Cluster) - before
	}
	oldIdle, currentIdle := timeBoth(func() { time.Sleep(idle) }) // being idle is what is measured
	began := time.Now()
	oldUsed, used := timeBoth(func() {
		for sent := 0; sent < len(texts); sent += turn {
			t.Logf("%d of %d messages are sent", sent, len(texts))
			for _, c := range []filledCluster{old, current} {
				c.fill(texts[sent:min(sent+turn, len(texts))])
				time.Sleep(time.Second / 2) // keeps its background work out of the other's turn
			}
		}
		t.Logf("waiting %v for work in the background", settle)
		time.Sleep(settle) // the old binary has no sign that it has finished
	})
	idlePeriods := time.Since(began).Seconds() / idle.Seconds()
	perMessage := func(used, usedIdle time.Duration) time.Duration {
		return (used - time.Duration(idlePeriods*float64(usedIdle))) / time.Duration(len(texts))
	}
	return perMessage(oldUsed, oldIdle), perMessage(used, currentIdle)
}

// indexBytes waits until the first node has built its search index, and returns the size.
func (c filledCluster) indexBytes() (size float64) {
	harness.Eventually(c.t, func() error {
		metrics, err := c.Nodes()[0].Get(c.t.Context(), "/metrics")
		if err != nil {
			return err
		}
		_, value, _ := strings.Cut(metrics, "\nparley_node_search_index_bytes ")
		if _, err := fmt.Sscan(value, &size); err != nil || size > 0 {
			return err
		}
		return errors.New("the search index is empty")
	})
	return size
}

// stateBytes returns the size of the first node's checkpoint.
func (c filledCluster) stateBytes() int {
	info, err := os.Stat(filepath.Join(c.Nodes()[0].Data, "group-0", "state", "state.db"))
	if err != nil {
		c.t.Fatal(err)
	}
	return int(info.Size())
}

// timeFirstSearch restarts all nodes, and searches as soon as they answer.
func (c filledCluster) timeFirstSearch(word string) time.Duration {
	if err := errors.Join(c.Stop(c.t.Context()), c.Start()); err != nil {
		c.t.Fatal(err)
	}
	harness.WaitReady(c.t, c.Cluster)
	c.ask(parley.History{Of: "#room-0", By: "ann", Limit: 1}) // reconnects
	took, _ := c.search(parley.Search{Words: []string{word}})
	return took
}

// measureSearch fills a cluster of each binary with the same texts, and searches them by turns.
func measureSearch(t *testing.T) {
	if _, err := exec.LookPath("rg"); err != nil {
		t.Fatalf("%v: install ripgrep", err)
	}
	corpus := loadCorpus(t)
	texts, words := corpus.Messages(*messagesFlag), corpus.RareWords(rareWords)
	file, lines := filepath.Join(t.TempDir(), "texts"), strings.Join(texts, "\n")
	if err := os.WriteFile(file, []byte(lines), 0o600); err != nil {
		t.Fatal(err)
	}
	textBytes := len(lines) - (len(texts) - 1)
	t.Logf("%d messages with %s, from a corpus of %d words", len(texts), megabytes(textBytes), len(corpus))

	old, current := startWithRooms(t, oldBinary), startWithRooms(t, harness.Binary)
	oldCost, cost := fillByTurns(t, old, current, texts)
	compareRareWords(t, old, current, file, words)
	compareOtherSearches(t, old, current, words[0])
	oldMemory, memory := memoryOf(t, old.Cluster, "RssAnon"), memoryOf(t, current.Cluster, "RssAnon")

	t.Log("restarting the clusters")
	report(row{
		what: "the first search for a rare word after all nodes have started",
		old:  milliseconds(old.timeFirstSearch(words[0])), current: milliseconds(current.timeFirstSearch(words[0])),
	})
	size := current.indexBytes() // after a start, the first value is that of a complete index
	report(row{
		what:    "size of the search index ÷ the texts",
		current: fmt.Sprintf("%.2f (%s)", size/float64(textBytes), megabytes(int(size))),
		target:  "≤ 0.35", met: size <= 0.35*float64(textBytes),
	})
	report(row{what: "anonymous memory of a node with these messages", old: megabytes(oldMemory), current: megabytes(memory)})
	report(row{what: "size of its `state.db`", old: megabytes(old.stateBytes()), current: megabytes(current.stateBytes())})
	costCell := func(d time.Duration) string {
		return fmt.Sprintf("%.2f (%.1f µs)", d.Seconds()/oldCost.Seconds(), d.Seconds()*1e6)
	}
	report(row{
		what: "processor time of three nodes for a message to a room ÷ the old binary",
		old:  costCell(oldCost), current: costCell(cost),
		target: "≤ 1.2", met: cost.Seconds() <= 1.2*oldCost.Seconds(),
	})
}

// compareRareWords also checks that both binaries find as many messages as ripgrep finds lines in file.
func compareRareWords(t *testing.T, old, current filledCluster, file string, words []string) {
	var oldTimes, times, grepTimes []time.Duration
	for i, word := range words {
		q := parley.Search{Words: []string{word}}
		oldTook, oldFound := old.search(q)
		took, found := current.search(q)
		grepTook, lines := ripgrep(t, file, word)
		if found != lines || oldFound != lines {
			t.Errorf("%q: the old binary finds %d, the current one %d, and ripgrep %d", word, oldFound, found, lines)
		}
		if i%10 == 0 {
			t.Logf("word %d of %d: %q is in %d messages", i+1, len(words), word, found)
		}
		oldTimes, times, grepTimes = append(oldTimes, oldTook), append(times, took), append(grepTimes, grepTook)
	}
	cell := func(all []time.Duration) string {
		return fmt.Sprintf("%.2f (%s)", median(all).Seconds()/median(grepTimes).Seconds(), milliseconds(median(all)))
	}
	report(row{
		what: fmt.Sprintf("search for a rare word in %g million messages ÷ ripgrep, median", float64(*messagesFlag)/1e6),
		old:  cell(oldTimes), current: cell(times), ripgrep: cell(grepTimes),
		target: "≤ 0.25", met: median(times) <= median(grepTimes)/4,
	})
	p90 := func(all []time.Duration) string { return milliseconds(percentile(all, 90)) }
	report(row{what: "the same, 90th percentile", old: p90(oldTimes), current: p90(times), ripgrep: p90(grepTimes)})
}

// compareOtherSearches times the best case for the index, and those in which it can hardly help.
func compareOtherSearches(t *testing.T, old, current filledCluster, rare string) {
	for _, c := range []struct {
		what string
		parley.Search
	}{
		{"a rare word in one room", parley.Search{In: "#room-0", Words: []string{rare}}},
		{"two letters", parley.Search{Words: []string{"qj"}}},
		{"three letters", parley.Search{Words: []string{"qjx"}}},
		{"a phrase of common words", parley.Search{Words: []string{"that this the with"}}},
		{"a common word from somebody who never wrote", parley.Search{From: "bob", Words: []string{"value"}}},
	} {
		t.Log("searching for", c.what)
		var oldTimes, times []time.Duration
		for range 5 {
			oldTook, _ := old.search(c.Search)
			took, _ := current.search(c.Search)
			oldTimes, times = append(oldTimes, oldTook), append(times, took)
		}
		report(row{what: "search for " + c.what, old: milliseconds(median(oldTimes)), current: milliseconds(median(times))})
	}
}

// ripgrep searches a file as Parley does: for a substring, regardless of case.
func ripgrep(t *testing.T, file, word string) (took time.Duration, lines int) {
	const nothingFound = 1 // an exit status
	rg := exec.CommandContext(t.Context(), "rg", "--no-config", "--ignore-case", "--fixed-strings", word, file)
	began := time.Now()
	out, err := rg.Output()
	if err != nil && rg.ProcessState.ExitCode() != nothingFound {
		t.Fatalf("%v: %v", rg, err)
	}
	return time.Since(began), bytes.Count(out, []byte("\n"))
}

func milliseconds(d time.Duration) string { return fmt.Sprintf("%.1f ms", d.Seconds()*1e3) }
