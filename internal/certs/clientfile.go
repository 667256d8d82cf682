package certs

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"slices"
	"time"

	"github.com/parley-chat/parley/internal/disk"
)

// ClientFileName is the name of the [ClientFile] in a node's data directory.
const ClientFileName = "client.pem"

// selfSignedLife is long because clients pin a self-signed certificate with --ca.
const selfSignedLife = 10 * 365 * 24 * time.Hour

// indexLine is the first line of a ClientFile. PEM readers skip it.
const indexLine = "# log index %d\n"

// ClientFile is the path of the file with the certificate that a node shows to its clients. It has
// the chain and the private key as PEM, so that one rename replaces both. Its first line names the
// log entry that they come from, or 0 for the node's self-signed certificate.
//
// Only one goroutine may write it, in the process that has locked the data directory.
type ClientFile string

// Files returns the file in the form that [NewSource] takes.
func (f ClientFile) Files() Files { return Files{Cert: string(f), Key: string(f)} }

// Ensure writes a self-signed certificate of a node for hosts, which are DNS names, wildcards or IP
// addresses. It keeps a certificate of the cluster, and a self-signed one that has all hosts and has
// not expired. It replaces a damaged file, because the cluster's certificate is in the state, too.
func (f ClientFile) Ensure(node string, hosts []string) error {
	index, leaf, err := f.read()
	if err != nil {
		return err
	}
	if index > 0 {
		return nil
	}
	if leaf != nil && time.Now().Before(leaf.NotAfter) {
		has := Names(leaf)
		if !slices.ContainsFunc(hosts, func(h string) bool { return !slices.Contains(has, canonicalHost(h)) }) {
			return nil
		}
	}
	chain, key, err := SelfSign(node, hosts, time.Now().Add(-time.Hour), time.Now().Add(selfSignedLife))
	if err != nil {
		return err
	}
	return f.write(0, chain, key)
}

// Store writes the chain and the key, both PEM, of the log entry with this index. It does nothing if
// the file is from that entry or a later one, which happens while a node replays its log.
func (f ClientFile) Store(index uint64, chain, key []byte) error {
	stored, _, err := f.read()
	if err != nil || stored >= index {
		return err
	}
	if _, err := tls.X509KeyPair(chain, key); err != nil {
		return fmt.Errorf("the certificate of log entry %d: %w", index, err)
	}
	return f.write(index, chain, key)
}

// read returns the file's log index and its first certificate, or 0 and nil if it is missing or damaged.
func (f ClientFile) read() (index uint64, leaf *x509.Certificate, err error) {
	data, err := os.ReadFile(string(f))
	if errors.Is(err, fs.ErrNotExist) {
		return 0, nil, nil
	}
	if err != nil {
		return 0, nil, err
	}
	pair, pairErr := tls.X509KeyPair(data, data)
	if _, err := fmt.Fscanf(bytes.NewReader(data), indexLine, &index); err != nil || pairErr != nil {
		return 0, nil, nil
	}
	return index, pair.Leaf, nil
}

// write replaces the file atomically and durably.
func (f ClientFile) write(index uint64, chain, key []byte) error {
	fresh := string(f) + ".new"
	file, err := os.OpenFile(fresh, os.O_CREATE|os.O_WRONLY|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintf(file, indexLine+"%s%s", index, chain, key)
	if err := errors.Join(err, file.Sync(), file.Close()); err != nil {
		return err
	}
	return disk.Rename(fresh, string(f))
}

// SelfSign returns a new certificate and its key as PEM. hosts are DNS names, wildcards or IP
// addresses. The certificate is no authority, so whoever trusts it trusts it for these hosts only.
func SelfSign(node string, hosts []string, notBefore, notAfter time.Time) (chain, key []byte, err error) {
	private, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, nil, err
	}
	template := &x509.Certificate{
		// OpenSSL finds trusted certificates by their subject, so each node needs its own.
		Subject:               pkix.Name{CommonName: "Parley node " + node},
		NotBefore:             notBefore,
		NotAfter:              notAfter,
		KeyUsage:              x509.KeyUsageDigitalSignature,
		ExtKeyUsage:           []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
		BasicConstraintsValid: true,
	}
	for _, host := range hosts {
		if ip := net.ParseIP(host); ip != nil {
			template.IPAddresses = append(template.IPAddresses, ip)
		} else {
			template.DNSNames = append(template.DNSNames, host)
		}
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, private.Public(), private)
	if err != nil {
		return nil, nil, fmt.Errorf("self-signed certificate for %v: %w", hosts, err)
	}
	key, err = EncodeKey(private)
	return EncodeChain([][]byte{der}), key, err
}

// EncodeChain returns DER certificates as PEM.
func EncodeChain(chain [][]byte) (text []byte) {
	for _, der := range chain {
		text = append(text, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})...)
	}
	return text
}

// EncodeKey returns a private key as PEM (PKCS #8).
func EncodeKey(key any) ([]byte, error) {
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, err
	}
	return pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}), nil
}

// Names returns the DNS names and the IP addresses of a certificate.
func Names(cert *x509.Certificate) []string {
	names := slices.Clone(cert.DNSNames)
	for _, ip := range cert.IPAddresses {
		names = append(names, ip.String())
	}
	return names
}

// IsSelfSigned reports whether a certificate was signed with its own key.
func IsSelfSigned(cert *x509.Certificate) bool {
	return cert.CheckSignature(cert.SignatureAlgorithm, cert.RawTBSCertificate, cert.Signature) == nil
}

// canonicalHost returns a host as [Names] spells it.
func canonicalHost(host string) string {
	if ip := net.ParseIP(host); ip != nil {
		return ip.String()
	}
	return host
}
