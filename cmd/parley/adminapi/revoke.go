package adminapi

import (
	"time"

	"github.com/parley-chat/parley/fsm"
)

// RevokeSince lists or revokes the credentials that were created since a break-in.
var RevokeSince = newAction[RevokeSinceRequest, Revocation]("revoke-since")

// RevokeSinceRequest is the request of [RevokeSince].
type RevokeSinceRequest struct {
	Since time.Time `json:"since"` // when the break-in may have begun
	Yes   bool      `json:"yes"`   // revoke the credentials, instead of only listing them
}

// Revocation is the result of [RevokeSince].
type Revocation struct {
	Since       time.Time            `json:"since"`
	Revoked     bool                 `json:"revoked"`     // false without RevokeSinceRequest.Yes: nothing has changed
	Credentials []fsm.NewCredentials `json:"credentials"` // as found just before the revocation

	SSOWasOn       bool     `json:"sso_was_on"`     // the revocation turns it off
	Administrators []string `json:"administrators"` // they keep their role, so root must check them
}
