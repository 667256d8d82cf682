package server

import (
	"context"
	"encoding/json"
	"fmt"
	"sync"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/cmd/parley/server/acme"
	"github.com/parley-chat/parley/fsm"
	"github.com/parley-chat/parley/internal/certs"
	"github.com/parley-chat/parley/internal/pause"
	"github.com/parley-chat/parley/node"
)

// The calls between nodes that concern the certificate for clients. Their bodies are JSON.
const (
	callCertificateReport = "certificate-report" // reportRequest → certificateReport
	callCertificateChange = "certificate-change" // certificateChange → nothing; leader only
)

const (
	// certificatePoll is how often a node looks for a new certificate in its state.
	certificatePoll = 250 * time.Millisecond
	// reportTimeout is how long a node may take to answer callCertificateReport. It allows for a new
	// connection around the world.
	reportTimeout = 5 * time.Second
	// serveTimeout is the additional time for a node to apply a certificate and write its file.
	serveTimeout = 10 * time.Second
)

// reportRequest asks a node what it serves.
type reportRequest struct {
	Challenges []acme.Challenge `json:"challenges,omitempty"` // for the node to answer from now on
	Await      uint64           `json:"await,omitempty"`      // log index of a certificate to wait for
}

// certificateReport says what a node serves.
type certificateReport struct {
	Responder string `json:"responder,omitempty"` // acme.Responder.ID, if the node can answer challenges
	Chain     []byte `json:"chain,omitempty"`     // PEM; empty if no port for clients uses TLS
	Problem   string `json:"problem,omitempty"`   // why clients do not get the cluster's certificate
}

// certificateChange is a request of root that the leader must propose.
type certificateChange struct {
	Upload *fsm.Certificate `json:"upload,omitempty"` // nil asks for an order instead
}

// orders reports whether the node orders certificates when it leads.
func (s *Settings) orders() bool {
	return s.Domain != "" && s.ACME != NoACME && s.ClientCert == "" && !s.ClientPlaintext
}

// acmeCluster implements [acme.Cluster].
type acmeCluster struct {
	*node.Node
	server *server
}

func (c acmeCluster) Present(ctx context.Context, challenges []acme.Challenge) map[string]string {
	responders := make(map[string]string)
	for name, r := range c.server.collectReports(ctx, reportRequest{Challenges: challenges}) {
		if r.Responder != "" {
			responders[name] = r.Responder
		}
	}
	return responders
}

func (c acmeCluster) AwaitServed(ctx context.Context, index uint64) {
	c.server.collectReports(ctx, reportRequest{Await: index})
}

// acmeConfig returns the configuration for package acme. Its Directory is "" if nothing is ordered.
func (v *server) acmeConfig() acme.Config {
	cfg := acme.Config{Cluster: acmeCluster{v.node, v}, Domain: v.settings.Domain, Logger: v.log}
	if v.settings.orders() {
		cfg.Directory = v.settings.ACME
	}
	return cfg
}

// orderCertificates runs an [acme.Manager] whenever this node leads, until ctx ends.
func (v *server) orderCertificates(ctx context.Context) {
	for v.settings.orders() && ctx.Err() == nil {
		leader, changed := v.node.Leadership()
		leading, cancel := context.WithCancel(ctx)
		var manager sync.WaitGroup
		if leader.Self {
			manager.Go(func() { acme.NewManager(v.acmeConfig()).Run(leading) })
		}
		select {
		case <-changed:
		case <-ctx.Done():
		}
		cancel()
		manager.Wait()
	}
}

// followCertificate copies each new certificate from the state to the file, until ctx ends. Polling
// covers log entries and snapshots alike.
func (v *server) followCertificate(ctx context.Context) {
	for v.settings.usesClientFile() && pause.For(ctx, certificatePoll) {
		v.storeCertificate()
	}
}

// storedCertificate is the outcome of the last attempt to write the file.
type storedCertificate struct {
	index uint64 // the file has the certificate of this log entry, or a later one
	err   error  // why it lacks a newer one
}

// storeCertificate writes the certificate of the state to the file, if it is new. After a failure the
// node goes on with the old one, and warns.
func (v *server) storeCertificate() {
	cert, last := v.node.Certificates().Current, v.stored.Load()
	if cert.Index <= last.index {
		return
	}
	err := v.settings.clientFile().Store(cert.Index, cert.Chain, cert.Key)
	if err == nil {
		v.stored.Store(&storedCertificate{index: cert.Index})
		return
	}
	if last.err == nil {
		v.log.Error("cannot write the new certificate for clients, retrying", "error", err)
	}
	v.stored.Store(&storedCertificate{last.index, err})
}

// reportCertificate answers a reportRequest on this node.
func (v *server) reportCertificate(ctx context.Context, r reportRequest) (report certificateReport, err error) {
	if err := v.responder.Add(r.Challenges); err != nil {
		return report, err
	}
	s := &v.settings
	ctx, cancel := context.WithTimeout(ctx, serveTimeout)
	defer cancel()
	for s.usesClientFile() && v.stored.Load().index < r.Await {
		if !pause.For(ctx, certificatePoll/5) {
			break
		}
	}
	if v.clientCert != nil {
		report.Chain = certs.EncodeChain(v.clientCert.Certificate().Certificate)
	}
	switch {
	case s.ClientCert != "":
		report.Problem = "it serves the file of --client-cert: restart it without that flag"
	case !s.usesClientFile():
		report.Problem = "it has no TLS for clients: restart it without --client-plaintext"
	case v.ops.drained.Load() || v.ops.stopping.Load():
		report.Problem = "it is drained or stops, and will serve it after its next start"
	default:
		if err := v.stored.Load().err; err != nil {
			report.Problem = fmt.Sprintf("it cannot write the file: %v", err)
		}
		if !s.ClientPlaintext {
			report.Responder = v.responder.ID
		}
	}
	return report, nil
}

// collectReports sends a request to all nodes at once, including this one and learners. It returns a
// report for each, by name; that of a node that does not answer has only a Problem.
func (v *server) collectReports(ctx context.Context, r reportRequest) map[string]certificateReport {
	timeout := reportTimeout
	if r.Await != 0 {
		timeout += serveTimeout
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	var mu sync.Mutex
	reports := make(map[string]certificateReport)
	var calls sync.WaitGroup
	for _, name := range v.node.MemberNames() {
		calls.Go(func() {
			var report certificateReport
			if err := v.callNode(ctx, name, callCertificateReport, r, &report); err != nil {
				report = certificateReport{Problem: fmt.Sprintf("it does not answer (%v)", err)}
			}
			mu.Lock()
			defer mu.Unlock()
			reports[name] = report
		})
	}
	calls.Wait()
	return reports
}

// callNode makes a call with JSON bodies to a node, which may be this one.
func (v *server) callNode(ctx context.Context, name, method string, request, response any) error {
	body, err := json.Marshal(request)
	switch {
	case err != nil:
	case name == v.settings.Node.Name:
		body, err = v.handleCertificateCall(ctx, method, body)
	default:
		body, err = v.peers.Peer(name).Call(ctx, method, body)
	}
	if err != nil {
		return err
	}
	return json.Unmarshal(body, response)
}

// handleCertificateCall answers callCertificateReport and callCertificateChange.
func (v *server) handleCertificateCall(ctx context.Context, method string, body []byte) ([]byte, error) {
	if method == callCertificateChange {
		var c certificateChange
		if err := json.Unmarshal(body, &c); err != nil {
			return nil, parley.Errorf(parley.CodeBadRequest, "%s: %v", method, err)
		}
		return []byte("{}"), v.node.Propose(ctx, c.add)
	}
	var r reportRequest
	if err := json.Unmarshal(body, &r); err != nil {
		return nil, parley.Errorf(parley.CodeBadRequest, "%s: %v", method, err)
	}
	report, err := v.reportCertificate(ctx, r)
	if err != nil {
		return nil, err
	}
	return json.Marshal(report)
}

func (c certificateChange) add(b *fsm.Batch) {
	if c.Upload == nil {
		b.AddRequestOrder()
		return
	}
	b.AddSetCertificate(0, *c.Upload)
}
