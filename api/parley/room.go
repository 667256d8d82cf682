package parley

import (
	"cmp"
	"time"
)

// A room is a mailbox that has members and retains its messages. Its name begins with #.
// To post in a room, [Send] to its name. A user's [Service.Watch] also delivers the messages
// of the user's rooms.

// RoomRole is a user's role in a room. It decides what the user may do there.
type RoomRole uint8

// The roles. The numbers are part of the protocols.
const (
	RoomNobody    RoomRole = 0
	RoomBanned    RoomRole = 1 // cannot join, post or read
	RoomInvited   RoomRole = 2 // may join
	RoomMember    RoomRole = 3 // may post and read; see also [RoomSettings.MayManage]
	RoomSpeaker   RoomRole = 4 // may also post in a moderated room, like a voiced user (+v) on IRC
	RoomModerator RoomRole = 5 // may also invite, remove and ban users, and change most settings
	RoomOwner     RoomRole = 6 // may do everything
)

// String returns the name of the role, such as "member".
func (r RoomRole) String() string {
	return nameOf(r, "nobody", "banned", "invited", "member", "speaker", "moderator", "owner")
}

// RoomSettings are what the owner and the moderators of a room choose.
type RoomSettings struct {
	Topic             string // at most 390 bytes
	InviteOnly        bool   // only users who were invited can join
	Hidden            bool   // only members and invited users can see that the room exists
	Moderated         bool   // only speakers, moderators and owners can post
	RetentionMessages uint32 // maximum number of retained messages; 0 means the maximum of the cluster
	RetentionDays     uint32 // messages are deleted after this many days; 0: no age limit

	ModeratorsMentionAll bool // only moderators and owners can mention everybody with "@all"
	ModeratorsUrgent     bool // only moderators and owners can send urgent messages
	ModeratorsTopic      bool `cbor:",omitzero"` // only moderators and owners can set the topic
	MembersManage        bool // members can invite and set the topic even if InviteOnly or Hidden is set

	// OnCall is the member whom an urgent message notifies first if it names nobody, or "". When that
	// member goes, the cluster clears it and tells the room.
	OnCall string `cbor:",omitzero"`
	// EscalateAfter is the number of seconds after which an urgent message for some members goes to all of
	// them. It must be less than [UrgentFor]. 0 means [DefaultEscalation]. If none of the first can be
	// reached, the message escalates at once.
	EscalateAfter uint32 `cbor:",omitzero"`
	NoEscalation  bool   `cbor:",omitzero"` // urgent messages never escalate, even if nobody can be reached
}

// DefaultEscalation is the default for [RoomSettings].EscalateAfter.
const DefaultEscalation = 5 * time.Minute

// EscalationDelay returns EscalateAfter as a duration, or the default.
func (s RoomSettings) EscalationDelay() time.Duration {
	return cmp.Or(time.Duration(s.EscalateAfter)*time.Second, DefaultEscalation)
}

// MaySpeak reports whether a user with this role may post in the room.
func (s RoomSettings) MaySpeak(role RoomRole) bool {
	return role >= RoomSpeaker || role == RoomMember && !s.Moderated
}

// MayManage reports whether a user with this role may invite users. Moderators
// and owners always may. Members and speakers may if the room is not Moderated, and is either open
// (neither InviteOnly nor Hidden) or has MembersManage.
func (s RoomSettings) MayManage(role RoomRole) bool {
	if role >= RoomModerator {
		return true
	}
	open := !s.InviteOnly && !s.Hidden
	return role >= RoomMember && !s.Moderated && (open || s.MembersManage)
}

// MaySetTopic reports whether a user with this role may set the topic. Those who may invite users can,
// unless the room has ModeratorsTopic.
func (s RoomSettings) MaySetTopic(role RoomRole) bool {
	return role >= RoomModerator || s.MayManage(role) && !s.ModeratorsTopic
}

// Room describes a room.
type Room struct {
	Name     string
	Created  time.Time
	Settings RoomSettings
	Members  []RoomMembership // sorted by name; members also see users who are invited or banned
	Messages uint64           // number of retained messages
	Bytes    uint64           // their total size as the limits count it: senders, attributes, bodies, and 500 for each mention
	// Removed lists users who did not leave voluntarily. The node keeps it in memory, so it only
	// goes back to the node's start. Only members and the removed users themselves see it.
	Removed []string
}

// RoomSummary is a room's entry in the room directory; see [Rooms].
type RoomSummary struct {
	Name     string
	Settings RoomSettings
	Members  uint32
}

// RoomMembership is the role of a user in a room.
type RoomMembership struct {
	User string
	Role RoomRole
}

// CreateRoom creates a room. By becomes its owner.
//
// Result: [CodeOK], [CodeNameTaken], [CodeBadName], [CodeBadText], [CodeNoSuchUser].
type CreateRoom struct {
	Name     string
	By       string // the acting user; the [Service] of a login sets it
	Settings RoomSettings
}

// SetRoom changes the settings that Change gives, in one step, and leaves the others as they are. That
// needs a moderator, and a change of the retention needs an owner. If only the topic changes,
// [RoomSettings.MaySetTopic] decides.
//
// Result: [CodeOK], [CodeNoSuchUser], [CodePermissionDenied], [CodeBadText].
type SetRoom struct {
	Name   string
	By     string // as in CreateRoom
	Change RoomChange
}

// DeleteRoom deletes a room and its messages.
//
// Result: [CodeOK], [CodeNoSuchUser], [CodePermissionDenied].
type DeleteRoom struct {
	Name string
	By   string // as in CreateRoom
}

// SetRole changes a user's role in a room. Users join with [RoomMember] and leave with
// [RoomNobody]. The first user to join an empty room owns it. When the last owner leaves an
// invite-only room, that user stays invited, so that somebody can get back in.
//
// [RoomSettings.MayManage] decides who may invite. A member who is no moderator cannot lift a ban
// or revoke an invitation, and can invite only while the room has fewer than 100 invited users.
// Moderators make members speakers, and back. Only owners give and take higher roles.
//
// Result: [CodeOK], [CodeNoSuchUser], [CodePermissionDenied], [CodeTooManyUsers].
type SetRole struct {
	Room string
	By   string // as in CreateRoom
	User string // "" means By
	Role RoomRole
	// Comment says why a member leaves or is removed: one line of at most 390 bytes. It is passed on in
	// the [Event], provided that By may send to the room.
	Comment string `cbor:",omitzero" log:"secret"`
}

// Rooms asks for the names of the rooms that match a pattern, like [Users].
//
// Result: [CodeOK] with Names and More, [CodeBadPattern].
type Rooms struct {
	Pattern string
	After   string
	Limit   int
	By      string // include this user's hidden rooms; the [Service] of a login sets it
	All     bool   `cbor:"-"` // include all hidden rooms; the [Service] of a login sets it

	Summaries bool // also fill in Result.Rooms; limits the page to 100 rooms
}

// ShowRoom asks for the description of a room.
//
// Result: [CodeOK] with Room, [CodeNoSuchUser]. If the user was removed from a hidden room, the reason is
// [ReasonRemovedFromRoom].
type ShowRoom struct {
	Name string
	By   string // as in Rooms
	All  bool   `cbor:"-"` // as in Rooms
	// Also names users who must be listed even if the member list is truncated, which happens
	// above 1,000 members. Only a node's own gateways can set it: no protocol carries it.
	Also []string `cbor:"-"`
	// Known is the Result.LastEvent of an earlier answer, or 0. If it is still the same, the member list
	// is left out. As with Also, no protocol carries it.
	Known MessageID `cbor:"-"`
	// Only, if set, limits the member list to the users with this role. Otherwise, bans and invitations
	// are the first to be left out of a truncated list. As with Also, no protocol carries it.
	Only RoomRole `cbor:"-"`
}

// Mark advances a user's read marker in a conversation to UpTo. The marker never moves back.
//
// Result: [CodeOK], [CodeNoSuchUser], [CodePermissionDenied] if the user is no member.
type Mark struct {
	User         string
	Conversation string // a room, or the other user of direct messages
	UpTo         MessageID
}

// Conversations lists a user's rooms and direct message conversations, most recently active
// first.
//
// Result: [CodeOK] with Conversations and More, [CodeNoSuchUser].
type Conversations struct {
	User   string
	Before MessageID // only those whose Active is less; 0: all
	Limit  int       // maximum number; 0 means the maximum of the service
}

// MaySend asks whether a user is currently allowed to send to a room or another user. Gateways
// must check it before they relay anything that bypasses the log, such as "is typing".
//
// Result: [CodeOK], or a refusal as for [Send].
type MaySend struct {
	From string // as in Send. The [Service] of a login sets it
	To   string
}

// Presence asks who is online in a conversation, meaning who has a watch open on some node.
// With Typing, it also sends the others an [EventTyping], provided that the user may send there.
// Presence is never stored, so clients ask again while somebody looks at it.
//
// Result: [CodeOK] with Names, [CodeNoSuchUser], [CodePermissionDenied] if the user is
// not a member.
type Presence struct {
	Conversation string
	By           string // the user that asks. The [Service] of a login sets it
	Typing       bool
	// Active says that a person has just used the client, and so would see an urgent message; see
	// [ActiveFor]. Typing implies it. A client should say so on input, at most every 30 seconds.
	Active bool `cbor:",omitzero"`
}

// Conversation is a room, or the direct messages with another user, as one user sees it.
//
// A message is unread if it is a text (see [Attributes.IsText]) of somebody else that follows
// ReadUpTo, and is neither deleted nor dropped by retention. An edit with [AttrAgain] moves its message
// to the place of the edit. An edit with [AttrAddedMentions] makes these mentions unread until the edit
// itself is read. Only [Mark] makes a message read; sending one does not.
type Conversation struct {
	Name       string
	Active     MessageID // the newest entry of any kind, even a reaction; without one, the conversation's creation
	ActiveTime time.Time // when that entry was sent; zero if there is none
	// Last is the newest text as [History] shows it, which may be the placeholder of a deleted one.
	// Its body is cut after 200 bytes. It is a zero Message if there is no text.
	Last      Message
	Unread    int  // the number of unread messages, capped at 100; at least 1 if Mentioned
	Mentioned bool // FirstMention is not 0
	// FirstMention is the message that has been unread longest among those whose latest text mentions
	// the user (see [Attributes.Mentions]), however many others are unread. It is 0 if there is none.
	FirstMention MessageID
	ReadUpTo     MessageID // the user's read marker
}

// History asks for the retained messages of a room, or for the direct messages between two users,
// oldest first. Each message has its latest text (see [AttrEdited]), and the edits are left out.
//
// Result: [CodeOK] with Messages and More, [CodeNoSuchUser], [CodePermissionDenied] if the
// reader is no member.
type History struct {
	Of     string    // a room, or the other user of direct messages
	By     string    // the reader. The [Service] of a login sets it
	Before MessageID // only messages before it; 0: no such limit
	After  MessageID // only messages after it. 0: the last messages before Before
	Limit  int       // maximum number of messages; 0 means the maximum of the service
	AsSent bool      // return original texts, and edits as separate messages, as a watch does
}

// Search finds messages in all conversations that a user can read, newest first. They look as
// they do in [History]. Reactions, replaced texts and deleted messages are not searched.
//
// Texts that look the same match: case, accents, ligatures, width, invisible characters, and the
// kinds of quotes, dashes and spaces make no difference.
//
// A node searches for at most a tenth of a second per query. If More is set, ask again with
// Before set to Last, even if no messages were found.
//
// Result: [CodeOK] with Messages, More and Last, [CodeBadPattern], or a refusal of In as for History.
type Search struct {
	By     string    // the reader. The [Service] of a login sets it
	Words  []string  // all must occur in the body or file name; at most 16, of 256 bytes each
	From   string    // only from "user" or "@user", or a webhook with this AttrName; "me": from By; "": from anybody
	In     string    // only in "#room", with "@user", or in both for a name without a sign; "": in all
	Since  time.Time // only from this time on
	Until  time.Time // only before this time; zero: no such limit
	Before MessageID // only messages before it; 0: no such limit
	Limit  int       // maximum number of messages; 0 means the maximum of the service
	// ExactIn keeps In from standing for a similar name, as #zurich does for #zürich if the user is in no
	// #zurich. The [Service] of a token for one room sets it: no protocol carries it.
	ExactIn bool `cbor:"-"`
}

func (CreateRoom) command() {}
func (SetRoom) command()    {}
func (DeleteRoom) command() {}
func (SetRole) command()    {}
func (Mark) command()       {}

// Key returns the name of the room as given.
func (c CreateRoom) Key() string { return c.Name }

// Key returns the name of the room as given.
func (c SetRoom) Key() string { return c.Name }

// Key returns the name of the room as given.
func (c DeleteRoom) Key() string { return c.Name }

// Key returns the name of the room as given.
func (c SetRole) Key() string { return c.Room }

// Key returns the name of the user as given.
func (c Mark) Key() string { return c.User }

func (Rooms) query()         {}
func (ShowRoom) query()      {}
func (History) query()       {}
func (Conversations) query() {}
func (Presence) query()      {}
func (Search) query()        {}
func (MaySend) query()       {}
