package web

import (
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"time"
)

// guard keeps other sites away from the cluster. A browser sends requests for any site that its
// user visits, also to a node that only the user can reach.
func (g *Gateway) guard(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		r = withSource(r)
		g.limitWrite(w)
		if r.ContentLength != 0 { // also if the handler does not read the body
			http.NewResponseController(w).SetReadDeadline(time.Now().Add(g.cfg.RequestTimeout)) //nolint:errcheck // every connection has deadlines
		}
		h := w.Header()
		h.Set("Content-Security-Policy", "default-src 'none'; frame-ancestors 'none'") // the page has its own
		h.Set("Cross-Origin-Resource-Policy", "same-origin")
		h.Set("Referrer-Policy", "no-referrer")
		h.Set("X-Content-Type-Options", "nosniff")
		sites := g.sites(r)
		if !needsToken(r) && !knownHost(r.Host, sites[1:]) {
			// The name may belong to another site, which has changed its address to that of this node.
			g.refuse(w, callError{status: http.StatusMisdirectedRequest, Code: "permission_denied", Reason: "UNKNOWN_HOST",
				Message: "this node is not known as " + r.Host + ": use its IP address or the name in --client-advertise, or set --web-origin"})
			return
		}
		h.Add("Vary", "Origin")
		if origin := r.Header.Get("Origin"); origin != "" {
			if !slices.ContainsFunc(sites, func(s string) bool { return canonical(s) == canonical(origin) }) {
				g.refuse(w, callError{status: http.StatusForbidden, Code: "permission_denied", Reason: "UNKNOWN_ORIGIN",
					Message: "pages of " + origin + " may not use this cluster; the flag --web-origin allows it"})
				return
			}
			h.Set("Access-Control-Allow-Origin", origin)
		}
		if r.Method == http.MethodOptions { // a browser asks before a request to another node
			h.Set("Access-Control-Allow-Headers", "Authorization, Content-Type")
			h.Set("Access-Control-Max-Age", "7200")
			w.WriteHeader(http.StatusNoContent)
			return
		}
		next.ServeHTTP(w, r)
	})
}

// needsToken reports whether a request does nothing without a token. No other site has one, so any name
// of the node will do.
func needsToken(r *http.Request) bool {
	path := r.URL.EscapedPath()
	return r.Method == http.MethodPost && (strings.HasPrefix(path, "/hooks/") || strings.HasPrefix(path, "/api/"))
}

// sites returns where browsers find the page, for example https://n1.example.org:3000. The first
// one is the address in the request.
func (g *Gateway) sites(r *http.Request) []string {
	scheme, _ := r.Context().Value(schemeKey{}).(string)
	sites := []string{scheme + "://" + r.Host}
	for _, address := range g.cfg.Nodes() {
		sites = append(sites, scheme+"://"+address)
	}
	return append(sites, g.cfg.Origins...)
}

// knownHost reports whether the host in a request belongs to the cluster, which has these sites.
// An IP address does, because no other site can change what it means.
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

// canonical returns the one form of a site's address. Browsers leave out the default port. All
// names of this machine count as one, because people type localhost.
func canonical(site string) string {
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

// policy returns the Content-Security-Policy. The page may use its own files and all nodes.
func policy(sites []string) string {
	connect := "'self'"
	for _, s := range sites {
		connect += " " + s + " ws" + strings.TrimPrefix(s, "http")
	}
	return "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' blob:; media-src blob:; manifest-src 'self'; base-uri 'none'; form-action 'none'; " +
		"frame-ancestors 'none'; connect-src " + connect
}
