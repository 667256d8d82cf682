package wire

import (
	"encoding/binary"
	"maps"
	"math"
	"slices"

	"github.com/parley-chat/parley"
)

func appendRoomSettings(b []byte, s *parley.RoomSettings) []byte {
	flags := byte(0)
	if s.Hidden {
		flags = 1
	}
	if s.Moderated {
		flags |= 2
	}
	if s.ModeratorsMentionAll {
		flags |= 4
	}
	if s.ModeratorsUrgent {
		flags |= 8
	}
	b = append(appendBool(appendRaw(b, s.Topic), s.InviteOnly), flags)
	return binary.AppendUvarint(binary.AppendUvarint(b, uint64(s.RetentionMessages)), uint64(s.RetentionDays))
}

func (d *fields) roomSettings() parley.RoomSettings {
	topic, inviteOnly, flags := d.raw(), d.bool(), d.byte()
	if flags > 15 {
		d.fail("unknown settings of a room")
	}
	return parley.RoomSettings{
		Topic: topic, InviteOnly: inviteOnly, Hidden: flags&1 != 0, Moderated: flags&2 != 0, ModeratorsMentionAll: flags&4 != 0, ModeratorsUrgent: flags&8 != 0,
		RetentionMessages: d.uint32(), RetentionDays: d.uint32(),
	}
}

func appendRoom(b []byte, r *parley.Room) []byte {
	b = appendRoomSettings(appendText(b, r.Name), &r.Settings)
	b = binary.AppendUvarint(b, uint64(len(r.Members)))
	for _, m := range r.Members {
		b = append(appendText(b, m.User), byte(m.Role))
	}
	b = appendNames(binary.AppendUvarint(binary.AppendUvarint(b, r.Messages), r.Bytes), r.Removed)
	return appendTime(b, r.Created)
}

func (d *fields) room() *parley.Room {
	r := &parley.Room{Name: d.text(), Settings: d.roomSettings()}
	for range d.count(2) {
		r.Members = append(r.Members, parley.RoomMembership{User: d.text(), Role: parley.RoomRole(d.byte())})
	}
	r.Messages, r.Bytes, r.Removed, r.Created = d.uvarint(), d.uvarint(), d.names(), d.time()
	return r
}

func appendConversations(b []byte, all []parley.Conversation) []byte {
	b = binary.AppendUvarint(b, uint64(len(all)))
	for i := range all {
		c := &all[i]
		b = appendMessages(appendText(b, c.Name), []parley.Message{c.Last})
		b = binary.AppendUvarint(binary.AppendUvarint(b, uint64(c.Active)), uint64(c.ReadUpTo))
		b = appendBool(binary.AppendUvarint(b, uint64(c.Unread)), c.Mentioned)
	}
	return b
}

func (d *fields) conversations() []parley.Conversation {
	var all []parley.Conversation
	for range d.count(minMessage) {
		c := parley.Conversation{Name: d.text()}
		if last := d.messages(); len(last) == 1 {
			c.Last = last[0]
		} else {
			d.fail("a conversation without its last message")
		}
		c.Active, c.ReadUpTo, c.Unread, c.Mentioned = d.messageID(), d.messageID(), int(d.uint32()), d.bool()
		all = append(all, c)
	}
	return all
}

func appendSummaries(b []byte, all []parley.RoomSummary) []byte {
	b = binary.AppendUvarint(b, uint64(len(all)))
	for _, r := range all {
		b = binary.AppendUvarint(appendRoomSettings(appendText(b, r.Name), &r.Settings), uint64(r.Members))
	}
	return b
}

func (d *fields) summaries() (all []parley.RoomSummary) {
	for range d.count(7) {
		all = append(all, parley.RoomSummary{Name: d.text(), Settings: d.roomSettings(), Members: d.uint32()})
	}
	return all
}

func appendProfile(b []byte, p *parley.Profile) []byte {
	b = binary.AppendUvarint(b, uint64(len(p.Items)))
	for _, key := range slices.Sorted(maps.Keys(p.Items)) {
		b = appendText(appendText(b, key), p.Items[key])
	}
	return appendText(binary.AppendUvarint(b, p.Rooms), p.PushKey)
}

func (d *fields) profile() *parley.Profile {
	p, previous := &parley.Profile{Items: make(map[string]string)}, ""
	for range d.count(2) {
		key := d.text()
		if key <= previous {
			d.fail("a profile whose keys are not sorted")
		}
		p.Items[key], previous = d.text(), key
	}
	p.Rooms, p.PushKey = d.uvarint(), d.text()
	return p
}

func appendSearch(b []byte, q *parley.Search) []byte {
	b = appendTime(appendTime(appendRaw(appendRaw(appendRaw(b, q.By), q.From), q.In), q.Since), q.Until)
	b = binary.AppendVarint(binary.AppendUvarint(b, uint64(q.Before)), int64(q.Limit))
	words := q.Words[:min(len(q.Words), math.MaxUint8)] // far more than a node accepts
	b = append(b, byte(len(words)))
	for _, w := range words {
		b = appendRaw(b, w)
	}
	return b
}

func (d *fields) search() parley.Search {
	q := parley.Search{By: d.raw(), From: d.raw(), In: d.raw(), Since: d.time(), Until: d.time(), Before: d.messageID(), Limit: d.int()}
	for range d.byte() {
		q.Words = append(q.Words, d.raw())
	}
	return q
}
