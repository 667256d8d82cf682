package acme

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	protocol "github.com/mholt/acmez/v3/acme"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm"
	"github.com/parley-chat/parley/internal/certs"
	"github.com/parley-chat/parley/internal/wait"
	"github.com/parley-chat/parley/test/lab/pebble"
)

const day = 24 * time.Hour

func TestMain(m *testing.M) {
	wait.Overlap()
	m.Run()
}

func TestCertificateFollowsTheNodes(t *testing.T) {
	c := newClusterWithPebble(t)
	n2 := c.join("n2")
	c.wantWarnings("wait for its first order")
	c.settle(2)
	first := c.wantCertificate("n1")
	c.wantWarnings("leave out n2.chat.test")

	// The refused name is tried again after a day, and its failure gets no second certificate.
	c.ahead += day
	c.settle(1)
	if !c.wantCertificate("n1").Equal(first) {
		t.Error("the certificate was replaced by one with the same names")
	}

	c.pebble.AddA("n2."+domain, n2.ip)
	c.settle(0)
	c.must((*fsm.Batch).AddRequestOrder)
	c.settle(1)
	c.wantCertificate("n1", "n2")
	c.wantWarnings()

	c.kill("n2")
	c.settle(0)
	c.ahead += 60 * day
	c.settle(1)
	c.wantCertificate("n1")
	c.wantWarnings()

	c.join("n2")
	c.settle(1)
	c.wantCertificate("n1", "n2")
}

func TestRenewalIsRepeatedBeforeItDropsAName(t *testing.T) {
	c := newClusterWithPebble(t)
	c.joinWithDNS("n2")
	c.settle(1)
	c.must(func(b *fsm.Batch) { b.AddSetACMEAccount(c.Certificates().Revision, "") }) // so that no authorization is reused
	c.pebble.ClearA("n2." + domain)
	c.ahead += 60 * day
	for _, wait := range retryWaits[:secondChances] {
		c.settle(1)
		c.wantCertificate("n1", "n2")
		c.wantWarnings("the authority refuses n2.chat.test")
		c.ahead += wait
	}
	c.settle(2)
	c.wantCertificate("n1")
}

func TestAuthoritySuggestsRenewal(t *testing.T) {
	c := newClusterWithPebble(t)
	c.settle(1)
	first := c.wantCertificate("n1")
	c.pebble.SuggestRenewal(first, c.Now().Add(2*day), c.Now().Add(3*day))
	c.ahead = day
	c.settle(0)
	c.ahead = 4 * day

	// Each new leader must ask for the advice again. That must not hide a crash loop.
	for range freeInterruptions + 1 {
		ctx, crash := context.WithTimeout(t.Context(), wait.Timeout)
		c.intercept(func(r *http.Request) {
			if r.URL.Path == pebble.PathNewOrder {
				crash()
				<-r.Context().Done()
			}
		})
		for m := NewManager(c.cfg); ctx.Err() == nil; {
			m.step(ctx)
		}
	}
	c.intercept(func(*http.Request) {})
	c.settle(0)
	c.wantWarnings("2 orders of a certificate were interrupted")
	c.ahead += 2 * time.Minute
	c.settle(1)
	if c.wantCertificate("n1").Equal(first) {
		t.Error("not renewed")
	}
}

func TestWarningNamesTheDeadAddress(t *testing.T) {
	c := newClusterWithPebble(t)
	dead := c.subnet + "2"
	c.pebble.ClearA(domain)
	c.pebble.AddA(domain, dead, c.nodes["n1"].ip)
	c.settle(1)
	c.wantWarnings("no node answers on port 14443 of " + dead + ": start it, or delete that address")

	// It was the address of a machine that had not joined yet. That ends the wait.
	c.joinWithDNS("n2")
	c.settle(1)
	c.wantCertificate("n1", "n2")
	c.wantWarnings()
}

func TestWarningNamesTheWrongPort(t *testing.T) {
	c := newCluster(t)
	c.must(func(b *fsm.Batch) {
		b.AddSetNode(parley.Node{ID: "n1", Client: "n1." + domain + ":3000", MaxVersion: 1})
	})
	c.cfg.Resolver = &net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) {
		return nil, errors.New("the tests in test/e2e rely on it that nothing is looked up")
	}}
	if advice := NewManager(c.cfg).diagnose(t.Context(), Challenge{Name: domain}); !strings.Contains(advice, "no node advertises") {
		t.Errorf("got %q", advice)
	}
}

// If the domain has no DNS record yet, the nodes have none either. They must not lose a day over it.
func TestNamesAreNotRefusedWhileTheDomainFails(t *testing.T) {
	c := newClusterWithPebble(t)
	c.pebble.ClearA(domain)
	c.pebble.ClearA("n1." + domain)
	c.settle(1)
	c.wantWarnings("the authority refuses chat.test, n1.chat.test")
	c.pebble.AddA(domain, c.nodes["n1"].ip)
	c.pebble.AddA("n1."+domain, c.nodes["n1"].ip)
	c.ahead += 2 * time.Minute
	c.settle(1)
	c.wantCertificate("n1")
}

// duringOrder runs one step of a leader, and calls f while the first request with this path is held.
func (c *testCluster) duringOrder(path string, f func(crash func())) error {
	ctx, crash := context.WithCancel(c.t.Context())
	defer crash()
	held, release := make(chan struct{}), make(chan struct{})
	hold := sync.OnceFunc(func() { close(held); <-release })
	c.intercept(func(r *http.Request) {
		if strings.HasPrefix(r.URL.Path, path) {
			hold()
		}
	})
	done := make(chan error, 1)
	go func() { done <- NewManager(c.cfg).step(ctx) }()
	defer time.AfterFunc(wait.Timeout, crash).Stop()
	wait.For(c.t, "a request for "+path, held)
	f(crash)
	close(release)
	return <-done
}

func TestNextLeaderFinishesTheOrder(t *testing.T) {
	for _, path := range []string{pebble.PathChallenge, pebble.PathCertificate} {
		t.Run(strings.Trim(path, "/"), func(t *testing.T) {
			c := newClusterWithPebble(t)
			if err := c.duringOrder(path, func(crash func()) { crash() }); !errors.Is(err, context.Canceled) {
				t.Fatal(err)
			}
			c.settle(1)
			c.wantCertificate("n1")
		})
	}
}

func TestNodeThatRestartsDuringAnOrderIsNotRefused(t *testing.T) {
	c := newClusterWithPebble(t)
	c.joinWithDNS("n2")
	if err := c.duringOrder(pebble.PathChallenge, func(func()) { c.kill("n2"); c.join("n2") }); err != nil {
		t.Fatal(err)
	}
	c.wantWarnings("the last order of a certificate failed")
	c.ahead += 2 * time.Minute
	c.settle(1)
	c.wantCertificate("n1", "n2")
}

func TestExposedSecretsAreReplacedAndThenRevoked(t *testing.T) {
	c := newClusterWithPebble(t)
	c.settle(1)
	previous := c.wantCertificate("n1")
	c.joinWithDNS("n2")
	c.settle(1)
	current, stolen := c.wantCertificate("n1", "n2"), c.Certificates()
	c.kill("n2")
	c.recoverAlone()
	c.joinWithDNS("n3")
	c.settle(0) // although a name is missing
	c.replaceSecrets()

	// While no order passes, clients need the old certificate. The account goes at once.
	c.pebble.ClearA(domain)
	c.settle(1)
	c.wantWarnings("the last order", "a removed node still has")
	if c.pebble.Revoked(previous) || c.pebble.Revoked(current) {
		t.Error("revoked before there was a new certificate")
	}
	thief := newAuthority(c.cfg.Directory, c.cfg.TLS)
	defer thief.close()
	_, err := thief.obtain(t.Context(), order{account: stolen.Account, names: []string{domain}, present: func(context.Context, []Challenge) {}})
	if !errors.Is(err, errAccountClosed) {
		t.Errorf("an order with the stolen account: %v", err)
	}

	c.pebble.AddA(domain, c.nodes["n1"].ip)
	c.ahead += 2 * time.Minute
	c.settle(1) // with Replaces, pebble would refuse the first request
	fresh := c.wantCertificate("n3")
	if !c.pebble.Revoked(previous) || !c.pebble.Revoked(current) || c.pebble.Revoked(fresh) {
		t.Error("exactly the two old certificates must be revoked")
	}
	c.wantWarnings()
}

// The thief may use the stolen account first, to close it.
func TestClosedAccountIsReplaced(t *testing.T) {
	c := newClusterWithPebble(t)
	c.settle(1)
	if err := NewManager(c.cfg).deactivate(t.Context(), c.Certificates().Account); err != nil {
		t.Fatal(err)
	}
	c.joinWithDNS("n2")
	c.settle(0)
	c.ahead += 2 * time.Minute
	c.settle(1)
	c.wantCertificate("n1", "n2")
}

func TestOrderDoesNotOutlastARemoval(t *testing.T) {
	c := newClusterWithPebble(t)
	if err := c.duringOrder(pebble.PathFinalize, func(func()) { c.recoverAlone(); c.replaceSecrets() }); err == nil || c.Certificates().Current.Index != 0 {
		t.Errorf("the certificate of an exposed account was stored: %v", err)
	}
}

func TestRefusalOfTheAuthorityIsBoundedAndObeyed(t *testing.T) {
	t.Parallel()
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/problem+json")
		w.Header().Set("Retry-After", "10800")
		w.WriteHeader(http.StatusTooManyRequests)
		fmt.Fprintf(w, `{"type":%q,"detail":"slow\n\u001b[2J\u202edown%s"}`, protocol.ProblemTypeRateLimited, strings.Repeat("!", 100_000))
	}))
	defer server.Close()
	c := newCluster(t)
	c.cfg.Directory, c.cfg.TLS = server.URL, &tls.Config{RootCAs: server.Client().Transport.(*http.Transport).TLSClientConfig.RootCAs}
	before := c.Now()
	c.settle(0)
	status := StatusOf(c.cfg)
	if !strings.Contains(status.Error, "slow  [2J down!") || len(status.Error) > 2*maxErrorText {
		t.Errorf("error %q", status.Error)
	}
	if status.NextAttempt.Before(before.Add(3*time.Hour)) || c.Certificates().Progress.Failures != 1 {
		t.Errorf("progress %+v", c.Certificates().Progress)
	}
}

func TestLinkThatResumesAPausedAccountIsNotCut(t *testing.T) {
	names := strings.Repeat("n1.chat.example.org, ", 8)
	link := "https://portal.letsencrypt.org/sfe/v1/unpause?jwt=" + strings.Repeat("x", 300+len(names)*4/3)
	err := fmt.Errorf("creating the order: attempt 1: https://acme-v02.api.letsencrypt.org/acme/new-order: %w", protocol.Problem{
		Status: http.StatusTooManyRequests, Type: protocol.ProblemTypeRateLimited,
		Detail: "Your account is temporarily prevented from requesting certificates for " + names + "and possibly others. Please visit: " + link,
	})
	if got := printable(err.Error()); !strings.Contains(got, link) {
		t.Errorf("got %q", got)
	}
}

func TestRejectedNames(t *testing.T) {
	names := []string{domain, "n1.chat.test", "n2.internal"}
	for _, c := range []struct {
		problem protocol.Problem
		want    string
	}{
		{protocol.Problem{Type: protocol.ProblemTypeRejectedIdentifier, Detail: `Cannot issue for "n1.chat.test": policy`}, "n1.chat.test"},
		{protocol.Problem{Subproblems: []protocol.Subproblem{{Identifier: protocol.Identifier{Value: "n2.internal"}}}}, "n2.internal"},
		{protocol.Problem{Type: protocol.ProblemTypeRateLimited, Subproblems: []protocol.Subproblem{{Identifier: protocol.Identifier{Value: "n2.internal"}}}}, ""},
		{protocol.Problem{Type: protocol.ProblemTypeServerInternal, Detail: `"n1.chat.test"`}, ""},
	} {
		got := ""
		for _, r := range rejectedNames(c.problem, names) {
			got += r.Name
		}
		if got != c.want {
			t.Errorf("%v: rejected %q, want %q", c.problem, got, c.want)
		}
	}
}

func TestUploadIsChecked(t *testing.T) {
	c := newCluster(t)
	c.join("n1")
	pair := func(from, to time.Duration, hosts ...string) [2][]byte {
		chain, key, err := certs.SelfSign("n1", hosts, time.Now().Add(from), time.Now().Add(to))
		if err != nil {
			t.Fatal(err)
		}
		return [2][]byte{chain, key}
	}
	good, other := pair(-day, day, domain, "*."+domain), pair(-day, day, domain, "*."+domain)
	c.wantWarnings("browsers refuse self-signed ones")
	cert, err := CheckUpload(c.cfg, append(good[1], good[0]...), good[1])
	if err != nil || string(cert.Chain) != string(good[0]) {
		t.Fatalf("a chain in one file with its key: %v, stored as\n%s", err, cert.Chain)
	}
	c.must(func(b *fsm.Batch) { b.AddSetCertificate(0, cert) })
	c.wantWarnings()
	for want, upload := range map[string][2][]byte{
		"does not match":             {good[0], other[1]},
		"may have been switched":     {good[1], good[0]},
		"not valid for n1.chat.test": pair(-day, day, domain),
		"not valid for chat.test":    pair(-day, day, "*."+domain),
		"is valid from":              pair(-2*day, -day, domain, "*."+domain),
		"but it is":                  pair(day, 2*day, domain, "*."+domain),
		"certificate 2 of the chain": {append(good[0], certs.EncodeChain([][]byte{{1}})...), good[1]},
		"the maximum is":             {append(good[0], make([]byte, MaxPairBytes)...), good[1]},
	} {
		if _, err := CheckUpload(c.cfg, upload[0], upload[1]); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
	c.recoverAlone()
	c.replaceSecrets()
	c.wantWarnings("upload one for a new key")
	if _, err := CheckUpload(c.cfg, good[0], good[1]); err == nil {
		t.Error("the exposed key was accepted again")
	}
}
