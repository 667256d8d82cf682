package certs

import (
	"crypto/ecdsa"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"
)

// loadedFiles has the contents of Files.
type loadedFiles struct {
	pair tls.Certificate // Leaf is set
	pool *x509.CertPool  // nil if Files.CA is ""
}

// read reads a set of files; CA may be "".
func read(f Files) (*loadedFiles, error) {
	if err := checkPrivate(f.Key); err != nil {
		return nil, err
	}
	pair, err := tls.LoadX509KeyPair(f.Cert, f.Key)
	if err != nil {
		return nil, fmt.Errorf("certificate %s with key %s: %w", f.Cert, f.Key, err)
	}
	m := &loadedFiles{pair: pair}
	if f.CA == "" {
		return m, nil
	}
	if m.pool, err = readPool(f.CA); err != nil {
		return nil, err
	}
	if err := m.checkChain(); err != nil {
		return nil, fmt.Errorf("certificate %s is not from an authority in %s: %w", f.Cert, f.CA, err)
	}
	return m, nil
}

// checkChain verifies that the certificate comes from a trusted authority. It ignores the
// expiry, which Source reports.
func (m *loadedFiles) checkChain() error {
	now := time.Now()
	if now.After(m.pair.Leaf.NotAfter) {
		now = m.pair.Leaf.NotAfter
	}
	opts := x509.VerifyOptions{
		Roots:         m.pool,
		Intermediates: x509.NewCertPool(),
		CurrentTime:   now,
		KeyUsages:     []x509.ExtKeyUsage{x509.ExtKeyUsageAny},
	}
	for _, der := range m.pair.Certificate[1:] {
		if c, err := x509.ParseCertificate(der); err == nil {
			opts.Intermediates.AddCert(c)
		}
	}
	_, err := m.pair.Leaf.Verify(opts)
	return err
}

// readPool reads a file with certificates of authorities.
func readPool(file string) (*x509.CertPool, error) {
	data, err := os.ReadFile(file)
	if err != nil {
		return nil, fmt.Errorf("certificate authority: %w", err)
	}
	pool := x509.NewCertPool()
	if !pool.AppendCertsFromPEM(data) {
		return nil, fmt.Errorf("certificate authority: no certificate in %s", file)
	}
	return pool, nil
}

// readCert reads the first certificate of a file.
func readCert(file string) (*x509.Certificate, error) {
	der, err := readPEM(file, "CERTIFICATE")
	if err != nil {
		return nil, err
	}
	cert, err := x509.ParseCertificate(der)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", file, err)
	}
	return cert, nil
}

// readKey reads a private key that this package has created.
func readKey(file string) (*ecdsa.PrivateKey, error) {
	if err := checkPrivate(file); err != nil {
		return nil, err
	}
	der, err := readPEM(file, "PRIVATE KEY")
	if err != nil {
		return nil, err
	}
	key, err := x509.ParsePKCS8PrivateKey(der)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", file, err)
	}
	if k, ok := key.(*ecdsa.PrivateKey); ok {
		return k, nil
	}
	return nil, fmt.Errorf("%s: a %T where an ECDSA key is expected", file, key)
}

func readPEM(file, kind string) ([]byte, error) {
	data, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	block, _ := pem.Decode(data)
	if block == nil || block.Type != kind {
		return nil, fmt.Errorf("%s does not begin with a PEM block %q", file, kind)
	}
	return block.Bytes, nil
}

func writeKey(file string, key *ecdsa.PrivateKey) error {
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return err
	}
	return writePEM(file, "PRIVATE KEY", der)
}

// writeCert signs a certificate for key, and writes it.
func writeCert(file string, template, parent *x509.Certificate, key, parentKey *ecdsa.PrivateKey) error {
	der, err := x509.CreateCertificate(rand.Reader, template, parent, &key.PublicKey, parentKey)
	if err != nil {
		return fmt.Errorf("%s: %w", file, err)
	}
	return writePEM(file, "CERTIFICATE", der)
}

// writePEM replaces a file atomically, so that no reader sees half of it.
func writePEM(file, kind string, der []byte) (err error) {
	tmp, err := os.CreateTemp(filepath.Dir(file), filepath.Base(file)+".*") // mode 0600
	if err != nil {
		return err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, os.Remove(tmp.Name()))
		}
	}()
	if kind == "CERTIFICATE" { // certificates are public, and every local user needs the CA's
		err = tmp.Chmod(0o644)
	}
	err = errors.Join(err, pem.Encode(tmp, &pem.Block{Type: kind, Bytes: der}), tmp.Sync(), tmp.Close())
	if err != nil {
		return fmt.Errorf("%s: %w", file, err)
	}
	return os.Rename(tmp.Name(), file)
}
