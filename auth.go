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

// Secret is a text that must not be shown: a password, a token or an invitation code.
// It prints as "[secret]" with every verb, in logs and in JSON.
type Secret string

const redacted = "[secret]"

// Format implements [fmt.Formatter].
func (s Secret) Format(f fmt.State, _ rune) {
	if s != "" {
		f.Write([]byte(redacted)) //nolint:errcheck // as fmt does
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
	// Address is the client's address, set by the gateway. Failed logins from an address
	// delay the next ones. It has no port.
	Address string
}

// Identity says who has logged in.
type Identity struct {
	User        string // the name as created
	Incarnation Incarnation
	Scope       Scope
	Room, Label string    // of the token
	Expires     time.Time // when the token expires; zero: never
	// Protected is when the name got its first password. Nobody else can have sent later messages in
	// this name. 0: the user has no password.
	Protected MessageID
	// Ticket is a token that is valid for an hour, or until the password changes. Every node
	// accepts it at once, while a password takes time to check. It is "" after a login with
	// a token or a ticket.
	Ticket Secret
}

// Login checks credentials. It returns a [Service] that acts for their user. A client
// without a login gets another Service, which refuses with [CodeUnauthenticated] what
// only a user may do.
//
// The error is [CodeUnauthenticated] or a retryable one. It does not tell whether the
// user, the password or the token is wrong.
//
// A login can end: the password changes, the token expires or is revoked, or the user
// is disabled or deleted. Then the returned Service refuses everything with CodeUnauthenticated.
type Login func(ctx context.Context, c Credentials) (Service, Identity, error)

// Refusals of requests that need another login.
var (
	NeedsLogin = Result{Code: CodeUnauthenticated, Detail: "this needs a login: the user has a password or is disabled, or the cluster requires logins"}
	NeedsOwner = Result{Code: CodePermissionDenied, Detail: "only the user or an administrator may do this"}
	NeedsAdmin = Result{Code: CodePermissionDenied, Detail: "only an administrator may do this"}
	LoginEnded = Result{Code: CodeUnauthenticated, Detail: "the login has ended, because the password has changed, the token was revoked or has expired, or the user was deleted or disabled: log in again"}
)

// Actor is the user or the administrator that makes a request. The [Service] of a
// login sets it and ignores what the client sent. Nodes trust each other's actors.
type Actor struct {
	User        string // the name as created
	Incarnation Incarnation
	// Credential is the password or the token of the login: [Account.Changed], or the
	// number of the [TokenID].
	Credential uint64
	Admin      bool // an administrator, who is not a user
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
	// RegistrationInvite: creating a user needs an invitation code. Administrators need
	// none.
	RegistrationInvite RegistrationMode = 1
)

// Policy says what users and clients may do in this cluster.
type Policy struct {
	Auth         AuthMode
	Registration RegistrationMode
	Tokens       uint32 // maximum number of tokens for each user; 0: 32
	Invites      uint32 // maximum number of invitations with uses left; 0: 10,000

	PushHosts PushHosts // "": the cluster sends no alerts
	PushText  bool      // alerts have the beginning of the text, not only who wrote and where

	// Maximum bytes, or [NoFiles].
	FileSize     int64 // of a file; 0: 25 MB
	FilesPerUser int64 // of the files in a user's messages; 0: 1 GB
	Files        int64 // of all files; 0: 20 GiB
}

// WithDefaults returns the policy with the default for every limit that is 0.
func (p Policy) WithDefaults() Policy {
	if p.Tokens == 0 {
		p.Tokens = 32
	}
	if p.Invites == 0 {
		p.Invites = 10_000
	}
	p.FileSize, p.FilesPerUser, p.Files = cmp.Or(p.FileSize, 25e6), cmp.Or(p.FilesPerUser, 1e9), cmp.Or(p.Files, 20<<30)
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
	ScopeFull Scope = 0 // everything but new tokens, which need a login with a password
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

// Hash is the SHA-256 of the random secret in a token or an invitation code. The
// cluster stores the hash only.
type Hash [sha256.Size]byte

// ID returns the public name of the token or invitation.
func (h Hash) ID() TokenID { return TokenID(binary.BigEndian.Uint64(h[:])) }

// TokenID is the public name of a token or invitation.
type TokenID uint64

// String returns 16 hexadecimal digits.
func (id TokenID) String() string { return fmt.Sprintf("%016x", uint64(id)) }

// ParseTokenID is the inverse of [TokenID.String].
func ParseTokenID(s string) (TokenID, error) {
	var id uint64
	if n, err := fmt.Sscanf(s, "%016x", &id); n != 1 || err != nil || TokenID(id).String() != s {
		return 0, Errorf(CodeBadRequest, "%q is not the ID of a token or an invitation: it needs 16 hexadecimal digits", s)
	}
	return TokenID(id), nil
}

// Token describes a token. Its text is known to the user only; see [NewToken].
type Token struct {
	Hash    Hash // in a Result, only the part that ID needs
	Scope   Scope
	Room    string    // the only room that it can be used for; "": no such limit
	Label   string    // tells people what the token is for; UTF-8, at most 64 bytes
	Expires time.Time // in the cluster's time; zero: never
	Creator string    // in the list of a room's webhooks: the user who has made it
}

// IsWebhook returns whether the token is one for a webhook: it can only send, and only to one
// room. It belongs to the room, and speaks in the name of the room. It stays valid when its maker leaves,
// or is disabled or deleted. A kick or a ban of the maker ends it.
func (t *Token) IsWebhook() bool { return t.Scope == ScopeSend && t.Room != "" }

// Issue sets the hash of a new token that a user makes, and returns its text. See [NewToken].
func (t *Token) Issue(user string) (text Secret) {
	if t.IsWebhook() {
		user = t.Room
	}
	text, t.Hash = NewToken(user)
	return text
}

// Invite describes an invitation. Its code is not stored; see [NewInvite].
type Invite struct {
	Hash    Hash      // in a Result, only the part that ID needs
	Uses    uint32    // number of users that can still be created with it
	Expires time.Time // in the cluster's time; zero: never
}

// Account is what a node knows about the credentials of a user. No client sees it.
type Account struct {
	Key         string // the case-folded name, "" if the user does not exist
	Name        string // the name as created
	Incarnation Incarnation
	Verifier    string    // salted hash of the password, "" if the user has none
	Changed     uint64    // changes with every new password; 0 if the user has none
	Protected   MessageID // see Identity
	Disabled    bool      // see SetDisabled
	Tokens      []Token   // with complete hashes
}

// SetPassword changes a password. Logins with the old password end. Tokens stay
// valid.
//
// An administrator may leave Current empty. So may every client if the user has no
// password yet and the policy says [AuthOpen].
//
// Result: [CodeOK], [CodeUnauthenticated] if Current is wrong, [CodeBadPassword],
// [CodePermissionDenied], [CodeNoSuchUser].
type SetPassword struct {
	User         string
	Current, New Secret
}

// AddToken adds a token that [Token.Issue] has made. It needs a login with a password, or
// an administrator. The maker of a webhook must be able to speak in its room.
//
// Result: [CodeOK], [CodeTooManyTokens], [CodePermissionDenied],
// [CodeUnauthenticated], [CodeNoSuchUser].
type AddToken struct {
	User  string
	Token Token
}

// RevokeToken revokes one token of a user, or all of them if ID is 0.
//
// Result: [CodeOK], [CodeNoSuchToken], [CodePermissionDenied],
// [CodeUnauthenticated], [CodeNoSuchUser].
type RevokeToken struct {
	User string
	ID   TokenID
	Room string // only webhooks of this room; a moderator revokes those of others, too
}

// SetDisabled disables a user, or enables it again. It needs an administrator.
//
// Nobody can log in or act as a disabled user, also if it has no password. Its logins end.
// Only its tokens for webhooks stay valid; see [Token.IsWebhook]. The user keeps its mail, its
// rooms and its other tokens, which are valid again when it is enabled.
//
// Result: [CodeOK], [CodePermissionDenied], [CodeNoSuchUser].
type SetDisabled struct {
	User     string
	Disabled bool
}

// SetPolicy replaces the policy of the cluster. It needs an administrator.
//
// Result: [CodeOK], [CodePermissionDenied].
type SetPolicy struct{ Policy Policy }

// AddInvite adds an invitation that [NewInvite] has made. It needs an administrator.
//
// Result: [CodeOK], [CodeTooManyInvites], [CodePermissionDenied].
type AddInvite struct{ Invite Invite }

// RevokeInvite revokes an invitation. It needs an administrator.
//
// Result: [CodeOK], [CodeNoSuchToken], [CodePermissionDenied].
type RevokeInvite struct{ ID TokenID }

// StoreUser is the replicated form of [CreateUser]. Passwords and invitation codes are
// hashed before they leave the node that serves the client.
//
// Result: as for CreateUser.
type StoreUser struct {
	Name     string
	Verifier string // as in [Account]; "" for a user without a password
	Invite   Hash   // zero: none
}

// StorePassword is the replicated form of [SetPassword].
//
// Result: as for SetPassword.
type StorePassword struct {
	User     string
	Verifier string
	// Was is the [Account.Changed] at which the current password was checked. If the
	// password has changed since, the command is refused with [CodeUnauthenticated].
	Was    uint64
	Rehash bool // same password, hashed with other parameters: logins stay valid
}

// Refuse is a command of a session that a node refuses without its replicated form, for
// example because a password is wrong. It takes the number of the command. If an earlier
// attempt with that number has had an effect, it gets the answer of that attempt.
//
// Result: Code.
type Refuse struct{ Code Code }

// GetPolicy asks for the policy of the cluster.
//
// Result: [CodeOK] with Policy and MaxBody.
type GetPolicy struct{}

// Tokens asks for the tokens of a user.
//
// Result: [CodeOK] with Tokens, [CodePermissionDenied], [CodeUnauthenticated],
// [CodeNoSuchUser].
type Tokens struct {
	User string
	Room string // in their place, all webhooks of this room, of which the user must be a member
}

// Invites asks for the invitations that have uses left, in the order of their IDs. It
// needs an administrator.
//
// Result: [CodeOK] with Invites and More, [CodePermissionDenied].
type Invites struct{ After TokenID }

func (SetPassword) command()   {}
func (AddToken) command()      {}
func (RevokeToken) command()   {}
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

// Key returns the user as given, not case-folded.
func (c SetDisabled) Key() string { return c.User }

// Key returns "", because the policy belongs to no user.
func (SetPolicy) Key() string { return "" }

// Key returns the ID of the invitation.
func (c AddInvite) Key() string { return c.Invite.Hash.ID().String() }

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

// PublicTokens returns the tokens with only the part of the hash that ID needs.
func (a *Account) PublicTokens() []Token {
	tokens := slices.Clone(a.Tokens)
	for i := range tokens {
		clear(tokens[i].Hash[8:]) // ID needs the rest
	}
	return tokens
}
