package web

import (
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/parley-chat/parley/api/parley"
)

// guard is the middleware against cross-site requests and DNS rebinding. A browser sends requests for
// any site that its user visits, even to a node that only that user can reach. guard also sets the
// deadlines and the security headers, and answers CORS preflight requests.
func (g *Gateway) guard(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		r = withSource(r)
		g.limitWrite(w)
		if r.ContentLength != 0 { // also if the handler does not read the body
			http.NewResponseController(w).SetReadDeadline(time.Now().Add(g.cfg.RequestTimeout))
		}
		h := w.Header()
		h.Set("Content-Security-Policy", "default-src 'none'; frame-ancestors 'none'") // the web client's files override it
		// No message or file may stay in a browser's cache after a logout. The web client's files override it.
		h.Set("Cache-Control", "no-store")
		h.Set("Cross-Origin-Resource-Policy", "same-origin")
		h.Set("Referrer-Policy", "no-referrer")
		h.Set("X-Content-Type-Options", "nosniff")
		if isConfirmation(r) { // ntfy's web app posts it from its own origin, and only the secret has an effect
			h.Set("Access-Control-Allow-Origin", "*")
			next.ServeHTTP(w, r)
			return
		}
		sites := g.sites(r)
		if !needsToken(r) && !knownHost(r.Host, sites[1:]) {
			// DNS rebinding: another site may have pointed its own name at this node's address.
			g.refuse(w, callError{
				status: http.StatusMisdirectedRequest, Code: "permission_denied",
				Class: parley.CodePermissionDenied.Name(), Reason: parley.ReasonUnknownHost,
				Message: "this node is not known as " + r.Host +
					": use its IP address or the name in --client-advertise, or set --web-origin",
			})
			return
		}
		h.Add("Vary", "Origin")
		if origin := r.Header.Get("Origin"); origin != "" {
			if !slices.ContainsFunc(sites, func(s string) bool { return canonicalOrigin(s) == canonicalOrigin(origin) }) {
				g.refuse(w, callError{
					status: http.StatusForbidden, Code: "permission_denied",
					Class: parley.CodePermissionDenied.Name(), Reason: parley.ReasonUnknownOrigin,
					Message: "pages of " + origin + " may not use this cluster; the flag --web-origin allows it",
				})
				return
			}
			h.Set("Access-Control-Allow-Origin", origin)
		}
		if r.Method == http.MethodOptions { // a CORS preflight, before a request to another node
			h.Set("Access-Control-Allow-Headers", "Authorization, Content-Type")
			h.Set("Access-Control-Max-Age", "7200")
			w.WriteHeader(http.StatusNoContent)
			return
		}
		next.ServeHTTP(w, r)
	})
}

// needsToken reports whether a request has no effect without a token. Such a request needs no check of
// its Host header, because a foreign site has no token.
func needsToken(r *http.Request) bool {
	path := r.URL.EscapedPath()
	switch r.Method {
	case http.MethodPost, http.MethodPut:
		return strings.HasPrefix(path, "/hooks/") || strings.HasPrefix(path, "/api/")
	case http.MethodGet:
		return path == "/api/"+methodGetUploadURL
	}
	return false
}

// sites returns the origins that serve the web client, such as https://n1.example.org:3000. The first
// one comes from the request's Host header, and is not verified.
func (g *Gateway) sites(r *http.Request) []string {
	scheme, _ := r.Context().Value(schemeKey{}).(string)
	sites := []string{scheme + "://" + r.Host}
	for _, address := range g.cfg.Nodes() {
		sites = append(sites, scheme+"://"+address)
	}
	return append(sites, g.cfg.Origins...)
}

// knownHost reports whether a request's Host header names one of the sites. IP addresses and localhost
// are always accepted, because DNS rebinding cannot forge them.
func knownHost(host string, sites []string) bool {
	u, err := url.Parse("http://" + host)
	if err != nil || u.Host != host {
		return false
	}
	name := u.Hostname()
	if _, err := netip.ParseAddr(name); err == nil || strings.EqualFold(name, "localhost") {
		return true
	}
	return slices.ContainsFunc(sites, func(s string) bool {
		u, err := url.Parse(s)
		return err == nil && strings.EqualFold(name, u.Hostname())
	})
}

// canonicalOrigin normalizes an origin for comparison. It adds the default port, which browsers omit, and
// turns loopback addresses into localhost.
func canonicalOrigin(site string) string {
	u, err := url.Parse(strings.ToLower(site))
	if err != nil {
		return site
	}
	host, port := u.Hostname(), u.Port()
	if ip, err := netip.ParseAddr(host); err == nil && ip.IsLoopback() {
		host = "localhost"
	}
	if port == "" {
		port = map[string]string{"http": "80", "https": "443"}[u.Scheme]
	}
	return u.Scheme + "://" + net.JoinHostPort(host, port)
}

// contentSecurityPolicy returns the web client's Content-Security-Policy: it may load its own files, and connect to
// all nodes.
func contentSecurityPolicy(sites []string) string {
	connect := "'self'"
	for _, s := range sites {
		connect += " " + s + " ws" + strings.TrimPrefix(s, "http")
	}
	return "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' blob:; media-src blob:; " +
		"manifest-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; connect-src " + connect
}
