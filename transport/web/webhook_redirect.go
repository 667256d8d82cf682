package web

import (
	"context"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/transport/rpc"
)

// Failover tells the gateway when and where to redirect the posts of webhooks. See docs/adr/0132.
type Failover interface {
	// CutOff reports whether the node has had no way to a leader for longer than an election takes.
	CutOff() bool
	// RedirectTargets returns the client addresses of the other nodes, as host:port.
	RedirectTargets() []string
	// NoteRefusedPost tells the node that no majority has answered for the post of a webhook that has logged in.
	NoteRefusedPost(room string, webhook parley.TokenID, post parley.Post)
}

// redirectedParameter marks the URL of a post that was redirected, so that it is not redirected again.
const redirectedParameter = "redirected"

var errCutOff = refusal(parley.CodeNoQuorum, "", "this node has found no leader for some seconds: post to another node")

// isAlertmanager reports whether Alertmanager has sent a request. It is the only sender that is known to
// repeat a post after a 307 and after a 503, and whose repeated posts are deduplicated. Others, such as
// "curl -f", take a 307 for a success.
func isAlertmanager(r *http.Request) bool { return strings.HasPrefix(r.UserAgent(), "Alertmanager/") }

// refuseIfCutOff spares Alertmanager the wait for a leader that is unlikely to come. Other senders do
// wait, because they may never try again.
func (p *postRequest) refuseIfCutOff() error {
	if node := p.g.cfg.Failover; node == nil || !isAlertmanager(p.r) || !node.CutOff() {
		return nil
	}
	if p.loginOnce() && p.id.Urgent && p.read(maxPost) == nil {
		p.noteRefusal()
	}
	// If a large body stayed unread, the sender would see a broken connection instead of the answer.
	_, _ = io.CopyN(io.Discard, p.r.Body, maxPost) // the post is refused in any case
	return errCutOff
}

// loginOnce logs in if this node knows the token of the URL. Unlike login, it does not wait for a leader.
func (p *postRequest) loginOnce() bool {
	ctx, cancel := context.WithTimeout(p.context(), p.g.cfg.RequestTimeout)
	defer cancel()
	p.token = p.r.PathValue("token")
	var err error
	p.svc, p.id, err = p.g.cfg.Login(ctx, parley.Credentials{Token: parley.Secret(p.token), Address: p.address()})
	return err == nil
}

// noteRefusal tells the node of a post that should page, and has not reached a majority.
func (p *postRequest) noteRefusal() {
	if node := p.g.cfg.Failover; node != nil && p.id.Urgent && p.post.Urgent() && p.post.Text != "" {
		_, hash, _ := parley.ParseToken(parley.Secret(p.token)) // the login has checked it
		node.NoteRefusedPost(p.id.Room, hash.ID(), parley.Post{Message: parley.Send{Body: p.post.Text}, Alerts: p.post.Alerts})
	}
}

// refuseHook answers a post that has failed. If another node may do better, it leads the sender there.
func (g *Gateway) refuseHook(w http.ResponseWriter, r *http.Request, e callError) {
	if isNodeFailure(e) {
		w.Header().Set("Connection", "close") // a TCP load balancer chooses a node only for a new connection
		if targets := g.redirectTargets(r); len(targets) > 0 {
			// This node cannot tell which of them are well. With a random choice, the sender's retries find one.
			w.Header().Set("Location", redirectURL(r, targets[rand.N(len(targets))]))
			e.status = http.StatusTemporaryRedirect
		}
	}
	g.refuse(w, e)
}

// isNodeFailure reports whether a post has failed because this node got no answer from a majority. That
// excludes quotas and rate limits, which a sender must not be helped to evade.
func isNodeFailure(e callError) bool {
	switch e.Class {
	case parley.CodeNoQuorum.Name(), parley.CodeNotLeader.Name(), parley.CodeInterrupted.Name(), parley.CodeShuttingDown.Name():
		return true
	}
	return false
}

// redirectTargets returns the addresses to which a post may be redirected.
//
// Its URL contains the token, and an advertised address such as n2:3000 may lead to a stranger in the
// sender's network. With TLS, the sender's check of the certificate prevents that. Without it, and for a
// loopback address, the sender must have shown that it sees the network as the nodes do.
func (g *Gateway) redirectTargets(r *http.Request) []string {
	if g.cfg.Failover == nil || !isAlertmanager(r) || r.URL.Query().Has(redirectedParameter) || isProxied(r) {
		return nil
	}
	sameNetwork := g.usesAdvertisedAddress(r)
	if !sameNetwork && r.Context().Value(schemeKey{}) != "https" {
		return nil
	}
	targets := g.cfg.Failover.RedirectTargets()
	if sameNetwork && isLoopback(g.cfg.Address) {
		return targets
	}
	return slices.DeleteFunc(slices.Clone(targets), isLoopback)
}

// isProxied reports whether a request has passed a proxy, trusted or not. Its sender may be unable to
// reach the nodes directly.
func isProxied(r *http.Request) bool {
	return rpc.SourceOf(r.Context()).Proxied() || r.Header.Get("X-Forwarded-For") != "" || r.Header.Get("Forwarded") != ""
}

// usesAdvertisedAddress reports whether a request names this node's advertised address, or has arrived there.
// Arriving at a loopback address shows nothing, because that is where tunnels and sidecars end.
func (g *Gateway) usesAdvertisedAddress(r *http.Request) bool {
	if canonicalOrigin("http://"+r.Host) == canonicalOrigin("http://"+g.cfg.Address) {
		return true
	}
	local := r.Context().Value(http.LocalAddrContextKey).(net.Addr).String()
	return local == g.cfg.Address && !isLoopback(local)
}

// isLoopback reports whether a host:port means the machine of whoever uses it.
func isLoopback(address string) bool {
	return strings.HasPrefix(canonicalOrigin("http://"+address), "http://localhost:")
}

// redirectURL returns the URL of a post at another node. It has no scheme, so a sender that uses TLS keeps it.
func redirectURL(r *http.Request, address string) string {
	target := url.URL{Host: address, Path: r.URL.Path, RawPath: r.URL.RawPath, RawQuery: redirectedParameter}
	if r.URL.RawQuery != "" {
		target.RawQuery += "&" + r.URL.RawQuery
	}
	return target.String()
}
