package adminapi

var (
	// ListRooms returns the rooms that match a pattern, including hidden ones.
	ListRooms = newAction[RoomPattern, Rooms]("room-list")

	// DeleteRoom deletes a room and its messages.
	DeleteRoom = newAction[RoomName, RoomName]("room-delete")

	// GrantRole gives a user a role in a room.
	GrantRole = newAction[Grant, Grant]("room-grant")
)

// RoomPattern is the request of [ListRooms].
type RoomPattern struct {
	Pattern string `json:"pattern"` // a regular expression
}

// Rooms is the result of [ListRooms].
type Rooms struct {
	Rooms []string `json:"rooms"`
}

// RoomName names the room that an action concerns.
type RoomName struct {
	Room string `json:"room"`
}

// Grant is a user's role in a room.
type Grant struct {
	Role string `json:"role"` // member, speaker, moderator or owner
	Room string `json:"room"`
	User string `json:"user"`
}
