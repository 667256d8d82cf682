// Package openid is the cluster's side of OpenID Connect: the authorization code flow (OpenID Connect
// Core 1.0, section 3.1) with PKCE (RFC 7636).
//
// It remembers nothing between calls. State and nonce are hashes of the PKCE verifier, which the browser
// keeps, so any node can finish what another one has begun. The provider's endpoints and keys are fetched
// for each login, so an outage shows before a browser is sent there, and a withdrawn key ends at once.
package openid

import (
	"context"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"net/netip"
	"net/url"
	"slices"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"
	"golang.org/x/oauth2"
	"golang.org/x/sync/singleflight"

	"github.com/parley-chat/parley/api/parley"
)

// Each error of this package wraps one of these. The rest of its text is for operators: it can name
// internal hosts, but it never has the client's secret.
var (
	// ErrUnavailable means that the provider is down or silent, or that something else answers in its place.
	ErrUnavailable = errors.New("the provider is not available")
	// ErrRefused means that the provider has answered, and has not vouched for anybody in this attempt.
	ErrRefused = errors.New("the login is not valid")
	// ErrBadClient means that the provider does not accept Parley's ID or secret, so nobody can log in.
	ErrBadClient = errors.New("the settings are wrong")
	// ErrNotInGroup means that the provider has vouched for somebody who lacks the required group.
	ErrNotInGroup = errors.New("the person is not in the group")
	// ErrClaimMismatch means that the provider has vouched for somebody who lacks the required value of a claim.
	ErrClaimMismatch = errors.New("the person lacks the required value of a claim")
)

// discoveryTimeout limits the request for the provider's endpoints.
const discoveryTimeout = 5 * time.Second

// Client talks to providers. Its zero value is ready, and safe for concurrent use.
type Client struct {
	// discoveries lets concurrent logins share one request, so that anonymous clients cannot open many
	// connections to a silent provider. Its goroutines end within discoveryTimeout.
	discoveries singleflight.Group
}

// metadata is the part of a provider's description that a login needs; see OpenID Connect Discovery 1.0,
// section 3.
type metadata struct {
	oidc.ProviderConfig
	Scopes      []string `json:"scopes_supported"`
	AuthMethods []string `json:"token_endpoint_auth_methods_supported"`
}

// Begin returns a new attempt to log in. It asks the provider, and waits for at most 5 seconds.
func (c *Client) Begin(ctx context.Context, p parley.SSOProvider, redirectURI string) (parley.SSOAttempt, error) {
	m, err := c.discover(ctx, p.Issuer)
	if err != nil {
		return parley.SSOAttempt{}, err
	}
	verifier := oauth2.GenerateVerifier()
	attempt := parley.SSOAttempt{Verifier: parley.Secret(verifier)}
	attempt.State = derive("state", p, attempt.Verifier)
	nonce := oidc.Nonce(derive("nonce", p, attempt.Verifier))
	attempt.URL = m.oauthConfig(p, redirectURI).AuthCodeURL(attempt.State, nonce, oauth2.S256ChallengeOption(verifier))
	return attempt, nil
}

// derive returns the state or the nonce of an attempt. It covers the issuer, so that a code never goes
// to a provider that root has set since the attempt began.
func derive(purpose string, p parley.SSOProvider, verifier parley.Secret) string {
	sum := sha256.Sum256([]byte(purpose + "\x00" + p.Issuer + "\x00" + string(verifier)))
	return base64.RawURLEncoding.EncodeToString(sum[:])
}

// Person is somebody for whom a provider has vouched.
type Person struct {
	Subject string // 1 to [parley.MaxSubject] bytes
	Address string // from [parley.FoldAddress]; "" unless the provider has verified it, or is trusted without that
	// Unverified means that Address counts only because of [parley.SSOProvider].TrustEmail.
	Unverified bool
	// Names are what the person may want to be called, the best first. People can often choose them
	// at the provider, so they prove nothing.
	Names []string
}

// Finish trades the code of a callback for an ID token, and verifies that at the time now. Only ctx
// limits how long it takes.
func (c *Client) Finish(ctx context.Context, p parley.SSOProvider, cb parley.SSOCallback, now time.Time) (Person, error) {
	if cb.State != derive("state", p, cb.Verifier) {
		return Person{}, fmt.Errorf("%w: the state is not that of this attempt", ErrRefused)
	}
	m, err := c.discover(ctx, p.Issuer)
	if err != nil {
		return Person{}, err
	}
	requests := &requests{ctx: ctx}
	claims, err := m.redeem(requests.context(), p, cb, now)
	if err != nil {
		return Person{}, requests.explain(err, ErrRefused, p.ClientSecret)
	}
	if err := claims.checkRequirements(p); err != nil {
		return Person{}, err
	}
	return claims.person(p), nil
}

// Check returns an error unless a provider answers at issuer, and describes itself as a login needs it.
func (c *Client) Check(ctx context.Context, issuer string) error {
	_, err := c.discover(ctx, issuer)
	return err
}

func (c *Client) discover(ctx context.Context, issuer string) (*metadata, error) {
	shared := c.discoveries.DoChan(issuer, func() (any, error) {
		ctx, cancel := context.WithTimeout(context.Background(), discoveryTimeout)
		defer cancel()
		requests := &requests{ctx: ctx}
		m, err := fetchMetadata(requests.context(), issuer)
		if err != nil {
			return nil, requests.explain(err, ErrUnavailable, "")
		}
		return m, nil
	})
	select {
	case r := <-shared:
		m, _ := r.Val.(*metadata)
		return m, r.Err
	case <-ctx.Done():
		return nil, fmt.Errorf("%w: %w", ErrUnavailable, context.Cause(ctx))
	}
}

func fetchMetadata(ctx context.Context, issuer string) (*metadata, error) {
	provider, err := oidc.NewProvider(ctx, issuer)
	if err != nil {
		return nil, err
	}
	m := new(metadata)
	if err := provider.Claims(m); err != nil {
		return nil, err
	}
	endpoints := []string{m.AuthURL, m.TokenURL, m.JWKSURL}
	if m.UserInfoURL != "" {
		endpoints = append(endpoints, m.UserInfoURL)
	}
	for _, endpoint := range endpoints {
		// Only a provider on this machine may send a node to the other services of this machine.
		if !isHTTPS(endpoint) && !(isLocalHTTP(issuer) && isLocalHTTP(endpoint)) {
			return nil, fmt.Errorf("its endpoint %.100q is no https URL", endpoint)
		}
	}
	return m, nil
}

// IsIssuer reports whether text can be the URL of a provider: it has https, or http and a loopback host,
// and neither credentials, a query nor a fragment.
func IsIssuer(text string) bool {
	u, err := url.Parse(text)
	return err == nil && u.User == nil && u.RawQuery == "" && u.Fragment == "" && (isHTTPS(text) || isLocalHTTP(text))
}

func isHTTPS(text string) bool {
	u, err := url.Parse(text)
	return err == nil && u.Scheme == "https" && u.Host != ""
}

func isLocalHTTP(text string) bool {
	u, err := url.Parse(text)
	if err != nil || u.Scheme != "http" {
		return false
	}
	ip, _ := netip.ParseAddr(u.Hostname())
	return ip.IsLoopback() || u.Hostname() == "localhost"
}

func (m *metadata) oauthConfig(p parley.SSOProvider, redirectURI string) *oauth2.Config {
	scopes := []string{oidc.ScopeOpenID, oidc.ScopeProfile, oidc.ScopeEmail}
	if p.Group != "" && slices.Contains(m.Scopes, "groups") { // it is no standard, and unknown scopes can be refused
		scopes = append(scopes, "groups")
	}
	// Left to itself, oauth2 tries both styles. Then the second error hides the first, and the code may be used up.
	style := oauth2.AuthStyleInParams
	if p.ClientSecret != "" && (len(m.AuthMethods) == 0 || slices.Contains(m.AuthMethods, "client_secret_basic")) {
		style = oauth2.AuthStyleInHeader
	}
	return &oauth2.Config{
		ClientID: p.ClientID, ClientSecret: string(p.ClientSecret), RedirectURL: redirectURI, Scopes: scopes,
		Endpoint: oauth2.Endpoint{AuthURL: m.AuthURL, TokenURL: m.TokenURL, AuthStyle: style},
	}
}
