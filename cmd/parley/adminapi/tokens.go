package adminapi

import (
	"time"

	"github.com/parley-chat/parley/api/parley"
)

var (
	// ListTokens returns a user's tokens or, given the name of a room, its webhooks.
	ListTokens = newAction[UserName, Tokens]("token-list")

	// RevokeToken revokes a user's token or a room's webhook.
	RevokeToken = newAction[RevokeTokenRequest, Revoked]("token-revoke")
)

// RevokeTokenRequest is the request of [RevokeToken].
type RevokeTokenRequest struct {
	User string `json:"user"` // or the room, for a webhook
	ID   string `json:"id"`
}

// Revoked is the result of [RevokeToken] and [RevokeInvite].
type Revoked struct {
	Revoked string `json:"revoked"` // the ID of the token or invitation
}

// Tokens is the result of [ListTokens], [DisableUser] and [DeleteUser]. The last two
// list only the user's webhooks.
type Tokens struct {
	User    string  `json:"user"`
	Tokens  []Token `json:"tokens"`
	Revoked bool    `json:"revoked,omitempty"` // the tokens are not valid any more
}

// Token describes a token.
type Token struct {
	ID      string     `json:"id"`
	Scope   string     `json:"scope"`
	Room    string     `json:"room,omitempty"`
	Label   string     `json:"label"`
	Creator string     `json:"creator,omitempty"` // set only when listing a room's webhooks
	Urgent  bool       `json:"urgent,omitempty"`  // the webhook may send urgent messages
	Expires *time.Time `json:"expires,omitempty"`
}

// DescribeTokens converts tokens to the form in which they are listed, which has IDs instead of
// hashes.
func DescribeTokens(tokens []parley.Token) []Token {
	list := []Token{}
	for _, t := range tokens {
		d := Token{
			ID: t.Hash.ID().String(), Scope: t.Scope.String(), Room: t.Room, Label: t.Label, Creator: t.Creator, Urgent: t.Urgent,
		}
		if !t.Expires.IsZero() {
			d.Expires = &t.Expires
		}
		list = append(list, d)
	}
	return list
}
