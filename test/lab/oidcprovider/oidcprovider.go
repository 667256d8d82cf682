// Package oidcprovider is a small OpenID Connect provider for tests, which can misbehave. It has no login
// page, and uses none of the libraries that it tests. Like a real one, it checks the client's secret, PKCE
// and the redirect URI of a code, and accepts each code once.
package oidcprovider

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync"
	"time"
)

// The one client that a provider knows.
const (
	ClientID     = "parley"
	ClientSecret = "the-secret-of-the-client"
)

// The paths of the endpoints, for [Provider.Intercept].
const (
	PathDiscovery = "/.well-known/openid-configuration"
	PathAuthorize = "/authorize"
	PathToken     = "/token"
	PathKeys      = "/keys"
	PathUserInfo  = "/userinfo"
)

// Claims are statements about a person, such as "sub" and "email".
type Claims map[string]any

// Login describes who logs in, and what the provider does wrong for that login.
type Login struct {
	UserInfo Claims // the answer of the UserInfo endpoint; by default, the ID token has only its "sub"
	IDToken  Claims // adds or replaces claims of the ID token
	Forged   bool   // the ID token is signed with another key
	Unsigned bool   // the ID token has the algorithm "none"
}

// Person returns the login of a person with a verified address.
func Person(subject, address string) Login {
	return Login{UserInfo: Claims{"sub": subject, "email": address, "email_verified": true}}
}

// Provider is a provider on a loopback port. Its methods may be called concurrently.
type Provider struct {
	URL string // the issuer

	server *httptest.Server
	key    ed25519.PrivateKey

	mu         sync.Mutex
	browser    Login
	grants     map[string]grant  // by code
	userInfo   map[string]Claims // by access token
	intercepts map[string]http.HandlerFunc
	requests   int
}

// grant is a login whose code has not been redeemed.
type grant struct {
	Login
	request url.Values // the query of the authorization request
}

// Start starts a provider. The caller must close it.
func Start() *Provider {
	p := &Provider{
		key: newKey(), grants: make(map[string]grant), userInfo: make(map[string]Claims),
		intercepts: make(map[string]http.HandlerFunc),
	}
	p.server = httptest.NewUnstartedServer(http.HandlerFunc(p.serve))
	p.URL = "http://" + p.server.Listener.Addr().String()
	p.server.Start()
	return p
}

func newKey() ed25519.PrivateKey {
	_, key, _ := ed25519.GenerateKey(nil) // the system's randomness never fails
	return key
}

// Close stops the provider. Its port then refuses connections.
func (p *Provider) Close() {
	p.server.CloseClientConnections()
	p.server.Close()
}

// Intercept makes handler answer in place of the endpoint at path. nil undoes that.
func (p *Provider) Intercept(path string, handler http.HandlerFunc) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.intercepts[path] = handler
}

// Silent is a handler for [Provider.Intercept] that never answers.
func Silent(_ http.ResponseWriter, r *http.Request) {
	r.ParseForm() // only after the body does the server notice that the client has gone
	<-r.Context().Done()
}

// Requests returns the number of requests so far.
func (p *Provider) Requests() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.requests
}

// SetBrowserLogin says who logs in when a browser comes to the provider.
func (p *Provider) SetBrowserLogin(l Login) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.browser = l
}

// Authorize stands in for a browser that logs in at loginURL. It returns what the provider would send back.
func (p *Provider) Authorize(loginURL string, l Login) (code, state string) {
	_, query, _ := strings.Cut(loginURL, "?")
	request, _ := url.ParseQuery(query) // what is malformed fails at the token endpoint
	code = rand.Text()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.grants[code] = grant{l, request}
	return code, request.Get("state")
}

func (p *Provider) serve(w http.ResponseWriter, r *http.Request) {
	p.mu.Lock()
	p.requests++
	intercept, browser := p.intercepts[r.URL.Path], p.browser
	userInfo := p.userInfo[strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer ")]
	p.mu.Unlock()
	switch path := r.URL.Path; {
	case intercept != nil:
		intercept(w, r)
	case path == PathDiscovery:
		WriteJSON(w, http.StatusOK, p.Metadata())
	case path == PathAuthorize:
		code, state := p.Authorize(r.URL.String(), browser)
		back := url.Values{"code": {code}, "state": {state}}
		http.Redirect(w, r, r.FormValue("redirect_uri")+"?"+back.Encode(), http.StatusFound)
	case path == PathToken:
		p.serveToken(w, r)
	case path == PathKeys:
		key := Claims{"kty": "OKP", "crv": "Ed25519", "kid": "1", "x": encode(p.key.Public().(ed25519.PublicKey))}
		WriteJSON(w, http.StatusOK, Claims{"keys": []Claims{key}})
	case path == PathUserInfo && userInfo != nil:
		WriteJSON(w, http.StatusOK, userInfo)
	default:
		http.NotFound(w, r)
	}
}

// Metadata returns the provider's answer to discovery.
func (p *Provider) Metadata() Claims {
	return Claims{
		"issuer": p.URL, "authorization_endpoint": p.URL + PathAuthorize, "token_endpoint": p.URL + PathToken,
		"jwks_uri": p.URL + PathKeys, "userinfo_endpoint": p.URL + PathUserInfo,
		"scopes_supported": []string{"openid", "profile", "email", "groups"},
	}
}

func (p *Provider) serveToken(w http.ResponseWriter, r *http.Request) {
	if id, secret, _ := r.BasicAuth(); id != ClientID || secret != ClientSecret {
		// A careless provider quotes the request.
		WriteJSON(w, http.StatusUnauthorized, Claims{"error": "invalid_client", "error_description": "wrong secret " + secret})
		return
	}
	code, accessToken := r.FormValue("code"), rand.Text()
	p.mu.Lock()
	g, ok := p.grants[code]
	delete(p.grants, code)
	p.userInfo[accessToken] = g.UserInfo
	p.mu.Unlock()
	challenge := sha256.Sum256([]byte(r.FormValue("code_verifier")))
	if !ok || g.request.Get("code_challenge") != encode(challenge[:]) || g.request.Get("redirect_uri") != r.FormValue("redirect_uri") {
		WriteJSON(w, http.StatusBadRequest, Claims{"error": "invalid_grant", "error_description": "no such code for " + ClientSecret})
		return
	}
	WriteJSON(w, http.StatusOK, Claims{"token_type": "Bearer", "access_token": accessToken, "id_token": p.idToken(g)})
}

// idToken returns a JSON Web Token (RFC 7519) that is signed with Ed25519 (RFC 8037).
func (p *Provider) idToken(g grant) string {
	claims := Claims{
		"iss": p.URL, "aud": ClientID, "sub": g.UserInfo["sub"], "nonce": g.request.Get("nonce"),
		"iat": time.Now().Unix(), "exp": time.Now().Add(time.Hour).Unix(),
	}
	maps.Copy(claims, g.IDToken)
	payload, _ := json.Marshal(claims) // tests use plain values
	if g.Unsigned {
		return encode([]byte(`{"alg":"none"}`)) + "." + encode(payload) + "."
	}
	key := p.key
	if g.Forged {
		key = newKey()
	}
	signed := encode([]byte(`{"alg":"EdDSA","kid":"1"}`)) + "." + encode(payload)
	return signed + "." + encode(ed25519.Sign(key, []byte(signed)))
}

func encode(b []byte) string { return base64.RawURLEncoding.EncodeToString(b) }

// WriteJSON answers a request.
func WriteJSON(w http.ResponseWriter, status int, body Claims) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	json.NewEncoder(w).Encode(body) // the client may have gone
}
