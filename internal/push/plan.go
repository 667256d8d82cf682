package push

import (
	"cmp"
	"slices"
	"strings"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/fsm"
)

// planUrgent lets each open urgent message ring once in each of its minutes.
func (t *term) planUrgent(open []fsm.Urgent) {
	ringing := make(map[key]bool)
	for _, u := range open {
		k, round := key{mailbox: u.Mailbox, message: u.ID}, 1+int(t.now.Sub(u.Time)/ringEvery)
		if ringing[k] = u.Active(t.now); !ringing[k] || t.all[k] != nil && t.all[k].Round >= round {
			continue
		}
		t.put(k, &note{Round: round})
		calls := parley.MakeAttributes(map[string]string{parley.AttrMentions: cmp.Or(u.Mentions, parley.Everybody)})
		for _, l := range t.State.Subscribers(u.Mailbox) {
			if calls.Mentions(l.Name) && !isOwn(&l, u.From) && t.admits(&l, true) {
				t.planDeliveries(&l, u.Mailbox, u.ID, note{Round: round})
			}
		}
	}
	for k := range t.all {
		if k.isRound() && !ringing[k] {
			t.remove(k)
		}
	}
}

// isOwn returns whether the listener has said a message in a room. A direct message to oneself rings, so
// people can try their devices.
func isOwn(l *fsm.Subscriber, from string) bool { return l.Room != "" && from == l.Name }

// admits returns whether there is space for the notes of an alert. If not, the alert is lost.
func (t *term) admits(l *fsm.Subscriber, urgent bool) bool {
	ok := t.haveSpace(l.User, urgent)
	if !ok {
		t.count(lost)
		t.warn("too many alerts wait, dropping one", "user", l.Name, "of_user", t.ofUser[l.User], "of_all", len(t.all), "limit", manyNotes)
	}
	return ok
}

func (t *term) planDeliveries(l *fsm.Subscriber, mailbox string, id parley.MessageID, n note) {
	n.Rung = t.now.UnixMilli()
	for _, d := range l.Devices {
		t.put(key{l.User, mailbox, id, d.Key}, new(n))
	}
}

// planNews adds the messages that have become due to the pauses of their listeners. It returns the new position
// "alerted up to", or 0 if that stays.
func (t *term) planNews(a fsm.NotificationState) (upTo parley.MessageID, err error) {
	upTo = a.Last
	for _, mailbox := range a.Candidates {
		listeners := t.State.Subscribers(mailbox)
		if len(listeners) == 0 {
			continue
		}
		var found news
		if found, upTo, err = t.readNews(mailbox, a.UpTo, upTo); err != nil {
			return 0, err
		}
		for _, l := range listeners {
			t.addWaiting(&l, mailbox, found.unreadBy(&l))
		}
	}
	if upTo <= a.UpTo {
		return 0, nil
	}
	return upTo, nil
}

// news are messages of one mailbox, by the names that they call. "" has all of them.
type news map[string][]said

type said struct {
	id   parley.MessageID
	from string
}

const (
	maxNews    = 100 // for one name in one step; so a flood costs each listener no more than this
	maxWaiting = 10  // a pause only counts earlier messages
)

// readNews reads the messages between two positions. It stops before one that is too young, and returns how far it has
// come. Times never decrease in the log, so no mailbox has a later message that is due.
func (t *term) readNews(mailbox string, after, upTo parley.MessageID) (news, parley.MessageID, error) {
	found := make(news)
	for {
		messages, next, err := t.State.Received(mailbox, after, maxNews)
		for _, m := range messages {
			if m.ID > upTo || t.now.Sub(m.Time) < timeToRead {
				return found, min(upTo, m.ID-1), nil
			}
			if rings(m.Attributes) {
				found.add(&m)
			}
		}
		if after = next; next == 0 || next >= upTo {
			return found, upTo, err
		}
	}
}

// rings returns whether a message is news for those whom it concerns. Urgent messages ring by other rules.
func rings(a parley.Attributes) bool {
	return (a.IsText() || a.Get(parley.AttrAgain) != "") && !a.Urgent()
}

func (found news) add(m *parley.Message) {
	s := said{m.ID, strings.Clone(m.From)} // without the memory of the text
	for _, name := range append(strings.Fields(strings.Clone(m.Attributes.Get(parley.AttrMentions))), "") {
		found[name] = append(newest(found[name], maxNews-1), s)
	}
}

func newest[T any](all []T, n int) []T { return all[max(0, len(all)-n):] }

// unreadBy returns the messages that ring for a listener, the oldest first.
func (found news) unreadBy(l *fsm.Subscriber) (ids []parley.MessageID) {
	concern := found[""]
	if !l.Everything {
		concern = slices.Concat(found[l.Name], found[parley.Everybody])
	}
	for _, s := range concern {
		if s.id > l.Read && !isOwn(l, s.from) {
			ids = append(ids, s.id)
		}
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}

// addWaiting adds messages to a pause. A new pause is over at once.
func (t *term) addWaiting(l *fsm.Subscriber, mailbox string, ids []parley.MessageID) {
	k := key{user: l.User, mailbox: mailbox}
	n := cmp.Or(t.all[k], new(note))
	ids = after(ids, n.Last) // a previous leader may have stored the pause, but not the position
	if len(ids) == 0 || t.all[k] == nil && !t.admits(l, false) {
		return
	}
	n.forgetRead(l)
	all := append(n.Waiting, ids...)
	n.Waiting, n.Last = slices.Clone(newest(all, maxWaiting)), all[len(all)-1]
	n.More += len(all) - len(n.Waiting)
	t.put(k, n)
}

func after(ids []parley.MessageID, id parley.MessageID) []parley.MessageID {
	i, _ := slices.BinarySearch(ids, id+1)
	return ids[i:]
}

func (n *note) forgetRead(l *fsm.Subscriber) {
	if unread := after(n.Waiting, l.Read); len(unread) < len(n.Waiting) {
		n.Waiting, n.More = unread, 0
	}
}

// endPauses ends the pauses whose minute is over.
func (t *term) endPauses() error {
	for k, n := range t.all {
		if k.isPause() && n.age(t.now) >= ringEvery {
			if err := t.endPause(k, n); err != nil {
				return err
			}
		}
	}
	return nil
}

// endPause lets the newest message ring that still waits. Then the next pause begins.
func (t *term) endPause(k key, n *note) error {
	t.remove(k)
	l, ok := t.State.Subscriber(k.mailbox, k.user)
	if n.forgetRead(&l); !ok || len(n.Waiting) == 0 || t.isQuiet(&l) || !t.admits(&l, false) {
		return nil
	}
	for i, id := range slices.Backward(n.Waiting) {
		m, err := t.message(k.mailbox, id)
		if err != nil {
			return err
		}
		if m != nil {
			t.planDeliveries(&l, k.mailbox, id, note{More: n.More + i})
			t.put(k, &note{Rung: t.now.UnixMilli(), Last: n.Last})
			break
		}
	}
	return nil
}

func (s *Sender) isQuiet(l *fsm.Subscriber) bool {
	hours, ok := parley.ParseQuietHours(l.Quiet)
	return ok && hours.Include(s.Now())
}

// message returns a message, or nil if it was deleted or taken back.
func (s *Sender) message(mailbox string, id parley.MessageID) (*parley.Message, error) {
	found, _, err := s.State.Received(mailbox, id-1, 1)
	if len(found) == 0 || found[0].ID != id || !rings(found[0].Attributes) && !found[0].Attributes.Urgent() {
		return nil, err
	}
	return &found[0], nil
}
