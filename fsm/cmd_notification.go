package fsm

import "github.com/parley-chat/parley/api/parley"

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
	// Urgent is stored even while notifications are off.
	Urgent UrgentProgress `cbor:",omitzero"`
	// Resets are the password resets that may go on. They are also stored while notifications are off.
	Resets []AnnouncedReset `cbor:",omitzero"`
}

// UrgentProgress is what the leader has learned or decided about open urgent messages. What concerns a
// message that has ended meanwhile is ignored.
type UrgentProgress struct {
	Reached  []Reached
	Escalate []parley.MessageID // these go to their whole rooms from now on
	Expire   bool               // end those that have been open for parley.UrgentFor
}

// Reached says that an urgent message has reached a user.
type Reached struct {
	Message     parley.MessageID
	User        string // case-folded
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
		u, user := st.openUrgentMessage(r.Message), st.directory.get(r.User)
		if u != nil && user != nil && user.incarnation == r.Incarnation {
			st.putReach(u, r.User, r.reach())
		}
	}
	for _, id := range p.Escalate {
		// The room's settings or the text may have changed since the leader has decided.
		if u := st.openUrgentMessage(id); u != nil && !st.audienceOf(u).escalatesAt().IsZero() {
			u.Escalated = true
			st.putUrgent(u)
		}
	}
	if p.Expire {
		st.expireUrgent()
	}
}

// Item is a key-value pair, such as an item of a profile or a pending delivery.
type Item struct{ Key, Value string }

// AddProgress appends a command that stores the progress of notifications.
func (b *Batch) AddProgress(p NotificationProgress) { b.addLeaderCommand(&notificationProgressCmd{p}) }

type notificationProgressCmd struct{ NotificationProgress }

func (c *notificationProgressCmd) apply(st *state, _ origin) reply {
	if st.pushKey == "" && c.Key != "" {
		st.pushKey = c.Key
		st.setRecord(keyPushKey, st.pushKey)
	}
	c.Urgent.apply(st)
	for _, reset := range c.Resets {
		reset.apply(st)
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
