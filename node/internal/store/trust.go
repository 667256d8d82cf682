package store

import (
	"bytes"
	"crypto/ed25519"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/parley-chat/parley/internal/trust"
)

// These files are in the subdirectory with the log. So a node that loses its log also loses its server ID,
// and a recovery replaces the log and the list of nodes in one step.
const (
	keyFile   = "key"   // an Ed25519 key, as PKCS #8 in PEM
	nodesFile = "nodes" // a storedNodes, as JSON
)

// loadKey reads the node's key and checks it against the identity file. A fresh directory gets a new
// key if it has none.
func (d *Dir) loadKey() error {
	path := filepath.Join(d.dataPath(), keyFile)
	b, err := os.ReadFile(path)
	switch {
	case errors.Is(err, fs.ErrNotExist) && d.Fresh:
		d.Key = trust.NewKey()
		d.Server = d.Key.ID()
		return d.writeKey()
	case errors.Is(err, fs.ErrNotExist):
		return fmt.Errorf("%w: %s is missing", ErrDamaged, path)
	case err != nil:
		return err
	}
	key, ok := parseKey(b)
	if !ok || !d.Fresh && key.ID() != d.Server {
		return fmt.Errorf("%w: %s does not have the key of this node", ErrDamaged, path)
	}
	d.Key, d.Server = key, key.ID()
	// A copy of the directory may have made the key readable for others. Only the file's owner can
	// change that, and a node whose volume belongs to another user must still start.
	_ = os.Chmod(path, 0o600)
	return nil
}

func parseKey(b []byte) (trust.Key, bool) {
	block, _ := pem.Decode(b)
	if block == nil {
		return trust.Key{}, false
	}
	parsed, err := x509.ParsePKCS8PrivateKey(block.Bytes)
	private, ok := parsed.(ed25519.PrivateKey)
	return trust.Key{PrivateKey: private}, ok && err == nil
}

func (d *Dir) writeKey() error {
	der, err := x509.MarshalPKCS8PrivateKey(d.Key.PrivateKey)
	if err != nil {
		return err
	}
	return replaceFile(filepath.Join(d.dataPath(), keyFile), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}))
}

// storedNodes is the content of the file "nodes".
type storedNodes struct {
	Self string `json:"self"` // the name of this node
	trust.List
	Checksum string `json:"checksum"` // the CRC-32C of the other fields
}

// encode returns the bytes of the file, with the right checksum.
func (s storedNodes) encode() []byte {
	fields := fmt.Sprintf("%q %d %q", s.Self, s.Index, s.Nodes)
	s.Checksum = fmt.Sprintf("%08x", crc32.Checksum([]byte(fields), castagnoli))
	b, _ := json.MarshalIndent(s, "", "  ") // strings and numbers cannot fail
	return append(b, '\n')
}

// readNodes returns the zero value if the file is missing.
func (d *Dir) readNodes() (s storedNodes, err error) {
	path := filepath.Join(d.dataPath(), nodesFile)
	b, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return s, nil
	}
	if err != nil {
		return s, err
	}
	if json.Unmarshal(b, &s) != nil || !bytes.Equal(b, s.encode()) {
		return storedNodes{}, fmt.Errorf("%w: %s does not match its checksum", ErrDamaged, path)
	}
	return s, nil
}

// Nodes returns the list that SetNodes has stored, or the zero List.
func (d *Dir) Nodes() (trust.List, error) {
	s, err := d.readNodes()
	if err == nil && s.Self != "" && s.Self != d.name {
		err = fmt.Errorf("data directory %s belongs to node %q, not %q", d.path, s.Self, d.name)
	}
	return s.List, err
}

// SetNodes stores the list of trusted nodes, atomically and with fsync.
func (d *Dir) SetNodes(list trust.List) error {
	return replaceFile(filepath.Join(d.dataPath(), nodesFile), storedNodes{Self: d.name, List: list}.encode())
}

// StoredNodes returns the node's name and its list of nodes from the data directory at path. The name is ""
// if the directory has not formed or joined a cluster, or does not exist. It changes nothing, and a node may be running.
func StoredNodes(path string) (name string, nodes trust.List, err error) {
	d := &Dir{path: path, data: firstData}
	if err := d.readIdentity(); err != nil {
		return "", trust.List{}, err
	}
	s, err := d.readNodes()
	return s.Self, s.List, err
}
