package adminapi

import "github.com/parley-chat/parley/api/parley"

var (
	// ListUsers returns one page of the users that match a pattern.
	ListUsers = newAction[UserPattern, Users]("user-list")

	// CountUsers counts the users that match a pattern.
	CountUsers = newAction[UserPattern, Match]("users-count")

	// DeleteUsers deletes the users that match a pattern.
	DeleteUsers = newAction[UserPattern, Match]("users-delete")

	// DeleteUser deletes a user, and returns the user's webhooks, which stay valid.
	DeleteUser = newAction[UserName, Tokens]("user-delete")

	// DisableUser ends and refuses a user's logins, and returns the user's webhooks.
	DisableUser = newAction[DisableRequest, Tokens]("user-disable")

	// EnableUser lets a disabled user log in again.
	EnableUser = newAction[UserName, UserName]("user-enable")

	// EraseMessages erases one batch of the messages that a user has written.
	EraseMessages = newAction[EraseRequest, Erased]("user-erase")

	// SetPassword replaces a user's password, and can lock a thief out of the account.
	SetPassword = newAction[PasswordRequest, NewPassword]("user-password")

	// PromoteUser makes a user an administrator.
	PromoteUser = newAction[UserName, UserName]("user-promote")

	// DemoteUser makes an administrator an ordinary user.
	DemoteUser = newAction[UserName, UserName]("user-demote")

	// ListAdministrators returns the names of all administrators.
	ListAdministrators = newAction[None, Administrators]("administrators")
)

// UserName names the user that an action concerns.
type UserName struct {
	User string `json:"user"`
}

// UserPattern selects users by name.
type UserPattern struct {
	Pattern string `json:"pattern"` // a regular expression
	After   string `json:"after"`   // pagination cursor: resume after this name
}

// DisableRequest is the request of [DisableUser].
type DisableRequest struct {
	User           string `json:"user"`
	RevokeWebhooks bool   `json:"revoke_webhooks"`
}

// EraseRequest is the request of [EraseMessages].
type EraseRequest struct {
	User string           `json:"user"`
	From parley.MessageID `json:"from"` // pagination cursor: resume at this message
}

// PasswordRequest is the request of [SetPassword].
type PasswordRequest struct {
	User         string `json:"user"`
	Password     string `json:"password" log:"secret"`
	RevokeTokens bool   `json:"revoke_tokens"` // makes it a parley.Lockout
}

// NewPassword is the result of [SetPassword]. Without RevokeTokens, it has only the user.
type NewPassword struct {
	User    string          `json:"user"`
	Lockout *parley.Lockout `json:"lockout,omitempty"`

	// These are as found just before the lockout.
	Webhooks   []Token `json:"webhooks,omitempty"`
	SSOAddress string  `json:"sso_address,omitempty"`
}

// Administrators is the result of [ListAdministrators].
type Administrators struct {
	Administrators []string `json:"administrators"` // their names, also of disabled ones
}

// User is a user in the result of [ListUsers].
type User struct {
	Name     string `json:"name"`
	Password bool   `json:"password"` // whether the user has a password
	Disabled bool   `json:"disabled"`
	Tokens   int    `json:"tokens"` // number of tokens, including expired ones

	Administrator bool `json:"administrator"`
	Devices       int  `json:"devices"`        // number of devices for notifications
	WorkingDevice bool `json:"working_device"` // the policy allows one of them, and it is not known to fail

	SSOLinked  bool   `json:"sso_linked,omitempty"`  // to a person at the identity provider
	SSOAddress string `json:"sso_address,omitempty"` // without SSOLinked, the user is reserved for it
}

// Users is the result of [ListUsers].
type Users struct {
	Users []User `json:"users"`
	Next  string `json:"next,omitempty"` // UserPattern.After for the next page; "" on the last one
}

// Erased is the result of [EraseMessages].
type Erased struct {
	Messages int              `json:"messages"`
	Bytes    int              `json:"bytes"`          // total size of the erased bodies
	Next     parley.MessageID `json:"next,omitempty"` // EraseRequest.From of the next request; 0 at the end
}

// Match is the result of [CountUsers] and [DeleteUsers].
type Match struct {
	Users int `json:"users"` // how many users this request counted or deleted
	// Next is UserPattern.After for the next request, or "" when all users have been visited.
	Next string `json:"next,omitempty"`
}
