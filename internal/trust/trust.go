// Package trust has the values by which the nodes of a cluster recognize each other: a node's key,
// the list of the nodes that it trusts, and the credentials with which a new node joins. There is no
// certificate authority. See docs/adr/0118.
//
// The real network and the simulated one both ask a [List] whether to allow a connection.
package trust

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strings"
)

// Key is the private key of a node. It never leaves the node's data directory.
type Key struct{ ed25519.PrivateKey }

// NewKey returns a random key.
func NewKey() Key {
	seed := make([]byte, ed25519.SeedSize)
	rand.Read(seed)
	return Key{ed25519.NewKeyFromSeed(seed)}
}

// ID returns the ID of the public key; see [KeyID].
func (k Key) ID() string { return KeyID(k.Public().(ed25519.PublicKey)) }

// KeyID returns the first 160 bits of the SHA-256 of a public key, as 40 hexadecimal digits. This is also
// the node's server ID in Raft, so one log entry changes both membership and trust.
func KeyID(public ed25519.PublicKey) string {
	sum := sha256.Sum256(public)
	return hex.EncodeToString(sum[:20])
}

// CheckName returns an error unless name can be the name of a node. It must be a label of a domain name.
func CheckName(name string) error {
	const letters = "abcdefghijklmnopqrstuvwxyz0123456789"
	if name == "" || len(name) > 63 || strings.Trim(name, letters+"-") != "" ||
		name[0] == '-' || name[len(name)-1] == '-' {
		return fmt.Errorf("node name %.80q: want 1 to 63 of a-z, 0-9 and inner hyphens", name)
	}
	return nil
}

// Node is one node of a cluster.
type Node struct {
	Name string `json:"name"`
	Key  string `json:"key"`  // see [KeyID]
	Addr string `json:"addr"` // host:port of its peer port; "" if unknown
}

// List has the nodes of a committed Raft configuration, learners included. A node has connections
// with these and no others. The zero List trusts nobody. A List is never modified.
type List struct {
	// Index is a log index at which the cluster had these nodes. Of two lists of a cluster, the one with
	// the higher index is the newer one, also across a recovery.
	Index uint64 `json:"index"`
	Nodes []Node `json:"nodes"`
}

// ByName returns the node with a name.
func (l List) ByName(name string) (Node, bool) {
	return l.find(func(n Node) bool { return n.Name == name })
}

// ByKey returns the node with a key ID.
func (l List) ByKey(key string) (Node, bool) {
	return l.find(func(n Node) bool { return n.Key == key })
}

func (l List) find(match func(Node) bool) (Node, bool) {
	if i := slices.IndexFunc(l.Nodes, match); i >= 0 {
		return l.Nodes[i], true
	}
	return Node{}, false
}

// Names returns the names of the nodes, sorted.
func (l List) Names() []string {
	var names []string
	for _, n := range l.Nodes {
		names = append(names, n.Name)
	}
	slices.Sort(names)
	return names
}

// ErrWrongKey means that the process at a node's address does not have that node's key.
var ErrWrongKey = errors.New("the process at this address has another key")

// Check returns nil if the named node is in the list and has the given key ID. Each end of a connection
// checks the other, for as long as the connection is open.
func (l List) Check(name, key string) error {
	switch n, ok := l.ByName(name); {
	case !ok:
		return fmt.Errorf("%.80q is not in this node's list of nodes", name)
	case n.Key != key:
		return ErrWrongKey
	}
	return nil
}

// UnknownKeyError is the refusal of a trusted node whose list lacks the key of this one.
type UnknownKeyError struct {
	// Index is that of the other node's list. If it is higher than that of this node's list, this node has
	// been removed. Otherwise the other one has yet to learn that this node has joined.
	Index uint64
}

// Error implements the error interface.
func (e *UnknownKeyError) Error() string {
	return fmt.Sprintf("it does not know the key of this node; its list of nodes is as of log entry %d", e.Index)
}
