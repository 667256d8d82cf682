package sim

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/parley-chat/parley/internal/trust"
)

// This file stands in for TLS. A message passes between two nodes only while the list of each has the
// other's key, and a secret is proved by comparing it.

// SetKey implements node.Network.
func (p *Port) SetKey(key trust.Key) {
	p.mu.Lock()
	p.key = key.ID()
	p.mu.Unlock()
	p.net.keys.recordKey(p.name, key.ID())
}

// SetNodes implements node.Network.
func (p *Port) SetNodes(list trust.List) {
	p.mu.Lock()
	key, changed := p.key, p.nodes.Index > 0 && len(p.nodes.Nodes) != len(list.Nodes)
	p.nodes = list
	p.mu.Unlock()
	if !p.dead() && !p.powerLost.Load() { // otherwise the next process may not find the list
		p.net.keys.recordList(p.name, key, list)
		if changed {
			p.net.reach(storesList, p.name)
		}
	}
	for _, host := range p.net.Hosts([]string{p.name}) {
		if q := p.net.port(host); q != nil && q.isNode() && p.checkKeys(q) != nil {
			p.closeConn(q)
			q.closeConn(p)
		}
	}
}

// Trusted returns the ID of the process's key, and the nodes that it trusts. Both are zero for a client.
func (p *Port) Trusted() (key string, nodes trust.List) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.key, p.nodes
}

func (p *Port) isNode() bool {
	key, _ := p.Trusted()
	return key != ""
}

// closeConn closes the connection for commands and calls to another process, if there is one.
func (p *Port) closeConn(q *Port) {
	p.mu.Lock()
	c := p.conns[q.name]
	p.mu.Unlock()
	if c != nil && c.to == q {
		c.close()
	}
}

// checkKeys returns the error that this process gets for a connection to q, or nil. Clients need no key.
func (p *Port) checkKeys(q *Port) error {
	key, nodes := p.Trusted()
	theirKey, theirNodes := q.Trusted()
	if key == "" {
		return nil
	}
	if err := nodes.Check(q.name, theirKey); err != nil {
		return err
	}
	if theirNodes.Check(p.name, key) != nil {
		return &trust.UnknownKeyError{Index: theirNodes.Index}
	}
	return nil
}

const peerPort = ":7000"

// peerAddrs returns the addresses of the hosts' peer ports.
func peerAddrs(hosts ...string) (addrs []string) {
	for _, host := range hosts {
		addrs = append(addrs, host+peerPort)
	}
	return addrs
}

// hostOf returns the host of a node, by its address or else by its name.
func hostOf(n trust.Node) string {
	if host, _, ok := strings.Cut(n.Addr, ":"); ok {
		return host
	}
	return n.Name
}

// callOnce runs answer with the process on a host, on a connection of its own that needs no keys.
func (p *Port) callOnce(ctx context.Context, host string, answer func(context.Context, *Port) ([]byte, error)) ([]byte, error) {
	q := p.net.port(host)
	if q == nil || p.dead() {
		return nil, fmt.Errorf("%s: %w", host, errRefused)
	}
	c := p.newConn(q)
	defer c.close()
	return ask(ctx, c, func(ctx context.Context) ([]byte, error) { return answer(ctx, q) })
}

// Join implements node.Network.
func (p *Port) Join(ctx context.Context, to trust.Node, cred trust.Credential, request []byte) ([]byte, error) {
	key, _ := p.Trusted()
	p.net.keys.recordJoin(key, cred.TokenID)
	answer, err := p.callOnce(ctx, hostOf(to), func(ctx context.Context, q *Port) ([]byte, error) {
		n := q.served()
		if n == nil {
			return nil, errors.New("the node is still starting")
		}
		if secret, ok := n.JoinSecret(cred.TokenID); !ok || secret != cred.Secret {
			return nil, trust.ErrCredential
		}
		return n.HandleJoin(ctx, key, cred.TokenID, request), nil
	})
	if p.net.losesJoinAnswers(p.name) {
		return nil, errReset
	}
	return answer, err
}

// addToken makes a join token through the node at this port, and tells the ledger.
func (p *Port) addToken(ctx context.Context, name string) (trust.Token, error) {
	token, err := p.served().AddToken(ctx, name)
	if err != nil {
		return token, err
	}
	time.Sleep(time.Nanosecond) // in a bubble, until the node has stored the list of the entries before the token
	_, nodes := p.Trusted()
	if !p.dead() {
		p.net.keys.recordToken(token, nodes)
	}
	return token, nil
}

// Probe implements node.Network.
func (p *Port) Probe(ctx context.Context, to trust.Node) error {
	_, err := p.callOnce(ctx, hostOf(to), func(_ context.Context, q *Port) ([]byte, error) {
		if key, _ := q.Trusted(); key != to.Key {
			return nil, trust.ErrWrongKey
		}
		return nil, nil
	})
	return err
}
