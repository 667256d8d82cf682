package push

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm"
	"github.com/parley-chat/parley/internal/fair"
	"github.com/parley-chat/parley/internal/stopwatch"
)

// The state says which alerts page, and whom. This file decides when: each device gets one stream of
// notifications from each webhook. They are delivered and withdrawn like those of an urgent message, with the ID
// of the webhook's table in place of a message's. See ADR 135.

const (
	// streamGap is the least time between two notifications of a stream.
	streamGap = 10 * time.Second
	// Once the newest alert of a stream has paged for slowAfter, reminders come every slowInterval.
	slowAfter    = 30 * time.Minute
	slowInterval = 15 * time.Minute

	// maxClockDrift is how wrong the state's estimate of the alert clock may be before the leader corrects it.
	maxClockDrift = time.Second
	// examineEvery is how often a table is examined although it has not changed. People become active or idle
	// without any command.
	examineEvery = 10 * time.Second
	// comparisonsPerStep limits how many pairs of a user and a route a table may cost, on average, in one step.
	comparisonsPerStep = 100_000
)

// headStartRate limits how often the news of one stream goes before all reminders, where requests are scarce. Beyond
// that it takes turns with them, or a long storm would stop the reminders of every other page.
var headStartRate = fair.Rate{Burst: 3, Every: 10 * time.Minute}

// pagingTable is what only the leader knows about a webhook whose alerts page. Its times are readings of the
// alert clock.
type pagingTable struct {
	fsm.PagingTable
	trials
	streams map[string]*fsm.Stream // by user

	revision  uint64
	examineAt time.Duration // at the latest
	restUntil time.Duration // see comparisonsPerStep
	examined  bool          // in the current step
}

// counted is what a notification of a stream has said.
type counted struct {
	View   fsm.AlertView `json:"view"`
	Newest fsm.AlertID   `json:"newest"`
}

// advanceAlerts replicates the time that has passed, and which alerts reach nobody.
func (t *term) advanceAlerts() error {
	if err := t.advanceAlertClock(); err != nil {
		return err
	}
	revisions := t.State.PagingTables()
	maps.DeleteFunc(t.tables, func(id parley.MessageID, _ *pagingTable) bool {
		_, pages := revisions[id]
		return !pages
	})
	var verdicts []fsm.AlertVerdict
	for id, revision := range revisions {
		if t.tables[id] == nil {
			t.tables[id] = &pagingTable{trials: newTrials()}
		}
		table := t.tables[id]
		isDue := revision != table.revision || t.alertTime >= table.examineAt
		table.examined = isDue && t.alertTime >= table.restUntil
		if table.examined {
			table.revision = revision
			verdicts = append(verdicts, t.examine(id, table)...)
		}
	}
	for part := range slices.Chunk(verdicts, verdictsPerCommand) {
		if err := t.store(fsm.NotificationProgress{Alerts: fsm.AlertProgress{Verdicts: part}}); err != nil {
			return err
		}
	}
	return nil
}

// advanceAlertClock sets t.alertTime, and commits it if the state needs to know.
func (t *term) advanceAlertClock() error {
	clock := t.State.AlertClock()
	if !t.alertClockRuns {
		t.alertClock = stopwatch.Resume(clock.Estimate, clock.Estimate, clock.Estimate)
	}
	t.alertClockRuns = clock.Running
	t.alertTime = t.alertClock.Elapsed()
	drifts := (t.alertTime - clock.Estimate).Abs() > maxClockDrift
	if clock.WebhookExpired || clock.Running && (drifts || t.alertTime >= clock.Due) {
		return t.store(fsm.NotificationProgress{Alerts: fsm.AlertProgress{Time: new(t.alertTime)}})
	}
	return nil
}

// examine reads the streams of a table, and returns the verdict to commit: one or none.
func (t *term) examine(id parley.MessageID, table *pagingTable) []fsm.AlertVerdict {
	table.PagingTable = t.State.PagingTable(id)
	table.examineAt = t.alertTime + examineEvery
	table.restUntil = t.alertTime + time.Duration(table.Routes*len(table.Users)/comparisonsPerStep)*stepInterval
	table.streams = make(map[string]*fsm.Stream)
	var recipients []fsm.Subscriber
	for _, user := range table.Users {
		if stream, ok := t.State.Stream(id, user); ok {
			table.streams[user] = &stream
			recipients = append(recipients, stream.Subscriber)
		}
	}
	maps.DeleteFunc(table.tried, func(k deviceKey, _ bool) bool { return table.streams[k.user] == nil })

	if table.Verdict != nil && t.awaitsAttemptAt(recipients, &table.trials) {
		table.examineAt = t.alertTime
		return nil
	}
	table.overdue = nil
	if table.Verdict == nil {
		return nil
	}
	return []fsm.AlertVerdict{*table.Verdict}
}

// streamOf returns the stream to which a record belongs, or nil if no alert notifies its user any more.
func (t *term) streamOf(k key) *fsm.Stream {
	if table := t.tables[k.message]; table != nil {
		return table.streams[k.user]
	}
	return nil
}

// queueStreams queues the notifications of alerts that are due.
func (t *term) queueStreams() {
	for k, n := range t.records {
		if k.stream {
			t.narrowStream(k, n)
		}
	}
	for id, table := range t.tables {
		if !table.examined {
			continue
		}
		for user, stream := range table.streams {
			for _, device := range stream.Devices {
				k := key{user: user, mailbox: table.Room, message: id, device: device.Key, alerts: true}
				table.examineAt = min(table.examineAt, t.queueStream(k, table, device))
			}
		}
	}
	maps.DeleteFunc(t.headStarts, func(_ key, b fair.TokenBucket) bool { return b.Tokens(t.now, headStartRate) == headStartRate.Burst })
	maps.DeleteFunc(t.served, func(_ string, at time.Time) bool { return t.now.Sub(at) > slowInterval })
}

// narrowStream forgets that a device was told of alerts which no longer go to its user. So they are news if they
// come back, as after a handover.
func (t *term) narrowStream(k key, last *record) {
	var view fsm.AlertView
	stream := t.streamOf(k)
	if stream != nil && slices.ContainsFunc(stream.Devices, func(d fsm.Item) bool { return d.Key == k.device }) {
		view = last.Counted.View
		view.Unnamed = view.Unnamed && stream.View.Unnamed
		view.Room = view.Room && stream.View.Room
	} else if last.age.Elapsed() >= streamGap {
		t.remove(k)
		return
	}
	if view != last.Counted.View {
		last.Counted.View = view
		t.put(k, last)
	}
}

// queueStream queues the delivery k if it is due. It returns when to ask again.
func (t *term) queueStream(k key, table *pagingTable, device fsm.Item) (next time.Duration) {
	stream, last := table.streams[k.user], t.records[k.streamKey()]
	hasNews := last == nil || stream.HasNews(last.Counted.View) || last.Button != t.buttonOf(device)
	if pending := t.records[k]; pending != nil { // it will count all that pages by then
		if hasNews && pending.newsOf != stream.Newest {
			pending.markNews(stream)
			delete(table.refusedAtRest, deviceKey{k.user, k.device})
		}
		return t.alertTime + examineEvery
	}
	if last != nil {
		if due := last.SentAt + t.intervalOf(stream, hasNews); t.alertTime < due {
			return due
		}
	} else if !t.admitStream(stream) {
		return t.alertTime + examineEvery
	}
	if !t.reopenReceipt(k) {
		return t.alertTime
	}
	// The number must differ from all that the device may still show, also from those of an earlier outage.
	delivery := t.restart(&record{Reminder: 1 + int(t.alertTime/time.Second)})
	if hasNews {
		delivery.markNews(stream)
	}
	t.put(k, delivery)
	return t.alertTime + examineEvery
}

// markNews lets a delivery go before reminders, and without waiting for its backoff.
func (n *record) markNews(stream *fsm.Stream) {
	if !n.isNews {
		n.retryAt = time.Time{}
	}
	n.isNews, n.newsOf = true, stream.Newest
	n.next = nil
}

// intervalOf returns the time between the last notification of a stream and the next.
func (t *term) intervalOf(stream *fsm.Stream, hasNews bool) time.Duration {
	switch {
	case hasNews:
		return streamGap
	case t.alertTime-stream.BeganAt < slowAfter:
		return notifyInterval
	}
	return slowInterval
}

// buttonOf returns a text that changes when a device is replaced, or its Confirm buttons cease to work.
func (t *term) buttonOf(device fsm.Item) string { return digestOf(device)[:8] + t.State.ConfirmKeyID() }

// admitStream is like admit, for a device that does not have a stream yet.
func (t *term) admitStream(stream *fsm.Stream) bool {
	ok := t.withinAlertQuota(stream.User)
	if !ok {
		t.count(lost)
		t.warn("too many webhooks are paging one user, leaving one out", "user", stream.Name, "room", stream.Room, "limit", userAlertQuota)
	}
	return ok
}

// prepareStream is prepare for alerts.
func (t *term) prepareStream(k key, n *record) *attempt {
	stream := t.streamOf(k)
	if stream == nil {
		return nil
	}
	a := t.prepareFor(&stream.Subscriber, k, n)
	if a == nil {
		return nil
	}
	a.id.summary, a.creator = stream.Summary, t.tables[k.message].Creator
	a.answer.Counted = counted{stream.View, stream.Newest} // in case another user's notification stands in for it
	a.button = t.buttonOf(a.item)
	headStarts := t.headStarts[k]
	switch last := t.records[k.streamKey()]; {
	case n.isNews && headStarts.Tokens(t.now, headStartRate) > 0:
		a.turn = 0
	case last != nil:
		a.turn = last.Time
	default:
		a.turn = n.Time
	}
	return a
}

// finishStream handles the end of an attempt for alerts.
func (t *term) finishStream(a *attempt) {
	if a.outcome == sent {
		t.served[a.creator] = t.now
		t.put(a.streamKey(), t.restart(&record{SentAt: t.alertClock.Elapsed(), Counted: a.answer.Counted, Button: a.button}))
	}
	if a.outcome == sent && a.isFirstUrgent() {
		headStarts := t.headStarts[a.key]
		headStarts.Take(t.now, headStartRate)
		t.headStarts[a.key] = headStarts
	}
	if table := t.tables[a.message]; table != nil && a.outcome != failed {
		table.examineAt = min(table.examineAt, t.alertTime+stepInterval/2)
		delete(table.tried, a.deviceKey()) // streams last long, so a later failure gets an attempt of its own
	}
}

// composeAlerts is compose for alerts.
func (s *Sender) composeAlerts(j job, d parley.Device) *Notification {
	stream, ok := s.State.Stream(j.Message, j.User)
	if !ok {
		return nil
	}
	n := &Notification{
		Tag:          j.Message,
		Title:        stream.Summary,
		Body:         "Urgent, from " + cmp.Or(oneLine(stream.Label, maxBotName), "a webhook") + " in " + stream.Room,
		Conversation: stream.Room,
		Urgent:       true,
		Renotify:     true,
		Alerts:       true,
		Selection:    stream.Selection,
		reminder:     j.Reminder,
		counted:      counted{stream.View, stream.Newest},
	}
	if s.State.Policy().PushText == parley.PushTextOff {
		n.Title = countAlerts(stream.Count)
	}
	if d.Service() == parley.ServiceNtfy {
		n.confirmSecret = s.State.ConfirmSecret(j.User, j.Device, j.Message, stream.View)
	}
	return n
}

func countAlerts(n int) string {
	if n == 1 {
		return "1 alert"
	}
	return fmt.Sprint(n, " alerts")
}
