package certs

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"sync"
)

// Source creates TLS configurations from files. Each handshake checks whether the files have
// changed, and reads them again if so. So new certificates and authorities need no restart.
// If the new files are invalid, Source logs it once and uses the previous contents.
//
// It is safe for concurrent use, and has no goroutine.
type Source struct {
	files Files
	log   *slog.Logger

	mu        sync.Mutex
	loaded    *loadedFiles
	infos     []os.FileInfo // the files' metadata when they were loaded
	lastError string        // why the newest files are not used; "" if they are
	onReload  func()
}

// NewSource reads the files. Files.CA can be "" for a server that asks its clients for no
// certificate. A nil logger discards.
func NewSource(files Files, log *slog.Logger) (*Source, error) {
	if log == nil {
		log = slog.New(slog.DiscardHandler)
	}
	s := &Source{files: files, log: log}
	seen, err := s.stat()
	if err != nil {
		return nil, err
	}
	m, err := read(files)
	if err != nil {
		return nil, err
	}
	s.loaded, s.infos = m, seen
	return s, nil
}

// OnReload makes Source call f after it has read changed files. f must neither block nor use the
// Source. Call OnReload before the Source is used concurrently.
func (s *Source) OnReload(f func()) { s.onReload = f }

// Trust returns a function that checks an established connection against the authorities that are
// trusted now, which may have changed since its handshake. The function accepts an expired
// certificate, because it was valid when the connection began.
func (s *Source) Trust() func(tls.ConnectionState) error {
	pool := s.current().pool
	return func(state tls.ConnectionState) error {
		if len(state.PeerCertificates) == 0 {
			return errors.New("no certificate")
		}
		leaf, rest := state.PeerCertificates[0], x509.NewCertPool()
		for _, cert := range state.PeerCertificates[1:] {
			rest.AddCert(cert)
		}
		_, err := leaf.Verify(x509.VerifyOptions{
			Roots: pool, Intermediates: rest, CurrentTime: leaf.NotAfter, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageAny},
		})
		return err
	}
}

// Leaf returns the current certificate.
func (s *Source) Leaf() *x509.Certificate { return s.current().pair.Leaf }

// Certificate returns the current chain and key. The caller must not change them.
func (s *Source) Certificate() *tls.Certificate { return &s.current().pair }

// Server returns the configuration of a server that asks its clients for no certificate,
// such as the client port.
func (s *Source) Server() *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS12,
		GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
			return &s.current().pair, nil
		},
	}
}

// Accept returns the configuration for connections from other nodes. It requires TLS 1.3 and
// a node's certificate from a trusted authority. [PeerName] returns which node it is.
func (s *Source) Accept() *tls.Config {
	return s.requireClient(func(state tls.ConnectionState) error {
		_, err := PeerName(state)
		return err
	})
}

// requireClient returns the configuration of a server that requires a client certificate
// from a trusted authority. verify can refuse the connection.
func (s *Source) requireClient(verify func(tls.ConnectionState) error) *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS13,
		GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) {
			m := s.current()
			return &tls.Config{
				MinVersion:             tls.VersionTLS13,
				Certificates:           []tls.Certificate{m.pair},
				ClientAuth:             tls.RequireAndVerifyClientCert,
				ClientCAs:              m.pool,
				SessionTicketsDisabled: true, // each connection presents its certificate
				VerifyConnection:       verify,
			}, nil
		},
	}
}

// Dial returns the configuration for one connection to the node called name. It requires TLS
// 1.3 and the certificate of that node from a trusted authority.
func (s *Source) Dial(name string) *tls.Config {
	m := s.current()
	return &tls.Config{
		MinVersion:   tls.VersionTLS13,
		Certificates: []tls.Certificate{m.pair},
		RootCAs:      m.pool,
		ServerName:   name,
		VerifyConnection: func(state tls.ConnectionState) error {
			got, err := PeerName(state)
			if err == nil && got != name {
				err = fmt.Errorf("the certificate is that of %s, not of %s", got, name)
			}
			return err
		},
	}
}

// PeerName returns the name of the node at the other end of a connection.
func PeerName(state tls.ConnectionState) (string, error) {
	if len(state.PeerCertificates) == 0 {
		return "", errors.New("no certificate")
	}
	return NodeName(state.PeerCertificates[0])
}

// ClientConfig returns the configuration of a client that trusts the authorities in a file.
// If file is "", it trusts those of the system.
func ClientConfig(file string) (*tls.Config, error) {
	cfg := &tls.Config{MinVersion: tls.VersionTLS12}
	if file == "" {
		return cfg, nil
	}
	pool, err := readPool(file)
	cfg.RootCAs = pool
	return cfg, err
}

// Check reads the files again if they have changed. Each handshake does this too.
func (s *Source) Check() { s.current() }

// current returns the contents to use now. It first checks the files.
func (s *Source) current() *loadedFiles {
	s.mu.Lock()
	defer s.mu.Unlock()
	seen, err := s.stat()
	if err == nil && !unchanged(seen, s.infos) {
		err = s.reload(seen)
	}
	switch {
	case err == nil:
		s.lastError = ""
	case err.Error() != s.lastError:
		s.lastError = err.Error()
		s.log.Error("cannot load the new certificate files, using the previous ones", "error", err)
	}
	return s.loaded
}

// reload reads the changed files. The caller holds mu.
func (s *Source) reload(seen []os.FileInfo) error {
	m, err := read(s.files)
	if err != nil {
		return err // the next handshake tries again, because infos has not changed
	}
	if was, err := NodeName(s.loaded.pair.Leaf); err == nil {
		if is, err := NodeName(m.pair.Leaf); err != nil || is != was {
			return fmt.Errorf("%s was the certificate of node %s, and now it is that of %q", s.files.Cert, was, m.pair.Leaf.Subject.CommonName)
		}
	}
	s.loaded, s.infos = m, seen
	s.log.Info("certificates read again", "file", s.files.Cert, "expires", m.pair.Leaf.NotAfter)
	if s.onReload != nil {
		s.onReload()
	}
	return nil
}

func (s *Source) stat() ([]os.FileInfo, error) {
	var infos []os.FileInfo
	for _, file := range []string{s.files.Cert, s.files.Key, s.files.CA} {
		if file == "" {
			continue
		}
		info, err := os.Stat(file)
		if err != nil {
			return nil, err
		}
		infos = append(infos, info)
	}
	return infos, nil
}

// unchanged reports whether all files are the same as before.
func unchanged(a, b []os.FileInfo) bool {
	for i := range a {
		if !os.SameFile(a[i], b[i]) || !a[i].ModTime().Equal(b[i].ModTime()) || a[i].Size() != b[i].Size() {
			return false
		}
	}
	return true
}
