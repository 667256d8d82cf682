package fsm

import (
	"encoding/binary"
	"maps"
	"slices"
	"strings"

	"go.etcd.io/bbolt"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm/internal/checkpoint"
	"github.com/parley-chat/parley/internal/name"
)

// notifications is the replicated state behind push notifications. Package push sends them from
// the leader, and records its progress here so that the next leader can continue. See ADR 99.
type notifications struct {
	pushKey      string            // the public and the private Web Push key, separated by a space
	notifiedUpTo uint64            // the leader has handled all messages up to this position
	deliveries   map[string]string // pending deliveries, in an encoding that package push defines

	urgent      []*urgentMessage // the open urgent messages, sorted by ID
	endedUrgent []*urgentMessage // the newest maxFinalReports that have ended, sorted by ID

	// candidates maps each mailbox that may have messages to notify about to the position of its
	// newest message. Like lastSent, it is not stored, and no command depends on it.
	candidates map[string]uint64
	lastSent   uint64 // no message to notify about has a later position
}

func (n *notifications) pushKeyRecord(payload string) bool {
	n.pushKey = payload
	return true
}

func (n *notifications) notifiedUpToRecord(payload string) bool {
	n.notifiedUpTo = beUint64([]byte(payload))
	return len(payload) == 8
}

func (n *notifications) deliveryRecord(key, payload string) bool {
	n.deliveries[strings.TrimPrefix(key, prefixDelivery)] = payload
	return true
}

// notificationsOn reports whether notifications can be sent at all: the policy allows a push
// service, and some user has a device.
func (st *state) notificationsOn() bool {
	return len(st.profiles.devices) > 0 && st.policy.PushHosts != ""
}

// resetNotifications discards all pending deliveries, and marks all messages so far as handled.
// Only urgent ones can still notify. It is called when notifications are turned on or off.
func (st *state) resetNotifications() {
	for key := range st.deliveries {
		st.putDelivery(key, "")
	}
	st.putNotifiedUpTo(st.nextPosition() - 1)
}

// putNotifiedUpTo records that the leader has handled all messages up to pos.
func (st *state) putNotifiedUpTo(pos uint64) {
	st.notifiedUpTo = pos
	st.setRecord(keyNotifiedUpTo, string(binary.BigEndian.AppendUint64(nil, pos)))
	maps.DeleteFunc(st.candidates, func(_ string, last uint64) bool { return last <= pos })
}

// putDelivery stores a pending delivery, or deletes it if value is empty.
func (st *state) putDelivery(key, value string) {
	st.deliveries[key] = value
	if value == "" {
		delete(st.deliveries, key)
	}
	st.setRecord(prefixDelivery+key, value)
}

// notifiedMailbox returns the mailbox through which a new message notifies: the recipient's DM
// history if that has a copy, and otherwise the room or the recipient's own mailbox.
func (st *state) notifiedMailbox(send *sendCmd) string {
	if !isRoom(send.to) && st.dmHasCopy(send.to, send.sender(), send.pos) {
		return dmName(send.to, send.sender())
	}
	return send.to
}

// dmHasCopy reports whether user's DM history with from contains the message received at pos.
func (st *state) dmHasCopy(user, from string, pos uint64) bool {
	dm := st.directory.get(dmName(user, from))
	return dm != nil && st.directory.has(dm, pos+copyReceived)
}

// trackForNotification updates the notification state for a message that was just stored. It
// opens, edits or ends an urgent message, and marks the mailbox for the leader to examine.
func (st *state) trackForNotification(send *sendCmd) {
	if send.attrLen > 0 {
		st.trackUrgent(send)
	}
	st.lastSent = send.pos
	if st.notificationsOn() && (isRoom(send.to) || st.profiles.devices[send.to] > 0) {
		st.candidates[strings.Clone(st.notifiedMailbox(send))] = send.pos
	}
}

// loadCandidates rebuilds the set of mailboxes with messages to notify about, after the state was
// loaded from a checkpoint.
func (st *state) loadCandidates() {
	st.candidates = make(map[string]uint64)
	if !st.notificationsOn() {
		return
	}
	names := slices.Collect(maps.Keys(st.rooms))
	for user := range st.profiles.devices {
		names = append(names, user)
		for _, other := range st.dmPeers[user] {
			names = append(names, dmName(user, other))
		}
	}
	for _, name := range names {
		if last := st.lastPosition(st.directory.get(name)) &^ copyMask; last > st.notifiedUpTo {
			st.candidates[name] = last
			st.lastSent = max(st.lastSent, last)
		}
	}
}

// NotificationProgress is what the leader replicates about its push notifications, so that the next
// leader continues where it stopped. Fields that are zero change nothing.
type NotificationProgress struct {
	// Key is the VAPID key pair for Web Push: the public key, a space, and the private key. Only the
	// first pair that is ever stored counts.
	Key string `log:"secret"`
	// UpTo is a high-water mark: each notification for a message up to it is sent or pending.
	UpTo parley.MessageID
	// Deliveries are changes to the pending deliveries. An empty value deletes one.
	Deliveries []Item
	// Devices says which devices have begun or ceased to fail, or are gone.
	Devices []DeviceReport
	// Urgent and Alerts are stored even while notifications are off.
	Urgent UrgentProgress `cbor:",omitzero"`
	Alerts AlertProgress  `cbor:",omitzero"`
	// Announced is also stored while notifications are off, because the last device may have been removed.
	Announced []Announced `cbor:",omitzero"`
}

// UrgentProgress is what the leader has learned or decided about open urgent messages. What concerns a
// message that has ended meanwhile is ignored.
type UrgentProgress struct {
	Reached  []Reached
	Escalate []parley.MessageID // these go to their whole rooms from now on
	End      []parley.MessageID // these have been open for parley.UrgentFor
}

// IsEmpty reports whether p changes nothing.
func (p UrgentProgress) IsEmpty() bool { return len(p.Reached)+len(p.Escalate)+len(p.End) == 0 }

// Reached says that an urgent message, or a notification of alerts, has reached a user.
type Reached struct {
	Message     parley.MessageID // or the ID of a table of alerts
	View        AlertView        `cbor:",omitzero"` // only for alerts
	User        string           // case-folded
	Incarnation parley.Incarnation
	Sent        bool // a push service has accepted a notification; otherwise, the user is only active
	Browser     bool // that notification was for a browser
}

func (r *Reached) reach() reach {
	switch {
	case !r.Sent:
		return reachActive
	case r.Browser:
		return reachBrowser
	}
	return reachPhone
}

func (p *UrgentProgress) apply(st *state) {
	for _, r := range p.Reached {
		if user := st.directory.get(r.User); user == nil || user.incarnation != r.Incarnation {
			continue
		}
		if u := st.openUrgentMessage(r.Message); u != nil {
			st.putReach(u, r.User, r.reach())
		} else if t := st.alerts.tables[r.Message]; t != nil {
			st.noteAlertsReached(t, r.User, alertReach{r.reach(), r.View})
		}
	}
	for _, id := range p.Escalate {
		// The room's settings or the text may have changed since the leader has decided.
		if u := st.openUrgentMessage(id); u != nil && !st.audienceOf(u).escalatesAt().IsZero() {
			u.Escalated = true
			st.putUrgent(u)
		}
	}
	for _, id := range p.End {
		st.expireUrgent(id)
	}
}

// Item is a key-value pair, such as an item of a profile or a pending delivery.
type Item struct{ Key, Value string }

// AddProgress appends a command that stores the progress of notifications.
func (b *Batch) AddProgress(p NotificationProgress) { b.addLeaderCommand(&notificationProgressCmd{p}) }

type notificationProgressCmd struct{ NotificationProgress }

func (c *notificationProgressCmd) apply(st *state, from origin) reply {
	if st.pushKey == "" && c.Key != "" {
		st.pushKey = c.Key
		st.setRecord(keyPushKey, st.pushKey)
	}
	c.Urgent.apply(st)
	c.Alerts.apply(st, from.pos)
	for _, done := range c.Announced {
		done.apply(st)
	}
	if !st.notificationsOn() {
		return reply{}
	}
	if uint64(c.UpTo) > st.notifiedUpTo {
		st.putNotifiedUpTo(uint64(c.UpTo))
	}
	for _, delivery := range c.Deliveries {
		st.putDelivery(delivery.Key, delivery.Value)
	}
	for _, report := range c.Devices {
		report.apply(st)
	}
	return reply{}
}

// NotificationState tells the leader where to look for messages that need a notification.
//
// Mailbox names are opaque outside this package. Each stands for a room or a DM history. Direct
// messages that are in no DM history, such as anonymous ones, notify through the user's own mailbox.
type NotificationState struct {
	On   bool             // the policy allows a push service, and some user has a device
	Key  string           // the public and the private Web Push key, separated by a space
	UpTo parley.MessageID // the leader has handled all messages up to this one
	Last parley.MessageID // no message after this one needs a notification yet

	Candidates []string // mailboxes that may have messages after UpTo
	Urgent     []Urgent // the open urgent messages, sorted by ID
}

// NotificationState returns the current state of push notifications.
func (f *FSM) NotificationState() NotificationState {
	f.mu.RLock()
	defer f.mu.RUnlock()
	st := f.st
	a := NotificationState{
		On:   st.notificationsOn(),
		Key:  st.pushKey,
		UpTo: parley.MessageID(st.notifiedUpTo),
		Last: parley.MessageID(st.lastSent),
	}
	if a.On {
		a.Candidates = slices.Collect(maps.Keys(st.candidates))
		for _, u := range st.urgent {
			a.Urgent = append(a.Urgent, u.Urgent)
		}
	}
	return a
}

// PendingDeliveries returns the notifications that this or an earlier leader has queued but not
// sent, as stored with [NotificationProgress].
func (f *FSM) PendingDeliveries() map[string]string {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return maps.Clone(f.st.deliveries)
}

// PendingDelivery returns one value of [FSM.PendingDeliveries], or "" if there is none.
func (f *FSM) PendingDelivery(key string) string {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return f.st.deliveries[key]
}

// PushKey returns the public and the private Web Push key, separated by a space.
func (f *FSM) PushKey() string {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return f.st.pushKey
}

// Subscriber is a user who can be notified about the messages of a mailbox: the user has a device,
// may read the messages, and has not muted the conversation.
type Subscriber struct {
	User        string // the user's folded name
	Name        string // the user's display name
	Incarnation parley.Incarnation
	Room        string           // the room's display name; "" for direct messages
	Read        parley.MessageID // the user's read marker in the conversation
	Everything  bool             // every message notifies, not only those that mention the user
	Quiet       string           // the user's quiet hours: the value of parley.ItemQuiet
	Devices     []Item           // the profile items that register the user's devices
	Notified    bool             // in [FSM.Recipient]: a push service has accepted the message for the user
}

// subscriber returns the part of a Subscriber that does not depend on a conversation.
func (st *state) subscriber(user string) Subscriber {
	p := st.profiles.of[user]
	return Subscriber{
		User:        user,
		Name:        st.displayName(user, user),
		Incarnation: st.directory.get(user).incarnation,
		Everything:  true,
		Quiet:       p.get(parley.ItemQuiet),
		Devices:     p.devices(),
	}
}

// mutes reports whether a user has turned off notifications for a room or a peer.
func (st *state) mutes(user, conversation string) bool {
	return st.profiles.of[user].get(parley.ItemMuted+conversation) != ""
}

// Subscriber returns a user's notification settings for a mailbox. It returns false if the user is
// not a subscriber of that mailbox.
func (f *FSM) Subscriber(mailbox, user string) (Subscriber, bool) {
	f.mu.RLock()
	defer f.mu.RUnlock()
	st := f.st
	box := st.directory.get(mailbox)
	if box == nil || st.profiles.devices[user] == 0 {
		return Subscriber{}, false
	}
	l := st.subscriber(user)
	_, conversation := st.directory.names(box)
	if r := st.rooms[mailbox]; r != nil {
		if r.members[user].role < parley.RoomMember {
			return Subscriber{}, false
		}
		l.Room = conversation
		l.Everything = st.profiles.of[user].get(parley.ItemNotifyAll+conversation) != ""
	}
	if mailbox != user {
		l.Read = parley.MessageID(st.readMarker(user, mailbox, box))
	}
	return l, !st.mutes(user, conversation)
}

// Subscribers returns all users who can be notified about the messages of a mailbox.
func (f *FSM) Subscribers(mailbox string) (all []Subscriber) {
	for _, user := range f.possibleSubscribers(mailbox) {
		if l, ok := f.Subscriber(mailbox, user); ok { // locks once per user, so a large room does not block commands
			all = append(all, l)
		}
	}
	return all
}

// possibleSubscribers returns a superset of a mailbox's subscribers.
func (f *FSM) possibleSubscribers(mailbox string) []string {
	if user, _, isDM := splitDMName(mailbox); isDM {
		return []string{user}
	}
	f.mu.RLock()
	defer f.mu.RUnlock()
	if r := f.st.rooms[mailbox]; r != nil {
		return f.st.possibleSubscribersOf(r)
	}
	return []string{mailbox}
}

// possibleSubscribersOf returns the members of a room or all users with a device, whichever are fewer.
func (st *state) possibleSubscribersOf(r *room) []string {
	if len(r.members) < len(st.profiles.devices) {
		return slices.Collect(maps.Keys(r.members))
	}
	return slices.Collect(maps.Keys(st.profiles.devices))
}

// Received returns the messages of a mailbox after an ID that can cause a notification, with their
// latest edits applied. It examines at most limit messages. next is the ID after which to
// continue, or 0 at the end of the mailbox.
//
// Each mention notifies once, at the version that has introduced it. So parley.AttrMentions of an edited
// message lacks what edits have added. An edit with parley.AttrAddedMentions has only those that still
// hold, in both attributes, and the message's latest text.
func (f *FSM) Received(mailbox string, after parley.MessageID, limit int) (
	messages []parley.Message, next parley.MessageID, err error,
) {
	items, r := f.readEdited(mailbox, after, limit)
	if r.More {
		next = r.Messages[len(r.Messages)-1].ID
	}
	for i, m := range r.Messages {
		switch {
		case items[i].edit != nil:
			m.Attributes = m.Attributes.With(map[string]string{parley.AttrMentions: stillMentioned(items[i].firstMentions, m)})
		case m.Attributes.Get(parley.AttrAddedMentions) != "":
			if m, err = f.updateAddedMentions(mailbox, m); err != nil {
				return nil, 0, err
			}
		}
		which := items[i].pos & copyMask
		if which == copyReceived || which == 0 && (isRoom(mailbox) || f.notifiesAsMail(mailbox, &m)) {
			messages = append(messages, m)
		}
	}
	return messages, next, r.Err()
}

// editedItem describes a message that readEdited has read.
type editedItem struct {
	pageItem
	firstMentions string // if the message is edited: parley.AttrMentions as it was sent
}

// readEdited reads at most limit messages of a mailbox after an ID, with their latest edits applied.
// items runs parallel to the result's messages.
func (f *FSM) readEdited(mailbox string, after parley.MessageID, limit int) (items []editedItem, r parley.Result) {
	p := page{limit: min(limit, pageMessages)}
	collect := func(st *state) {
		if box := st.directory.get(mailbox); box != nil {
			p.add(st, box, st.directory.countUpTo(box, uint64(after)), int(box.count()), "")
			for i, it := range p.items {
				if newest := st.editIndexes[box.incarnation].newest(it.pos); newest != it.pos {
					p.items[i].edit = &pageItem{pos: newest}
				}
			}
			p.copyRecent(st)
		}
	}
	read := func(tx *bbolt.Tx) (parley.Result, error) {
		r, err := p.read(tx)
		items = make([]editedItem, len(r.Messages))
		for i, it := range p.items[:len(items)] {
			items[i].pageItem = it
			if it.edit == nil {
				continue
			}
			first, err := p.message(checkpoint.Mail.Cursor(tx), &it)
			if err != nil {
				return parley.Result{}, err
			}
			items[i].firstMentions = first.public(it.pos).Attributes.Get(parley.AttrMentions)
		}
		return r, err
	}
	r = f.query(collect, read)
	return items, r
}

// updateAddedMentions returns an edit with parley.AttrAddedMentions as Received describes it. No mention
// holds if the message is gone, or if it is an open urgent one, whose reminders follow its edits.
func (f *FSM) updateAddedMentions(room string, edit parley.Message) (parley.Message, error) {
	id, _ := parley.ParseMessageID(edit.Attributes.Get(parley.AttrRe))
	_, r := f.readEdited(room, id-1, 1)
	_, isOpen := f.OpenUrgent(id)
	added := ""
	if len(r.Messages) > 0 && r.Messages[0].ID == id && !isOpen {
		added = stillMentioned(edit.Attributes.Get(parley.AttrAddedMentions), r.Messages[0])
		edit.Body = r.Messages[0].Body
	}
	edit.Attributes = edit.Attributes.With(map[string]string{parley.AttrMentions: added, parley.AttrAddedMentions: added})
	return edit, r.Err()
}

// stillMentioned returns the mentions of a message's latest version that an earlier list of mentions
// covers. Both lists have the format of parley.AttrMentions.
func stillMentioned(earlier string, latest parley.Message) string {
	before := parley.MakeAttributes(map[string]string{parley.AttrMentions: earlier})
	mentioned := strings.Fields(latest.Attributes.Get(parley.AttrMentions))
	return strings.Join(slices.DeleteFunc(mentioned, func(who string) bool { return !before.Mentions(who) }), " ")
}

// notifiesAsMail reports whether a direct message notifies through its recipient's own mailbox.
// It does if no DM history has a copy, and its sender is not muted.
func (f *FSM) notifiesAsMail(user string, m *parley.Message) bool {
	from := name.Key(m.From)
	f.mu.RLock()
	defer f.mu.RUnlock()
	return !f.st.dmHasCopy(user, from, uint64(m.ID)) && !f.st.mutes(user, m.From)
}
