package acme

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm"
	"github.com/parley-chat/parley/internal/certs"
)

var issued = time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)

// justIssued returns the situation right after an order for the domain and these hosts.
func justIssued(t *testing.T, life time.Duration, hosts ...string) *situation {
	chain, _, err := certs.SelfSign("n1", append(hosts, domain), issued, issued.Add(life))
	if err != nil {
		t.Fatal(err)
	}
	s := &situation{leaf: parseLeaf(chain), domain: domain, directory: "ca", now: issued}
	s.Current = fsm.Certificate{Chain: chain, Directory: "ca", Stored: issued, Index: 1}
	return s
}

func TestPlan(t *testing.T) {
	refuseB := func(until time.Duration) func(*situation) {
		return func(s *situation) { s.Progress.Refused = []fsm.RefusedName{{Name: "b", Until: issued.Add(until)}} }
	}
	failed := func(s *situation) {
		s.Progress.Tried, s.Progress.NextAttempt = []string{domain, "a", "b"}, issued.Add(time.Hour)
	}
	duplicates := func(n int) func(*situation) {
		return func(s *situation) {
			s.Previous = slices.Repeat([]fsm.Certificate{justIssued(t, 90*day, "a", "b").Current}, n)
		}
	}
	requested := func(before func(*situation)) func(*situation) {
		return func(s *situation) { before(s); s.Requests++ }
	}
	// The certificate is for the domain and "a", and lives 90 days.
	for _, c := range []struct {
		name      string
		change    func(*situation)
		answering string
		names     string
		after     time.Duration
	}{
		{"a third of the life", nil, "a", "a", 60 * day},
		{"a dead node is no reason", nil, "", "", 60 * day},
		{"a missing name", nil, "a b", "a b", 0},
		{"nodes with the same name", nil, "a a " + domain, "a", 60 * day},
		{"no certificate", func(s *situation) { s.leaf = nil }, "", "", 0},
		{"an exposed key", func(s *situation) { s.Current.Exposed = true }, "a", "a", 0},
		{"another authority", func(s *situation) { s.directory = "other" }, "a", "a", 0},
		{"an upload", func(s *situation) { s.Current.Directory = "" }, "a", "a", 60 * day},
		{"an old upload", func(s *situation) { s.Current.Directory, s.Current.Stored = "", issued.Add(80*day) }, "a", "a", 60 * day},
		{"early advice", func(s *situation) { s.suggested = issued.Add(day) }, "a", "a", day},
		{"late advice", func(s *situation) { s.suggested = issued.Add(80 * day) }, "a", "a", 60 * day},
		{"advice that is always due", func(s *situation) { s.suggested = issued.Add(-day) }, "a", "a", 6 * time.Hour},
		{"a clock far ahead", func(s *situation) { s.Current.Stored = issued.Add(100 * day) }, "a", "a", 100*day + 90*day/4},
		{"a refused name", refuseB(1), "a b", "a", 60 * day},
		{"an old refusal", refuseB(0), "a b", "a b", 0},
		{"a request for a refused name", requested(refuseB(day)), "a b", "a b", 0},
		{"a failure", failed, "a b", "a b", time.Hour},
		{"a new node after a failure", failed, "a b c", "a b c", 0},
		{"a request after a failure", requested(failed), "a b", "a b", 0},
		{"a request without a reason", requested(failed), "a", "a", 60 * day},
		{"three duplicates", duplicates(3), "a b", "a b", 0},
		{"four duplicates", duplicates(4), "a b", "a b", 7 * day},
		{"duplicates of other names", duplicates(4), "b", "b", 0},
	} {
		s := justIssued(t, 90*day, "a")
		if c.change != nil {
			c.change(s)
		}
		p := s.plan(strings.Fields(c.answering))
		if after := max(p.at.Sub(issued), 0); after != c.after || !slices.Equal(p.names, strings.Fields(domain+" "+c.names)) {
			t.Errorf("%s: orders %v after %v (%s), want %q after %v", c.name, p.names, after, p.reason, c.names, c.after)
		}
	}
}

func TestWaitsBetweenAttempts(t *testing.T) {
	const m, sec = time.Minute, time.Second
	fail := func(s *situation) { s.Progress = s.fail("why", 0) }
	for _, c := range []struct {
		name string
		life time.Duration
		end  func(*situation)
		want []time.Duration
	}{
		{"failures", 45 * day, fail, []time.Duration{2 * m, 10 * m, 30 * m, 60 * m, 60 * m}},
		{"crashes", 45 * day, func(*situation) {}, []time.Duration{0, 0, 2 * m, 10 * m, 30 * m, 60 * m, 60 * m}},
		{"a short life", 2 * m, fail, []time.Duration{10 * sec, 10 * sec}},
		{"an absurd Retry-After", 45 * day, func(s *situation) { s.Progress = s.fail("why", 999*day) }, []time.Duration{day}},
	} {
		s := justIssued(t, c.life)
		s.now = issued.Add(c.life)
		var got []time.Duration
		for range c.want {
			s.Progress = s.begin(s.plan(nil).names)
			c.end(s)
			next := s.plan(nil).at
			got, s.now = append(got, next.Sub(s.now)), next
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: waits %v, want %v", c.name, got, c.want)
		}
	}
}

// A new cluster fails a few times before its DNS records exist. If the attempt that 'parley init' then asks
// for meets the authority's rate limit, the next one must not be an hour away.
func TestWaitsStartOverAfterARequest(t *testing.T) {
	s := justIssued(t, 45*day)
	s.Progress.Failures = 5
	s.Requests++
	s.Progress = s.begin(nil)
	if wait := s.fail("why", 5*time.Minute).NextAttempt.Sub(s.now); wait != 5*time.Minute {
		t.Errorf("waits %v", wait)
	}
}

func TestOrderableHost(t *testing.T) {
	for client, want := range map[string]string{
		"N1.Example.org:443": "n1.example.org", "host1:3000": "", "192.0.2.1:443": "", "[::1]:443": "", "": "",
	} {
		if got := orderableHost(parley.Node{Client: client}); got != want {
			t.Errorf("%q: got %q, want %q", client, got, want)
		}
	}
}
