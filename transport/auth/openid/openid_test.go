package openid

import (
	"context"
	"errors"
	"io"
	"maps"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/parley-chat/parley/api/parley"
	fake "github.com/parley-chat/parley/test/lab/oidcprovider"
)

const redirectURI = "https://chat.example.org/"

// rig is a client and its provider.
type rig struct {
	*fake.Provider
	t        *testing.T
	client   Client
	settings parley.SSOProvider
}

func newRig(t *testing.T) *rig {
	p := fake.Start()
	t.Cleanup(p.Close)
	return &rig{Provider: p, t: t, settings: parley.SSOProvider{Issuer: p.URL, ClientID: fake.ClientID, ClientSecret: fake.ClientSecret}}
}

// authorize begins an attempt, and logs in at the provider.
func (r *rig) authorize(l fake.Login) parley.SSOCallback {
	r.t.Helper()
	attempt, err := r.client.Begin(r.t.Context(), r.settings, redirectURI)
	if err != nil {
		r.t.Fatal(err)
	}
	code, state := r.Authorize(attempt.URL, l)
	return parley.SSOCallback{RedirectURI: redirectURI, Verifier: attempt.Verifier, State: state, Code: parley.Secret(code)}
}

// finish uses a new client, as another node would.
func (r *rig) finish(cb parley.SSOCallback) (Person, error) {
	return new(Client).Finish(r.t.Context(), r.settings, cb, time.Now())
}

func (r *rig) wantError(what string, err, kind error, text string) {
	r.t.Helper()
	if !errors.Is(err, kind) || !strings.Contains(err.Error(), text) || strings.Contains(err.Error(), string(r.settings.ClientSecret)) {
		r.t.Errorf("%s: %v; want %q with %q, and without the secret", what, err, kind, text)
	}
}

func ann() fake.Login { return fake.Person("1", "ann@example.org") }

func annWith(idToken fake.Claims) fake.Login {
	l := ann()
	l.IDToken = idToken
	return l
}

func TestOnlyVerifiedAddressesCount(t *testing.T) {
	r := newRig(t)
	verified := fake.Claims{"email": "Ann@Example.org", "email_verified": true}
	for what, c := range map[string]struct {
		idToken, userInfo fake.Claims
		want              string
	}{
		"in the ID token":       {verified, fake.Claims{"email": "other@example.org"}, "ann@example.org"},
		"only in the user info": {nil, verified, "ann@example.org"},
		"the flag is a string":  {nil, fake.Claims{"email": "ann@example.org", "email_verified": "true"}, "ann@example.org"},
		"the flag is false":     {nil, fake.Claims{"email": "ann@example.org", "email_verified": false}, ""},
		"the flag is missing":   {nil, fake.Claims{"email": "ann@example.org"}, ""},
		"the flag of another":   {fake.Claims{"email": "ann@example.org"}, fake.Claims{"email_verified": true}, ""},
		"the flag of nothing":   {fake.Claims{"email_verified": true}, fake.Claims{"email": "ann@example.org"}, ""},
		"the Kelvin sign":       {nil, fake.Claims{"email": "\u212Aim@example.org", "email_verified": true}, "\u212Aim@example.org"},
		"a line break":          {nil, fake.Claims{"email": "ann@example.org\n", "email_verified": true}, ""},
	} {
		c.userInfo["sub"] = "1"
		got, err := r.finish(r.authorize(fake.Login{IDToken: c.idToken, UserInfo: c.userInfo}))
		if err != nil || got.Subject != "1" || got.Address != c.want {
			t.Errorf("%s: %+v, %v; want the address %q", what, got, err, c.want)
		}
	}
}

func TestInvalidIDTokensAreRefused(t *testing.T) {
	r := newRig(t)
	for what, c := range map[string]struct {
		login fake.Login
		text  string
	}{
		"audience":        {annWith(fake.Claims{"aud": "wiki"}), "audience"},
		"party":           {annWith(fake.Claims{"aud": []string{"wiki", fake.ClientID}, "azp": "wiki"}), `client "wiki"`},
		"issuer":          {annWith(fake.Claims{"iss": "https://evil.example.org"}), "different provider"},
		"nonce":           {annWith(fake.Claims{"nonce": "another"}), "nonce"},
		"no nonce":        {annWith(fake.Claims{"nonce": nil}), "nonce"},
		"expired":         {annWith(fake.Claims{"exp": time.Now().Add(-time.Minute).Unix()}), "expired"},
		"no sub":          {fake.Person("", "ann@example.org"), "0 bytes"},
		"long sub":        {fake.Person(strings.Repeat("1", 256), "ann@example.org"), "256 bytes"},
		"another's info":  {annWith(fake.Claims{"sub": "2"}), "UserInfo"},
		"another key":     {fake.Login{UserInfo: ann().UserInfo, Forged: true}, "signature"},
		"no signature":    {fake.Login{UserInfo: ann().UserInfo, Unsigned: true}, "none"},
		"quotes a secret": {annWith(fake.Claims{"aud": fake.ClientSecret}), "[secret]"},
	} {
		_, err := r.finish(r.authorize(c.login))
		r.wantError(what, err, ErrRefused, c.text)
	}
}

func TestCodeWorksOnceAndOnlyInItsAttempt(t *testing.T) {
	r := newRig(t)
	victim, attacker := r.authorize(ann()), r.authorize(fake.Person("2", "eve@example.org"))

	planted := attacker // the attacker sends the victim's browser to the redirect URI
	planted.Verifier = victim.Verifier
	_, err := r.finish(planted)
	r.wantError("another attempt's state", err, ErrRefused, "state")

	stolen := attacker
	stolen.Code = r.authorize(ann()).Code
	_, err = r.finish(stolen)
	r.wantError("another attempt's code", err, ErrRefused, "invalid_grant")

	if _, err := r.finish(victim); err != nil {
		t.Fatal(err)
	}
	_, err = r.finish(victim)
	r.wantError("a used code", err, ErrRefused, "invalid_grant")

	next := newRig(t)
	_, err = next.finish(attacker)
	r.wantError("another provider", err, ErrRefused, "state")
	if next.Requests() != 0 {
		t.Error("a code has gone to another provider")
	}
}

func TestWrongSecretIsExplainedAndNotQuoted(t *testing.T) {
	r := newRig(t)
	r.settings.ClientSecret = "an-outdated-one"
	_, err := r.finish(r.authorize(ann()))
	r.wantError("a wrong secret", err, ErrBadClient, "check the client's ID and secret")
}

func TestGroupLimitsWhoGetsIn(t *testing.T) {
	r := newRig(t)
	r.settings.Group = "ops"
	for _, c := range []struct {
		idToken, userInfo any
		want              error
	}{
		{[]string{"dev", "ops"}, nil, nil},
		{nil, []string{"ops"}, nil},
		{nil, "ops", nil},
		{[]string{"/ops"}, nil, nil},
		{[]string{"/guests/ops", "/ops/alumni", "//ops"}, nil, ErrNotInGroup},
		{nil, nil, ErrNotInGroup},
		{[]fake.Claims{{"name": "dev"}}, []string{"ops"}, nil},
		{fake.Claims{"ops": true}, []int{7}, ErrNotInGroup},
		{[]string{"OPS"}, []string{"ops-alumni"}, ErrNotInGroup},
	} {
		l := annWith(fake.Claims{"groups": c.idToken})
		l.UserInfo["groups"] = c.userInfo
		if _, err := r.finish(r.authorize(l)); !errors.Is(err, c.want) {
			t.Errorf("groups %v and %v: %v, want %v", c.idToken, c.userInfo, err, c.want)
		}
	}
	attempt, _ := r.client.Begin(t.Context(), r.settings, redirectURI)
	if u, _ := url.Parse(attempt.URL); u.Query().Get("scope") != "openid profile email groups" {
		t.Errorf("the login page is %s", attempt.URL)
	}
}

func TestRefusalNamesSomeOfTheGroupsThatCame(t *testing.T) {
	r := newRig(t)
	r.settings.Group = "chat"
	groups := []string{"/staff/chat"}
	for i := range 100 {
		groups = append(groups, strings.Repeat("x", 1000+i))
	}
	_, err := r.finish(r.authorize(annWith(fake.Claims{"groups": groups})))
	r.wantError("a subgroup", err, ErrNotInGroup, `"/staff/chat"`)
	if err != nil && len(err.Error()) > 2000 {
		t.Errorf("the error has %d bytes", len(err.Error()))
	}
}

func TestClaimsLimitWhoGetsIn(t *testing.T) {
	r := newRig(t)
	r.settings.Claims = []parley.SSOClaim{{Name: "hd", Value: "a.org"}, {Name: "hd", Value: "b.org"}, {Name: "staff", Value: "true"}}
	for _, c := range []struct {
		idToken, userInfo fake.Claims
		want              error
	}{
		{fake.Claims{"hd": "a.org", "staff": true}, nil, nil},
		{fake.Claims{"hd": []string{"c.org", "b.org"}}, fake.Claims{"staff": "true"}, nil},
		{fake.Claims{"hd": "a.org"}, nil, ErrClaimMismatch},
		{fake.Claims{"hd": "a.org", "staff": false}, nil, ErrClaimMismatch},
		{fake.Claims{"hd": "true", "staff": "a.org"}, nil, ErrClaimMismatch},
		{fake.Claims{"hd": "a.org.evil.test", "staff": true}, nil, ErrClaimMismatch},
		{fake.Claims{"HD": "a.org", "hd": nil, "staff": true}, nil, ErrClaimMismatch},
		{fake.Claims{"hd": "c.org", "staff": true}, fake.Claims{"hd": "a.org"}, ErrClaimMismatch},
	} {
		l := annWith(c.idToken)
		maps.Copy(l.UserInfo, c.userInfo)
		if _, err := r.finish(r.authorize(l)); !errors.Is(err, c.want) {
			t.Errorf("%v and %v: %v, want %v", c.idToken, c.userInfo, err, c.want)
		}
	}
}

func TestIDTokenDecidesIfUserInfoRefuses(t *testing.T) {
	r := newRig(t)
	refuse := func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusUnauthorized) }
	r.Intercept(fake.PathUserInfo, refuse)
	if got, err := r.finish(r.authorize(ann())); err != nil || got.Subject != "1" {
		t.Errorf("without requirements: %+v, %v", got, err)
	}
	r.settings.Group, r.settings.Claims = "ops", []parley.SSOClaim{{Name: "hd", Value: "a.org"}}
	complete := annWith(fake.Claims{"groups": "ops", "hd": "a.org"})
	if _, err := r.finish(r.authorize(complete)); err != nil {
		t.Error("with all that is required:", err)
	}
	_, err := r.finish(r.authorize(annWith(fake.Claims{"hd": "a.org"})))
	r.wantError("without the group", err, ErrNotInGroup, "answers 401")
	_, err = r.finish(r.authorize(annWith(fake.Claims{"groups": "ops"})))
	r.wantError("without the claim", err, ErrClaimMismatch, "answers 401")

	r.Intercept(fake.PathKeys, refuse)
	_, err = r.finish(r.authorize(complete))
	r.wantError("without the keys", err, ErrUnavailable, "status 401")
}

func TestTrustedAddressCountsUnlessTheProviderDeniesIt(t *testing.T) {
	r := newRig(t)
	r.settings.TrustEmail = true
	const address = "ann@example.org"
	for _, c := range []struct {
		idToken, userInfo any // the claim email_verified
		want              string
		unverified        bool
	}{
		{nil, nil, address, true},
		{nil, true, address, false},
		{false, nil, "", false},
		{nil, "false", "", false},
	} {
		l := fake.Login{IDToken: fake.Claims{"email": address, "email_verified": c.idToken}, UserInfo: ann().UserInfo}
		l.UserInfo["email_verified"] = c.userInfo
		if c.userInfo == nil {
			delete(l.UserInfo, "email_verified")
		}
		if got, err := r.finish(r.authorize(l)); err != nil || got.Address != c.want || got.Unverified != c.unverified {
			t.Errorf("%+v: %+v, %v", c, got, err)
		}
	}
}

// Whichever request fails, and however, people must hear that the provider is down, and not that
// their login is wrong.
func TestOutageIsNoRefusal(t *testing.T) {
	r, elsewhere := newRig(t), newRig(t)
	for _, path := range []string{fake.PathDiscovery, fake.PathToken, fake.PathKeys, fake.PathUserInfo} {
		for what, handler := range map[string]http.HandlerFunc{
			"status 503": func(w http.ResponseWriter, _ *http.Request) { fake.WriteJSON(w, 503, fake.Claims{"error": "busy"}) },
			"status 404": http.NotFound,
			"not JSON":   func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, "<h1>Maintenance</h1>") },
			"more than":  func(w http.ResponseWriter, _ *http.Request) { w.Write(make([]byte, maxResponse+1)) },
			"status 307": http.RedirectHandler(elsewhere.URL+path, http.StatusTemporaryRedirect).ServeHTTP,
			"EOF":        func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) },
		} {
			cb := r.authorize(ann())
			r.Intercept(path, handler)
			_, err := r.finish(cb)
			r.wantError(path, err, ErrUnavailable, what)
			r.Intercept(path, nil)
		}
	}
	if elsewhere.Requests() != 0 {
		t.Error("a redirect was followed")
	}
	r.Close()
	_, err := r.client.Begin(t.Context(), r.settings, redirectURI)
	r.wantError("stopped", err, ErrUnavailable, "")
}

func TestSilentProviderHoldsNobodyBeyondTheContext(t *testing.T) {
	for _, path := range []string{fake.PathDiscovery, fake.PathToken, fake.PathKeys, fake.PathUserInfo} {
		r := newRig(t)
		cb := r.authorize(ann())
		ctx, giveUp := context.WithCancel(t.Context())
		r.Intercept(path, func(w http.ResponseWriter, request *http.Request) {
			giveUp()
			fake.Silent(w, request)
		})
		_, err := r.client.Finish(ctx, r.settings, cb, time.Now())
		r.wantError(path, err, ErrUnavailable, "canceled")
	}
}

// The browser goes to one endpoint, and the secret to another.
func TestEndpointsNeedTLS(t *testing.T) {
	r := newRig(t)
	for key, value := range map[string]string{
		"authorization_endpoint": "javascript:alert(1)", "token_endpoint": "http://example.org/token",
		"jwks_uri": "", "userinfo_endpoint": "http://10.0.0.1/",
	} {
		m := r.Metadata()
		m[key] = value
		r.Intercept(fake.PathDiscovery, func(w http.ResponseWriter, _ *http.Request) { fake.WriteJSON(w, http.StatusOK, m) })
		r.wantError(key, new(Client).Check(t.Context(), r.URL), ErrUnavailable, "no https URL")
	}
	for issuer, want := range map[string]bool{
		"https://example.org/realms/a": true, "http://localhost:5556/": true, "http://[::1]": true,
		"http://example.org": false, "http://localhost.example.org": false, "example.org": false,
		"https://ann:password@example.org": false, "https://example.org?a=b": false,
	} {
		if IsIssuer(issuer) != want {
			t.Errorf("IsIssuer(%q) is not %v", issuer, want)
		}
	}
}
