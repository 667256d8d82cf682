package parley

import "time"

// An administrator is a user to whom root has given that role; see [SetAdministrator]. The role allows
// the commands with [AccessAdministrator], and the queries [Invites] and [Accounts]. See ADR 120.

// Lobby is the room with which every new cluster starts.
const Lobby = "#lobby"

// The lifetimes of invitations and reset links.
const (
	DefaultInviteLifetime = 7 * 24 * time.Hour
	MaxInviteLifetime     = 30 * 24 * time.Hour // root has no limit
	DefaultResetLifetime  = 24 * time.Hour
	MaxResetLifetime      = 7 * 24 * time.Hour
)

// SetAdministrator gives a user the role of an administrator, or takes it. It needs root. The user
// must have a password. Giving the role ends the user's reset link. Taking it ends the invitations
// and reset links that the user has made.
//
// Result: [CodeOK], [CodePermissionDenied], [CodeNoSuchUser], [CodePasswordNeeded].
type SetAdministrator struct {
	User          string
	Administrator bool
}

// EnableBrowserPush adds "browsers" to the policy's [PushHosts]. It needs an administrator or root.
//
// Result: [CodeOK], [CodePermissionDenied], [CodeBadRequest] if the list would be too long.
type EnableBrowserPush struct{}

// AllowPushHost adds a public host to the policy's [PushHosts], unless that allows the host already. It needs
// an administrator or root. It does not resolve the name: the nodes check its addresses at each connection.
//
// Result: [CodeOK], [CodePermissionDenied], [CodeBadRequest] if the host does not pass [IsPublicHostName]
// or the list would be too long.
type AllowPushHost struct {
	Host string // such as "ntfy.example.org"
}

// AddReset registers a reset link from [NewReset], with which [ResetPassword] sets a user's password
// once. It needs an administrator or root. It replaces the user's previous link, and sends the user a notice.
//
// The link ends when the user gets a new password, becomes an administrator, is disabled or is deleted,
// and when its creator is disabled or loses the role. An administrator can have 100 links at a time.
//
// Result: [CodeOK] with Expires, [CodePermissionDenied] also if the user is an administrator,
// [CodeNoSuchUser], [CodeTooManyInvites], [CodeBadRequest].
type AddReset struct {
	User     string
	Hash     Hash
	Lifetime time.Duration // more than 0, and at most MaxResetLifetime
	// Node names the node that serves the client, and is set by it. The link ends when that node is removed.
	Node string `cbor:",omitzero"`
}

// ResetPassword uses a reset link. It needs no login. First the leader notifies the user's devices,
// which takes about a second, and up to 15 seconds if a push service is down. Then the password changes in a
// [Lockout]. That also ends an SSO identity that was linked with a password. The user's webhooks remain.
//
// An attempt waits for 3 seconds. Then the error is [CodeOverloaded] with [ReasonResetPending], and the link
// is valid for 15 more minutes at most. Wrong codes are rate-limited like failed logins.
//
// Result: [CodeOK] with Lockout, [CodeBadPassword], [CodePermissionDenied] with [ReasonBadResetLink].
type ResetPassword struct {
	User      string
	Code, New Secret
}

// BeginReset is the first replicated step of [ResetPassword]. It makes the leader notify the user's devices.
//
// Result: [CodeOK], [CodePermissionDenied].
type BeginReset struct {
	User string
	Hash Hash
}

// FinishReset is the second replicated step of [ResetPassword]. It is refused until [Reset].Announced is set.
//
// Result: [CodeOK], [CodePermissionDenied].
type FinishReset struct {
	User     string
	Hash     Hash
	Verifier string `log:"secret"` // as in [Account]
}

// Reset is what a node knows about a user's reset link. No client sees it.
type Reset struct {
	Hash      Hash
	Expires   time.Time // in the cluster's time
	Begun     bool      // a BeginReset has been applied
	Announced bool      // the leader has notified the user's devices of that, or has given up
}

// BadResetLink refuses a reset link, and does not say why.
var BadResetLink = Result{Code: CodePermissionDenied, Reason: ReasonBadResetLink,
	Detail: "this reset link is incomplete, used, expired or revoked: ask an administrator for a new one"}

// Accounts asks for the state of users' accounts, in the order of [Users]. It needs an administrator or root.
//
// Result: [CodeOK] with Accounts and More, [CodeBadPattern], [CodePermissionDenied].
type Accounts struct {
	Pattern string // as in Users
	After   string // as in Users
}

// AccountStatus describes an account to an administrator. It has no secret.
type AccountStatus struct {
	Name          string // the display name
	Administrator bool   `cbor:",omitzero"`
	Disabled      bool   `cbor:",omitzero"`
	HasPassword   bool   `cbor:",omitzero"`
	Tokens        int    `cbor:",omitzero"` // their number, including expired ones
	Devices       int    `cbor:",omitzero"` // their number, including failing ones
	// HasWorkingDevice is set if the policy allows one of the devices, and it is not known to fail.
	HasWorkingDevice bool      `cbor:",omitzero"`
	ResetExpires     time.Time `cbor:",omitzero"` // when the user's reset link expires; zero if there is none
	SSOLinked        bool      `cbor:",omitzero"` // as in Account
	SSOAddress       string    `cbor:",omitzero"` // as in Account
}

func (SetAdministrator) command()  {}
func (EnableBrowserPush) command() {}
func (AllowPushHost) command()     {}
func (AddReset) command()          {}
func (ResetPassword) command()     {}
func (BeginReset) command()        {}
func (FinishReset) command()       {}

// Key returns the user as given, not case-folded.
func (c SetAdministrator) Key() string { return c.User }

// Key returns "", because the policy belongs to no user.
func (EnableBrowserPush) Key() string { return "" }

// Key returns "", because the policy belongs to no user.
func (AllowPushHost) Key() string { return "" }

// Key returns the user as given, not case-folded.
func (c AddReset) Key() string { return c.User }

// Key returns the user as given, not case-folded.
func (c ResetPassword) Key() string { return c.User }

// Key returns the user as given, not case-folded.
func (c BeginReset) Key() string { return c.User }

// Key returns the user as given, not case-folded.
func (c FinishReset) Key() string { return c.User }

func (Accounts) query() {}
