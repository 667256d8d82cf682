package acme

import (
	"context"
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"

	protocol "github.com/mholt/acmez/v3/acme"

	"github.com/parley-chat/parley/fsm"
	"github.com/parley-chat/parley/internal/certs"
)

const (
	requestTimeout   = 30 * time.Second
	maxResponseBytes = 1 << 20
	// maxErrorText is how many characters of an authority's text are kept. Let's Encrypt pauses an account
	// after weeks of failures, and the text then ends with the only link that resumes it. That link grows
	// with the names, from about 400 characters.
	maxErrorText = 1500
)

// authority is a client of an ACME server, for one goroutine and one piece of work.
type authority struct {
	client     *protocol.Client
	transport  *http.Transport
	retryAfter time.Duration // the wait that the last response has asked for, if it was a refusal
}

func newAuthority(directory string, config *tls.Config) *authority {
	a := &authority{transport: &http.Transport{Proxy: http.ProxyFromEnvironment, TLSClientConfig: config}}
	a.client = &protocol.Client{
		Directory: directory, UserAgent: "parley", HTTPClient: &http.Client{Transport: a, Timeout: requestTimeout},
	}
	return a
}

func (a *authority) close() { a.transport.CloseIdleConnections() }

// RoundTrip implements [http.RoundTripper]. It limits the size of a response, and notes the header
// Retry-After of a refusal; acmez does neither.
func (a *authority) RoundTrip(r *http.Request) (*http.Response, error) {
	res, err := a.transport.RoundTrip(r)
	if err != nil {
		return nil, err
	}
	res.Body = http.MaxBytesReader(nil, res.Body, maxResponseBytes)
	a.retryAfter = 0
	if res.StatusCode == http.StatusTooManyRequests || res.StatusCode == http.StatusServiceUnavailable {
		header := res.Header.Get("Retry-After")
		if seconds, err := strconv.ParseUint(header, 10, 31); err == nil {
			a.retryAfter = time.Duration(seconds) * time.Second
		} else if at, err := http.ParseTime(header); err == nil {
			a.retryAfter = time.Until(at)
		}
	}
	return res, nil
}

// order is a request for a certificate.
type order struct {
	account  string // its key, as PEM
	names    []string
	replaces *x509.Certificate // the certificate that it renews, or nil
	present  func(context.Context, []Challenge)
}

// errAccountClosed means that the account has been deactivated, so only a new one can order.
var errAccountClosed = errors.New("the authority has closed the account")

// obtain carries out an order, with a new key. It uses the steps of acmez instead of its
// ObtainCertificate, which stops at the first invalid name. The error is an [invalidNames] if the
// authority has refused names.
func (a *authority) obtain(ctx context.Context, o order) (fsm.Certificate, error) {
	accountKey, err := parseKey([]byte(o.account))
	if err != nil {
		return fsm.Certificate{}, fmt.Errorf("%w: %w", errAccountClosed, err)
	}
	// For a key that it knows, the authority returns the existing account.
	account, err := a.client.NewAccount(ctx, protocol.Account{PrivateKey: accountKey, TermsOfServiceAgreed: true})
	if hasProblem(err, protocol.ProblemTypeUnauthorized) {
		return fsm.Certificate{}, fmt.Errorf("%w: %w", errAccountClosed, err)
	}
	if err != nil {
		return fsm.Certificate{}, fmt.Errorf("registering the account: %w", err)
	}
	placed, err := a.place(ctx, account, o)
	if err != nil {
		return fsm.Certificate{}, err
	}
	if err := a.authorize(ctx, account, placed, o); err != nil {
		return fsm.Certificate{}, err
	}
	return a.finalize(ctx, account, placed, o.names)
}

// place creates the order at the authority.
func (a *authority) place(ctx context.Context, account protocol.Account, o order) (protocol.Order, error) {
	var request protocol.Order
	for _, name := range o.names {
		request.Identifiers = append(request.Identifiers, protocol.Identifier{Type: "dns", Value: name})
	}
	if o.replaces != nil {
		request.Replaces, _ = protocol.ARIUniqueIdentifier(o.replaces) // it is only a hint
	}
	placed, err := a.client.NewOrder(ctx, account, request)
	if err == nil {
		return placed, nil
	}
	problem, refused := errors.AsType[protocol.Problem](err)
	if refused && request.Replaces != "" && problem.Type != protocol.ProblemTypeRateLimited {
		// An interrupted attempt may have replaced the certificate already.
		o.replaces = nil
		return a.place(ctx, account, o)
	}
	if rejected := rejectedNames(problem, o.names); len(rejected) > 0 {
		return placed, rejected
	}
	return placed, fmt.Errorf("creating the order: %w", err)
}

// rejectedNames returns the names for which an authority does not issue certificates at all. Let's
// Encrypt lists several as subproblems, but a single one only in the text.
func rejectedNames(p protocol.Problem, names []string) (rejected invalidNames) {
	for _, name := range names {
		i := slices.IndexFunc(p.Subproblems, func(sub protocol.Subproblem) bool { return sub.Identifier.Value == name })
		switch {
		case p.Type == protocol.ProblemTypeRateLimited:
		case i >= 0:
			rejected = append(rejected, fsm.RefusedName{Name: name, Reason: printable(p.Subproblems[i].Detail)})
		case p.Type == protocol.ProblemTypeRejectedIdentifier && strings.Contains(p.Detail, strconv.Quote(name)):
			rejected = append(rejected, fsm.RefusedName{Name: name, Reason: printable(p.Detail)})
		}
	}
	return rejected
}

// authorize proves control of all names of an order.
func (a *authority) authorize(ctx context.Context, account protocol.Account, placed protocol.Order, o order) error {
	var authorizations []protocol.Authorization
	var challenges []Challenge
	var unstarted []protocol.Challenge
	for _, url := range placed.Authorizations {
		authz, err := a.client.GetAuthorization(ctx, account, url)
		if err != nil {
			return fmt.Errorf("reading an authorization: %w", err)
		}
		name := authz.Identifier.Value
		if !slices.Contains(o.names, name) || len(authorizations) == len(o.names) {
			return fmt.Errorf("the authority wants a proof for %q, which was not ordered", name)
		}
		authorizations = append(authorizations, authz)
		if authz.Status != protocol.StatusPending {
			continue
		}
		i := slices.IndexFunc(authz.Challenges, func(c protocol.Challenge) bool { return c.Type == protocol.ChallengeTypeTLSALPN01 })
		if i < 0 {
			return fmt.Errorf("the authority does not offer the challenge TLS-ALPN-01 for %s", name)
		}
		challenges = append(challenges, Challenge{name, authz.Challenges[i].KeyAuthorization})
		if authz.Challenges[i].Status == protocol.StatusPending { // otherwise the last leader has started it
			unstarted = append(unstarted, authz.Challenges[i])
		}
	}
	o.present(ctx, challenges)
	for _, c := range unstarted {
		if _, err := a.client.InitiateChallenge(ctx, account, c); err != nil {
			return fmt.Errorf("starting the validation of %s: %w", c.Identifier.Value, err)
		}
	}
	var invalid invalidNames
	for _, authz := range authorizations {
		name := authz.Identifier.Value
		result, err := a.client.PollAuthorization(ctx, account, authz)
		problem, ok := errors.AsType[protocol.Problem](err)
		switch {
		case ok && result.Status == protocol.StatusInvalid && problem.Type != protocol.ProblemTypeServerInternal:
			invalid = append(invalid, fsm.RefusedName{Name: name, Reason: printable(problem.Detail)})
		case err != nil:
			return fmt.Errorf("validating %s: %w", name, err)
		}
	}
	if len(invalid) == 0 {
		return nil
	}
	slices.SortFunc(invalid, func(x, y fsm.RefusedName) int { return slices.Index(o.names, x.Name) - slices.Index(o.names, y.Name) })
	return invalid
}

// finalize has the authority issue the certificate of an authorized order.
func (a *authority) finalize(
	ctx context.Context, account protocol.Account, placed protocol.Order, names []string,
) (fsm.Certificate, error) {
	key, keyPEM, err := newKey()
	if err != nil {
		return fsm.Certificate{}, err
	}
	csr, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{DNSNames: names}, key)
	if err != nil {
		return fsm.Certificate{}, err
	}
	if placed, err = a.client.FinalizeOrder(ctx, account, placed, csr); err != nil {
		return fsm.Certificate{}, fmt.Errorf("finalizing the order: %w", err)
	}
	chains, err := a.client.GetCertificateChain(ctx, account, placed.Certificate)
	if err != nil {
		return fsm.Certificate{}, fmt.Errorf("downloading the certificate: %w", err)
	}
	cert, _, err := parsePair(chains[0].ChainPEM, keyPEM, names)
	if err != nil {
		return fsm.Certificate{}, fmt.Errorf("the authority's answer: %w", err)
	}
	cert.Directory = a.client.Directory
	return cert, nil
}

// hasProblem reports whether err is an ACME problem of one of these types.
func hasProblem(err error, types ...string) bool {
	problem, ok := errors.AsType[protocol.Problem](err)
	return ok && slices.Contains(types, problem.Type)
}

// newKey returns a new private key, also as PEM.
func newKey() (crypto.Signer, []byte, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, nil, err
	}
	text, err := certs.EncodeKey(key)
	return key, text, err
}

// parseKey decodes the PEM from newKey.
func parseKey(text []byte) (crypto.Signer, error) {
	block, _ := pem.Decode(text)
	if block == nil {
		return nil, errors.New("the stored key is not PEM")
	}
	key, err := x509.ParsePKCS8PrivateKey(block.Bytes)
	signer, ok := key.(crypto.Signer)
	if !ok {
		return nil, fmt.Errorf("the stored key cannot sign: %v", err)
	}
	return signer, nil
}

// printable makes a text from an authority safe for the state, logs and terminals: one line of at most
// maxErrorText printable characters.
func printable(text string) string {
	var b strings.Builder
	count := 0
	for _, r := range text {
		if count++; count > maxErrorText {
			return b.String() + "…"
		}
		if !unicode.IsPrint(r) {
			r = ' '
		}
		b.WriteRune(r)
	}
	return b.String()
}
