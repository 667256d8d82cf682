package parley

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"log/slog"
	"slices"
	"time"
)

// Secret is a string that must not leak: a password, a token or an invitation code.
// It prints as "[secret]" with every fmt verb, in logs and in JSON.
type Secret string

const redacted = "[secret]"

// Format implements [fmt.Formatter].
func (s Secret) Format(f fmt.State, _ rune) {
	if s != "" {
		_, _ = f.Write([]byte(redacted)) // as fmt does
	}
}

// LogValue implements [slog.LogValuer].
func (s Secret) LogValue() slog.Value { return slog.StringValue(fmt.Sprint(s)) }

// MarshalText implements encoding.TextMarshaler.
func (s Secret) MarshalText() ([]byte, error) { return []byte(fmt.Sprint(s)), nil }

// Credentials are what a client logs in with: a user name and a password, or a token.
// A user name alone is enough for a user without a password, if the policy says
// [AuthOpen].
type Credentials struct {
	User     string // may be "" with a token, because the token contains the name
	Password Secret
	Token    Secret
	// Address is the client's network address without a port. The gateway sets it, so that failed
	// logins can be rate-limited by address.
	Address string
}

// Identity says who has logged in.
type Identity struct {
	User        string // the display name
	Incarnation Incarnation
	Scope       Scope
	Room, Label string    // as in Token, if the login used one
	Urgent      bool      // as in Token: it is a webhook that was made to page
	Expires     time.Time // when the token expires; zero: never
	// Protected is the log position at which the user first got a password. Later messages in
	// this name cannot have been sent by an impostor. It is 0 if the user has no password.
	Protected MessageID
	// Ticket is a short-lived token for later logins, which saves the slow password hash. Every
	// node accepts it for an hour, or until the login ends or a node is removed. It is "" after a login
	// with a token or a ticket. After a stale login (see [WithStale]), it only reads.
	Ticket Secret
}

// Login checks credentials. It returns a [Service] that acts for their user. A client
// without a login gets another Service, which refuses with [CodeUnauthenticated] what
// only a user may do.
//
// The error is [CodeUnauthenticated] or a retryable one. It does not tell whether the
// user, the password or the token is wrong.
//
// A login ends when the password changes, the token expires or is revoked, or the user is
// disabled or deleted, and with a [Lockout]. From then on, the Service
// refuses everything with CodeUnauthenticated.
type Login func(ctx context.Context, c Credentials) (Service, Identity, error)

// Refusals of requests for which the client's login is missing, insufficient or no longer valid.
var (
	NeedsLogin = Result{Code: CodeUnauthenticated, Reason: ReasonLoginRequired,
		Detail: "this needs a login: the user has a password or is disabled, or the cluster requires logins"}
	NeedsOwner = Result{Code: CodePermissionDenied, Reason: ReasonOtherUser,
		Detail: "only the user, or root on a node, may do this"}
	NeedsAdmin = Result{Code: CodePermissionDenied, Reason: ReasonAdminRequired,
		Detail: "only an administrator may do this"}
	NeedsRoot = Result{Code: CodePermissionDenied, Reason: ReasonRootRequired,
		Detail: "only root on a node may do this, with 'parley admin'"}
	LoginEnded = Result{Code: CodeUnauthenticated, Reason: ReasonLoginExpired,
		Detail: "the login has ended, because the password has changed, the token was revoked or has expired, or the user was deleted or disabled: log in again"}
	TicketRevoked = Result{Code: CodeUnauthenticated, Reason: ReasonTicketRevoked,
		Detail: "all logins by ticket have ended, because a node was removed from the cluster: log in again"}
)

// Actor is who makes a request: a user, or root. The [Service] of a
// login sets it and ignores what the client sent. Nodes trust each other's actors.
type Actor struct {
	User        string // the display name
	Incarnation Incarnation
	// Credential identifies the password or token that was used to log in, so that the cluster can
	// tell when it is no longer valid. It is [Account.Changed], [Account.SSOCredential] or the [TokenID].
	Credential uint64
	// ByToken says that Credential is a [TokenID]. Clients choose those, so one can equal any other credential.
	ByToken bool
	// TicketKey is the [TicketKeyID] of the key that has signed the login's ticket, or 0 if it used none.
	// The login ends with that key, with which the thief of a node can forge tickets.
	TicketKey uint64
	// Root stands for whoever can open the admin socket of a node, and for the cluster itself. It is no user.
	Root bool
}

// TicketKeyID identifies a key that signs tickets, without revealing it. It is never 0.
func TicketKeyID(key string) uint64 {
	return uint64(Hash(sha256.Sum256([]byte("key ID\x00"+key))).ID()) | 1
}

// AuthMode says what a client may do without a login.
type AuthMode uint8

// RegistrationMode says who may create users.
type RegistrationMode uint8

// The modes. The numbers are part of the protocols.
const (
	// AuthOpen: a client may act as any user that has no password.
	AuthOpen AuthMode = 0
	// AuthRequired: every new user needs a password. Without a login, a client can only
	// create a user and read the policy.
	AuthRequired AuthMode = 1

	// RegistrationOpen: every client may create users.
	RegistrationOpen RegistrationMode = 0
	// RegistrationInvite: creating a user needs an invitation code. Root needs none.
	RegistrationInvite RegistrationMode = 1
)

// Policy says what users and clients may do in this cluster.
type Policy struct {
	Auth         AuthMode
	Registration RegistrationMode
	Tokens       uint32 // maximum number of tokens for each user; 0: 32
	Invites      uint32 // maximum number of invitations with uses left; 0: 10,000

	PushHosts PushHosts // where notifications may go; "" turns them off
	PushText  PushText  // how much of a text they show

	// Quotas for files, in bytes. [NoFiles] forbids uploads.
	FileSize     int64 // size of one file; 0: 25 MB
	FilesPerUser int64 // total of the files in one user's messages; 0: 1 GB
	Files        int64 // total of all files; 0: 20 GiB

	// StaleAge is the maximum age of the data that a node without a majority serves; see [WithStale].
	// 0: [DefaultStaleAge]. [NoStaleReads] turns that off.
	StaleAge time.Duration `cbor:",omitzero"`
}

// WithDefaults returns the policy with the default for every limit that is 0.
func (p Policy) WithDefaults() Policy {
	if p.Tokens == 0 {
		p.Tokens = 32
	}
	if p.Invites == 0 {
		p.Invites = 10_000
	}
	p.FileSize = cmp.Or(p.FileSize, 25e6)
	p.FilesPerUser = cmp.Or(p.FilesPerUser, 1e9)
	p.Files = cmp.Or(p.Files, 20<<30)
	p.StaleAge = cmp.Or(p.StaleAge, DefaultStaleAge)
	return p
}

// String returns "open" or "required".
func (m AuthMode) String() string { return nameOf(m, "open", "required") }

// String returns "open" or "invite".
func (m RegistrationMode) String() string { return nameOf(m, "open", "invite") }

// Scope limits what a login with a token may do.
type Scope uint8

// The scopes. The numbers are part of the protocols. Every scope also allows sessions
// and the queries [Status] and [GetPolicy].
const (
	ScopeFull Scope = 0 // everything except creating tokens, which needs a login with a password
	ScopeSend Scope = 1 // send messages
	ScopeRead Scope = 2 // read and acknowledge the user's messages, list users
)

// String returns "full", "send-only" or "read-only".
func (s Scope) String() string { return nameOf(s, "full", "send-only", "read-only") }

// ParseScope is the inverse of [Scope.String].
func ParseScope(name string) (Scope, error) {
	for s := ScopeFull; s <= ScopeRead; s++ {
		if s.String() == name {
			return s, nil
		}
	}
	return 0, Errorf(CodeBadRequest, "unknown scope %q: use full, send-only or read-only", name)
}

func nameOf[T ~uint8](v T, names ...string) string {
	if int(v) < len(names) {
		return names[v]
	}
	return fmt.Sprintf("unknown (%d)", uint8(v))
}

// Hash is the SHA-256 of the random secret in a token, an invitation code or a reset link. The
// cluster stores the hash only.
type Hash [sha256.Size]byte

// ID returns the public identifier of the token or invitation: the first 8 bytes of the hash.
func (h Hash) ID() TokenID { return TokenID(binary.BigEndian.Uint64(h[:])) }

// TokenID identifies a token or an invitation. It is not secret.
type TokenID uint64

// String returns 16 hexadecimal digits.
func (id TokenID) String() string { return fmt.Sprintf("%016x", uint64(id)) }

// ParseTokenID is the inverse of [TokenID.String]. It refuses the ID 0, with which [RevokeToken] would
// revoke all tokens instead of one.
func ParseTokenID(s string) (TokenID, error) {
	var id uint64
	if n, err := fmt.Sscanf(s, "%016x", &id); n != 1 || err != nil || TokenID(id).String() != s {
		return 0, Errorf(CodeBadRequest, "%q is not the ID of a token or an invitation: it needs 16 hexadecimal digits", s)
	}
	if id == 0 {
		return 0, Errorf(CodeBadRequest, "%q is not the ID of a token or an invitation: list them to see their IDs", s)
	}
	return TokenID(id), nil
}

// Token describes an access token. Only its holder knows the secret text; see [NewToken].
type Token struct {
	Hash    Hash // in a Result, truncated to the bytes that form the ID
	Scope   Scope
	Room    string    `cbor:",omitzero"` // restricts the token to this room; "": no restriction
	Label   string    `cbor:",omitzero"` // tells people what the token is for; UTF-8, at most 64 bytes
	Expires time.Time `cbor:",omitzero"` // in the cluster's time; zero: never
	Creator string    `cbor:",omitzero"` // the user who created it; set only in the list of a room's webhooks
	// Urgent allows a webhook to send urgent messages. Its creator must be allowed to send them in
	// the room. Other tokens cannot have it.
	Urgent bool `cbor:",omitzero"`
}

// IsWebhook reports whether the token is a webhook: one that can only send, and only to one room.
// A webhook belongs to its room and posts under the room's name. It stays valid when its creator
// leaves, is disabled or is deleted, but is revoked when the creator is kicked or banned.
func (t *Token) IsWebhook() bool { return t.Scope == ScopeSend && t.Room != "" }

// Issue generates a new secret for a token of the given user. It sets t.Hash and returns the
// token's text. See [NewToken].
func (t *Token) Issue(user string) (text Secret) {
	if t.IsWebhook() {
		user = t.Room
	}
	text, t.Hash = NewToken(user)
	return text
}

// Invite describes an invitation. Its code is not stored; see [NewInvite].
type Invite struct {
	ID            TokenID
	Uses          uint32    // number of users that can still be created with it
	Expires       time.Time `cbor:",omitzero"` // in the cluster's time; zero: never
	Creator       string    `cbor:",omitzero"` // the administrator who has made it; "" for root
	Administrator bool      `cbor:",omitzero"` // as in AddInvite
}

// Account is what a node knows about the credentials of a user. No client sees it.
type Account struct {
	Key         string // the case-folded name, "" if the user does not exist
	Name        string // the display name
	Incarnation Incarnation
	Verifier    string    // salted hash of the password, "" or [NoPassword] if the user has none
	Changed     uint64    // changes with every new password and every Lockout; 0 if the user has none
	LockedOut   uint64    // the log index of the latest Lockout, or 0
	Protected   MessageID // as in Identity
	Disabled    bool      // by an administrator, with SetDisabled
	Tokens      []Token   // with complete hashes

	DisabledByRoot bool // only root can enable the user again

	Administrator bool  // see SetAdministrator
	Reset         Reset // the link that sets a new password; zero if there is none

	SSOLinked  bool   // the user is linked to a person at the current issuer
	SSOSubject string // that person's "sub"
	SSOAddress string // the address by which the identity provider knows the user, also if it is only reserved
	// SSOCredential identifies the user's SSO logins, and changes when they end. It is 0 if
	// single sign-on is off, or the user is not linked.
	SSOCredential uint64
}

// HasPassword reports whether some password opens the account.
func (a *Account) HasPassword() bool { return a.Verifier != "" && a.Verifier != NoPassword }

// SetPassword changes a password. Logins with the old password end. Tokens stay
// valid, unless LockOut is set.
//
// Root may leave Current empty. So may any client if the user has no
// password yet and the policy is [AuthOpen], and a login with a [SSOTicket] if its user has none.
//
// Result: [CodeOK], [CodeUnauthenticated] if Current is wrong, [CodeBadPassword],
// [CodePermissionDenied], [CodeNoSuchUser].
type SetPassword struct {
	User         string
	Current, New Secret
	// LockOut makes it a [Lockout], which the result describes. That needs root. It also ends the user's webhooks,
	// and an SSO identity that was linked with a password.
	LockOut bool `cbor:",omitzero"`
}

// AddToken registers a token from [Token.Issue]. It needs a login with a password or a [SSOTicket], or
// root. For a webhook, a login with a token of [ScopeFull] is enough, too. The creator of
// a webhook must be allowed to post in its room.
//
// Result: [CodeOK], [CodeTooManyTokens], [CodePermissionDenied],
// [CodeUnauthenticated], [CodeNoSuchUser], [CodePasswordNeeded] if the user has no password.
type AddToken struct {
	User  string
	Token Token
}

// RevokeToken revokes one token of a user, and removes the devices that it has added. If a login revokes
// its own token, only browsers are removed.
//
// Without ID and Room, it is a [Lockout], which the result describes. That also ends the user's webhooks.
// The password and the SSO identity remain.
//
// Result: [CodeOK], [CodeNoSuchToken], [CodePermissionDenied],
// [CodeUnauthenticated], [CodeNoSuchUser].
type RevokeToken struct {
	User string // root may leave it empty with a Room, and then acts as a moderator
	ID   TokenID
	Room string // only webhooks of this room; a moderator may also revoke those of other users
}

// AdoptWebhook makes a moderator the creator of a webhook of the room. The webhook keeps its URL, its alerts
// and its expiry, but now has the moderator's rights and counts as one of the moderator's tokens. It needs a
// login. Whoever knows the URL can still use it, and the result warns of that. See ADR 137.
//
// Result: [CodeOK] with Warning, [CodeNoSuchToken] also if it has expired, [CodeTooManyTokens],
// [CodePermissionDenied] also if there is no such room.
type AdoptWebhook struct {
	Room string
	ID   TokenID
}

// SetDisabled disables a user, or enables it again. It needs an administrator or root. Only root
// can disable or enable an administrator, and enable a user whom root has disabled.
//
// Nobody can log in or act as a disabled user, even one without a password, and existing logins
// end. Only the user's webhooks stay valid; see [Token.IsWebhook]. The user keeps its messages,
// its rooms and its other tokens, which work again once it is enabled. Reset links for the user
// end, and so do the links that the user has made.
//
// Result: [CodeOK], [CodePermissionDenied], [CodeNoSuchUser].
type SetDisabled struct {
	User     string
	Disabled bool
}

// SetPolicy changes the settings of the cluster's policy that Change gives, in one step, and leaves the
// others as they are. It needs root.
//
// Result: [CodeOK], [CodePermissionDenied], [CodeBadRequest].
type SetPolicy struct{ Change PolicyChange }

// AddInvite registers an invitation from [NewInvite]. It needs an administrator or root.
//
// An administrator can have 100 invitations at a time. Each has at most 1,000 uses, expires within
// [MaxInviteLifetime], and ends when its creator is disabled or loses the role.
//
// Result: [CodeOK] with Expires, [CodeTooManyInvites], [CodePermissionDenied], [CodeBadRequest].
type AddInvite struct {
	Hash     Hash
	Uses     uint32        // how many users it can create; 0 means 1
	Lifetime time.Duration // in the cluster's time; 0: it never expires
	// Administrator makes its user an administrator, and an owner of the [Lobby]. That needs root. Such an
	// invitation has one use, and replaces the previous one.
	Administrator bool
	// Node names the node that serves the client, and is set by it. The link ends when that node is removed.
	Node string `cbor:",omitzero"`
}

// RevokeInvite revokes an invitation. It needs an administrator or root, and root for an invitation
// that makes an administrator.
//
// Result: [CodeOK], [CodeNoSuchToken], [CodePermissionDenied].
type RevokeInvite struct{ ID TokenID }

// StoreUser is the replicated form of [CreateUser]. Passwords and invitation codes are
// hashed before they leave the node that serves the client.
//
// Result: as for CreateUser.
type StoreUser struct {
	Name     string
	Verifier string `log:"secret"` // as in [Account]; "" for a user without a password
	Invite   Hash   // zero: none
}

// StorePassword is the replicated form of [SetPassword].
//
// Result: as for SetPassword.
type StorePassword struct {
	User     string
	Verifier string `log:"secret"`
	// Was is the [Account.Changed] at which the current password was checked. If the
	// password has changed since, the command is refused with [CodeUnauthenticated].
	Was     uint64
	Rehash  bool // same password, hashed with other parameters: logins stay valid
	LockOut bool `cbor:",omitzero"` // as in SetPassword; Was is then ignored
}

// Refuse takes the place of a command that the node has refused before replication, for example
// because of a wrong password. It uses up the command's sequence number, so that the session has
// no gap. If an earlier attempt with that number took effect, that attempt's answer is returned.
//
// Result: Code and Reason.
type Refuse struct {
	Code   Code
	Reason Reason
}

// GetPolicy asks for the policy of the cluster.
//
// Result: [CodeOK] with Policy, MaxBody and SSOLogin.
type GetPolicy struct{}

// Tokens asks for the tokens of a user.
//
// Result: [CodeOK] with Tokens, [CodePermissionDenied], [CodeUnauthenticated],
// [CodeNoSuchUser].
type Tokens struct {
	User string
	Room string // if set, list all webhooks of this room instead; the user must be a member
}

// Invites asks for the invitations that can still be used, in the order of their IDs. It
// needs an administrator or root.
//
// Result: [CodeOK] with Invites and More, [CodePermissionDenied].
type Invites struct{ After TokenID }

func (SetPassword) command()   {}
func (AddToken) command()      {}
func (RevokeToken) command()   {}
func (AdoptWebhook) command()  {}
func (SetDisabled) command()   {}
func (SetPolicy) command()     {}
func (AddInvite) command()     {}
func (RevokeInvite) command()  {}
func (StoreUser) command()     {}
func (StorePassword) command() {}
func (Refuse) command()        {}

// Key returns the user as given, not case-folded.
func (c SetPassword) Key() string { return c.User }

// Key returns the user as given, not case-folded.
func (c AddToken) Key() string { return c.User }

// Key returns the user as given, not case-folded.
func (c RevokeToken) Key() string { return c.User }

// Key returns the room as given, not case-folded.
func (c AdoptWebhook) Key() string { return c.Room }

// Key returns the user as given, not case-folded.
func (c SetDisabled) Key() string { return c.User }

// Key returns "", because the policy belongs to no user.
func (SetPolicy) Key() string { return "" }

// Key returns the ID of the invitation.
func (c AddInvite) Key() string { return c.Hash.ID().String() }

// Key returns the ID of the invitation.
func (c RevokeInvite) Key() string { return c.ID.String() }

// Key returns the name as given, not case-folded.
func (c StoreUser) Key() string { return c.Name }

// Key returns the user as given, not case-folded.
func (c StorePassword) Key() string { return c.User }

// Key returns "", because the command changes nothing.
func (Refuse) Key() string { return "" }

func (GetPolicy) query() {}
func (Tokens) query()    {}
func (Invites) query()   {}

// PublicTokens returns a copy of the tokens, with each hash truncated to the bytes of its ID.
func (a *Account) PublicTokens() []Token {
	tokens := slices.Clone(a.Tokens)
	for i := range tokens {
		clear(tokens[i].Hash[8:])
	}
	return tokens
}
