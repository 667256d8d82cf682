package certs

import (
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"time"
)

// Role is the purpose of a certificate.
type Role string

// The roles.
const (
	RoleAuthority Role = "authority" // signs the other certificates
	RoleNode      Role = "node"      // of a node of the cluster
	RoleAdmin     Role = "admin"     // can administer the cluster
	RoleClient    Role = "client"    // has a name, and no special rights
	RoleUnknown   Role = ""          // not created by this package
)

// adminUnit is the organizational unit in the certificate of an administrator.
const adminUnit = "parley-admin"

// RoleOf returns the role of a certificate. It does not verify the chain.
func RoleOf(cert *x509.Certificate) Role {
	if cert.IsCA {
		return RoleAuthority
	}
	if _, err := NodeName(cert); err == nil {
		return RoleNode
	}
	switch {
	case CheckName(cert.Subject.CommonName) != nil || len(cert.ExtKeyUsage) != 1 || cert.ExtKeyUsage[0] != x509.ExtKeyUsageClientAuth:
		return RoleUnknown
	case slices.Contains(cert.Subject.OrganizationalUnit, adminUnit):
		return RoleAdmin
	}
	return RoleClient
}

// Due reports whether a certificate expires in less than 30 days and must be renewed.
func Due(cert *x509.Certificate) bool { return time.Until(cert.NotAfter) < renewBefore }

// IssueClient creates a certificate for an operator or a bot, and a key if there is none.
// If admin is true, the certificate is that of an administrator. A node cannot use it. Like
// [Issue], it keeps an existing certificate that is not due for renewal.
func IssueClient(dir, name string, admin bool) error {
	if err := CheckName(name); err != nil {
		return err
	}
	ca, caKey, err := readCA(dir)
	if err != nil {
		return err
	}
	role := RoleClient
	subject := pkix.Name{CommonName: name, Organization: []string{"Parley"}}
	if admin {
		role, subject.OrganizationalUnit = RoleAdmin, []string{adminUnit}
	}
	f := Paths(dir, name)
	old, err := readCert(f.Cert)
	if err == nil && RoleOf(old) != role {
		return fmt.Errorf("%s is a certificate with the role %s: choose another name, or remove it", f.Cert, RoleOf(old))
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	key, err := readOrCreateKey(f.Key)
	if err != nil {
		return err
	}
	if old != nil && isCurrent(old, ca, key) {
		return nil
	}
	return sign(f.Cert, &x509.Certificate{
		Subject: subject, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
	}, ca, key, caKey)
}

// Renew replaces a certificate by a new one with the same contents and the same key.
func Renew(dir, name string) error {
	if err := CheckName(name); err != nil {
		return err
	}
	ca, caKey, err := readCA(dir)
	if err != nil {
		return err
	}
	f := Paths(dir, name)
	old, err := readCert(f.Cert)
	if err != nil {
		return err
	}
	if RoleOf(old) == RoleUnknown || RoleOf(old) == RoleAuthority {
		return fmt.Errorf("cannot renew %s: it is not the certificate of a node or client", f.Cert)
	}
	key, err := readKey(f.Key)
	if err != nil {
		return err
	}
	return sign(f.Cert, &x509.Certificate{
		Subject: old.Subject, ExtKeyUsage: old.ExtKeyUsage, DNSNames: old.DNSNames, IPAddresses: old.IPAddresses,
	}, ca, key, caKey)
}

// Admin returns the configuration of a server for administrators. It requires TLS 1.3 and an
// administrator's certificate from a trusted authority.
func (s *Source) Admin() *tls.Config {
	return s.requireClient(func(state tls.ConnectionState) error {
		_, err := AdminName(state)
		return err
	})
}

// AdminName returns the name of the administrator at the other end of a connection. It
// returns an error if that is no administrator.
func AdminName(state tls.ConnectionState) (string, error) {
	if len(state.PeerCertificates) == 0 {
		return "", errors.New("no certificate")
	}
	cert := state.PeerCertificates[0]
	if role := RoleOf(cert); role != RoleAdmin {
		return "", fmt.Errorf("not an administrator's certificate: that of %q has the role %q", cert.Subject.CommonName, role)
	}
	return cert.Subject.CommonName, nil
}

// DialAs returns the configuration of a client that uses the certificate in files and trusts
// the authorities in files.
func DialAs(files Files) (*tls.Config, error) {
	m, err := read(files)
	if err != nil {
		return nil, err
	}
	return &tls.Config{MinVersion: tls.VersionTLS13, Certificates: []tls.Certificate{m.pair}, RootCAs: m.pool}, nil
}
