package fsm

import (
	"encoding/binary"
	"strings"

	"github.com/parley-chat/parley"
)

// NotificationProgress is what the leader has done about alerts. Fields that are zero change nothing.
type NotificationProgress struct {
	Key        string           // the public and the private key for Web Push, with a space between them; only the first pair counts
	UpTo       parley.MessageID // all messages that ring are in notes or told, up to this one
	Deliveries []Item           // one without a value is deleted
	Gone       []GoneDevice
}

// Item is a key with its value.
type Item struct{ Key, Value string }

// GoneDevice is a device that its push service does not know. It is removed, unless its user has changed it meanwhile.
type GoneDevice struct {
	User   string // folded
	Device Item
}

// AddProgress appends a command that stores the progress of alerts.
func (b *Batch) AddProgress(p NotificationProgress) { b.add(&op{kind: opProgress, progress: &p}) }

func (p *NotificationProgress) append(dst []byte) []byte {
	dst = binary.AppendUvarint(appendString(dst, p.Key), uint64(p.UpTo))
	dst = binary.AppendUvarint(dst, uint64(len(p.Deliveries)))
	for _, n := range p.Deliveries {
		dst = appendString(appendString(dst, n.Key), n.Value)
	}
	dst = binary.AppendUvarint(dst, uint64(len(p.Gone)))
	for _, g := range p.Gone {
		dst = appendString(appendString(appendString(dst, g.User), g.Device.Key), g.Device.Value)
	}
	return dst
}

func readProgress(r *reader) *NotificationProgress {
	p := &NotificationProgress{Key: r.string(maxNodeText), UpTo: parley.MessageID(r.uvarint())}
	for range r.small(uint64(len(r.s))) {
		p.Deliveries = append(p.Deliveries, Item{r.string(maxText), r.string(maxText)})
	}
	for range r.small(uint64(len(r.s))) {
		p.Gone = append(p.Gone, GoneDevice{readName(r), Item{r.string(maxItemKey), r.string(maxProfile)}})
	}
	return p
}

func (st *state) storeProgress(p *NotificationProgress) {
	if st.pushKey == "" && p.Key != "" {
		st.pushKey = strings.Clone(p.Key)
		st.setRecord(keyPushKey, st.pushKey)
	}
	if !st.notificationsOn() {
		return
	}
	st.expireUrgent()
	if uint64(p.UpTo) > st.notifiedUpTo {
		st.putNotifiedUpTo(uint64(p.UpTo))
	}
	for _, n := range p.Deliveries {
		st.putDelivery(strings.Clone(n.Key), strings.Clone(n.Value))
	}
	for _, g := range p.Gone {
		if st.profiles.of[g.User].get(g.Device.Key) == g.Device.Value {
			st.dropItem(g.User, g.Device.Key)
		}
	}
}
