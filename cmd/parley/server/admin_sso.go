package server

import (
	"cmp"
	"context"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm"
	"github.com/parley-chat/parley/transport/auth/openid"
)

// ssoActions returns the actions for single sign-on.
func (v *server) ssoActions() map[string]adminAction {
	return map[string]adminAction{
		"sso":     func(ctx context.Context, _ AdminArgs) (any, error) { return v.ssoLogin(ctx) },
		"sso-set": func(ctx context.Context, a AdminArgs) (any, error) { return v.setSSO(ctx, a) },
		"sso-off": func(ctx context.Context, _ AdminArgs) (any, error) {
			return v.changeSSOLogin(ctx, parley.SSOProvider{})
		},
		"sso-revoke": func(ctx context.Context, a AdminArgs) (any, error) { return v.revokeSince(ctx, a) },
		"sso-sync":   func(ctx context.Context, a AdminArgs) (any, error) { return v.syncStaff(ctx, a) },
		"user-link":  func(ctx context.Context, a AdminArgs) (any, error) { return v.link(ctx, a) },
		"user-unlink": func(ctx context.Context, a AdminArgs) (any, error) {
			_, err := do(ctx, v.adminSession, parley.UnlinkSSOIdentity{User: a.User})
			return map[string]string{"user": a.User}, err
		},
	}
}

// AdminSSO is the result of the actions "sso", "sso-set" and "sso-off".
// While single sign-on is off, it describes the last provider, if there was one.
type AdminSSO struct {
	On           bool               `json:"on"`
	Name         string             `json:"name,omitempty"`
	Issuer       string             `json:"issuer,omitempty"`
	ClientID     string             `json:"client_id,omitempty"`
	HasSecret    bool               `json:"has_secret,omitempty"`
	Group        string             `json:"group,omitempty"`
	RedirectURIs []string           `json:"redirect_uris"`
	Sync         *parley.SyncStatus `json:"sync,omitempty"`
}

func (v *server) ssoLogin(ctx context.Context) (AdminSSO, error) {
	err := v.catchUp(ctx)
	s := v.node.SSOSettings()
	return AdminSSO{
		On: s.On(), Name: s.Provider.Name, Issuer: s.Provider.Issuer, ClientID: s.Provider.ClientID, Group: s.Provider.Group,
		HasSecret: s.Provider.ClientSecret != "", RedirectURIs: v.redirectURIs(), Sync: v.node.SyncStatus(),
	}, err
}

// setSSO asks the provider first, so that root finds a mistake before the users do.
func (v *server) setSSO(ctx context.Context, a AdminArgs) (AdminSSO, error) {
	issuer, err := url.Parse(a.Issuer)
	if err != nil || !openid.IsIssuer(a.Issuer) {
		return AdminSSO{}, parley.Errorf(parley.CodeBadRequest,
			"%.80q is no issuer: use a URL such as https://login.example.org; http works only for this machine", a.Issuer).
			WithReason(parley.ReasonBadPolicy)
	}
	if err := new(openid.Client).Check(ctx, a.Issuer); err != nil {
		return AdminSSO{}, parley.Errorf(parley.CodeBadRequest,
			"%v; nothing has changed: check the issuer, and that the nodes can reach it", err).WithReason(parley.ReasonBadPolicy)
	}
	return v.changeSSOLogin(ctx, parley.SSOProvider{
		Name: cmp.Or(a.ProviderName, issuer.Hostname()), Issuer: a.Issuer,
		ClientID: a.ClientID, ClientSecret: parley.Secret(a.ClientSecret), Group: a.Group,
	})
}

func (v *server) changeSSOLogin(ctx context.Context, p parley.SSOProvider) (AdminSSO, error) {
	if _, err := do(ctx, v.adminSession, parley.SetSSO{Provider: p}); err != nil {
		return AdminSSO{}, err
	}
	return v.ssoLogin(ctx)
}

// redirectURIs returns the URLs of the web client, spelled as a browser does: providers compare them exactly.
func (v *server) redirectURIs() []string {
	origins := v.settings.webOrigins()
	for _, address := range slices.Sorted(slices.Values(v.clientAddresses())) {
		origins = append(origins, v.settings.scheme()+address)
	}
	uris := []string{}
	for _, origin := range origins {
		u, err := url.Parse(strings.ToLower(origin))
		if err != nil || u.Host == "" {
			continue
		}
		defaultPort := map[string]string{"http": ":80", "https": ":443"}[u.Scheme]
		uri := u.Scheme + "://" + strings.TrimSuffix(u.Host, defaultPort) + "/"
		if !slices.Contains(uris, uri) {
			uris = append(uris, uri)
		}
	}
	return uris
}

// AdminLink is the result of the action "user-link".
type AdminLink struct {
	User    string `json:"user"`
	Address string `json:"address"`
	Linked  bool   `json:"linked"` // the user has a person already; otherwise it is reserved for the address
}

func (v *server) link(ctx context.Context, a AdminArgs) (AdminLink, error) {
	if _, err := do(ctx, v.adminSession, parley.SetSSOAddress{User: a.User, Address: a.Address}); err != nil {
		return AdminLink{}, err
	}
	if err := v.catchUp(ctx); err != nil {
		return AdminLink{}, err
	}
	account, err := v.node.Account(a.User)
	return AdminLink{User: account.Name, Address: account.SSOAddress, Linked: account.SSOLinked}, err
}

// AdminRevocation is the result of the action "sso-revoke".
type AdminRevocation struct {
	Since       time.Time            `json:"since"`
	Revoked     bool                 `json:"revoked"`     // false without AdminArgs.Yes: nothing has changed
	Credentials []fsm.NewCredentials `json:"credentials"` // as found just before the revocation
	Linked      []string             `json:"linked"`      // the users who were linked since then; they stay
}

// revokeSince lists what a [parley.RevokeSince] ends, and runs it if a.Yes is set.
func (v *server) revokeSince(ctx context.Context, a AdminArgs) (AdminRevocation, error) {
	r := AdminRevocation{Since: a.Since, Revoked: a.Yes, Linked: []string{}}
	err := v.catchUp(ctx)
	if err != nil {
		return r, err
	}
	if now := v.node.Now(); a.Since.IsZero() || a.Since.After(now) {
		return r, parley.Errorf(parley.CodeBadRequest, "since: name a time before the break-in; it is now %s UTC", now.UTC().Format(time.DateTime))
	}
	if r.Credentials, err = v.node.CredentialsSince(a.Since); err != nil {
		return r, err
	}
	for _, l := range v.node.SSOIdentities() {
		if !l.Created.Before(a.Since) {
			r.Linked = append(r.Linked, l.User)
		}
	}
	if a.Yes {
		_, err = do(ctx, v.adminSession, parley.RevokeSince{Since: a.Since})
	}
	return r, err
}
