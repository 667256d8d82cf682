package auth

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"strings"
	"time"

	"github.com/parley-chat/parley"
)

// A ticket proves that its user has recently logged in with a password. Its text is
//
//	"parleyticket_" | base64 of: HMAC-SHA256, 32 bytes | expiry | incarnation | version | user's name
//
// The HMAC covers the rest. Its key is in the replicated state, so every node can check a
// ticket without hashing a password. The three numbers have 8 bytes each. The expiry is in
// seconds since 1970, in the cluster's time.
type ticket struct {
	expires     time.Time
	incarnation parley.Incarnation
	version     uint64 // Account.Changed
	user        string
}

const (
	ticketPrefix   = "parleyticket_"
	ticketLifetime = time.Hour
)

var ticketText = base64.RawURLEncoding

// newTicket returns a ticket for a user who has logged in with a password, and "" for other logins.
// If a ticket could be exchanged for a new one, a stolen ticket would never expire.
func (auth *Authorizer) newTicket(s *service) parley.Secret {
	key := auth.cluster.TicketKey()
	if key == "" || s.token || s.ticket {
		return ""
	}
	b := binary.BigEndian.AppendUint64(nil, uint64(auth.cluster.Now().Add(ticketLifetime).Unix()))
	b = binary.BigEndian.AppendUint64(b, uint64(s.actor.Incarnation))
	b = binary.BigEndian.AppendUint64(b, s.actor.Credential)
	b = append(b, s.actor.User...)
	return parley.Secret(ticketPrefix + ticketText.EncodeToString(append(signTicket(key, b), b...)))
}

func signTicket(key string, b []byte) []byte {
	m := hmac.New(sha256.New, []byte(key))
	m.Write(b) //nolint:errcheck // it never fails
	return m.Sum(nil)
}

// openTicket checks a ticket's signature and expiry. isTicket is false if the text lacks the prefix
// of a ticket.
func (auth *Authorizer) openTicket(ctx context.Context, text parley.Secret) (t ticket, isTicket bool, err error) {
	coded, isTicket := strings.CutPrefix(string(text), ticketPrefix)
	if !isTicket {
		return t, false, nil
	}
	if auth.cluster.TicketKey() == "" { // perhaps this node is not up to date
		if _, err := auth.cluster.Get(ctx, parley.GetPolicy{}); err != nil {
			return t, true, err
		}
	}
	const numbers = 24
	key := auth.cluster.TicketKey()
	b, err := ticketText.DecodeString(coded)
	if err != nil || key == "" || len(b) <= sha256.Size+numbers {
		return t, true, errWrong
	}
	sum, b := b[:sha256.Size], b[sha256.Size:]
	t = ticket{
		expires:     time.Unix(int64(binary.BigEndian.Uint64(b)), 0),
		incarnation: parley.Incarnation(binary.BigEndian.Uint64(b[8:])),
		version:     binary.BigEndian.Uint64(b[16:]),
		user:        string(b[numbers:]),
	}
	if !hmac.Equal(sum, signTicket(key, b)) || !auth.cluster.Now().Before(t.expires) {
		return t, true, errWrong
	}
	return t, true, nil
}

// byTicket logs in with a ticket, provided that the password has not changed since it was issued.
func (auth *Authorizer) byTicket(ctx context.Context, c parley.Credentials, t ticket) (*service, error) {
	a, err := auth.cluster.Account(t.user)
	if err == nil && !t.fits(&a) { // perhaps this node is not up to date
		a, err = auth.account(ctx, t.user)
	}
	switch {
	case err != nil:
		return nil, err
	case !t.fits(&a):
		return nil, errWrong
	}
	if err := auth.checkEnabled(ctx, a); err != nil {
		return nil, err
	}
	s := auth.passwordService(c, &a)
	s.ticket = true
	return s, nil
}

func (t *ticket) fits(a *parley.Account) bool {
	return a.Incarnation == t.incarnation && a.Changed == t.version
}
