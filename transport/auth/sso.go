package auth

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/fair"
	"github.com/parley-chat/parley/internal/name"
	"github.com/parley-chat/parley/transport/auth/openid"
)

const (
	// providerTimeout limits all requests to the provider in one call, so that people know within 10 seconds
	// that it is down.
	providerTimeout = 8 * time.Second
	// maxExchanges is how many codes a node redeems at a time. Addresses take turns.
	maxExchanges = 16
	// ssoLifetime is how long a proof is valid, and then the ticket: time to choose a name or a password.
	ssoLifetime = 10 * time.Minute
)

// SSOLogins runs the steps of an SSO login for anonymous clients. Only Begin and Finish ask the provider.
// No step leaves anything behind on the node, so each may run on another one. All steps go by this
// node's state, so the caller should first make it catch up with a query.
//
// The argument address is the client's, as for [Authorizer.Anonymous]. Refusals are returned as errors.
type SSOLogins struct {
	auth         *Authorizer
	redirectURIs func() []string
	provider     openid.Client
	exchanges    *fair.Semaphore
	failures     fair.LogLines
}

// SSOLogins returns the steps of an SSO login. Call it once. redirectURIs returns the URIs to which
// the provider may send a browser back.
func (auth *Authorizer) SSOLogins(redirectURIs func() []string) *SSOLogins {
	return &SSOLogins{
		auth: auth, redirectURIs: redirectURIs,
		exchanges: fair.NewSemaphore(maxExchanges, "SSO logins"), failures: fair.LogLines{PerMinute: 600},
	}
}

// Begin returns the URL at which a person logs in, if the provider answers now.
func (c *SSOLogins) Begin(ctx context.Context, address, redirectURI string) (parley.SSOAttempt, error) {
	settings, err := c.admit(address, redirectURI)
	if err != nil {
		return parley.SSOAttempt{}, err
	}
	attempt, err := c.provider.Begin(ctx, settings.Provider, redirectURI)
	if err != nil {
		return attempt, c.refuse(address, settings.Provider, err)
	}
	attempt.RedirectURIs = c.redirectURIs()
	return attempt, nil
}

// Finish asks the provider who has logged in, and returns a proof of that. It changes nothing in the cluster.
// The proof outlasts the code, which works only once, so that a person can try several names.
func (c *SSOLogins) Finish(ctx context.Context, address string, cb parley.SSOCallback) (parley.SSOProof, error) {
	settings, err := c.admit(address, cb.RedirectURI)
	if err != nil {
		return parley.SSOProof{}, err
	}
	found, err := c.exchange(ctx, address, settings.Provider, cb)
	if err != nil {
		return parley.SSOProof{}, c.refuse(address, settings.Provider, err)
	}
	person := parley.SSOPerson{Setup: settings.Setup, Subject: found.Subject, Address: found.Address, Unverified: found.Unverified}
	text, err := c.auth.signProof(person)
	return parley.SSOProof{
		Text: text, Address: person.Address, User: c.auth.cluster.SSOUser(person), SuggestedName: firstValidName(found.Names),
	}, err
}

func (c *SSOLogins) exchange(ctx context.Context, address string, p parley.SSOProvider, cb parley.SSOCallback) (openid.Person, error) {
	ctx, cancel := context.WithTimeout(ctx, providerTimeout)
	defer cancel()
	if err := c.exchanges.Acquire(ctx, address, 1); err != nil {
		return openid.Person{}, fmt.Errorf("%w: it has not answered %d earlier logins", openid.ErrUnavailable, maxExchanges)
	}
	defer c.exchanges.Release(address, 1)
	return c.provider.Finish(ctx, p, cb, c.auth.cluster.Now())
}

func firstValidName(names []string) string {
	for _, text := range names {
		if _, err := name.NewUser(text); err == nil {
			return text
		}
	}
	return ""
}

// LogIn trades a proof for a ticket. If the person has no user yet, it creates one named newUser. It is
// safe to repeat.
func (c *SSOLogins) LogIn(ctx context.Context, address string, proof parley.Secret, newUser string) (parley.SSOTicket, error) {
	key := c.auth.cluster.TicketKey() // first, so that a proof with a stolen key never gets a ticket with its successor
	person, err := c.auth.openProof(proof)
	if err == nil {
		err = c.limit(address)
	}
	if err != nil {
		return parley.SSOTicket{}, err
	}
	if c.auth.cluster.SSOUser(person) != "" {
		newUser = ""
	}
	a, err := c.vouch(ctx, address, parley.Vouch{Person: person, NewUser: newUser})
	if err != nil {
		c.logFailure(address, fmt.Errorf("sub %q: %w", person.Subject, err))
		return parley.SSOTicket{}, err
	}
	t := ticket{
		expires: c.auth.cluster.Now().Add(ssoLifetime), incarnation: a.Incarnation, version: a.SSOCredential,
		kind: ssoTicket, user: a.Name,
	}
	c.auth.metrics.sso.WithLabelValues("ok").Inc()
	c.auth.cfg.Logger.Info("single sign-on", "user", a.Name, "sub", person.Subject, "address", address)
	return parley.SSOTicket{User: a.Name, Ticket: t.sign(key), HasPassword: a.HasPassword()}, nil
}

// vouch runs the command, and returns the account that the person can then log in to.
func (c *SSOLogins) vouch(ctx context.Context, address string, v parley.Vouch) (parley.Account, error) {
	cluster := c.auth.cluster
	r, err := parley.Do(ctx, cluster, parley.Request{Command: v})
	if v.NewUser != "" {
		c.auth.audit("SSO login", address, v, r, err)
	}
	if err == nil {
		err = r.Err()
	}
	if err == nil {
		_, err = cluster.Get(ctx, parley.GetPolicy{}) // a follower may not have applied the command yet
	}
	if err != nil {
		return parley.Account{}, err
	}
	a, err := cluster.Account(cluster.SSOUser(v.Person))
	// Root may have changed the provider or the identity meanwhile, and the credential would then be another's.
	isCurrent := cluster.SSOSettings().Setup == v.Person.Setup && a.SSOSubject == v.Person.Subject
	if err == nil && (!isCurrent || a.SSOCredential == 0 || v.Person.Index < a.LockedOut) {
		err = parley.BadSSOProof.Err()
	}
	return a, err
}

// admit returns the settings, or an error if a client may not make this node ask the provider now.
func (c *SSOLogins) admit(address, redirectURI string) (parley.SSOSettings, error) {
	settings, allowed := c.auth.cluster.SSOSettings(), c.redirectURIs()
	switch {
	case !settings.On():
		return settings, parley.SSOOff.Err()
	case !slices.Contains(allowed, redirectURI): // a provider may allow more, and so send codes to an attacker
		return settings, parley.Errorf(parley.CodePermissionDenied, "single sign-on does not work at %.80q: open Parley at %s",
			redirectURI, strings.Join(allowed, " or ")).WithReason(parley.ReasonBadRedirectURI)
	}
	return settings, c.limit(address)
}

// limit charges a step to an address, and returns an error if that exceeds the rate limit.
func (c *SSOLogins) limit(address string) error {
	if c.auth.limiter.ssoLogin(address) {
		return nil
	}
	return parley.Errorf(parley.CodeOverloaded, "too many SSO logins from %s: limit %d calls, and then one each %v",
		describeAddress(address), ssoLoginRate.Burst, ssoLoginRate.Every).WithReason(parley.ReasonLoginRateLimit)
}

// refuse logs an error of package openid, and returns what an anonymous client may learn of it.
func (c *SSOLogins) refuse(address string, p parley.SSOProvider, err error) error {
	c.logFailure(address, err)
	switch {
	case errors.Is(err, openid.ErrUnavailable):
		return parley.Errorf(parley.CodePermissionDenied, "%s is not available: log in with your name and your Parley password. "+
			"If you have none, ask an administrator for a reset link", p.Name).WithReason(parley.ReasonProviderUnavailable)
	case errors.Is(err, openid.ErrBadClient):
		return parley.Errorf(parley.CodePermissionDenied, "single sign-on is misconfigured: %s refuses this chat's client ID or secret. "+
			"Root must correct them with 'parley admin sso set'. Until then, log in with your Parley password",
			p.Name).WithReason(parley.ReasonSSOLoginRefused)
	case errors.Is(err, openid.ErrNotInGroup):
		return parley.Errorf(parley.CodePermissionDenied, "%s does not list you in the group %q, which this chat requires: ask an administrator",
			p.Name, p.Group).WithReason(parley.ReasonNotInGroup)
	case errors.Is(err, openid.ErrClaimMismatch):
		return parley.Errorf(parley.CodePermissionDenied, "this chat does not accept that account at %s, because it lacks a required claim: "+
			"log in with another account, or ask an administrator", p.Name).WithReason(parley.ReasonNotInGroup)
	}
	return parley.Errorf(parley.CodePermissionDenied, "the answer of %s is not valid for this login, or was used already: try again. "+
		"If that does not help, the node's log says why", p.Name).WithReason(parley.ReasonSSOLoginRefused)
}

func (c *SSOLogins) logFailure(address string, err error) {
	outcome := "refused"
	if errors.Is(err, openid.ErrUnavailable) {
		outcome = "unavailable"
	}
	c.auth.metrics.sso.WithLabelValues(outcome).Inc()
	if ok, dropped := c.failures.Allow(time.Now()); ok {
		c.auth.cfg.Logger.Info("single sign-on failed", "error", err, "address", address, "unlogged_before", dropped)
	}
}

// proof is the content of a [parley.SSOProof]. Its text is
//
//	"parleyproof_" | base64 of: HMAC-SHA256, 32 bytes | the proof as JSON
type proof struct {
	parley.SSOPerson
	Expires time.Time // in the cluster's time
}

const proofPrefix = "parleyproof_"

// proofKey derives the key for proofs from that for tickets, so that neither can pass for the other.
func proofKey(ticketKey string) string { return "proof\x00" + ticketKey }

func (auth *Authorizer) signProof(p parley.SSOPerson) (parley.Secret, error) {
	p.Index = auth.cluster.Applied()
	b, err := json.Marshal(proof{p, auth.cluster.Now().Add(ssoLifetime)})
	sum := signTicket(proofKey(auth.cluster.TicketKey()), b)
	return parley.Secret(proofPrefix + ticketText.EncodeToString(append(sum, b...))), err
}

// openProof checks a proof's signature and expiry. The state machine checks that its provider is still in force.
func (auth *Authorizer) openProof(text parley.Secret) (parley.SSOPerson, error) {
	key := auth.cluster.TicketKey()
	b, err := ticketText.DecodeString(strings.TrimPrefix(string(text), proofPrefix))
	if err != nil || key == "" || len(b) < sha256.Size || !hmac.Equal(b[:sha256.Size], signTicket(proofKey(key), b[sha256.Size:])) {
		return parley.SSOPerson{}, parley.BadSSOProof.Err()
	}
	var p proof
	if json.Unmarshal(b[sha256.Size:], &p) != nil || !auth.cluster.ExpiryTime().Before(p.Expires) {
		return parley.SSOPerson{}, parley.BadSSOProof.Err()
	}
	return p.SSOPerson, nil
}

// linkSSOIdentity checks a proof, and returns the command that stores the identity.
func (s *service) linkSSOIdentity(c parley.LinkSSOIdentity) (parley.Command, parley.Result) {
	person, err := s.auth.openProof(c.Proof)
	if err != nil {
		return nil, parley.Refusal(err)
	}
	return parley.StoreSSOIdentity{User: c.User, Person: person}, parley.Result{}
}
