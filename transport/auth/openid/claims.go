package openid

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"
	"golang.org/x/oauth2"

	"github.com/parley-chat/parley/api/parley"
)

// algorithms are the signatures that an ID token may have: those with a public key.
var algorithms = []string{
	oidc.RS256, oidc.RS384, oidc.RS512, oidc.PS256, oidc.PS384, oidc.PS512, oidc.ES256, oidc.ES384, oidc.ES512, oidc.EdDSA,
}

// claims is what an ID token or the UserInfo endpoint says; see OpenID Connect Core 1.0, sections 2 and 5.1.
type claims struct {
	Subject         string     `json:"sub"`
	AuthorizedParty string     `json:"azp"`
	Username        string     `json:"preferred_username"`
	Email           string     `json:"email"`
	EmailVerified   any        `json:"email_verified"` // some providers send a string
	Groups          stringList `json:"groups"`

	all             map[string]json.RawMessage // every claim, by its name
	emailDenied     bool                       // some "email_verified" has come that is not true
	userInfoRefused bool                       // the UserInfo endpoint has answered 401, so claims may be missing
}

// readClaims decodes the claims of an ID token or of the UserInfo endpoint.
func readClaims(source interface{ Claims(any) error }) (*claims, error) {
	c := new(claims)
	err := cmp.Or(source.Claims(c), source.Claims(&c.all))
	c.emailDenied = c.EmailVerified != nil && !c.isEmailVerified()
	return c, err
}

// stringList is a list in JSON that some providers send as a string if it has one element. Any other
// shape is an empty list: the claim "groups" is not a standard, and must not fail a login that needs no group.
type stringList []string

// UnmarshalJSON implements [json.Unmarshaler].
func (l *stringList) UnmarshalJSON(data []byte) error {
	var one string
	var many []string
	switch {
	case json.Unmarshal(data, &many) == nil:
		*l = many
	case json.Unmarshal(data, &one) == nil:
		*l = stringList{one}
	}
	return nil
}

func (c *claims) isEmailVerified() bool { return c.EmailVerified == true || c.EmailVerified == "true" }

// verifiedAddress returns the folded email address, or "" unless the provider says that it has verified it.
func (c *claims) verifiedAddress() string {
	if !c.isEmailVerified() {
		return ""
	}
	address, _ := parley.FoldAddress(c.Email)
	return address
}

func (c *claims) person(p parley.SSOProvider) Person {
	username, _, _ := strings.Cut(c.Username, "@") // it is often an address, too
	mailbox, _, _ := strings.Cut(c.Email, "@")
	found := Person{Subject: c.Subject, Address: c.verifiedAddress(), Names: []string{username, mailbox}}
	if found.Address == "" && p.TrustEmail && !c.emailDenied {
		found.Address, found.Unverified = parley.FoldAddress(c.Email)
	}
	return found
}

// redeem trades a code for an ID token, and returns its verified claims, completed by the UserInfo endpoint.
func (m *metadata) redeem(ctx context.Context, p parley.SSOProvider, cb parley.SSOCallback, now time.Time) (*claims, error) {
	token, err := m.oauthConfig(p, cb.RedirectURI).Exchange(ctx, string(cb.Code), oauth2.VerifierOption(string(cb.Verifier)))
	if err != nil {
		return nil, describeTokenError(err)
	}
	provider := m.NewProvider(ctx)
	text, _ := token.Extra("id_token").(string)
	verifier := provider.Verifier(&oidc.Config{ClientID: p.ClientID, SupportedSigningAlgs: algorithms, Now: func() time.Time { return now }})
	idToken, err := verifier.Verify(ctx, text) // checks signature, issuer, audience and expiry
	if err != nil {
		return nil, err
	}
	c, err := readClaims(idToken)
	switch {
	case err != nil:
		return nil, err
	case idToken.Nonce != derive("nonce", p, cb.Verifier):
		return nil, errors.New("the nonce of the ID token is not that of this attempt")
	case c.AuthorizedParty != "" && c.AuthorizedParty != p.ClientID:
		return nil, fmt.Errorf("the ID token was issued to the client %q", c.AuthorizedParty)
	case c.Subject == "" || len(c.Subject) > parley.MaxSubject:
		return nil, fmt.Errorf("the sub of the ID token has %d bytes: 1 to %d are allowed", len(c.Subject), parley.MaxSubject)
	}
	isComplete := c.verifiedAddress() != "" && c.checkRequirements(p) == nil
	if isComplete || m.UserInfoURL == "" {
		return c, nil
	}
	return c, c.addUserInfo(ctx, provider, token)
}

// addUserInfo adds what the UserInfo endpoint says. A provider may leave all that out of the ID token;
// see OpenID Connect Core 1.0, section 5.4.
func (c *claims) addUserInfo(ctx context.Context, provider *oidc.Provider, token *oauth2.Token) error {
	info, err := provider.UserInfo(ctx, oauth2.StaticTokenSource(token))
	if errors.Is(err, errAccessTokenRefused) { // AD FS refuses the access tokens that it issues for an application
		c.userInfoRefused = true
		return nil
	}
	if err != nil {
		return err
	}
	more, err := readClaims(info)
	if err != nil {
		return err
	}
	if more.Subject != c.Subject { // section 5.3.2
		return fmt.Errorf("the UserInfo endpoint describes %q, and the ID token %q", more.Subject, c.Subject)
	}
	if c.verifiedAddress() == "" && more.Email != "" { // an address counts only with its own flag
		c.Email, c.EmailVerified = more.Email, more.EmailVerified
	}
	c.emailDenied = c.emailDenied || more.emailDenied
	for name, value := range more.all {
		if _, ok := c.all[name]; !ok {
			c.all[name] = value
		}
	}
	c.Username = cmp.Or(c.Username, more.Username)
	c.Groups = append(c.Groups, more.Groups...)
	return nil
}

// clientError is the token endpoint's refusal of Parley itself.
type clientError struct{ code string }

func (e clientError) Error() string {
	return "the provider says " + e.code + ": check the client's ID and secret"
}

// describeTokenError returns an error without the free text of the token endpoint's answer, which may
// quote the request and so the client's secret. The codes are those of RFC 6749, section 5.2.
func describeTokenError(err error) error {
	refusal, ok := errors.AsType[*oauth2.RetrieveError](err)
	if !ok {
		return err
	}
	switch refusal.ErrorCode {
	case "invalid_grant":
		return errors.New("the provider says invalid_grant: the code is wrong, used or expired")
	case "invalid_client", "unauthorized_client":
		return clientError{refusal.ErrorCode}
	case "invalid_request", "invalid_scope", "unsupported_grant_type":
		return fmt.Errorf("the provider says %s", refusal.ErrorCode)
	}
	return fmt.Errorf("the token endpoint refuses the code, with status %d", refusal.Response.StatusCode)
}
