package fsm

import (
	"encoding/binary"
	"maps"
	"slices"
	"strings"

	"github.com/parley-chat/parley"
)

// alerts is what the state knows for package push, which runs on the leader. See ADR 99.
type alerts struct {
	pushKey string            // see Progress
	alerted uint64            // position up to which the leader has looked for messages that ring
	notes   map[string]string // of the leader, for the next leader
	urgent  []Urgent          // in the order of the log

	// These are not stored, and no command depends on them.
	news     map[string]uint64 // mailboxes in which a message after alerted can ring, with the position of the last one
	lastSent uint64            // no message is after this position
}

// The keys in bucketRecords. All begin with keyAlerts.
const (
	keyAlerts  = "n"
	keyPushKey = "nk"
	keyAlerted = "np"
	keyNote    = "nn" // before the key of a note
	keyUrgent  = "nu" // before the ID of a message
)

// alertsRecord adds a record of a checkpoint to the contents.
func (a *alerts) alertsRecord(key, payload string) bool {
	switch {
	case key == keyPushKey:
		a.pushKey = payload
	case key == keyAlerted:
		a.alerted = beUint64([]byte(payload))
		return len(payload) == 8
	case strings.HasPrefix(key, keyNote):
		a.notes[key[len(keyNote):]] = payload
	default:
		id, err := parley.ParseMessageID(strings.TrimPrefix(key, keyUrgent))
		u, ok := readUrgent(id, payload)
		a.urgent = append(a.urgent, u)
		return ok && err == nil
	}
	return true
}

// alerting returns whether any message can ring.
func (st *state) alerting() bool { return len(st.profiles.devices) > 0 && st.policy.PushHosts != "" }

// restartAlerts is called when alerting begins or ends. No earlier message rings then, unless it is urgent.
func (st *state) restartAlerts() {
	for key := range st.notes {
		st.putNote(key, "")
	}
	st.putAlerted(st.next() - 1)
}

func (st *state) putAlerted(pos uint64) {
	st.alerted = pos
	st.putPlain(keyAlerted, string(binary.BigEndian.AppendUint64(nil, pos)))
	maps.DeleteFunc(st.news, func(_ string, last uint64) bool { return last <= pos })
}

func (st *state) putNote(key, value string) {
	if st.notes[key] = value; value == "" {
		delete(st.notes, key)
	}
	st.putPlain(keyNote+key, value)
}

// ringsIn returns the mailbox that says whether a stored message is read.
func (st *state) ringsIn(o *op) string {
	if !isRoom(o.name) && st.talkKeeps(o.name, o.speaker(), o.pos) {
		return talkName(o.name, o.speaker())
	}
	return o.name
}

// talkKeeps returns whether a user keeps a copy of a message from another one.
func (st *state) talkKeeps(user, from string, pos uint64) bool {
	talk := st.directory.get(talkName(user, from))
	return talk != nil && st.directory.has(talk, pos+copyReceived)
}

// noteMessage is called with each message that was stored.
func (st *state) noteMessage(o *op) {
	if o.attr > 0 {
		if st.closeUrgent(st.confirms(o)); o.attributes().Urgent() {
			st.openUrgent(o)
		}
	}
	st.lastSent = o.pos
	if st.alerting() && (isRoom(o.name) || st.profiles.devices[o.name] > 0) {
		st.news[strings.Clone(st.ringsIn(o))] = o.pos
	}
}

// loadNews finds the news in a state that comes from a checkpoint.
func (st *state) loadNews() {
	if st.news = make(map[string]uint64); !st.alerting() {
		return
	}
	names := slices.Collect(maps.Keys(st.rooms))
	for user := range st.profiles.devices {
		names = append(names, user)
		for _, other := range st.talksOf[user] {
			names = append(names, talkName(user, other))
		}
	}
	for _, name := range names {
		if last := st.lastIn(st.directory.get(name)) &^ copies; last > st.alerted {
			st.news[name], st.lastSent = last, max(st.lastSent, last)
		}
	}
}

// Progress is what the leader has done about alerts. Fields that are zero change nothing.
type Progress struct {
	Key   string           // the public and the private key for Web Push, with a space between them; only the first pair counts
	UpTo  parley.MessageID // all messages that ring are in notes or told, up to this one
	Notes []Item           // one without a value is deleted
	Gone  []Gone
}

// Item is a key with its value.
type Item struct{ Key, Value string }

// Gone is a device that its push service does not know. It is removed, unless its user has changed it meanwhile.
type Gone struct {
	User   string // folded
	Device Item
}

// AddProgress appends a command that stores the progress of alerts.
func (b *Batch) AddProgress(p Progress) { b.add(&op{kind: opProgress, progress: &p}) }

func (p *Progress) append(dst []byte) []byte {
	dst = binary.AppendUvarint(appendString(dst, p.Key), uint64(p.UpTo))
	dst = binary.AppendUvarint(dst, uint64(len(p.Notes)))
	for _, n := range p.Notes {
		dst = appendString(appendString(dst, n.Key), n.Value)
	}
	dst = binary.AppendUvarint(dst, uint64(len(p.Gone)))
	for _, g := range p.Gone {
		dst = appendString(appendString(appendString(dst, g.User), g.Device.Key), g.Device.Value)
	}
	return dst
}

func readProgress(r *reader) *Progress {
	p := &Progress{Key: r.string(maxNodeText), UpTo: parley.MessageID(r.uvarint())}
	for range r.small(uint64(len(r.s))) {
		p.Notes = append(p.Notes, Item{r.string(maxText), r.string(maxText)})
	}
	for range r.small(uint64(len(r.s))) {
		p.Gone = append(p.Gone, Gone{readName(r), Item{r.string(maxItemKey), r.string(maxProfile)}})
	}
	return p
}

func (st *state) storeProgress(p *Progress) {
	if st.pushKey == "" && p.Key != "" {
		st.pushKey = strings.Clone(p.Key)
		st.putPlain(keyPushKey, st.pushKey)
	}
	if !st.alerting() {
		return
	}
	st.expireUrgent()
	if uint64(p.UpTo) > st.alerted {
		st.putAlerted(uint64(p.UpTo))
	}
	for _, n := range p.Notes {
		st.putNote(strings.Clone(n.Key), strings.Clone(n.Value))
	}
	for _, g := range p.Gone {
		if st.profiles.of[g.User].get(g.Device.Key) == g.Device.Value {
			st.dropItem(g.User, g.Device.Key)
		}
	}
}
