// Package certs creates the certificate authority of a Parley cluster and the certificates of
// its nodes. It also creates TLS configurations, which use changed files without a restart.
//
// A cluster has one directory of certificates for each authority:
//
//	ca.pem       the authority's certificate, for every node and client. It can have
//	             several certificates while a new authority replaces the old one
//	ca-key.pem   its private key, which signs certificates. Do not copy it to the nodes
//	n1.pem       certificate of node n1
//	n1-key.pem   its private key
//
// A node's certificate has the name of the node twice: as the common name, and as a DNS name,
// which TLS verifies. Its other DNS names and addresses are those under which clients reach
// the node. A node uses its certificate at both ends of a connection. A certificate for
// clients only is never accepted as that of a node.
package certs

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

const (
	caLife   = 10 * 365 * 24 * time.Hour
	nodeLife = 365 * 24 * time.Hour
	// renewBefore is the remaining time at which a certificate must be renewed.
	renewBefore = 30 * 24 * time.Hour
	// backdate is how far NotBefore lies in the past, for nodes whose clocks are behind the issuer's.
	backdate = time.Hour
)

// Files names the certificate files of a node or client.
type Files struct {
	Cert string // its certificate, PEM; intermediates may follow
	Key  string // its private key, PEM; readable by the owner only
	CA   string // certificates of the trusted authorities, PEM
}

// Paths returns the files of a node in a directory of certificates.
func Paths(dir, name string) Files {
	return Files{
		Cert: filepath.Join(dir, name+".pem"),
		Key:  filepath.Join(dir, name+"-key.pem"),
		CA:   filepath.Join(dir, "ca.pem"),
	}
}

// Load returns the files of a node in dir. It checks that the certificate is for name, that
// the files belong together, and that only the owner can read the key.
func Load(dir, name string) (Files, error) {
	if err := CheckName(name); err != nil {
		return Files{}, err
	}
	f := Paths(dir, name)
	m, err := read(f)
	if err != nil {
		return Files{}, err
	}
	if got, err := NodeName(m.pair.Leaf); err != nil {
		return Files{}, fmt.Errorf("%s: %w", f.Cert, err)
	} else if got != name {
		return Files{}, fmt.Errorf("%s is the certificate of node %s, not of %s", f.Cert, got, name)
	}
	return f, nil
}

// Issued returns when a certificate from this package was issued.
func Issued(cert *x509.Certificate) time.Time { return cert.NotBefore.Add(backdate) }

// CheckName returns an error if name cannot be the name of a node. A name has 1 to 63
// lower-case letters, digits and inner hyphens, like a DNS label. It must not clash with
// other certificate files.
func CheckName(name string) error {
	const letters = "abcdefghijklmnopqrstuvwxyz0123456789"
	if name == "" || len(name) > 63 || strings.Trim(name, letters+"-") != "" ||
		name[0] == '-' || name[len(name)-1] == '-' {
		return fmt.Errorf("node name %q: want 1 to 63 of a-z, 0-9 and inner hyphens", name)
	}
	if name == "ca" || strings.HasSuffix(name, "-key") {
		return fmt.Errorf("node name %q is taken by the certificate files", name)
	}
	return nil
}

// NodeName returns the name of the node that has this certificate. It does not verify the
// chain.
func NodeName(cert *x509.Certificate) (string, error) {
	name := cert.Subject.CommonName
	if err := CheckName(name); err != nil {
		return "", fmt.Errorf("not a node's certificate: common name: %w", err)
	}
	if !slices.Contains(cert.DNSNames, name) {
		return "", fmt.Errorf("not a node's certificate: common name %s is not among its DNS names %v", name, cert.DNSNames)
	}
	for _, use := range []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth} {
		if !slices.Contains(cert.ExtKeyUsage, use) {
			return "", fmt.Errorf("not a node's certificate: the one of %s is not for both server and client use", name)
		}
	}
	return name, nil
}

// Init creates the directory and a certificate authority in it. It keeps existing files.
func Init(dir string) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return fmt.Errorf("directory for certificates: %w", err)
	}
	certFile, keyFile := filepath.Join(dir, "ca.pem"), filepath.Join(dir, "ca-key.pem")
	cert, err := readCert(certFile)
	if err == nil {
		if !cert.IsCA {
			return fmt.Errorf("%s is not the certificate of an authority", certFile)
		}
		return nil // the key may be stored elsewhere
	}
	if !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	key, err := readOrCreateKey(keyFile)
	if err != nil {
		return err
	}
	now := time.Now()
	template := &x509.Certificate{
		Subject:               pkix.Name{CommonName: "Parley CA", Organization: []string{"Parley"}},
		NotBefore:             now.Add(-backdate),
		NotAfter:              now.Add(caLife),
		KeyUsage:              x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
		BasicConstraintsValid: true,
		IsCA:                  true,
		MaxPathLenZero:        true,
	}
	return writeCert(certFile, template, template, key, key)
}

// Issue creates a certificate for a node, and a key if there is none. hosts are the names
// and addresses under which clients reach the node.
//
// An existing certificate is kept if it is valid for 30 more days and has the name and all
// hosts. The authority in dir must have issued it. Otherwise a new one for the same key
// replaces it. Without hosts, the new one has the hosts of the old one. So calling
// Issue regularly renews certificates.
func Issue(dir, name string, hosts ...string) error {
	if err := CheckName(name); err != nil {
		return err
	}
	dns, ips, err := splitHosts(name, hosts)
	if err != nil {
		return err
	}
	ca, caKey, err := readCA(dir)
	if err != nil {
		return err
	}
	f := Paths(dir, name)
	key, err := readOrCreateKey(f.Key)
	if err != nil {
		return err
	}
	old, err := readCert(f.Cert)
	switch {
	case err == nil && RoleOf(old) != RoleNode && RoleOf(old) != RoleUnknown:
		return fmt.Errorf("%s is a certificate with the role %s: choose another name", f.Cert, RoleOf(old))
	case err == nil && canKeep(old, ca, key, name, dns, ips):
		return nil
	case err == nil && len(hosts) == 0 && old.Subject.CommonName == name:
		dns, ips = old.DNSNames, old.IPAddresses
	case err != nil && !errors.Is(err, fs.ErrNotExist):
		return err
	}
	return sign(f.Cert, &x509.Certificate{
		Subject:     pkix.Name{CommonName: name, Organization: []string{"Parley"}},
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
		DNSNames:    dns,
		IPAddresses: ips,
	}, ca, key, caKey)
}

// sign writes the certificate in template. It is valid from now on, but never longer than
// the authority.
func sign(file string, template, ca *x509.Certificate, key, caKey *ecdsa.PrivateKey) error {
	now := time.Now()
	template.NotBefore, template.NotAfter = now.Add(-backdate), now.Add(nodeLife)
	if template.NotAfter.After(ca.NotAfter) {
		template.NotAfter = ca.NotAfter
	}
	template.KeyUsage = x509.KeyUsageDigitalSignature
	return writeCert(file, template, ca, key, caKey)
}

// readCA reads the certificate and the key of the authority.
func readCA(dir string) (*x509.Certificate, *ecdsa.PrivateKey, error) {
	cert, err := readCert(filepath.Join(dir, "ca.pem"))
	if err != nil {
		return nil, nil, fmt.Errorf("certificate authority: %w", err)
	}
	key, err := readKey(filepath.Join(dir, "ca-key.pem"))
	if err != nil {
		return nil, nil, fmt.Errorf("certificate authority: %w", err)
	}
	if !key.PublicKey.Equal(cert.PublicKey) {
		return nil, nil, fmt.Errorf("certificate authority: ca.pem and ca-key.pem in %s do not belong together", dir)
	}
	if time.Now().After(cert.NotAfter) {
		return nil, nil, fmt.Errorf("certificate authority: ca.pem in %s expired on %s", dir, cert.NotAfter.Format(time.DateOnly))
	}
	return cert, key, nil
}

// canKeep reports whether a node's certificate needs no replacement.
func canKeep(cert, ca *x509.Certificate, key *ecdsa.PrivateKey, name string, dns []string, ips []net.IP) bool {
	got, err := NodeName(cert)
	if err != nil || got != name || !isCurrent(cert, ca, key) {
		return false
	}
	for _, d := range dns {
		if !slices.Contains(cert.DNSNames, d) {
			return false
		}
	}
	for _, ip := range ips {
		if !slices.ContainsFunc(cert.IPAddresses, ip.Equal) {
			return false
		}
	}
	return true
}

// isCurrent reports whether a certificate belongs to the key and the authority, and need not
// be renewed yet.
func isCurrent(cert, ca *x509.Certificate, key *ecdsa.PrivateKey) bool {
	return cert.CheckSignatureFrom(ca) == nil && key.PublicKey.Equal(cert.PublicKey) &&
		(!Due(cert) || !cert.NotAfter.Before(ca.NotAfter))
}

// splitHosts separates addresses from names. The node's own name comes first.
func splitHosts(name string, hosts []string) (dns []string, ips []net.IP, err error) {
	dns = []string{name}
	for _, h := range hosts {
		if ip := net.ParseIP(h); ip != nil {
			ips = append(ips, ip)
			continue
		}
		h = strings.ToLower(h)
		if h == "" || len(h) > 253 || strings.ContainsAny(h, ":/, ") {
			return nil, nil, fmt.Errorf("host %q: want a name or an address, without port", h)
		}
		if !slices.Contains(dns, h) {
			dns = append(dns, h)
		}
	}
	return dns, ips, nil
}

// readOrCreateKey reads a private key, or creates one if the file does not exist.
func readOrCreateKey(file string) (*ecdsa.PrivateKey, error) {
	key, err := readKey(file)
	if err == nil || !errors.Is(err, fs.ErrNotExist) {
		return key, err
	}
	key, err = ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	return key, writeKey(file, key)
}
