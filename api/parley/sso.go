package parley

import (
	"strings"
	"time"
	"unicode"
	"unicode/utf8"
)

// With single sign-on, an OpenID Connect provider lets people in. Nothing else depends on the provider: a
// person who is in has a password and tokens like any other user. See docs/sso.md and ADR 128.

// NoPassword is the [Account].Verifier of a user who has no password and is protected nevertheless, such
// as one who has only used single sign-on. As in /etc/shadow, it matches nothing.
const NoPassword = "!"

// SSOProvider describes an OpenID Connect provider, and the cluster as its client. Each text has at
// most [MaxProviderText] bytes of UTF-8 without control characters.
type SSOProvider struct {
	Name         string // for people: "Log in with Name"; not empty
	Issuer       string // the provider's URL, exactly as in its ID tokens; not empty
	ClientID     string // not empty
	ClientSecret Secret `log:"secret"` // "" for a public client
	Group        string // only people with it in their claim "groups" get in; "": everybody

	// Claims lets in only people who have, for each name in it, one of the values given for that name. It has
	// at most [MaxSSOClaims] elements.
	Claims []SSOClaim `cbor:",omitempty"`
	// TrustEmail accepts an email address that comes without the claim "email_verified"; see [SSOPerson].Unverified.
	TrustEmail bool `cbor:",omitzero"`
	// TrustEmailForReserved lets such an address also claim a user that is reserved for it; see [SetSSOAddress].
	TrustEmailForReserved bool `cbor:",omitzero"`
}

// SSOClaim requires a claim of the ID token or the UserInfo endpoint to be Value, or to be a list that has it.
// Booleans and numbers are compared as JSON spells them. Neither text is empty.
type SSOClaim struct{ Name, Value string }

// MaxSSOClaims limits [SSOProvider].Claims.
const MaxSSOClaims = 16

// The limits of the texts in single sign-on, in bytes.
const (
	MaxProviderText = 512
	MaxSubject      = 255 // OpenID Connect Core 1.0, section 2
	MaxAddress      = 254 // RFC 5321, section 4.5.3.1.3
)

// SSOSettings is what a node knows about single sign-on. No client sees it, because it has the secret.
type SSOSettings struct {
	Provider SSOProvider // while single sign-on is off, the last one without its secret
	// Setup is the log position of the [SetSSO] that is in force, or 0 while single sign-on is off.
	// Proofs and tickets name it, so they end with it.
	Setup  uint64
	Synced time.Time // of the last [RecordSync]; zero if there was none
}

// On reports whether people can log in at the provider.
func (s SSOSettings) On() bool { return s.Setup != 0 }

// SSOPerson is somebody for whom the provider has vouched.
type SSOPerson struct {
	Setup   uint64 // as in SSOSettings; it selects the issuer
	Index   uint64 // the log index when the proof was made; a later Lockout of the person's user ends it
	Subject string // the claim "sub", which alone identifies the person at that issuer
	Address string // the email address, from [FoldAddress]; "" if there is none that counts
	// Unverified means that Address counts only because of [SSOProvider].TrustEmail.
	Unverified bool `cbor:",omitzero"`
}

// FoldAddress returns the form in which email addresses are compared, and reports whether text is one.
// Only ASCII letters are folded: by the rules of Unicode, the Kelvin sign would stand in for a k.
func FoldAddress(text string) (address string, ok bool) {
	local, domain, _ := strings.Cut(text, "@")
	isForbidden := func(r rune) bool {
		return !unicode.IsGraphic(r) || unicode.IsSpace(r) || strings.ContainsRune(`@,;"<>`, r)
	}
	if local == "" || domain == "" || len(text) > MaxAddress || !utf8.ValidString(text) ||
		strings.ContainsFunc(local+domain, isForbidden) {
		return "", false
	}
	return strings.Map(func(r rune) rune {
		if r < utf8.RuneSelf {
			return unicode.ToLower(r)
		}
		return r
	}, text), true
}

// SSOAttempt is one attempt to log in at the provider. No node remembers it, so any node can finish it.
type SSOAttempt struct {
	URL      string // of the provider's login page, where the browser goes
	State    string // the provider sends it back with the code
	Verifier Secret // for PKCE (RFC 7636); the client keeps it until it is back
	// RedirectURIs are all URLs of the web client. They tell a client without a login where it can finish.
	RedirectURIs []string
}

// SSOCallback is what a client has when the provider has sent it back.
type SSOCallback struct {
	RedirectURI string // as at the start of the attempt
	Verifier    Secret // from the SSOAttempt
	State       string // from the provider
	Code        Secret // from the provider
}

// SSOProof is a node's word that the provider has vouched for a person.
type SSOProof struct {
	Text          Secret // every node accepts it for 10 minutes
	Address       string // as in SSOPerson
	User          string // the display name of the person's user; "" if there is none yet
	SuggestedName string // for a new user; valid or "", but perhaps taken
}

// SSOTicket is the outcome of an SSO login.
type SSOTicket struct {
	User string // the display name
	// Ticket is a login for 10 minutes. Unlike other tickets, it can create tokens and set a first password.
	Ticket      Secret
	HasPassword bool
}

// SyncStatus says when root has last given the cluster a list of staff.
type SyncStatus struct {
	Time       time.Time `json:"time,omitzero"`        // in the cluster's time; zero: never
	AgeSeconds int64     `json:"age_seconds,omitzero"` // how long ago that is
}

// SetSSO turns single sign-on on, or off if Provider is zero. It needs root. The proofs and
// tickets of earlier SSO logins end. SSO identities, passwords and tokens stay.
//
// While single sign-on is on, the policy must be [AuthRequired] and [RegistrationInvite]. Otherwise
// anybody could take a colleague's name first, or come back after leaving the company.
//
// Result: [CodeOK], [CodePermissionDenied], [CodeBadRequest].
type SetSSO struct{ Provider SSOProvider }

// Vouch records that the provider has vouched for a person, and stores the person's address. The person's user
// is the linked one, or else the one that root has reserved for that address, or else a new one.
// A name or an address never selects a user by being equal.
//
// Result: [CodeOK], [CodeUnauthenticated] if the user is disabled, [CodePermissionDenied], and the
// refusals of [CreateUser].
type Vouch struct {
	Person  SSOPerson
	NewUser string // the name for a new user; "" to create none
}

// LinkSSOIdentity lets a person log in as an existing user from now on. It needs that user's login with
// the password, so that a stolen token cannot be turned into lasting access.
//
// Result: [CodeOK], [CodeUnauthenticated], [CodePermissionDenied].
type LinkSSOIdentity struct {
	User  string
	Proof Secret // the text of a [SSOProof]
}

// StoreSSOIdentity is the replicated form of [LinkSSOIdentity].
//
// Result: as for LinkSSOIdentity.
type StoreSSOIdentity struct {
	User   string
	Person SSOPerson
}

// SetSSOAddress sets the address by which the identity provider knows a user. It needs root. If the user is not
// linked to a person at the current issuer, the first person without a user who logs in with that verified
// address gets this one.
//
// Result: [CodeOK], [CodeNoSuchUser], [CodePermissionDenied], [CodeBadRequest].
type SetSSOAddress struct{ User, Address string }

// UnlinkSSOIdentity deletes a user's SSO identity and address. It needs root.
//
// Result: [CodeOK], [CodeNoSuchUser], [CodePermissionDenied], [CodeBadRequest] if the user has none.
type UnlinkSSOIdentity struct{ User string }

// RecordSync records that the linked users have just been compared with the list of all who work at the
// company. It needs root.
//
// Result: [CodeOK], [CodePermissionDenied].
type RecordSync struct{}

// RevokeSince locks out an intruder who has controlled a node, an administrator's account or the provider. It needs
// root. In one step, it turns single sign-on off, and ends all passwords, tokens, webhooks, devices, SSO identities,
// invitations and reset links that were made since a time, and the older links of administrators.
//
// It includes users without an SSO identity, because an intruder can reach them through an administrator.
//
// Result: [CodeOK], [CodePermissionDenied].
type RevokeSince struct {
	Since time.Time // in the cluster's time
}

// Refusals of single sign-on.
var (
	SSOOff = Result{Code: CodePermissionDenied, Reason: ReasonSSOOff,
		Detail: "single sign-on is turned off: log in with your Parley password"}
	BadSSOProof = Result{Code: CodePermissionDenied, Reason: ReasonBadSSOProof,
		Detail: "this SSO login has expired: begin it again"}
	UserDisabled = Result{Code: CodeUnauthenticated, Reason: ReasonUserDisabled,
		Detail: "an administrator has disabled this user"}
)

func (SetSSO) command()            {}
func (Vouch) command()             {}
func (LinkSSOIdentity) command()   {}
func (StoreSSOIdentity) command()  {}
func (SetSSOAddress) command()     {}
func (UnlinkSSOIdentity) command() {}
func (RecordSync) command()        {}
func (RevokeSince) command()       {}

// Key returns "", because the provider belongs to no user.
func (SetSSO) Key() string { return "" }

// Key returns the name for a new user as given, not case-folded.
func (c Vouch) Key() string { return c.NewUser }

// Key returns the user as given, not case-folded.
func (c LinkSSOIdentity) Key() string { return c.User }

// Key returns the user as given, not case-folded.
func (c StoreSSOIdentity) Key() string { return c.User }

// Key returns the user as given, not case-folded.
func (c SetSSOAddress) Key() string { return c.User }

// Key returns the user as given, not case-folded.
func (c UnlinkSSOIdentity) Key() string { return c.User }

// Key returns "", because the command concerns all users.
func (RecordSync) Key() string { return "" }

// Key returns "", because the command concerns all users.
func (RevokeSince) Key() string { return "" }
