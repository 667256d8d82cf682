package fsm

import (
	"maps"
	"slices"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/internal/name"
)

// NotificationState says where the leader must look for messages that ring.
//
// A mailbox is named by a text that only this package can read. It is that of a room, or of a user's talk with
// another person. Messages that no talk keeps, such as anonymous ones, ring in the user's own mailbox.
type NotificationState struct {
	On   bool             // the policy names hosts, and there are devices
	Key  string           // see Progress
	UpTo parley.MessageID // see Progress
	Last parley.MessageID // no later message can ring now

	Candidates []string // mailboxes that may have messages after UpTo
	Urgent     []Urgent // in the order of their IDs
}

// NotificationState returns the present state of alerts.
func (f *FSM) NotificationState() NotificationState {
	f.mu.RLock()
	defer f.mu.RUnlock()
	st := f.st
	a := NotificationState{On: st.notificationsOn(), Key: st.pushKey, UpTo: parley.MessageID(st.notifiedUpTo), Last: parley.MessageID(st.lastSent)}
	if a.On {
		a.Candidates = slices.Collect(maps.Keys(st.candidates))
		a.Urgent = slices.DeleteFunc(slices.Clone(st.urgent), func(u Urgent) bool { return st.mutes(u.Mailbox, u.From) })
	}
	return a
}

// PendingDeliveries returns the notes that leaders have stored; see [Progress].
func (f *FSM) PendingDeliveries() map[string]string {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return maps.Clone(f.st.deliveries)
}

// OpenUrgent returns an urgent message, unless somebody has confirmed it or taken it back.
func (f *FSM) OpenUrgent(id parley.MessageID) (Urgent, bool) {
	f.mu.RLock()
	defer f.mu.RUnlock()
	if i, open := f.st.findUrgent(id); open {
		return f.st.urgent[i], true
	}
	return Urgent{}, false
}

// Subscriber is a user for whom the messages of a mailbox can ring. The user has a device, may read the messages,
// and has not muted them.
type Subscriber struct {
	User        string // folded
	Name        string // as created
	Incarnation parley.Incarnation
	Room        string           // as created; "" for direct messages
	Read        parley.MessageID // the read marker
	Everything  bool             // messages ring even if they do not call the user
	Quiet       string           // the value of parley.ItemQuiet
	Devices     []Item           // of the profile
}

func (st *state) mutes(user, conversation string) bool {
	return st.profiles.of[user].get(parley.ItemMuted+conversation) != ""
}

// Subscriber returns a user as a listener of a mailbox, or false if the user is none.
func (f *FSM) Subscriber(mailbox, user string) (Subscriber, bool) {
	f.mu.RLock()
	defer f.mu.RUnlock()
	st := f.st
	box, own, p := st.directory.get(mailbox), st.directory.get(user), st.profiles.of[user]
	if box == nil || st.profiles.devices[user] == 0 {
		return Subscriber{}, false
	}
	l := Subscriber{User: user, Incarnation: own.incarnation, Everything: true, Quiet: p.get(parley.ItemQuiet), Devices: p.devices()}
	_, l.Name = st.directory.names(own)
	_, conversation := st.directory.names(box)
	if r := st.rooms[mailbox]; r != nil {
		m := r.members[user]
		if m.role < parley.RoomMember {
			return Subscriber{}, false
		}
		l.Room, l.Read, l.Everything = conversation, parley.MessageID(max(m.read, m.since)), p.get(parley.ItemNotifyAll+conversation) != ""
	} else if box != own {
		l.Read = parley.MessageID(box.readMarker)
	}
	return l, !st.mutes(user, conversation)
}

// Subscribers returns all listeners of a mailbox.
func (f *FSM) Subscribers(mailbox string) (all []Subscriber) {
	for _, user := range f.possibleSubscribers(mailbox) {
		if l, ok := f.Subscriber(mailbox, user); ok { // each takes the lock anew, so a large room delays no command
			all = append(all, l)
		}
	}
	return all
}

func (f *FSM) possibleSubscribers(mailbox string) []string {
	if user, _, isTalk := splitDMName(mailbox); isTalk {
		return []string{user}
	}
	f.mu.RLock()
	defer f.mu.RUnlock()
	switch r := f.st.rooms[mailbox]; {
	case r == nil:
		return []string{mailbox}
	case len(r.members) < len(f.st.profiles.devices):
		return slices.Collect(maps.Keys(r.members))
	}
	return slices.Collect(maps.Keys(f.st.profiles.devices))
}

// Received returns the next messages of a mailbox after an ID, with their newest texts. It looks at no more than limit
// messages, and leaves out those that do not ring in this mailbox. next is where to go on, or 0 at the end.
func (f *FSM) Received(mailbox string, after parley.MessageID, limit int) (messages []parley.Message, next parley.MessageID, err error) {
	p := page{limit: min(limit, pageMessages)}
	r := f.query(func(st *state) {
		if box := st.directory.get(mailbox); box != nil {
			p.add(st, box, st.directory.countUpTo(box, uint64(after)), int(box.count()), "")
			for i, it := range p.items {
				if newest := st.editIndexes[box.incarnation].newest(it.pos); newest != it.pos {
					p.items[i].edit = &pageItem{pos: newest}
				}
			}
			p.copyRecent(st)
		}
	}, p.read)
	if r.More {
		next = r.Messages[len(r.Messages)-1].ID
	}
	for i, m := range r.Messages {
		if copy := p.items[i].pos & copyMask; copy == copyReceived || copy == 0 && (isRoom(mailbox) || f.notifiesAsMail(mailbox, &m)) {
			messages = append(messages, m)
		}
	}
	return messages, next, r.Err()
}

// notifiesAsMail returns whether a message rings in a user's own mailbox.
func (f *FSM) notifiesAsMail(user string, m *parley.Message) bool {
	from := name.Key(m.From)
	f.mu.RLock()
	defer f.mu.RUnlock()
	return !f.st.dmHasCopy(user, from, uint64(m.ID)) && !f.st.mutes(user, m.From)
}
