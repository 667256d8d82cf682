package adminapi

import (
	"github.com/parley-chat/parley/api/parley"
)

var (
	// GetSSO returns the settings for single sign-on (SSO).
	GetSSO = newAction[None, SSO]("sso")

	// SetSSO checks that the identity provider answers, and turns SSO on.
	SetSSO = newAction[SSOProvider, SSO]("sso-set")

	// TurnOffSSO turns SSO off. Passwords, tokens and SSO identities stay.
	TurnOffSSO = newAction[None, SSO]("sso-off")

	// SyncStaff disables the SSO users who are not in a list of staff.
	SyncStaff = newAction[SyncRequest, Sync]("sso-sync")

	// LinkUser reserves a user for an email address, or changes the address of the user's SSO identity.
	LinkUser = newAction[LinkRequest, SSOIdentity]("user-link")

	// UnlinkUser removes a user's SSO identity.
	UnlinkUser = newAction[UserName, UserName]("user-unlink")
)

// SSOProvider is the request of [SetSSO]; see [parley.SSOProvider].
type SSOProvider struct {
	ProviderName string `json:"provider_name"` // "" means the issuer's host
	Issuer       string `json:"issuer"`
	ClientID     string `json:"client_id"`
	ClientSecret string `json:"client_secret" log:"secret"`
	Group        string `json:"group"`

	Claims                []string `json:"claims"` // each as NAME=VALUE
	TrustEmail            bool     `json:"trust_email"`
	TrustEmailForReserved bool     `json:"trust_email_for_reserved"`
}

// SyncRequest is the request of [SyncStaff].
type SyncRequest struct {
	Staff []string `json:"staff"` // the email address or the "sub" of everyone who may stay
	Yes   bool     `json:"yes"`   // confirms a list that disables many users, or the last administrator
}

// LinkRequest is the request of [LinkUser].
type LinkRequest struct {
	User    string `json:"user"`
	Address string `json:"address"` // an email address
}

// SSO is the result of [GetSSO], [SetSSO] and [TurnOffSSO].
// While single sign-on is off, it describes the last provider, if there was one.
type SSO struct {
	On           bool               `json:"on"`
	Name         string             `json:"name,omitempty"`
	Issuer       string             `json:"issuer,omitempty"`
	ClientID     string             `json:"client_id,omitempty"`
	HasSecret    bool               `json:"has_secret,omitempty"`
	Group        string             `json:"group,omitempty"`
	RedirectURIs []string           `json:"redirect_uris"`
	Sync         *parley.SyncStatus `json:"sync,omitempty"`

	Claims                []string `json:"claims,omitempty"` // each as NAME=VALUE
	TrustEmail            bool     `json:"trust_email,omitempty"`
	TrustEmailForReserved bool     `json:"trust_email_for_reserved,omitempty"`
}

// SSOIdentity is the result of [LinkUser].
type SSOIdentity struct {
	User    string `json:"user"`
	Address string `json:"address"`
	Linked  bool   `json:"linked"` // the user has a person already; otherwise it is reserved for the address
}

// Sync is the result of [SyncStaff].
type Sync struct {
	Staying  int      `json:"staying"`  // the number of enabled linked users who are in the list
	Disabled []Leaver `json:"disabled"` // by this action
	// Shared are the addresses in the list that several enabled users have. One of them may have left.
	Shared []string `json:"shared_addresses,omitempty"`
	// StillDisabled are the users in the list who were disabled before. A list enables nobody.
	StillDisabled []string `json:"still_disabled,omitempty"`
	// Unknown are the entries that are neither an address nor the sub of a linked user, if somebody was disabled.
	// Each is the sub of a person who has never logged in, or a word from a script that has failed.
	Unknown []string `json:"unknown_subs,omitempty"`
}

// Leaver is a user whom [SyncStaff] has disabled.
type Leaver struct {
	User     string  `json:"user"`
	Address  string  `json:"address"`  // "" if the provider has verified none
	Webhooks []Token `json:"webhooks"` // they are still valid
}
