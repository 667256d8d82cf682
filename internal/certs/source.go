// Package certs has the certificates that a node shows to its clients. It stores them, makes
// self-signed ones, and reads changed files without a restart. Nodes recognize each other by their
// keys instead; see package trust.
package certs

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log/slog"
	"os"
	"sync"
)

// Files names the files of a certificate. Both names may be the same.
type Files struct {
	Cert string // the certificate, PEM; intermediates may follow
	Key  string // its private key, PEM; readable by the owner only
}

// load reads the certificate and its key, and checks that they belong together.
func (f Files) load() (*tls.Certificate, error) {
	if err := checkPrivate(f.Key); err != nil {
		return nil, err
	}
	pair, err := tls.LoadX509KeyPair(f.Cert, f.Key)
	if err != nil {
		return nil, fmt.Errorf("certificate %s with key %s: %w", f.Cert, f.Key, err)
	}
	return &pair, nil
}

// Source provides a certificate from files. Each use checks whether the files have changed, and
// reads them again if so. So a new certificate needs no restart. If the new files are invalid,
// Source logs it once and uses the previous contents.
//
// It is safe for concurrent use, and has no goroutine.
type Source struct {
	files Files
	log   *slog.Logger

	mu        sync.Mutex
	loaded    *tls.Certificate
	infos     []os.FileInfo // the files' metadata when they were loaded
	lastError string        // why the newest files are not used; "" if they are
}

// NewSource reads the files. It fails if they do not belong together, or if others can read the key.
// A nil logger discards.
func NewSource(files Files, log *slog.Logger) (*Source, error) {
	if log == nil {
		log = slog.New(slog.DiscardHandler)
	}
	s := &Source{files: files, log: log}
	var err error
	if s.infos, err = s.stat(); err != nil {
		return nil, err
	}
	if s.loaded, err = files.load(); err != nil {
		return nil, err
	}
	return s, nil
}

// Leaf returns the current certificate.
func (s *Source) Leaf() *x509.Certificate { return s.Certificate().Leaf }

// Check reads the files again if they have changed. Each handshake does this too.
func (s *Source) Check() { s.Certificate() }

// Certificate returns the current chain and key. The caller must not change them.
func (s *Source) Certificate() *tls.Certificate {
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
	pair, err := s.files.load()
	if err != nil {
		return err // the next handshake tries again, because infos has not changed
	}
	s.loaded, s.infos = pair, seen
	s.log.Info("certificates read again", "file", s.files.Cert, "expires", pair.Leaf.NotAfter)
	return nil
}

func (s *Source) stat() ([]os.FileInfo, error) {
	var infos []os.FileInfo
	for _, file := range []string{s.files.Cert, s.files.Key} {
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

// ClientConfig returns the configuration of a client that trusts the certificates in a PEM file: those of
// authorities, or self-signed ones. If file is "", it trusts the authorities of the system.
func ClientConfig(file string) (*tls.Config, error) {
	cfg := &tls.Config{MinVersion: tls.VersionTLS12}
	if file == "" {
		return cfg, nil
	}
	data, err := os.ReadFile(file)
	if err != nil {
		return nil, fmt.Errorf("trusted certificates: %w", err)
	}
	cfg.RootCAs = x509.NewCertPool()
	if !cfg.RootCAs.AppendCertsFromPEM(data) {
		return nil, fmt.Errorf("trusted certificates: there is none in %s", file)
	}
	return cfg, nil
}
