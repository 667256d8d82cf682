package server

import (
	"cmp"
	"context"
	"net/url"
	"slices"
	"strings"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/cmd/parley/adminapi"
	"github.com/parley-chat/parley/transport/auth/openid"
)

func (v *server) getSSO(ctx context.Context, _ adminapi.None) (adminapi.SSO, error) {
	err := v.catchUp(ctx)
	s := v.node.SSOSettings()
	var claims []string
	for _, claim := range s.Provider.Claims {
		claims = append(claims, claim.Name+"="+claim.Value)
	}
	return adminapi.SSO{
		On: s.On(), Name: s.Provider.Name, Issuer: s.Provider.Issuer, ClientID: s.Provider.ClientID, Group: s.Provider.Group,
		HasSecret: s.Provider.ClientSecret != "", RedirectURIs: v.redirectURIs(), Sync: v.node.SyncStatus(),
		Claims: claims, TrustEmail: s.Provider.TrustEmail, TrustEmailForReserved: s.Provider.TrustEmailForReserved,
	}, err
}

// setSSO asks the provider first, so that root finds a mistake before the users do.
func (v *server) setSSO(ctx context.Context, req adminapi.SSOProvider) (adminapi.SSO, error) {
	issuer, err := url.Parse(req.Issuer)
	if err != nil || !openid.IsIssuer(req.Issuer) {
		return adminapi.SSO{}, parley.Errorf(parley.CodeBadRequest,
			"%.80q is not an OIDC issuer: use a URL such as https://login.example.org; http works only for this machine", req.Issuer).
			WithReason(parley.ReasonBadPolicy)
	}
	if err := new(openid.Client).Check(ctx, req.Issuer); err != nil {
		return adminapi.SSO{}, parley.Errorf(parley.CodeBadRequest,
			"%v; nothing has changed: check the issuer, and that the nodes can reach it", err).WithReason(parley.ReasonBadPolicy)
	}
	var claims []parley.SSOClaim
	for _, text := range req.Claims {
		name, value, _ := strings.Cut(text, "=") // the command refuses an empty value
		claims = append(claims, parley.SSOClaim{Name: name, Value: value})
	}
	return v.storeProvider(ctx, parley.SSOProvider{
		Name: cmp.Or(req.ProviderName, issuer.Hostname()), Issuer: req.Issuer,
		ClientID: req.ClientID, ClientSecret: parley.Secret(req.ClientSecret), Group: req.Group,
		Claims: claims, TrustEmail: req.TrustEmail, TrustEmailForReserved: req.TrustEmailForReserved,
	})
}

func (v *server) storeProvider(ctx context.Context, p parley.SSOProvider) (adminapi.SSO, error) {
	if _, err := v.do(ctx, parley.SetSSO{Provider: p}); err != nil {
		return adminapi.SSO{}, err
	}
	return v.getSSO(ctx, adminapi.None{})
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

func (v *server) linkUser(ctx context.Context, req adminapi.LinkRequest) (adminapi.SSOIdentity, error) {
	if _, err := v.do(ctx, parley.SetSSOAddress{User: req.User, Address: req.Address}); err != nil {
		return adminapi.SSOIdentity{}, err
	}
	if err := v.catchUp(ctx); err != nil {
		return adminapi.SSOIdentity{}, err
	}
	account, err := v.node.Account(req.User)
	return adminapi.SSOIdentity{User: account.Name, Address: account.SSOAddress, Linked: account.SSOLinked}, err
}

func (v *server) unlinkUser(ctx context.Context, req adminapi.UserName) (adminapi.UserName, error) {
	_, err := v.do(ctx, parley.UnlinkSSOIdentity{User: req.User})
	return req, err
}

func (v *server) turnOffSSO(ctx context.Context, _ adminapi.None) (adminapi.SSO, error) {
	return v.storeProvider(ctx, parley.SSOProvider{})
}
