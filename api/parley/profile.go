package parley

// Profile holds the settings that the cluster stores for a user, shared by all of the user's clients.
type Profile struct {
	// Items are key-value pairs that clients have stored. For example, the web client stores "yes"
	// under "favourite:" or "muted:" plus a conversation's name. The cluster itself interprets
	// the items that configure notifications; see [ItemDevice].
	Items map[string]string
	// PushKey is the public VAPID key with which a browser subscribes to notifications, or "" if
	// the cluster sends none.
	PushKey string
	// Devices describes the items that are devices, sorted by ID.
	Devices []DeviceStatus
	// Administrator is set if the user has that role; see [SetAdministrator].
	Administrator bool `cbor:",omitzero"`
	// SSOLinked is set if the user is linked to a person at the identity provider.
	SSOLinked bool `cbor:",omitzero"`
	// NoPassword is set if the user's verifier is [NoPassword], and so needs the provider to log in.
	NoPassword bool `cbor:",omitzero"`
}

// SetProfile stores one item of a user's [Profile]. The items have a total quota of 64 KiB.
//
// Result: [CodeOK], [CodeNoSuchUser], [CodeBadText], [CodeMailboxFull], [CodePermissionDenied] for a device
// whose host the policy does not name.
type SetProfile struct {
	User  string
	Item  string // the key: 1 to 128 bytes of UTF-8
	Value string `log:"secret"` // UTF-8; "" deletes the item
}

// GetProfile asks for the profile of a user.
//
// Result: [CodeOK] with Profile and Incarnation, [CodeNoSuchUser].
type GetProfile struct{ User string }

// Key returns the name of the user as given.
func (c SetProfile) Key() string { return c.User }

func (SetProfile) command() {}
func (GetProfile) query()   {}
