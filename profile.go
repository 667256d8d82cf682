package parley

// Profile is what the cluster keeps for all devices of a user.
type Profile struct {
	// Items are what clients have stored. The chat page has "favourite:" or "muted:" before the name of
	// a conversation, with the value "yes". The cluster itself reads some items; see [ItemDevice].
	Items map[string]string
	// Rooms changes when the user joins or leaves a room. Then a client asks for [Conversations] again.
	Rooms uint64
	// PushKey is the public key with which a browser subscribes to alerts, or "" if the cluster sends none.
	PushKey string
}

// SetProfile stores one item of a user's [Profile]. All items together can have 64 KiB.
//
// Result: [CodeOK], [CodeNoSuchUser], [CodeBadText], [CodeMailboxFull], [CodePermissionDenied] for a device
// whose host the policy does not name.
type SetProfile struct {
	User  string
	Item  string // the key: 1 to 128 bytes of UTF-8
	Value string // UTF-8; "" deletes the item
}

// GetProfile asks for the profile of a user.
//
// Result: [CodeOK] with Profile and Incarnation, [CodeNoSuchUser].
type GetProfile struct{ User string }

// Key returns the name of the user as given.
func (c SetProfile) Key() string { return c.User }

func (SetProfile) command() {}
func (GetProfile) query()   {}
