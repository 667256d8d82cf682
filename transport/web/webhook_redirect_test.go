package web

import (
	"context"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/peer"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client/parleytest"
	"github.com/parley-chat/parley/internal/pause"
	"github.com/parley-chat/parley/transport/rpc"
)

const alertmanagerAgent = "Alertmanager/0.25.0"

type fakeFailover struct {
	cutOff  bool
	targets []string
	refused chan parley.TokenID
}

func (f fakeFailover) CutOff() bool              { return f.cutOff }
func (f fakeFailover) RedirectTargets() []string { return f.targets }

func (f fakeFailover) NoteRefusedPost(_ string, webhook parley.TokenID, _ parley.Post) {
	f.refused <- webhook
}

// newFailoverRoom is newRoom at the node n1:3000, whose peer is n2:3000. Its client follows no redirects.
func newFailoverRoom(t *testing.T, cutOff bool) (w *world, hook string) {
	w, hook, _ = newRoomWith(t, Config{Address: "n1:3000", Failover: fakeFailover{cutOff: cutOff, targets: []string{"n2:3000"}}})
	w.client.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	return w, hook
}

func TestCutOffNodeRedirectsAlertmanagerOnce(t *testing.T) {
	t.Parallel()
	w, hook := newFailoverRoom(t, true)
	headers := []string{"Host", "n1:3000", "User-Agent", alertmanagerAgent}
	r, _ := w.do("POST", "/hooks/"+hook+"?urgent=critical", strings.Repeat("x", maxPost/2), headers...)
	redirected := "/hooks/" + hook + "?redirected&urgent=critical"
	if got := r.Header.Get("Location"); r.StatusCode != 307 || got != "//n2:3000"+redirected {
		t.Errorf("the first answer is %s to %q", r.Status, got)
	}
	if r, _ = w.do("POST", redirected, "disk full", headers...); r.StatusCode != 503 || !r.Close {
		t.Errorf("the second answer is %s, and closes the connection: %v", r.Status, r.Close)
	}
	w.post(hook, "other senders wait for a leader", "Host", "n1:3000")
}

func TestNodeLearnsOfRefusedPostsThatShouldPage(t *testing.T) {
	t.Parallel()
	node := fakeFailover{cutOff: true, targets: []string{"n2:3000"}, refused: make(chan parley.TokenID, 1)}
	w, ordinary, own := newRoom(t)
	// The world's own gateway would wait a minute for a leader.
	calls := rpc.New(rpc.Config{Service: w.auth.Anonymous, Login: w.auth.Login, CommandTimeout: 100 * time.Millisecond})
	defer calls.Close()
	g := New(Config{Calls: calls, Login: w.auth.Login, Cluster: w.fake, Nodes: node.RedirectTargets, Address: "n1:3000", Failover: node})
	defer g.Close()
	server := httptest.NewUnstartedServer(g.server.Handler)
	server.Config.ConnContext = connContext
	server.Start()
	defer server.Close()
	w.addr = server.Listener.Addr().String()
	w.client.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }

	urgent := w.issue(parley.Token{Scope: parley.ScopeSend, Room: "#ops", Urgent: true})
	_, hash, _ := parley.ParseToken(parley.Secret(urgent))
	forged, _ := parley.NewToken("#ops")
	w.fake.OnStart(func(parley.Request) parleytest.Fault {
		return parleytest.Fault{Err: parley.Errorf(parley.CodeNoQuorum, "there is no leader")}
	})
	for i, c := range []struct {
		hook, agent, state string
		status             int
		noted              bool
	}{
		{urgent, alertmanagerAgent, "firing", 307, true},
		{urgent + "?redirected", alertmanagerAgent, "firing", 503, true},
		{urgent, "curl/8", "firing", 503, true},
		{urgent, alertmanagerAgent, "resolved", 307, false},
		{urgent + "?urgent=critical", alertmanagerAgent, "firing", 307, false},
		{ordinary + "?urgent", alertmanagerAgent, "firing", 307, false},
		{own + "?urgent", alertmanagerAgent, "firing", 307, false},
		{string(forged) + "?urgent", alertmanagerAgent, "firing", 307, false},
	} {
		r, _ := w.do("POST", "/hooks/"+c.hook, alertGroup(c.state, "warning", "", "a"), "Host", "n1:3000", "User-Agent", c.agent)
		noted := len(node.refused) > 0
		if noted && <-node.refused != hash.ID() || noted != c.noted || r.StatusCode != c.status {
			t.Errorf("case %d: the answer is %s, and the node was told: %t", i, r.Status, noted)
		}
	}
}

func TestPostWaitsForAnElection(t *testing.T) {
	t.Parallel()
	w, hook := newFailoverRoom(t, false)
	before := len(w.history())
	var attempts atomic.Int32
	w.fake.OnStart(func(parley.Request) parleytest.Fault {
		if attempts.Add(1) > 3 {
			return parleytest.Fault{}
		}
		return parleytest.Fault{Err: parley.Errorf(parley.CodeNotLeader, "there is no leader")}
	})
	history := w.post(hook, "disk full", "Host", "n1:3000", "User-Agent", alertmanagerAgent)
	if len(history) != before+1 {
		t.Errorf("the post has made %d messages", len(history)-before)
	}
}

// alertRequest returns a post of Alertmanager to a site such as http://n1:3000, which has arrived at the address local.
func alertRequest(t *testing.T, site, local string) *http.Request {
	scheme, _, _ := strings.Cut(site, ":")
	ctx := peer.NewContext(t.Context(), &peer.Peer{Addr: &net.TCPAddr{}})
	ctx = context.WithValue(ctx, schemeKey{}, scheme)
	ctx = context.WithValue(ctx, http.LocalAddrContextKey, net.TCPAddrFromAddrPort(netip.MustParseAddrPort(local)))
	r := httptest.NewRequestWithContext(ctx, "POST", site+"/hooks/TOKEN", nil)
	r.Header.Set("User-Agent", alertmanagerAgent)
	return r
}

func TestRedirectsKeepTheTokenInTheCluster(t *testing.T) {
	all := []string{"n2:3000", "127.0.0.1:3001", "localhost:3002"}
	for _, c := range []struct {
		name, advertised, site, local string
		want                          []string
	}{
		{"advertised name", "n1:3000", "http://n1:3000", "10.0.0.1:3000", all[:1]},
		{"advertised address", "10.0.0.1:3000", "http://any.example:3000", "10.0.0.1:3000", all[:1]},
		{"another name", "n1:3000", "http://any.example:3000", "10.0.0.1:3000", nil},
		{"another name with TLS", "n1:3000", "https://any.example:3000", "10.0.0.1:3000", all[:1]},
		{"host of the containers", "127.0.0.1:3000", "http://localhost:3000", "172.17.0.2:3000", all},
		{"another container", "127.0.0.1:3000", "http://n1:3000", "172.17.0.2:3000", nil},
		{"tunnel", "127.0.0.1:3000", "http://any.example", "127.0.0.1:3000", nil},
	} {
		g := &Gateway{cfg: Config{Address: c.advertised, Failover: fakeFailover{targets: all}}}
		if got := g.redirectTargets(alertRequest(t, c.site, c.local)); !slices.Equal(got, c.want) {
			t.Errorf("%s: the targets are %v, want %v", c.name, got, c.want)
		}
	}
}

func TestPostIsRedirectedOnlyIfThatHelps(t *testing.T) {
	g := &Gateway{cfg: Config{Address: "n1:3000", Failover: fakeFailover{targets: []string{"n2:3000"}}}}
	for _, c := range []struct {
		code          parley.Code
		header, value string
		want          bool
	}{
		{code: parley.CodeNoQuorum, want: true},
		{code: parley.CodeShuttingDown, want: true},
		{code: parley.CodeOverloaded},
		{code: parley.CodeMailboxFull},
		{code: parley.CodeUnauthenticated},
		{code: parley.CodeNoQuorum, header: "User-Agent", value: "curl/7.88.1"},
		{code: parley.CodeNoQuorum, header: "X-Forwarded-For", value: "10.0.0.9"},
		{code: parley.CodeNoQuorum, header: "Forwarded", value: "for=10.0.0.9"},
	} {
		r := alertRequest(t, "https://n1:3000", "10.0.0.1:3000")
		if c.header != "" {
			r.Header.Set(c.header, c.value)
		}
		answer := httptest.NewRecorder()
		g.refuseHook(answer, r, toSlackError(refusal(c.code, "", "refused")))
		if redirected := answer.Code == http.StatusTemporaryRedirect; redirected != c.want {
			t.Errorf("%+v: the status is %d", c, answer.Code)
		}
	}
}

// Failed logins from the sender's address delay each attempt, so the time usually runs out during a delay.
func TestLoginDelayDoesNotHideALostLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		login := func(ctx context.Context, _ parley.Credentials) (parley.Service, parley.Identity, error) {
			if !pause.For(ctx, 2*time.Second) {
				return nil, parley.Identity{}, parley.Errorf(parley.CodeOverloaded, "canceled while the login was delayed")
			}
			return nil, parley.Identity{}, parley.Errorf(parley.CodeNoQuorum, "there is no leader")
		}
		g := &Gateway{cfg: Config{Login: login, RequestTimeout: 5 * time.Second}}
		_, _, err := g.login(alertRequest(t, "https://n1:3000", "10.0.0.1:3000"), parley.Credentials{})
		if parley.CodeOf(err) != parley.CodeNoQuorum {
			t.Errorf("the login has failed with %v, which leads to no redirect", err)
		}
	})
}
