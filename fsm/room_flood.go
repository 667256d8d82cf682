package fsm

import (
	"encoding/binary"
	"math/bits"
	"sort"
	"strings"
	"time"

	"github.com/parley-chat/parley/api/parley"
)

// A full room drops its oldest messages, so whoever may write in it could delete its history with a
// flood. Two hourly quotas prevent that. One limits how fast members fill the second half of a room,
// and the other what new members evict with large messages. See ADR 122.

// volume is an amount of messages.
type volume struct{ messages, bytes uint64 }

func (v volume) plus(w volume) volume { return volume{v.messages + w.messages, v.bytes + w.bytes} }

func (v volume) holds(w volume) bool { return w.messages <= v.messages && w.bytes <= v.bytes }

// admits reports whether a message fits into the quota v, of which used is used up. The first one
// always does, or a small quota would keep large messages out for good.
func (v volume) admits(used, message volume) bool {
	return used.messages == 0 || v.holds(used.plus(message))
}

// incidentReserve is what each person may write in a clock hour beyond the quotas, in messages that cannot
// wait. Nobody else can use it up. It is small, because an attacker gets it for each user.
var incidentReserve = volume{messages: 10, bytes: 16 << 10}

// mayUseReserve reports whether a message pages, confirms or deletes. Without a login, anybody could use up
// the reserve of its sender. A webhook must not use up that of its creator, and pages even without a message.
func (send *sendCmd) mayUseReserve() bool {
	attrs := send.attributes()
	isPerson := send.as.kind == asUser && !send.as.isWebhook()
	return isPerson && (attrs.Urgent() || attrs.Kind() == parley.KindConfirm || send.isRedaction())
}

// hourlyWrites counts what was written in one clock hour into a room that is more than half full. It is
// kept by name, so that leaving the room does not reset it. Each entry is a record of its own.
type hourlyWrites struct {
	hour uint64            // in hours since the Unix epoch
	by   map[string]volume // by the folded name of a person, perhaps with suffixes, or allNewMembers
}

// Keys in hourlyWrites. No name has a space.
const (
	allNewMembers = ""         // the sum for all new members
	suffixDeleted = " deleted" // the webhooks of a deleted user, whose name anybody can take
	suffixReserve = " reserve" // what a person has used of incidentReserve
)

// hourlyEviction counts how much of a room's history new members have evicted in one clock hour.
type hourlyEviction struct {
	Hour     uint64 // in hours since the Unix epoch
	Fraction uint64 // in units of 1/wholeRoom
}

// wholeRoom is 1 in the fixed-point fractions that measure parts of a room's history.
const wholeRoom = 1 << 32

// roomFraction returns n/all as a fixed-point fraction of wholeRoom.
func roomFraction(n, all uint64) uint64 {
	high, low := bits.Mul64(n, wholeRoom)
	part, _ := bits.Div64(high, low, max(all, 1))
	return part
}

func (st *state) hour() uint64 { return uint64(st.now / int64(time.Hour)) }

// limitFlood charges a message to the hourly quotas of its room, or refuses it and changes nothing.
// evict is the number of messages that the room must drop for it. Moderators are exempt, and so are
// members who have seen all that the room has: a new room has nothing to protect.
func (st *state) limitFlood(send *sendCmd, box *mailbox, r *room, evict int) reply {
	isCrowded := st.isOverHalfFull(box, r)
	if !isCrowded && evict == 0 || send.editOf != 0 { // edits have their own space
		return reply{}
	}
	sender := st.senderMembership(r, send)
	beforeJoin := st.directory.countUpTo(box, sender.since)
	if beforeJoin == 0 || sender.role >= parley.RoomModerator {
		return reply{}
	}
	isNew := st.isNewMember(box, beforeJoin)
	evicted := r.evicted
	if isNew {
		var rep reply
		if evicted, rep = st.planEviction(send, box, r, evict, beforeJoin); rep.refused() {
			return rep
		}
	}
	if isCrowded {
		if rep := st.chargeWrite(send, r, isNew); rep.refused() {
			return rep
		}
	}
	if evicted != r.evicted {
		r.evicted = evicted
		st.putRoom(send.to, r)
	}
	return reply{}
}

func (st *state) isOverHalfFull(box *mailbox, r *room) bool {
	messages, bytes := st.sizeWithoutEdits(box, int(box.count()))
	capacity := st.capacity(r)
	return messages > capacity.messages/2 || bytes > capacity.bytes/2
}

// isNewMember reports whether a member of a room is still subject to the quotas for new members.
// That lasts until the first message sent after the member joined is an hour old. beforeJoin is the
// number of the room's messages from before the member joined.
func (st *state) isNewMember(box *mailbox, beforeJoin int) bool {
	return beforeJoin == int(box.count()) || st.isFromLastHour(box, beforeJoin)
}

// isFromLastHour reports whether the i-th message of a mailbox is less than an hour old.
func (st *state) isFromLastHour(box *mailbox, i int) bool {
	return st.loadMessage(st.directory.position(box, i), nil).time > st.now-int64(time.Hour)
}

// chargeWrite counts a message against the quota of the person behind it. That of a new member also
// counts against one that all new members share, because one person can register many users. If
// either is used up, the message may still fit into the person's incidentReserve.
func (st *state) chargeWrite(send *sendCmd, r *room, isNew bool) reply {
	used := r.writes.by
	if r.writes.hour != st.hour() {
		used = nil
	}
	person, gone := st.creatorOfMessage(send)
	if gone {
		person += suffixDeleted
	}
	message := volume{1, send.size()}
	if send.attributes().Urgent() {
		message.messages++ // for the message that ends it, which is never refused
	}
	charged := []string{person}
	if isNew {
		charged = append(charged, allNewMembers)
	}
	var rep reply
	switch own, shared := st.writeQuotas(send, r, isNew); {
	case !own.admits(used[person], message):
		rep = refusedRoomRateLimit.withValue(own.bytes).withSize(int(own.messages))
	case isNew && !shared.admits(used[allNewMembers], message):
		rep = refusedNewMemberRateLimit.withValue(shared.bytes).withSize(int(shared.messages))
	}
	if rep.refused() {
		reserve := person + suffixReserve
		if !send.mayUseReserve() || !incidentReserve.holds(used[reserve].plus(message)) {
			return rep
		}
		charged = []string{reserve}
	}
	for _, key := range charged {
		st.addWrite(send.to, r, key, message)
	}
	return reply{}
}

// planEviction returns the room's count of evictions after a message of a new member, or a refusal. An
// eviction counts as a fraction of what was there before the member joined, by messages or by bytes,
// whichever is greater.
func (st *state) planEviction(send *sendCmd, box *mailbox, r *room, evict, beforeJoin int) (hourlyEviction, reply) {
	if evict <= st.editIndexes[box.incarnation].countOverLimit(box, st.capacity(r).messages-1) {
		return r.evicted, reply{} // one message for one, which chargeWrite limits
	}
	lost, history := min(evict, beforeJoin), beforeJoin
	if evict > st.countOverRetention(box, r, 1, send.size()) {
		// The space for all histories is used up. The room may be less than half full, so what this member
		// has found there may be the flood of another new member.
		history = max(lost, sort.Search(beforeJoin, func(i int) bool { return st.isFromLastHour(box, i) }))
	}
	messages, bytes := st.sizeWithoutEdits(box, history)
	lostMessages, lostBytes := st.sizeWithoutEdits(box, lost)
	fraction := max(roomFraction(lostMessages, messages), roomFraction(lostBytes, bytes))
	if r.evicted.Hour == st.hour() {
		fraction += r.evicted.Fraction
	}
	if quota := send.as.evictionQuota(messages); fraction > roomFraction(quota, messages) {
		return r.evicted, refusedNewMemberEvictionLimit.withValue(quota)
	}
	return hourlyEviction{st.hour(), fraction}, reply{}
}

func writesKey(room, person string) string { return prefixWrites + room + "\x00" + person }

// addWrite adds to what a person has written into a room in this hour.
func (st *state) addWrite(name string, r *room, person string, added volume) {
	if r.writes.hour != st.hour() || r.writes.by == nil {
		st.dropWrites(name, r)
		r.writes = hourlyWrites{st.hour(), make(map[string]volume)}
	}
	v := r.writes.by[person].plus(added)
	r.writes.by[strings.Clone(person)] = v
	var payload []byte
	for _, n := range [...]uint64{r.writes.hour, v.messages, v.bytes} {
		payload = binary.AppendUvarint(payload, n)
	}
	st.setRecord(writesKey(name, person), string(payload))
}

// dropWrites deletes the records of a room's hourlyWrites.
func (st *state) dropWrites(name string, r *room) {
	for person := range r.writes.by {
		st.setRecord(writesKey(name, person), "")
	}
}

// writesRecord loads an entry of hourlyWrites from a checkpoint, and reports whether it is well-formed.
func (c *contents) writesRecord(key, payload string) bool {
	name, person, ok := strings.Cut(strings.TrimPrefix(key, prefixWrites), "\x00")
	room := c.rooms[name]
	if !ok || room == nil {
		return false
	}
	if room.writes.by == nil {
		room.writes.by = make(map[string]volume)
	}
	r := reader{s: payload}
	room.writes.hour = r.uvarint()
	room.writes.by[person] = volume{r.uvarint(), r.uvarint()}
	return r.done()
}
