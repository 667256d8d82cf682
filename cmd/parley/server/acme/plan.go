package acme

import (
	"crypto/x509"
	"encoding/pem"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm"
)

// This file decides when to order, and which names. It does no I/O.

// retryWaits are the waits after consecutive failures; the last one repeats. Let's Encrypt allows five
// failed validations of a name in an hour.
var retryWaits = [...]time.Duration{2 * time.Minute, 10 * time.Minute, 30 * time.Minute, time.Hour}

const (
	// refusalTime is how long orders leave out the name of a node that the authority has refused.
	refusalTime = 24 * time.Hour
	// freeInterruptions is how many attempts the next leader repeats at once. Further ones wait like
	// failures, in case the order is what makes the leaders crash.
	freeInterruptions = 2
	// secondChances is how often an order is repeated before it drops a name of the current certificate.
	secondChances = 2
	// Let's Encrypt issues five certificates a week for the same names. Nodes that come and go may
	// use up maxDuplicates of them, which leaves one for a renewal.
	maxDuplicates   = 4
	duplicateWindow = 7 * 24 * time.Hour
)

// situation is all that the plan depends on.
type situation struct {
	fsm.Certificates
	leaf      *x509.Certificate // of Current; nil if there is none
	domain    string
	directory string
	suggested time.Time // when the authority wants Current to be renewed (ARI); zero if unknown
	now       time.Time
}

// plan is the next order.
type plan struct {
	names  []string // the domain first
	reason string
	at     time.Time // not before
}

// plan returns the next order, given the names of the nodes that can answer a challenge.
func (s *situation) plan(hosts []string) plan {
	progress := s.progress()
	p := plan{names: []string{s.domain}}
	for _, host := range hosts {
		refused := slices.ContainsFunc(progress.Refused, func(r fsm.RefusedName) bool { return r.Name == host })
		if !refused && !slices.Contains(p.names, host) {
			p.names = append(p.names, host)
		}
	}
	switch {
	case s.leaf == nil:
		p.reason = "there is no certificate"
	case s.Current.Exposed:
		p.reason = "a removed node knows the key"
	case s.Current.Directory != "" && s.Current.Directory != s.directory:
		p.reason = "the authority has changed"
	default:
		p.at, p.reason = s.renewal()
		if missing := uncovered(s.leaf, p.names); len(missing) > 0 && s.nextDuplicate(p.names).Before(p.at) {
			p.at, p.reason = s.nextDuplicate(p.names), "the certificate lacks "+strings.Join(missing, ", ")
		}
	}
	// A node that has joined or returned may be what the failed attempts have lacked: the domain has
	// its address, too. Each name ends the wait only once.
	hasNewName := slices.ContainsFunc(p.names, func(name string) bool { return !slices.Contains(progress.Tried, name) })
	if !hasNewName {
		p.at = later(p.at, progress.NextAttempt)
	}
	return p
}

// progress returns Progress without the refusals that have expired. If root has asked for an attempt
// since the last one began, it has nothing that would delay or narrow the next, and the waits start over.
func (s *situation) progress() fsm.OrderProgress {
	p := s.Progress
	if p.Requests != s.Requests {
		return fsm.OrderProgress{Tried: p.Tried, Requests: s.Requests}
	}
	p.Refused = slices.DeleteFunc(slices.Clone(p.Refused), func(r fsm.RefusedName) bool { return !s.now.Before(r.Until) })
	return p
}

// renewal returns when and why the current certificate must be renewed. A new certificate is always
// used for a while, so that neither a wrong clock nor the authority's advice can cause a loop.
func (s *situation) renewal() (at time.Time, reason string) {
	life := Lifetime(s.leaf)
	at = s.leaf.NotAfter.Add(-life / 3)
	if s.Current.Directory != "" { // an uploaded certificate may be old already
		at = later(at, s.Current.Stored.Add(life/4))
	}
	suggested := later(s.suggested, s.Current.Stored.Add(min(life/4, 6*time.Hour)))
	if !s.suggested.IsZero() && suggested.Before(at) {
		return suggested, "the authority suggests a renewal"
	}
	return at, "a third of the lifetime is left"
}

// nextDuplicate returns the earliest time at which to order these names only because one is missing.
func (s *situation) nextDuplicate(names []string) time.Time {
	if s.Progress.Requests != s.Requests {
		return time.Time{}
	}
	duplicates := 0
	for _, c := range slices.Backward(s.Previous) {
		if leaf := parseLeaf(c.Chain); leaf != nil && len(leaf.DNSNames) == len(names) && len(uncovered(leaf, names)) == 0 {
			if duplicates++; duplicates == maxDuplicates {
				return c.Stored.Add(duplicateWindow)
			}
		}
	}
	return time.Time{}
}

// begin returns the progress to record before an attempt. It is what the next leader finds if this
// one never finishes.
func (s *situation) begin(names []string) fsm.OrderProgress {
	p := s.progress()
	if p.Ordering {
		p.Interrupted++
	}
	p.Ordering, p.NextAttempt = true, s.now
	if p.Interrupted >= freeInterruptions {
		p.NextAttempt = s.now.Add(s.retryWait(p.Failures + p.Interrupted - freeInterruptions))
	}
	p.Tried = slices.Compact(slices.Sorted(slices.Values(slices.Concat(p.Tried, names))))
	return p
}

// fail returns the progress after an attempt has failed. retryAfter is the wait that the authority has
// asked for, or 0.
func (s *situation) fail(reason string, retryAfter time.Duration) fsm.OrderProgress {
	p := s.Progress
	p.NextAttempt = s.now.Add(max(s.retryWait(p.Failures), min(retryAfter, refusalTime)))
	p.Ordering, p.Error = false, reason
	p.Failures++
	return p
}

// deservesRetry reports whether to repeat an order before it leaves out these names. Validation can fail by
// chance, and a node that clients reach today would then have no valid name for a day.
func (s *situation) deservesRetry(refused []fsm.RefusedName) bool {
	if s.leaf == nil || s.Current.Exposed || s.now.After(s.leaf.NotAfter) || s.Progress.Failures >= secondChances {
		return false
	}
	return slices.ContainsFunc(refused, func(r fsm.RefusedName) bool { return s.leaf.VerifyHostname(r.Name) == nil })
}

// refuse returns the progress after an attempt in which only names of nodes have failed. The next
// attempt can begin at once, because it has fewer names.
func (s *situation) refuse(refused []fsm.RefusedName) fsm.OrderProgress {
	p := s.Progress
	p.Ordering, p.Error, p.NextAttempt = false, "", time.Time{}
	p.Refused = slices.Clone(p.Refused)
	for _, r := range refused {
		r.Until = s.now.Add(refusalTime)
		p.Refused = append(p.Refused, r)
	}
	return p
}

// abandon returns the progress when the next attempt could begin, but nothing is due any more: a new
// node is down by now, or this leader has yet to ask the authority when to renew. The counts stay.
func (s *situation) abandon() fsm.OrderProgress {
	p := s.Progress
	if p.Ordering {
		p.Interrupted++
	}
	p.Ordering, p.Error, p.NextAttempt = false, "", time.Time{}
	return p
}

// retryWait returns the wait after failure n, counted from 0. For certificates that live less than
// half a day it is shorter, so that four attempts fit into the last third of their life.
func (s *situation) retryWait(n int) time.Duration {
	wait := retryWaits[min(n, len(retryWaits)-1)]
	if s.leaf != nil && s.Current.Directory == s.directory {
		wait = min(wait, max(Lifetime(s.leaf)/12, 5*time.Second))
	}
	return wait
}

// orderableHost returns the host at which clients reach a node, or "" if no authority would validate
// it: an IP address, or a name without a dot.
func orderableHost(n parley.Node) string {
	host, _, _ := net.SplitHostPort(n.Client)
	if net.ParseIP(host) != nil || !strings.Contains(host, ".") {
		return ""
	}
	return strings.ToLower(host)
}

// uncovered returns the hosts for which a certificate is not valid.
func uncovered(leaf *x509.Certificate, hosts []string) []string {
	return slices.DeleteFunc(slices.Clone(hosts), func(host string) bool { return leaf.VerifyHostname(host) == nil })
}

// Lifetime returns for how long a certificate is valid in all.
func Lifetime(leaf *x509.Certificate) time.Duration { return leaf.NotAfter.Sub(leaf.NotBefore) }

// parseLeaf returns the first certificate of a PEM chain, or nil if there is none.
func parseLeaf(chain []byte) *x509.Certificate {
	block, _ := pem.Decode(chain)
	if block == nil {
		return nil
	}
	leaf, _ := x509.ParseCertificate(block.Bytes)
	return leaf
}

func later(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}
