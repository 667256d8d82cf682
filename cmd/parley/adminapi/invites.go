package adminapi

import "time"

var (
	// AddInvite creates an invitation.
	AddInvite = newAction[InviteRequest, Invite]("invite-add")

	// ListInvites returns the invitations that can still be used.
	ListInvites = newAction[None, Invites]("invite-list")

	// RevokeInvite revokes an invitation.
	RevokeInvite = newAction[InviteID, Revoked]("invite-revoke")

	// AddReset creates a link with which a user sets a new password.
	AddReset = newAction[ResetRequest, Reset]("reset-add")
)

// InviteRequest is the request of [AddInvite].
type InviteRequest struct {
	Expires string `json:"expires"` // a lifetime such as "12h"; "" means 7 days, and "0" unlimited
	Admin   bool   `json:"admin"`   // the new user becomes an administrator
	Uses    uint32 `json:"uses"`    // how many users the invitation can create
}

// InviteID is the request of [RevokeInvite].
type InviteID struct {
	ID string `json:"id"`
}

// Invites is the result of [ListInvites].
type Invites struct {
	Invites []Invite `json:"invites"`
}

// ResetRequest is the request of [AddReset].
type ResetRequest struct {
	User    string `json:"user"`
	Expires string `json:"expires"` // a lifetime such as "12h"; "" means a day
}

// Invite is an invitation in the result of an action.
type Invite struct {
	ID      string    `json:"id"`
	Uses    uint32    `json:"uses"`
	Expires time.Time `json:"expires,omitzero"`  // in the cluster's time; zero: never
	Admin   bool      `json:"admin,omitempty"`   // its user becomes an administrator
	Creator string    `json:"creator,omitempty"` // the administrator who has made it; "" for root

	// Only the result of [AddInvite] has these.
	Code string `json:"code,omitempty"`
	Link string `json:"link,omitempty"` // opens the web client with the code
}

// Reset is the result of [AddReset].
type Reset struct {
	User    string    `json:"user"`
	Expires time.Time `json:"expires"` // in the cluster's time
	Link    string    `json:"link"`    // opens the web client, which asks for the new password

	Webhooks []Token `json:"webhooks,omitempty"` // those of the user, which the link keeps
}
