package sim

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/parley-chat/parley/internal/trust"
)

// ledger watches which keys the nodes trust and which data each key gets, and checks what ADR 118 promises:
//
//   - A removed key never comes back into the list of a node that has stored its removal.
//   - A token lets one key in, and none after a removal or a recovery.
//   - A removed node does not have the secrets that are in use.
//
// It is safe for concurrent use.
type ledger struct {
	mu         sync.Mutex
	newest     trust.List            // the list with the highest index that any node has stored
	generation uint64                // lists with a lower index are those of a cluster that a recovery has replaced
	hostKeys   map[string]string     // the key of the latest process on each host
	lists      map[string]trust.List // the latest list of each key's node
	listedAt   map[string]uint64     // the lowest index of a list with each key
	presented  map[string]string     // the ID of the token that each key has last presented
	tokens     map[string]*issuedToken
	data       map[string][][]byte // the log entries and snapshots that each key's node has sent or received
	problems   []string
}

// issuedToken is what the ledger knows about a join token.
type issuedToken struct {
	trust.Token
	nodes trust.List // the nodes when it was made
	user  string     // the key that it has let in, or ""
}

func newLedger() *ledger {
	return &ledger{
		lists: make(map[string]trust.List), listedAt: make(map[string]uint64), presented: make(map[string]string),
		tokens: make(map[string]*issuedToken), data: make(map[string][][]byte), hostKeys: make(map[string]string),
	}
}

// recordKey is called when a process has read or made its key.
func (l *ledger) recordKey(host, key string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.hostKeys[host] = key
}

// keyOf returns the key of the latest process on a host, or "".
func (l *ledger) keyOf(host string) string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.hostKeys[host]
}

// isMember reports whether the latest process on a host has the key of a member.
func (l *ledger) isMember(host string) bool { return hasKey(l.members(), l.keyOf(host)) }

// recordList is called when the node with the given name and key has stored a list.
func (l *ledger) recordList(name, key string, list trust.List) {
	l.mu.Lock()
	defer l.mu.Unlock()
	before := l.lists[key]
	l.lists[key] = list
	for _, n := range list.Nodes {
		at, known := l.listedAt[n.Key]
		if known && at < before.Index && !hasKey(before, n.Key) {
			l.problem("%s trusts the removed key %.8s of %s again: it had list %d, and has list %d",
				name, n.Key, n.Name, before.Index, list.Index)
		}
		if list.Index < l.generation {
			continue
		}
		if !known {
			l.checkToken(n, list)
		}
		if !known || list.Index < at {
			l.listedAt[n.Key] = list.Index
		}
	}
	if list.Index >= l.newest.Index {
		l.newest = list
	}
}

// checkToken checks the token of a node that appears in a list for the first time. mu is held.
func (l *ledger) checkToken(joined trust.Node, list trust.List) {
	token := l.tokens[l.presented[joined.Key]]
	if token == nil {
		return
	}
	if token.user != "" {
		l.problem("the token for %s has worked for two keys, %.8s and %.8s", token.Name, token.user, joined.Key)
	}
	token.user = joined.Key
	for _, n := range token.nodes.Nodes {
		if !hasKey(list, n.Key) {
			l.problem("%s has joined with a token from before the removal of %s", joined.Name, n.Name)
		}
	}
}

// recordToken records a new token, with the list of the node that has returned it.
func (l *ledger) recordToken(token trust.Token, nodes trust.List) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.tokens[token.Credential().TokenID] = &issuedToken{Token: token, nodes: nodes}
}

// recordJoin is called when a key asks to join. tokenID is "" for the join secret.
func (l *ledger) recordJoin(key, tokenID string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.presented[key] = tokenID
}

// recordData records that a key's node has a log entry or a snapshot. data must not change afterwards.
func (l *ledger) recordData(key string, data []byte) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.data[key] = append(l.data[key], data)
}

// recordRecovery is called when a recovered node has started. before is its list from before the recovery.
// The new cluster cannot refuse a key that has joined after that, if it has the join secret.
func (l *ledger) recordRecovery(before trust.List) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.generation = l.newest.Index
	maps.DeleteFunc(l.listedAt, func(_ string, at uint64) bool { return at > before.Index })
}

// members returns the newest list that any node has stored.
func (l *ledger) members() trust.List {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.newest
}

// isRemoved reports whether the latest process on a host has a key that was a member's, and no longer is.
func (l *ledger) isRemoved(host string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	key := l.hostKeys[host]
	_, listed := l.listedAt[key]
	return listed && !hasKey(l.newest, key)
}

// isTrusted reports whether the key of a host is in the list of another host.
func (l *ledger) isTrusted(host string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	for other, key := range l.hostKeys {
		if other != host && hasKey(l.lists[key], l.hostKeys[host]) {
			return true
		}
	}
	return false
}

// unusedTokens returns the tokens that have let no key in.
func (l *ledger) unusedTokens() (tokens []trust.Token) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, token := range l.tokens {
		if token.user == "" {
			tokens = append(tokens, token.Token)
		}
	}
	return tokens
}

// hasLeaked reports whether a node that is no longer a member has a secret.
func (l *ledger) hasLeaked(secret string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	hasSecret := func(data []byte) bool { return bytes.Contains(data, []byte(secret)) }
	for key, data := range l.data {
		if !hasKey(l.newest, key) && slices.ContainsFunc(data, hasSecret) {
			return true
		}
	}
	return false
}

// problem records a violation. mu is held.
func (l *ledger) problem(format string, args ...any) {
	l.problems = append(l.problems, fmt.Sprintf(format, args...))
}

func (l *ledger) violations() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.problems)
}

func hasKey(list trust.List, key string) bool {
	_, ok := list.ByKey(key)
	return ok
}
