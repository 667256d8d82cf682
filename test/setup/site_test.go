package setup

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/parley-chat/parley/internal/wait"
	"github.com/parley-chat/parley/test/internal/harness"
	"github.com/parley-chat/parley/test/lab/netns"
	"github.com/parley-chat/parley/test/lab/pebble"
)

const (
	domain        = "chat.example.org" // as in the manual
	authorityHost = "authority"
	laptopHost    = "laptop"
)

// site is a network with machines, an ACME authority, a DNS server, and a laptop for the clients.
type site struct {
	t         *testing.T
	network   *netns.Net
	authority *pebble.Authority
	machines  []*machine
	records   map[string][]string // the addresses of each DNS name, in the order of the answers
}

// newSite makes a site with this many machines, whose authority issues certificates with this lifetime
// (0: 90 days).
func newSite(t *testing.T, machines int, lifetime time.Duration) *site {
	t.Helper()
	if !*harness.Long {
		t.Skip("needs -long: make setup-test") // it takes minutes
	}
	var names []string
	for i := range machines {
		names = append(names, fmt.Sprint("host", i+1))
	}
	network, err := netns.New(append(slices.Clone(names), authorityHost, laptopHost)...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { network.Close() })
	s := &site{t: t, network: network, records: make(map[string][]string)}
	s.authority = pebble.Start(t, pebble.Options{Lifetime: lifetime, Hosts: &network.Hosts, Host: authorityHost})
	for _, name := range names {
		s.machines = append(s.machines, newMachine(s, name))
	}
	return s
}

var shellBlock = regexp.MustCompile("(?s)```sh\n(.*?)```")

// manual returns the first shell block that has the text command, in a section of docs/operations.md.
// It adapts only what a site cannot offer: Let's Encrypt, a terminal, and the directory /backup.
func (s *site) manual(section, command string) string {
	s.t.Helper()
	_, text, _ := strings.Cut(readFile(s.t, "../../docs/operations.md"), "# "+section+"\n")
	text, _, _ = strings.Cut(text, "\n##")
	for _, block := range shellBlock.FindAllStringSubmatch(text, -1) {
		if strings.Contains(block[1], command) {
			return strings.NewReplacer(
				"parley init ", "parley init --acme "+s.authority.Directory+" --agree-tos ",
				"/backup", "/var/lib/backup",
			).Replace(block[1])
		}
	}
	s.t.Fatalf("the section %q of the manual has no shell block with %q", section, command)
	return ""
}

// initCommand returns the manual's command for the first machine.
func (s *site) initCommand() string {
	return strings.TrimSpace(s.manual("Three machines", "parley init"))
}

// joinCommand returns the manual's command for another machine.
func (s *site) joinCommand(token string) string {
	return strings.TrimSpace(strings.Replace(s.manual("Three machines", "parley join"), "TOKEN", token, 1))
}

var (
	recordLine = regexp.MustCompile(`(?m)^ +(\S+)\. +A +(\S+)\n`)
	tokenLine  = regexp.MustCompile(`(?m)^ *parley join (\S+)$`)
	linkLine   = regexp.MustCompile(`(?m)^ *(https://\S+#invite=\S+)$`)
)

// printed returns what a pattern has matched in the output of a command, which must be count lines.
func printed(t *testing.T, pattern *regexp.Regexp, output string, count int) (values []string) {
	t.Helper()
	for _, match := range pattern.FindAllStringSubmatch(output, -1) {
		values = append(values, match[1])
	}
	if len(values) != count {
		t.Fatalf("%d lines match %s, want %d:\n%s", len(values), pattern, count, output)
	}
	return values
}

// follow creates the DNS records that a job prints, until it has succeeded. It returns the job's output.
func (s *site) follow(j *job) string {
	s.t.Helper()
	harness.EventuallyWithin(s.t, 2*jobTimeout, func() error {
		exited := j.hasExited()
		for _, record := range recordLine.FindAllStringSubmatch(j.output(), -1) {
			if name, addr := record[1], record[2]; !slices.Contains(s.records[name], addr) {
				s.records[name] = append(s.records[name], addr)
				s.authority.AddA(name, addr)
			}
		}
		if !exited {
			return errors.New(j.what + " still runs")
		}
		return nil
	})
	return j.succeeds()
}

// setRecords replaces the addresses of a name.
func (s *site) setRecords(name string, addrs ...string) {
	s.t.Helper()
	s.records[name] = addrs
	s.authority.ClearA(name)
	if len(addrs) > 0 {
		s.authority.AddA(name, addrs...)
	}
}

// deleteRecords deletes all DNS records that point to m.
func (s *site) deleteRecords(m *machine) {
	s.t.Helper()
	for name, addrs := range s.records {
		if slices.Contains(addrs, m.addr) {
			s.setRecords(name, without(addrs, m.addr)...)
		}
	}
}

// answerLast moves m to the end of the domain's addresses. The authority validates only at the first
// one. A real DNS server shuffles them, and this one does not.
func (s *site) answerLast(m *machine) {
	s.t.Helper()
	s.setRecords(domain, append(without(s.records[domain], m.addr), m.addr)...)
}

// without returns a copy of list that lacks one element.
func without[T comparable](list []T, element T) []T {
	return slices.DeleteFunc(slices.Clone(list), func(e T) bool { return e == element })
}

// setUp does what the section "Three machines" says. The machines become n1, n2 and n3; first is the
// script for the first one. It returns the output of that script.
func (s *site) setUp(first string, machines []*machine) string {
	s.t.Helper()
	output := s.follow(machines[0].start(first))
	for i, token := range printed(s.t, tokenLine, output, 2) {
		s.follow(machines[1+i].start(s.joinCommand(token)))
	}
	s.awaitHealthy(machines)
	return output
}

var voterLine = regexp.MustCompile(`(?m) (leader|follower) .* yes$`)

// awaitHealthy waits until each of the machines reaches all of them as voters.
func (s *site) awaitHealthy(machines []*machine) {
	s.t.Helper()
	for _, m := range machines {
		harness.Eventually(s.t, func() error {
			status, err := m.try("parley status")
			if err == nil && len(voterLine.FindAllString(status, -1)) != len(machines) {
				err = fmt.Errorf("%s does not reach %d voters:\n%s", m.name, len(machines), status)
			}
			return err
		})
	}
}

// served returns the certificate that a machine shows to the laptop. It is an error unless the laptop
// trusts it for the domain and for all the names of nodes.
func (s *site) served(m *machine, nodes ...string) (*x509.Certificate, error) {
	ctx, cancel := context.WithTimeout(s.t.Context(), wait.Timeout)
	defer cancel()
	raw, err := s.network.Dial(ctx, laptopHost, "tcp", net.JoinHostPort(m.addr, "443"))
	if err != nil {
		return nil, err
	}
	defer raw.Close()
	conn := tls.Client(raw, &tls.Config{ServerName: domain, RootCAs: s.authority.Roots})
	if err := conn.HandshakeContext(ctx); err != nil {
		return nil, fmt.Errorf("%s: %w", m.name, err)
	}
	cert := conn.ConnectionState().PeerCertificates[0]
	for _, node := range nodes {
		if err := cert.VerifyHostname(node + "." + domain); err != nil {
			return nil, fmt.Errorf("%s: %w", m.name, err)
		}
	}
	return cert, nil
}

// awaitCertificate waits until all the machines serve the same trusted certificate, which names the nodes
// and has another key than old. old may be nil.
func (s *site) awaitCertificate(old *x509.Certificate, machines []*machine, nodes ...string) (cert *x509.Certificate) {
	s.t.Helper()
	harness.EventuallyWithin(s.t, shortLifetime+wait.Timeout, func() error {
		for i, m := range machines {
			served, err := s.served(m, nodes...)
			switch {
			case err != nil:
				return err
			case old != nil && slices.Equal(served.RawSubjectPublicKeyInfo, old.RawSubjectPublicKeyInfo):
				return fmt.Errorf("%s still serves the old key", m.name)
			case i > 0 && !served.Equal(cert):
				return fmt.Errorf("%s and %s serve different certificates", machines[0].name, m.name)
			}
			cert = served
		}
		return nil
	})
	return cert
}

// callAnonymously calls a method of ChatService from the laptop without a login, and returns the HTTP status.
func (s *site) callAnonymously(m *machine, method, request string) int {
	s.t.Helper()
	client := http.Client{Timeout: wait.Timeout, Transport: &http.Transport{
		DisableKeepAlives: true,
		TLSClientConfig:   &tls.Config{RootCAs: s.authority.Roots},
		DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
			return s.network.Dial(ctx, laptopHost, network, net.JoinHostPort(m.addr, "443"))
		},
	}}
	response, err := client.Post("https://"+domain+"/parley.v1.ChatService/"+method, "application/json", strings.NewReader(request))
	if err != nil {
		s.t.Fatal(err)
	}
	defer response.Body.Close()
	return response.StatusCode
}

// setFaults replaces the faults of the network.
func (s *site) setFaults(faults ...netns.Fault) {
	s.t.Helper()
	if err := s.network.Set(faults...); err != nil {
		s.t.Fatal(err)
	}
}
