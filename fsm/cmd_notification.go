package fsm

import "github.com/parley-chat/parley"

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
	if !st.notificationsOn() {
		return reply{}
	}
	st.expireUrgent()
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
