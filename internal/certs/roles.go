package certs

import (
	"crypto/x509"
	"fmt"
	"time"
)

// Role is the purpose of a certificate.
type Role string

// The roles.
const (
	RoleAuthority Role = "authority" // signs the other certificates
	RoleNode      Role = "node"      // of a node of the cluster
	RoleUnknown   Role = ""          // not created by this package
)

// RoleOf returns the role of a certificate. It does not verify the chain.
func RoleOf(cert *x509.Certificate) Role {
	if cert.IsCA {
		return RoleAuthority
	}
	if _, err := NodeName(cert); err == nil {
		return RoleNode
	}
	return RoleUnknown
}

// Due reports whether a certificate expires in less than 30 days and must be renewed.
func Due(cert *x509.Certificate) bool { return time.Until(cert.NotAfter) < renewBefore }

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
