package auth

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"strings"
	"time"

	"github.com/parley-chat/parley/api/parley"
)

// A ticket proves that its user has recently logged in with a password, or at the identity provider. Its text is
//
//	"parleyticket_" | base64 of: HMAC-SHA256, 32 bytes | expiry | incarnation | version | kind | user's name
//
// The HMAC covers the rest. Its key is in the replicated state, so every node can check a
// ticket without hashing a password. The three numbers have 8 bytes each. The expiry is in
// seconds since 1970, in the cluster's time. The kind is one byte.
type ticket struct {
	expires     time.Time
	incarnation parley.Incarnation
	version     uint64 // Account.Changed; for an ssoTicket, Account.SSOCredential
	kind        ticketKind
	user        string

	keyID uint64 // of the key with which openTicket has checked it; not part of the text
}

type ticketKind byte

const (
	passwordTicket ticketKind = 0
	readOnlyTicket ticketKind = 1 // from a stale login with the password
	ssoTicket      ticketKind = 2 // see parley.SSOTicket
)

const (
	ticketPrefix   = "parleyticket_"
	ticketLifetime = time.Hour
)

var ticketText = base64.RawURLEncoding

// newTicket returns a ticket for a user who has logged in with a password, and "" for other logins.
// If a ticket could be exchanged for a new one, a stolen ticket would never expire.
//
// A node that has restarted alone does not know the cluster's time. It dates a read-only ticket by its own
// clock. Any other ticket must not outlive its hour because of one wrong clock, so it may get none.
func (auth *Authorizer) newTicket(s *service, readOnly bool) parley.Secret {
	key := auth.cluster.TicketKey()
	if key == "" || s.byToken() || s.byTicket() {
		return ""
	}
	issued, kind := auth.cluster.Now(), passwordTicket
	now := auth.cluster.ExpiryTime()
	if readOnly {
		issued, kind = now, readOnlyTicket
	}
	expires := issued.Add(ticketLifetime)
	if !now.Before(expires) {
		return ""
	}
	t := ticket{expires: expires, incarnation: s.actor.Incarnation, version: s.actor.Credential, kind: kind, user: s.actor.User}
	return t.sign(key)
}

// sign returns the text of a ticket.
func (t *ticket) sign(key string) parley.Secret {
	b := binary.BigEndian.AppendUint64(nil, uint64(t.expires.Unix()))
	b = binary.BigEndian.AppendUint64(b, uint64(t.incarnation))
	b = binary.BigEndian.AppendUint64(b, t.version)
	b = append(b, byte(t.kind))
	b = append(b, t.user...)
	return parley.Secret(ticketPrefix + ticketText.EncodeToString(append(signTicket(key, b), b...)))
}

func signTicket(key string, b []byte) []byte {
	m := hmac.New(sha256.New, []byte(key))
	m.Write(b)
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
	const head = 25 // the three numbers and the kind
	key := auth.cluster.TicketKey()
	b, err := ticketText.DecodeString(coded)
	if err != nil || key == "" || len(b) <= sha256.Size+head {
		return t, true, errWrong
	}
	sum, b := b[:sha256.Size], b[sha256.Size:]
	t = ticket{
		expires:     time.Unix(int64(binary.BigEndian.Uint64(b)), 0),
		incarnation: parley.Incarnation(binary.BigEndian.Uint64(b[8:])),
		version:     binary.BigEndian.Uint64(b[16:]),
		kind:        ticketKind(b[24]),
		user:        string(b[head:]),
		keyID:       parley.TicketKeyID(key),
	}
	if !hmac.Equal(sum, signTicket(key, b)) {
		return t, true, errWrong
	}
	return t, true, auth.checkTicketTime(ctx, &t)
}

// checkTicketTime returns an error if a ticket has expired. If only this node's own clock says so, it first
// asks for a majority, and so learns the cluster's time.
func (auth *Authorizer) checkTicketTime(ctx context.Context, t *ticket) error {
	if t.validAt(auth.cluster.ExpiryTime()) {
		return nil
	}
	if !t.validAt(auth.cluster.Now()) {
		return errWrong
	}
	if _, err := auth.cluster.Get(ctx, parley.GetPolicy{}); err != nil {
		return err
	}
	if !t.validAt(auth.cluster.ExpiryTime()) {
		return errWrong
	}
	return nil
}

// validAt reports whether the ticket has not expired. A read-only ticket is dated by one node's clock, so
// it is also refused if that clock was so far ahead that the ticket would last for hours.
func (t *ticket) validAt(now time.Time) bool {
	return now.Before(t.expires) && (t.kind != readOnlyTicket || t.expires.Sub(now) <= 2*ticketLifetime)
}

// byTicket logs in with a ticket, provided that the login for which it was issued has not ended.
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
	s.actor.TicketKey = t.keyID
	switch t.kind {
	case readOnlyTicket:
		s.readOnly, s.expires = true, t.expires
	case ssoTicket:
		s.sso, s.expires = true, t.expires
		s.actor.Credential = t.version
	}
	return s, nil
}

// fits reports whether an account has the credential that the ticket names. The version 0 stands for none.
func (t *ticket) fits(a *parley.Account) bool {
	if a.Incarnation != t.incarnation || t.version == 0 {
		return false
	}
	switch t.kind {
	case passwordTicket, readOnlyTicket:
		return a.HasPassword() && a.Changed == t.version
	case ssoTicket:
		return a.SSOCredential == t.version
	}
	return false
}
