package aged

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/parley-chat/parley/cmd/parley/local"
	"github.com/parley-chat/parley/internal/pause"
)

// This file imitates the calls with which web/main.js and web/model react to what arrives in the watch.
// TestEditsAndUrgentMessagesReloadNoList in test/browser checks the real client for the calls that are absent here.

const (
	reportDelay    = 3 * time.Second
	reloadInterval = 500 * time.Millisecond
	alarmList      = "" // stands for the list of alarms among the IDs of stale reports
)

// tab has the big room open. Only a tab that its user looks at reports what was read.
type tab struct {
	*connection
	crowd      *crowd
	isLookedAt bool
	reporting  atomic.Bool

	mu        sync.Mutex
	newest    string          // the ID of the newest message
	shown     *awaited        // the last one that the tab has shown
	stale     map[string]bool // what the next round of reloadUrgent loads
	reloading bool
}

func (b *tab) onFrame(f frame) {
	switch {
	case f.Message.ID != "":
		b.show(f.Message.Body)
		b.markRead(f.Message.ID)
		if f.Message.Kind == "edit" && b.isBaseline {
			b.later(300*time.Millisecond+rand.N(700*time.Millisecond), b.loadConversations)
		}
	case f.Event.Kind == "urgent" && b.isBaseline:
		b.reloadSoon(alarmList, f.Event.MessageID)
	case f.Event.Kind == "urgent":
		b.showAlarms(f.Event.Alarms)
		b.reloadSoon(f.Event.MessageID)
	case f.Event.Kind == "resync":
		b.reloadSoon(alarmList)
		b.later(0, b.loadConversations)
		b.later(0, func() { b.ask("GetRoom", object{"name": bigRoom}, nil) })
		b.later(0, func() { b.ask("GetProfile", object{"user": b.user}, nil) })
		if !b.isBaseline {
			b.later(0, func() { b.ask("ListAlerts", object{"room": bigRoom, "countsOnly": true}, nil) })
		}
	}
}

func (b *tab) ask(method string, request object, answer any) {
	if err := b.call(method, request, answer); err != nil && !errors.Is(err, context.Canceled) {
		b.crowd.t.Error(err)
	}
}

// later runs an action after a delay. The crowd is busy until the action has returned.
func (b *tab) later(delay time.Duration, action func()) {
	b.crowd.busy.Add(1)
	b.spawn(func() {
		defer b.crowd.busy.Add(-1)
		pause.For(b.ctx, delay)
		action()
	})
}

func (b *tab) loadConversations() { b.ask("ListConversations", object{"user": b.user}, nil) }

func (b *tab) markRead(id string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.newest = id
	if b.isLookedAt && !b.reporting.Swap(true) {
		b.later(reportDelay, b.reportRead)
	}
}

func (b *tab) reportRead() {
	b.reporting.Store(false)
	b.mu.Lock()
	defer b.mu.Unlock()
	upTo := b.newest
	b.later(0, func() { b.ask("Mark", object{"user": b.user, "conversation": bigRoom, "upTo": upTo}, nil) })
	b.later(0, func() { b.ask("Ack", object{"user": b.user, "upTo": upTo, "rooms": true}, nil) })
}

func (b *tab) reloadSoon(keys ...string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, key := range keys {
		b.stale[key] = true
	}
	if !b.reloading {
		b.reloading = true
		b.later(0, b.reloadUrgent)
	}
}

// reloadUrgent loads one round of what is stale, and schedules the next one.
func (b *tab) reloadUrgent() {
	b.mu.Lock()
	keys := b.stale
	b.stale, b.reloading = make(map[string]bool), len(keys) > 0
	b.mu.Unlock()
	if len(keys) == 0 {
		return
	}
	var list urgentList
	var round sync.WaitGroup
	for key := range keys {
		if key == alarmList {
			round.Go(func() { b.ask("ListUrgent", object{"user": b.user}, &list) })
		} else {
			round.Go(func() { b.ask("GetReport", object{"conversation": bigRoom, "messageId": key}, nil) })
		}
	}
	round.Wait()
	b.showAlarms(list.all())
	b.later(reloadInterval, b.reloadUrgent)
}

// urgentList is the answer to ListUrgent. The baseline has reports instead of alarms.
type urgentList struct{ Alarms, Reports []alarm }

func (l urgentList) all() []alarm { return append(l.Alarms, l.Reports...) }

// alarmPrefix tells the alarm of an urgent message from its line in the room.
const alarmPrefix = "alarm: "

func (b *tab) showAlarms(alarms []alarm) {
	for _, a := range alarms {
		b.show(alarmPrefix + a.Message.Body)
	}
}

func (b *tab) show(text string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if a := b.crowd.awaited.Load(); a != nil && a != b.shown && a.text == text {
		b.shown = a
		if a.tabs.Add(1) == int64(*tabsFlag) {
			a.shownByAll <- time.Now()
		}
	}
}

// crowd is a set of open tabs.
type crowd struct {
	t       *testing.T
	busy    atomic.Int64 // the number of calls that are running or scheduled
	awaited atomic.Pointer[awaited]
	close   func() // closes the tabs, and waits for them
}

// awaited is a text that all tabs are about to show.
type awaited struct {
	text       string
	tabs       atomic.Int64 // how many have shown it
	shownByAll chan time.Time
}

// patience is how long the benchmark waits for the tabs before it fails.
const patience = 2 * time.Minute

// openTabs opens all tabs, spread over some nodes, and waits until they watch. It opens a few at a time, and leaves
// out the calls that fill the first view, because opening is not what is measured.
func (o *office) openTabs(nodes ...*local.Node) *crowd {
	after := o.send(o.owner, object{"to": bigRoom, "body": "Good morning."})
	ctx, cancel := context.WithCancel(o.t.Context())
	var running sync.WaitGroup
	c := &crowd{t: o.t, close: func() {
		cancel()
		running.Wait()
	}}
	o.t.Cleanup(c.close)
	o.inParallel(*tabsFlag, 8, func(i int) error {
		b := &tab{crowd: c, isLookedAt: i%10 == 0, stale: make(map[string]bool)}
		b.connection = o.connect(ctx, running.Go, o.readers[i%len(o.readers)], nodes[i%len(nodes)].Client)
		b.checkCluster()
		watches := make(chan struct{}, 1)
		running.Go(func() {
			b.watch(after, func(f frame) {
				pause.Notify(watches)
				b.onFrame(f)
			})
		})
		select {
		case <-watches:
			return nil
		case <-time.After(patience):
			return errors.New("a tab cannot begin its watch: check that 'ulimit -n' allows eight files for each tab")
		}
	})
	time.Sleep(stableAfter) // a younger socket would reconnect with a longer backoff
	return c
}

// timeUntilShown returns the time from the start of an action until the last tab shows a text.
func (c *crowd) timeUntilShown(text string, action func()) time.Duration {
	a := &awaited{text: text, shownByAll: make(chan time.Time, 1)}
	c.awaited.Store(a)
	began := time.Now()
	action()
	select {
	case last := <-a.shownByAll:
		return last.Sub(began)
	case <-time.After(patience):
		c.t.Fatalf("after %v, only %d of %d tabs show %q", patience, a.tabs.Load(), *tabsFlag, text)
		return 0
	}
}

// settle waits until no tab has anything left to do.
func (c *crowd) settle() {
	for began := time.Now(); c.busy.Load() > 0; {
		if time.Since(began) > patience {
			c.t.Fatalf("after %v, the tabs still wait for %d calls", patience, c.busy.Load())
		}
		time.Sleep(50 * time.Millisecond) // polling, because the count can rise again at any time
	}
}
