package server

import (
	"crypto/tls"
	"fmt"
	"net"
	"net/url"
	"path/filepath"
	"regexp"
	"slices"

	"github.com/parley-chat/parley/internal/certs"
)

// maxDomain is the maximum length of a domain. A DNS name has 253 bytes, and a node's name needs 64.
const maxDomain = 253 - 64

// domainPattern matches host names (RFC 1123) in lower case. The last label begins with a letter,
// which excludes IP addresses.
var domainPattern = regexp.MustCompile(`^([a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?\.)*[a-z]([a-z0-9-]{0,61}[a-z0-9])?$`)

// CheckDomain returns an error if domain cannot be the value of Settings.Domain.
func CheckDomain(domain string) error {
	if len(domain) > maxDomain || !domainPattern.MatchString(domain) {
		return fmt.Errorf("%.200q must be a DNS name like chat.example.org: at most %d of a-z, 0-9, hyphens and dots",
			domain, maxDomain)
	}
	return nil
}

// CheckACME returns an error if directory cannot be the value of Settings.ACME.
func CheckACME(directory string) error {
	if u, err := url.Parse(directory); directory != NoACME && (err != nil || u.Scheme != "https" || u.Host == "") {
		return fmt.Errorf("%.200q must be %s, or a URL like %s", directory, NoACME, DefaultACME)
	}
	return nil
}

// clientFile returns the file with the certificate for clients, which is used without --client-cert.
func (s *Settings) clientFile() certs.ClientFile {
	return certs.ClientFile(filepath.Join(s.Node.Dir, certs.ClientFileName))
}

// usesClientFile reports whether a port for clients serves the clientFile.
func (s *Settings) usesClientFile() bool {
	return s.ClientCert == "" && (!s.ClientPlaintext || s.IRCTLSListen != "")
}

// selfSignedHosts returns all names under which clients may reach this node.
func (s *Settings) selfSignedHosts() (hosts []string) {
	add := func(host string) {
		if host != "" && !slices.Contains(hosts, host) {
			hosts = append(hosts, host)
		}
	}
	if s.Domain != "" {
		add(s.Domain)
		add("*." + s.Domain)
	}
	advertised, _, _ := net.SplitHostPort(s.Node.ClientAddr)
	add(advertised)
	for _, origin := range s.WebOrigins {
		if u, err := url.Parse(origin); err == nil {
			add(u.Hostname())
		}
	}
	add("localhost")
	return hosts
}

// loadClientCert loads the certificate of the client port and the IRC port, unless neither uses TLS.
// Without --client-cert, the node must be open, because it writes to the data directory.
func (v *server) loadClientCert() (err error) {
	s := &v.settings
	if s.ClientPlaintext && s.IRCTLSListen == "" {
		return nil
	}
	files := certs.Files{Cert: s.ClientCert, Key: s.ClientKey}
	if s.ClientCert == "" {
		files = s.clientFile().Files()
		if err := s.clientFile().Ensure(s.Node.Name, s.selfSignedHosts()); err != nil {
			return err
		}
		v.storeCertificate()
	}
	if v.clientCert, err = certs.NewSource(files, v.log); err != nil {
		return err
	}
	v.registerCertificateMetrics()
	v.clientCertLoaded.Store(true)
	return nil
}

// clientTLS returns the TLS configuration of a port for clients. Handshakes begin only after
// loadClientCert, when the gateways accept connections.
func (v *server) clientTLS() *tls.Config {
	return &tls.Config{
		MinVersion:     tls.VersionTLS12,
		GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return v.clientCert.Certificate(), nil },
	}
}
