package cluster

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/parley-chat/parley/cmd/parley/adminapi"
	"github.com/parley-chat/parley/cmd/parley/cli"
	"github.com/parley-chat/parley/cmd/parley/server"
	"github.com/parley-chat/parley/internal/pause"
)

const (
	// Polls begin fast, because most waits are short, and slow down, because each one is a line in the
	// node's audit log.
	firstPoll = 250 * time.Millisecond
	lastPoll  = 5 * time.Second
	// quietWait is how long a wait may take before it shows what it is waiting for.
	quietWait = 2 * time.Second
)

// obstacles prints why a step is still waiting, and remembers that, so that neither the next attempt nor
// the final error repeats it. It is safe for concurrent use.
type obstacles struct {
	out   io.Writer
	mu    sync.Mutex
	shown []string // the lines of the last call of show
}

// show prints the lines that the last call did not have.
func (o *obstacles) show(lines ...string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, line := range lines {
		if !slices.Contains(o.shown, line) {
			fmt.Fprintf(o.out, "    %s\n", cli.Escape(line))
		}
	}
	o.shown = lines
}

// isShown reports whether the last call of show had the line.
func (o *obstacles) isShown(line string) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return slices.Contains(o.shown, line)
}

// await polls missing until it returns nothing. It prints each of its lines once, when it appears. After
// limit, the error has the remaining lines, or refers to them if any has been printed.
func (m *machine) await(ctx context.Context, limit time.Duration, missing func(context.Context) []string) error {
	clock := cli.NewStatusLine(m.Stderr)
	defer clock.Clear()
	began := time.Now()
	waiting := &obstacles{out: m.Stderr}
	for interval := firstPoll; ; interval = min(interval*5/4, lastPoll) {
		lines := missing(ctx)
		waited := time.Since(began)
		switch {
		case ctx.Err() != nil:
			return interruptedError("the node goes on by itself; 'parley status' or this command shows what is still missing")
		case len(lines) == 0:
			return nil
		case waited >= limit && slices.ContainsFunc(lines, waiting.isShown):
			clock.Clear()
			waiting.show(lines...)
			return fmt.Errorf("not finished after %v, for the reason above", limit)
		case waited >= limit:
			return fmt.Errorf("not finished after %v: %s", limit, strings.Join(lines, "; "))
		case waited >= quietWait:
			clock.Clear()
			waiting.show(lines...)
			clock.Set(fmt.Sprintf("    waiting, %v of %v", waited.Truncate(time.Second), limit))
		}
		pause.For(ctx, min(interval, limit-waited))
	}
}

// interruptedError says what to do after Ctrl-C, and has its exit status.
type interruptedError string

func (e interruptedError) Error() string { return "interrupted: " + string(e) }
func (interruptedError) Unwrap() error   { return context.Canceled }

// ordersCertificate reports whether the cluster gets its certificate from an authority.
func (m *machine) ordersCertificate() bool {
	return m.node.ACME != server.NoACME && m.node.ClientCert == "" && !m.node.ClientPlaintext
}

// hostName returns the DNS name of this node.
func (m *machine) hostName() string { return m.node.Node.Name + "." + m.node.Domain }

// certificate returns the status of the certificate that this node serves.
func (m *machine) certificate(ctx context.Context) (adminapi.CertificateStatus, error) {
	return adminapi.GetCertificate.Call(ctx, m.admin, adminapi.None{})
}

// hasCertificate reports whether browsers accept cert for the domain and for this node.
func (m *machine) hasCertificate(cert adminapi.CertificateStatus) bool {
	covers := func(name string) bool {
		_, parent, _ := strings.Cut(name, ".")
		return slices.Contains(cert.Names, name) || slices.Contains(cert.Names, "*."+parent)
	}
	return !cert.SelfSigned && time.Now().Before(cert.Expires) && covers(m.node.Domain) && covers(m.hostName())
}

// dnsProblems says what is wrong with the records of the domain and of this node.
func (m *machine) dnsProblems(ctx context.Context, dns dnsCheck) []string {
	var others []netip.Addr
	status, _ := m.admin.Status(ctx) // without it, their records look wrong until the next poll
	for _, n := range status.Members {
		if n.ID != m.node.Node.Name {
			peerHost, _, _ := net.SplitHostPort(n.Peer)
			others = slices.Concat(others, dns.lookup(ctx, peerHost), dns.lookup(ctx, n.ID+"."+m.node.Domain))
		}
	}
	problems := []string{dns.problem(ctx, m.node.Domain, others), dns.problem(ctx, m.hostName(), nil)}
	return slices.DeleteFunc(problems, func(p string) bool { return p == "" })
}

// awaitCertificate waits until this node serves a certificate of the authority. The leader orders one by
// itself, but pauses after a failure. So this asks for an attempt whenever DNS has become right, and not
// more often, because authorities limit failures.
func (m *machine) awaitCertificate(ctx context.Context, dns dnsCheck) error {
	if cert, err := m.certificate(ctx); err == nil && m.hasCertificate(cert) {
		return nil
	}
	fmt.Fprintln(m.Stderr, "\nWaiting for DNS and the certificate. Ctrl-C ends only the wait: the node keeps trying.")
	ordered := false
	watched := false // an order has run while DNS was right, so its failure is news
	err := m.await(ctx, m.wait, func(ctx context.Context) []string {
		cert, err := m.certificate(ctx)
		switch {
		case err != nil:
			return []string{err.Error()}
		case m.hasCertificate(cert):
			return nil
		}
		if problems := m.dnsProblems(ctx, dns); len(problems) > 0 {
			ordered, watched = false, false
			return problems
		}
		if !ordered && !cert.Ordering {
			if _, err := adminapi.OrderCertificate.Call(ctx, m.admin, adminapi.None{}); err != nil {
				return []string{err.Error()}
			}
			ordered = true
			if reason := cmp.Or(cert.Refused[m.hostName()], cert.Error); watched && reason != "" {
				return []string{"trying once more, after this failure: " + reason}
			}
			return []string{ordering}
		}
		watched = watched || cert.Ordering
		return m.describeOrder(cert, dns)
	})
	if err != nil && ctx.Err() == nil {
		return fmt.Errorf("%w; the node keeps trying, and what was printed above stays valid", err)
	}
	return err
}

const ordering = "DNS looks right, ordering the certificate"

// describeOrder says why there is no certificate yet, although DNS looks right.
func (m *machine) describeOrder(cert adminapi.CertificateStatus, dns dnsCheck) []string {
	reason := cmp.Or(cert.Refused[m.hostName()], cert.Error)
	if cert.Ordering || reason == "" {
		return []string{ordering}
	}
	advice := "the authority must reach port 443 at " + m.node.Domain + " and " + m.hostName() + ": check the firewall"
	if dns.behindNAT() {
		advice += " and the NAT"
	}
	// The authority's resolver may still remember that a new name did not exist.
	advice += ", or wait two minutes if a DNS record is new; then run 'parley admin certificate --order'"
	return []string{"the order has failed: " + reason, advice}
}

// finish waits for the certificate if there is one to wait for, and says whether the chat is ready.
func (m *machine) finish(ctx context.Context, dns dnsCheck) (ready bool, err error) {
	if m.ordersCertificate() && m.wait > 0 {
		err := m.awaitCertificate(ctx, dns)
		return err == nil, err
	}
	if m.node.ClientPlaintext {
		return false, nil
	}
	cert, err := m.certificate(ctx)
	switch {
	case err != nil || m.hasCertificate(cert):
		return err == nil, err
	case m.ordersCertificate():
		fmt.Fprintln(m.Stdout, "\nThe certificate is still missing. The node orders it, and 'parley status' shows how that goes.")
	default:
		fmt.Fprintf(m.Stdout, "\nBrowsers warn until the cluster has a certificate for %s and *.%[1]s.\n"+
			"Give it one with 'parley admin certificate CHAIN KEY'.\n", m.node.Domain)
	}
	return false, nil
}

// printRecords prints DNS records that point the names to this machine.
func (m *machine) printRecords(dns dnsCheck, names ...string) {
	ip := dns.clientAddr()
	fmt.Fprintf(m.Stdout, "\n%s", formatRecords(ip, names...))
	if !isPublic(ip) && !m.mentionedNAT {
		m.mentionedNAT = true
		fmt.Fprintf(m.Stdout, "\n%s is a private address. If this machine is behind NAT, use its public address instead.\n", ip)
	}
}
