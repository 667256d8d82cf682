package auth

import (
	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/name"
)

// findToken returns the account's unexpired token with this hash, or nil. A webhook's token logs in
// only as its room: the copy in its creator's account is ignored.
func (auth *Authorizer) findToken(a *parley.Account, h parley.Hash) *parley.Token {
	for i := range a.Tokens {
		t := &a.Tokens[i]
		// Comparing hashes need not take constant time, because it reveals nothing about the secret.
		if t.Hash == h && auth.isUnexpired(t) && t.IsWebhook() == name.IsRoom(a.Key) {
			return t
		}
	}
	return nil
}

// isUnexpired reports whether a token has not expired yet.
func (auth *Authorizer) isUnexpired(t *parley.Token) bool {
	return t.Expires.IsZero() || t.Expires.After(auth.cluster.ExpiryTime())
}
