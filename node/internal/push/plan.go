package push

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm"
	"github.com/parley-chat/parley/internal/stopwatch"
)

// isOwn reports whether a message in a room is the subscriber's own, and so must not notify them.
// A direct message to oneself does notify, so that people can test their devices.
func isOwn(sub *fsm.Subscriber, from string) bool { return sub.Room != "" && from == sub.Name }

// admit reports whether the subscriber's quota allows another notification. If not, it counts and
// logs the notification as lost.
func (t *term) admit(sub *fsm.Subscriber, urgent bool) bool {
	ok := t.withinQuota(sub.User, urgent)
	if !ok {
		t.count(lost)
		t.warn("too many notifications are pending, dropping one",
			"user", sub.Name, "of_user", t.perUser[sub.User], "of_all", len(t.records), "limit", maxRecords)
	}
	return ok
}

// queueDeliveries queues a copy of the delivery n for each of the subscriber's devices.
func (t *term) queueDeliveries(sub *fsm.Subscriber, mailbox string, id parley.MessageID, n record) {
	t.restart(&n)
	for _, d := range sub.Devices {
		t.put(key{user: sub.User, mailbox: mailbox, message: id, device: d.Key}, new(n))
	}
}

// queueDue queues the messages whose grace period is over for each subscriber, behind that
// subscriber's cooldown. It returns the new high-water mark, or 0 if that has not moved.
func (t *term) queueDue(a fsm.NotificationState) (upTo parley.MessageID, err error) {
	t.timeGracePeriods(a.Last)
	upTo = a.Last
	for _, mailbox := range a.Candidates {
		subscribers := t.State.Subscribers(mailbox)
		if len(subscribers) == 0 {
			continue
		}
		var found mentionIndex
		if found, upTo, err = t.readDue(mailbox, a.UpTo, upTo); err != nil {
			return 0, err
		}
		for _, sub := range subscribers {
			t.addWaiting(&sub, mailbox, found.unreadBy(&sub))
		}
	}
	if upTo <= a.UpTo {
		return 0, nil
	}
	return upTo, nil
}

// arrival measures the time since the leader has seen all messages up to last.
type arrival struct {
	last parley.MessageID
	age  stopwatch.Stopwatch
}

// timeGracePeriods notes the newest message, and advances t.graceOver.
func (t *term) timeGracePeriods(last parley.MessageID) {
	t.arrivals = append(t.arrivals, arrival{last, stopwatch.Start()})
	for len(t.arrivals) > 0 && t.arrivals[0].age.Elapsed() >= gracePeriod {
		t.graceOver = t.arrivals[0].last
		t.arrivals = t.arrivals[1:]
	}
}

// isInGracePeriod reports whether a message is too new to notify. Its timestamp can end the period, too, so
// that a new leader need not repeat it.
func (t *term) isInGracePeriod(m *parley.Message) bool {
	return m.ID > t.graceOver && time.UnixMilli(t.stamp).Sub(m.Time) < gracePeriod
}

// mentionIndex groups the messages of one mailbox by the names that they mention. The key "" lists
// the messages regardless of mentions.
type mentionIndex map[string][]messageRef

type messageRef struct {
	id   parley.MessageID
	from string
}

const (
	// maxPerMention is how many messages one step keeps for each mentioned name. It bounds the work
	// that a flood of messages causes for each subscriber.
	maxPerMention = 100
	// maxWaiting is how many message IDs a cooldown stores. Older messages are only counted.
	maxWaiting = 10
)

// readDue indexes the messages of a mailbox in the range (after, upTo]. It stops before the first
// message that is still in its grace period, and returns the position that it reached. Timestamps
// in the log never decrease, so no mailbox has a due message beyond that position.
func (t *term) readDue(mailbox string, after, upTo parley.MessageID) (mentionIndex, parley.MessageID, error) {
	found := make(mentionIndex)
	for {
		messages, next, err := t.State.Received(mailbox, after, maxPerMention)
		for _, m := range messages {
			if m.ID > upTo || t.isInGracePeriod(&m) {
				return found, min(upTo, m.ID-1), nil
			}
			if notifies(m.Attributes) {
				found.add(&m)
			}
		}
		if next == 0 || next >= upTo {
			return found, upTo, err
		}
		after = next
	}
}

// notifies reports whether a message causes an ordinary notification: it is a text, or an edit that
// counts as a new message or adds mentions. Urgent messages are left to queueReminders.
func notifies(a parley.Attributes) bool {
	return (a.IsText() || a.Get(parley.AttrAgain) != "" || addsMentions(a)) && !a.Urgent()
}

// addsMentions reports whether a message is an edit that is news only for those whom it mentions.
func addsMentions(a parley.Attributes) bool { return a.Get(parley.AttrAddedMentions) != "" }

func (found mentionIndex) add(m *parley.Message) {
	// The strings are cloned so that the index does not keep the whole message in memory.
	s := messageRef{m.ID, strings.Clone(m.From)}
	mentions := strings.Fields(strings.Clone(m.Attributes.Get(parley.AttrMentions)))
	if !addsMentions(m.Attributes) {
		mentions = append(mentions, "")
	}
	for _, name := range mentions {
		found[name] = append(lastN(found[name], maxPerMention-1), s)
	}
}

func lastN[T any](all []T, n int) []T { return all[max(0, len(all)-n):] }

// unreadBy returns the unread messages of which a subscriber wants to be notified, oldest first.
func (found mentionIndex) unreadBy(sub *fsm.Subscriber) (ids []parley.MessageID) {
	relevant := slices.Concat(found[sub.Name], found[parley.Everybody])
	if sub.Everything {
		relevant = append(relevant, found[""]...)
	}
	for _, s := range relevant {
		if s.id > sub.Read && !isOwn(sub, s.from) {
			ids = append(ids, s.id)
		}
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}

// addWaiting adds messages to the subscriber's cooldown for a conversation. If there is none, it
// creates one that has already expired, so that the first message notifies at once.
func (t *term) addWaiting(sub *fsm.Subscriber, mailbox string, ids []parley.MessageID) {
	k := key{user: sub.User, mailbox: mailbox}
	n := cmp.Or(t.records[k], new(record))
	ids = after(ids, n.Last) // a previous leader may have saved the cooldown, but not the high-water mark
	if len(ids) == 0 || t.records[k] == nil && !t.admit(sub, false) {
		return
	}
	n.dropRead(sub)
	all := append(n.Waiting, ids...)
	n.Waiting = slices.Clone(lastN(all, maxWaiting))
	n.Last = all[len(all)-1]
	n.More += len(all) - len(n.Waiting)
	t.put(k, n)
}

// after returns the part of the sorted ids that is greater than id.
func after(ids []parley.MessageID, id parley.MessageID) []parley.MessageID {
	i, _ := slices.BinarySearch(ids, id+1)
	return ids[i:]
}

// dropRead removes from a cooldown the messages that the subscriber has read meanwhile.
func (n *record) dropRead(sub *fsm.Subscriber) {
	if unread := after(n.Waiting, sub.Read); len(unread) < len(n.Waiting) {
		n.Waiting, n.More = unread, 0
	}
}

// expireCooldowns ends the cooldowns that have lasted for notifyInterval.
func (t *term) expireCooldowns() error {
	for k, n := range t.records {
		if k.isCooldown() && n.age.Elapsed() >= notifyInterval {
			if err := t.expireCooldown(k, n); err != nil {
				return err
			}
		}
	}
	return nil
}

// expireCooldown ends a cooldown. If it held back unread messages, the newest one that still exists
// is queued for delivery, and a new cooldown begins.
func (t *term) expireCooldown(k key, n *record) error {
	t.remove(k)
	sub, ok := t.State.Subscriber(k.mailbox, k.user)
	n.dropRead(&sub)
	if !ok || len(n.Waiting) == 0 || t.isQuiet(&sub) || !t.admit(&sub, false) {
		return nil
	}
	for i, id := range slices.Backward(n.Waiting) {
		m, err := t.message(k.mailbox, id)
		if err != nil {
			return err
		}
		if m != nil {
			t.queueDeliveries(&sub, k.mailbox, id, record{More: n.More + i})
			t.put(k, t.restart(&record{Last: n.Last}))
			break
		}
	}
	return nil
}

// isQuiet reports whether the subscriber's quiet hours are in effect.
func (s *Sender) isQuiet(sub *fsm.Subscriber) bool {
	hours, ok := parley.ParseQuietHours(sub.Quiet)
	return ok && hours.Include(s.Now())
}

// message returns the message that a notification is about, or nil if it was removed or redacted.
func (s *Sender) message(mailbox string, id parley.MessageID) (*parley.Message, error) {
	found, _, err := s.State.Received(mailbox, id-1, 1)
	if len(found) == 0 || found[0].ID != id || !notifies(found[0].Attributes) && !found[0].Attributes.Urgent() {
		return nil, err
	}
	return &found[0], nil
}
