package acme

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/parley-chat/parley/fsm"
	"github.com/parley-chat/parley/internal/certs"
)

// MaxPairBytes is the maximum size of a chain and its key together, as PEM.
const MaxPairBytes = 32 << 10

// parsePair checks that a chain and a key, both PEM, belong together and are valid for hosts. The
// result has nothing but the certificates and the key.
func parsePair(chain, key []byte, hosts []string) (fsm.Certificate, *x509.Certificate, error) {
	if size := len(chain) + len(key); size > MaxPairBytes {
		return fsm.Certificate{}, nil, fmt.Errorf("chain and key have %d bytes, the maximum is %d", size, MaxPairBytes)
	}
	pair, err := tls.X509KeyPair(chain, key)
	if err != nil {
		return fsm.Certificate{}, nil, fmt.Errorf("want a PEM chain, leaf first, and its unencrypted key: %w", err)
	}
	for i, der := range pair.Certificate {
		if _, err := x509.ParseCertificate(der); err != nil { // clients would refuse the whole chain
			return fsm.Certificate{}, nil, fmt.Errorf("certificate %d of the chain: %w", i+1, err)
		}
	}
	if missing := uncovered(pair.Leaf, hosts); len(missing) > 0 {
		return fsm.Certificate{}, nil, fmt.Errorf("the certificate is not valid for %s: it must have all of %s",
			strings.Join(missing, ", "), strings.Join(hosts, ", "))
	}
	key, err = certs.EncodeKey(pair.PrivateKey)
	return fsm.Certificate{Chain: certs.EncodeChain(pair.Certificate), Key: key, Expires: pair.Leaf.NotAfter}, pair.Leaf, err
}

// CheckUpload returns the certificate to store for a chain and a key from root, both PEM. They must
// belong together, be valid now, and cover the domain and the hosts at which clients reach the nodes.
// cfg.Domain may be "".
func CheckUpload(cfg Config, chain, key []byte) (fsm.Certificate, error) {
	var hosts []string
	if cfg.Domain != "" {
		hosts = append(hosts, cfg.Domain)
	}
	for _, n := range cfg.Cluster.Nodes() {
		if host, _, err := net.SplitHostPort(n.Client); err == nil && !slices.Contains(hosts, host) {
			hosts = append(hosts, host)
		}
	}
	cert, leaf, err := parsePair(chain, key, hosts)
	s := newSituation(cfg)
	switch {
	case err != nil:
	case s.now.Before(leaf.NotBefore) || s.now.After(leaf.NotAfter):
		err = fmt.Errorf("the certificate is valid from %s to %s, but it is %s",
			formatTime(leaf.NotBefore), formatTime(leaf.NotAfter), formatTime(s.now))
	case !isForServers(leaf):
		err = errors.New("the certificate is not for servers: its extended key usage lacks serverAuth")
	case s.Current.Exposed && bytes.Equal(cert.Key, s.Current.Key):
		err = errors.New("a removed node knows this key: get a certificate for a new one")
	}
	return cert, err
}

// isForServers reports whether a certificate's extended key usage, if it has one, allows TLS servers.
func isForServers(leaf *x509.Certificate) bool {
	usage := leaf.ExtKeyUsage
	return len(usage) == 0 || slices.Contains(usage, x509.ExtKeyUsageServerAuth) || slices.Contains(usage, x509.ExtKeyUsageAny)
}

// Status is the state of the orders, as far as a node knows it.
type Status struct {
	Ordering    bool              `json:"ordering"`              // an attempt has begun and not ended
	Error       string            `json:"error,omitempty"`       // why the last attempt failed, and what to do
	NextAttempt time.Time         `json:"next_attempt,omitzero"` // after that failure
	Refused     map[string]string `json:"refused,omitempty"`     // names of nodes that are left out, with the reason
}

// StatusOf returns the state of the orders. It is zero if cfg.Directory is "", which means that the
// cluster orders nothing.
func StatusOf(cfg Config) (status Status) {
	if cfg.Directory == "" {
		return status
	}
	p := newSituation(cfg).progress()
	status.Ordering, status.Error = p.Ordering, p.Error
	if !p.Ordering {
		status.NextAttempt = p.NextAttempt
	}
	for _, r := range p.Refused {
		if status.Refused == nil {
			status.Refused = make(map[string]string)
		}
		status.Refused[r.Name] = r.Reason
	}
	return status
}

// Warnings returns the problems of the cluster's certificate, one line each, with what to do.
// cfg.Directory is "" if the cluster orders nothing.
func Warnings(cfg Config) (lines []string) {
	const upload, retry = "'parley admin certificate CHAIN KEY'", "'parley admin certificate --order'"
	s := newSituation(cfg)
	if cfg.Directory == "" {
		switch {
		case s.Current.Exposed:
			return []string{"a removed node knows the key of the certificate for clients: upload one for a new key with " +
				upload + ", and have the old one revoked"}
		case s.leaf == nil && cfg.Domain != "":
			return []string{"the cluster has no certificate for clients, and browsers refuse self-signed ones: upload one with " + upload}
		}
		return nil
	}
	p := s.progress()
	switch {
	case p.Error != "":
		lines = append(lines, fmt.Sprintf("the last order of a certificate failed: %s; the next attempt is at %s, or run %s",
			p.Error, formatTime(p.NextAttempt), retry))
	case p.Ordering && p.Interrupted >= freeInterruptions:
		lines = append(lines, fmt.Sprintf("%d orders of a certificate were interrupted by a change of the leader, "+
			"and one more has not ended: the next attempt is at %s, or run %s", p.Interrupted, formatTime(p.NextAttempt), retry))
	case s.leaf == nil:
		lines = append(lines, "the cluster has no certificate for clients yet: wait for its first order")
	}
	for _, r := range p.Refused {
		lines = append(lines, fmt.Sprintf("orders of the certificate leave out %s until %s (%s): "+
			"check its DNS record and port 443, then run %s",
			r.Name, formatTime(r.Until), r.Reason, retry))
	}
	if s.Current.Exposed || len(s.ExposedAccounts) > 0 || len(s.unrevoked()) > 0 {
		lines = append(lines, "a removed node still has a valid certificate or ACME account: "+
			"wait while the leader replaces and revokes them, and if this stays, read its log")
	}
	return lines
}

func formatTime(t time.Time) string { return t.UTC().Format(time.DateTime) + " UTC" }
