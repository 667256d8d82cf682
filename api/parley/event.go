package parley

import "context"

// Event is a change that a watch reports beside the messages, if it was started with [WithEvents].
// It arrives as a [Message] in which only ID, Time and Event are set.
//
// Events come in log order with the messages, and the ID of an event resumes a watch like that of a
// message. Several events can have the same ID. [EventTyping] and [EventResync] are not in the log,
// and have the ID 0, which must not replace a reader's cursor.
//
// Events are not stored in mailboxes, so they are never unread and need no acknowledgement. Each node
// remembers only the latest ones; see [EventResync]. A watch from the start begins with no old events.
//
// All names are display names. Watches share an Event, so it must not be modified.
type Event struct {
	Kind         EventKind
	Conversation string       `cbor:",omitzero"` // the room; in direct messages, the other user
	By           string       `cbor:",omitzero"` // who did it; "" for an administrator
	User         string       `cbor:",omitzero"` // EventRole: whose role has changed
	Role         RoomRole     `cbor:",omitzero"` // EventRole: the new role
	PreviousRole RoomRole     `cbor:",omitzero"` // EventRole: the role until now
	Settings     RoomSettings `cbor:",omitzero"` // EventSettings: all settings of the room
	TopicChanged bool         `cbor:",omitzero"` // EventSettings: the topic is among the changes
	Comment      string       `cbor:",omitzero"` // EventRole: why the user has left or was removed; see [SetRole]
	Message      MessageID    `cbor:",omitzero"` // EventUrgent: the urgent message, or 0 for the alerts of the room

	// Alarms is what waits for the watching user when an EventUrgent is delivered. In the answer to
	// [ListUrgent], it replaces the alarm of Message or, if that is 0, those of all webhooks of the room.
	Alarms []Alarm `cbor:",omitzero"`
	// AlarmsOmitted says that the room has too many different alerts for an event. Use [ListUrgent] instead.
	AlarmsOmitted bool `cbor:",omitzero"`

	// Previous is the ID of the room's previous event, as in Result.LastEvent. With it, readers that
	// share one view of a room can tell whether they have missed an event. Only a node's own gateways
	// get it: no protocol carries it.
	Previous MessageID `cbor:"-"`
}

// EventKind says what an [Event] reports. Clients must ignore kinds that they do not know.
type EventKind string

// The kinds of events. The strings are part of the protocols.
const (
	// EventRole reports that a user has joined, left, or got another role. It goes to the room's
	// members, and to that user, unless it would reveal a hidden room to the user. Creating a room and
	// deleting a user cause it, too.
	EventRole EventKind = "role"
	// EventSettings reports new settings of a room to its members.
	EventSettings EventKind = "settings"
	// EventRoomDeleted goes to everybody who was a member of the room, or invited to it.
	EventRoomDeleted EventKind = "room-deleted"
	// EventProfile reports that the watching user's [Profile] has changed. Read it with [GetProfile].
	EventProfile EventKind = "profile"
	// EventUrgent reports that an urgent message was sent or has ended, or that its [Report] may have changed.
	// It goes to the readers of the conversation, and to the invited users whom the message names. It has the
	// user's Alarms; read [GetReport] for the rest. After EventRoomDeleted, the room's messages have ended
	// without it.
	EventUrgent EventKind = "urgent"
	// EventTyping reports that another user is typing; see [Presence]. It comes at most every 2 seconds
	// for a user and a conversation, and may be dropped. No event says that the user has stopped, so
	// clients expire it after 6 seconds.
	EventTyping EventKind = "typing"
	// EventResync reports that events may have been lost, because the watch was resumed from, or has
	// fallen behind to, a point whose events the node does not have. Read the rooms, their members, the
	// profile and the urgent messages again.
	EventResync EventKind = "resync"
)

type eventsKey struct{}

// WithEvents returns a context with which [Service.Watch] also yields events; see [Event]. Without it,
// a watch yields only messages.
func WithEvents(ctx context.Context) context.Context {
	return context.WithValue(ctx, eventsKey{}, true)
}

// WantsEvents reports whether ctx comes from [WithEvents]. It is for implementations of [Service].
func WantsEvents(ctx context.Context) bool { return ctx.Value(eventsKey{}) != nil }

type resumedKey struct{}

// WithResumed returns a context for a watch that continues an interrupted one. If that has brought no ID,
// the new watch is from the start again, and has none of the events in between. So it begins with an
// [EventResync]. The reader cannot make up that event itself: it would read the state before the watch
// has begun, and still miss changes. Without [WithEvents], WithResumed has no effect.
func WithResumed(ctx context.Context) context.Context {
	return context.WithValue(ctx, resumedKey{}, true)
}

// IsResumed reports whether ctx comes from [WithResumed]. It is for implementations of [Service].
func IsResumed(ctx context.Context) bool { return ctx.Value(resumedKey{}) != nil }
