package parley

import "time"

// A room is a mailbox that has members and keeps its messages. Its name begins with #.
// Send to the name of a room to speak in it. [Service.Watch] of a user also shows what is
// said in the user's rooms.

// RoomRole is what a user is in a room.
type RoomRole uint8

// The roles. The numbers are part of the protocols.
const (
	RoomNobody    RoomRole = 0
	RoomBanned    RoomRole = 1 // cannot join, speak or read
	RoomInvited   RoomRole = 2 // may join
	RoomMember    RoomRole = 3 // may speak and read
	RoomModerator RoomRole = 4 // may also invite, remove and ban users, and change most settings
	RoomOwner     RoomRole = 5 // may do everything
)

// String returns the name of the role, such as "member".
func (r RoomRole) String() string {
	return nameOf(r, "nobody", "banned", "invited", "member", "moderator", "owner")
}

// RoomSettings are what the owner and the moderators of a room choose.
type RoomSettings struct {
	Topic             string // at most 390 bytes
	InviteOnly        bool   // only users who were invited can join
	Hidden            bool   // only members and invited users see that there is the room
	Moderated         bool   // only moderators and owners can speak
	RetentionMessages uint32 // maximum number of kept messages; 0 means the maximum of the cluster
	RetentionDays     uint32 // messages are deleted after so many days; 0: never because of their age

	ModeratorsMentionAll bool // "@all" calls the members only if a moderator or an owner says it
	ModeratorsUrgent     bool // only moderators and owners can send urgent messages
}

// Room describes a room.
type Room struct {
	Name     string
	Created  time.Time
	Settings RoomSettings
	Members  []RoomMembership // sorted by name; members also see users who are invited or banned
	Messages uint64           // kept messages
	Bytes    uint64           // of their texts
	// Removed are users who have not left by themselves, as far as the node remembers since its start.
	// Only members and these users see that.
	Removed []string
}

// RoomSummary describes a room for users who look for one.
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
	By       string // the user that does it. The [Service] of a login sets it
	Settings RoomSettings
}

// SetRoom changes the settings of a room.
//
// Result: [CodeOK], [CodeNoSuchUser], [CodePermissionDenied], [CodeBadText].
type SetRoom struct {
	Name     string
	By       string // as in CreateRoom
	Settings RoomSettings
}

// DeleteRoom deletes a room and its messages.
//
// Result: [CodeOK], [CodeNoSuchUser], [CodePermissionDenied].
type DeleteRoom struct {
	Name string
	By   string // as in CreateRoom
}

// SetRole changes the role of a user in a room. Users join with [RoomMember] and leave with
// [RoomNobody]. Who joins a room without members becomes its owner. The last owner who leaves a room
// with InviteOnly stays invited.
//
// Result: [CodeOK], [CodeNoSuchUser], [CodePermissionDenied].
type SetRole struct {
	Room string
	By   string // as in CreateRoom
	User string // "" means By
	Role RoomRole
}

// Rooms asks for the names of the rooms that match a pattern, like [Users].
//
// Result: [CodeOK] with Names and More, [CodeBadPattern].
type Rooms struct {
	Pattern string
	After   string
	Limit   int
	By      string // also hidden rooms of this user. The [Service] of a login sets it
	All     bool   // also all other hidden rooms. The [Service] of a login sets it

	Summaries bool // the result also has Rooms, and at most 100 names
}

// DetailRemoved stands in for [Room.Removed] where the user cannot see the room any more.
// The chat page looks for its first three words.
const DetailRemoved = "you were removed from this room"

// ShowRoom asks for the description of a room.
//
// Result: [CodeOK] with Room, [CodeNoSuchUser]. If the user was removed from a hidden room, Detail is [DetailRemoved].
type ShowRoom struct {
	Name string
	By   string // as in Rooms
	All  bool   // as in Rooms
	// Also names users that the answer must not leave out, if the room has over 1,000. It is for the
	// gateways of a node: no protocol carries it.
	Also []string
}

// Mark says that a user has read a conversation up to a message. It never moves back.
//
// Result: [CodeOK], [CodeNoSuchUser], [CodePermissionDenied] if the user is no member.
type Mark struct {
	User         string
	Conversation string // the name of a room, or of the person at the other end
	UpTo         MessageID
}

// Conversations asks for the rooms of a user, and the people with whom the user has talked.
// The one with the latest message comes first.
//
// Result: [CodeOK] with Conversations and More, [CodeNoSuchUser].
type Conversations struct {
	User   string
	Before MessageID // only those whose Active is less; 0: all
	Limit  int       // maximum number; 0 means the maximum of the service
}

// MaySend asks whether a user can send to a room or to another user now. Nobody may show others
// something of a user before this, even if it is not stored, such as "is typing".
//
// Result: [CodeOK], or a refusal as for [Send].
type MaySend struct {
	From string // as in Send. The [Service] of a login sets it
	To   string
}

// Presence asks who is there in a conversation: who has a watch open on some node. It also tells
// the others whether the user writes a message there, if the user can send one. Ask again every
// few seconds. Nothing of it is stored.
//
// Result: [CodeOK] with Names and Writing, [CodeNoSuchUser], [CodePermissionDenied] if the user is
// no member.
type Presence struct {
	Conversation string
	By           string // the user that asks. The [Service] of a login sets it
	Typing       bool
}

// Conversation is a room or a person, as one user sees it.
type Conversation struct {
	Name      string
	Active    MessageID // the latest message; of a room without messages, its creation
	Last      Message   // the beginning of the latest message, or a zero Message
	Unread    int       // messages of others after ReadUpTo and after the user's last one; it counts up to 100
	Mentioned bool      // one of these calls the user; see AttrMentions
	ReadUpTo  MessageID
}

// History asks for messages that a room keeps, or that a user keeps of the talk with another
// person. The oldest one comes first. Each has its newest text, see [AttrEdited], and edits are left out.
//
// Result: [CodeOK] with Messages and More, [CodeNoSuchUser], [CodePermissionDenied] if the
// reader is no member.
type History struct {
	Of     string    // the name of a room, or of the person at the other end
	By     string    // the reader. The [Service] of a login sets it
	Before MessageID // only messages before it; 0: no such limit
	After  MessageID // only messages after it. 0: the last messages before Before
	Limit  int       // maximum number of messages; 0 means the maximum of the service
	AsSent bool      // messages have their first texts, and edits are messages of their own, as in a watch
}

// Search asks for messages in all rooms and talks that a user can read. The newest one comes first. Each
// is as [History] shows it. Reactions are not found, and neither are texts that were replaced or taken back.
//
// A node searches for a tenth of a second. If More is set, ask again with Last as Before, also if there
// were no messages.
//
// Result: [CodeOK] with Messages, More and Last, [CodeBadPattern], or a refusal of In as for History.
type Search struct {
	By     string    // the reader. The [Service] of a login sets it
	Words  []string  // each is a part of the body or of the file's name, in any case; at most 16 of 256 bytes
	From   string    // only of this user, or of a webhook with this AttrName; "": of all
	In     string    // only in this conversation; "": in all
	Since  time.Time // only from this time on
	Until  time.Time // only before this time; zero: no such limit
	Before MessageID // only messages before it; 0: no such limit
	Limit  int       // maximum number of messages; 0 means the maximum of the service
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
