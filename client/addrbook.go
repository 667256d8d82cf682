package client

import (
	"math/rand/v2"
	"slices"

	"github.com/parley-chat/parley/api/parley"
)

// maxAddrs is the maximum number of addresses that the client takes from a server.
const maxAddrs = 64

// addrBook has the known addresses of the nodes. [Client.mu] guards it.
//
// The addresses that nodes advertise may not work for this client, for example behind a
// port mapping. So the client prefers the configured addresses, and those at which it
// has reached a node before.
type addrBook struct {
	configured []string
	reached    map[string]string // node id → address under which it answered
	advertised map[string]string // node id → address that the cluster advertises
	leader     string            // node id of the last known leader
	lost       string            // address of the last lost connection
}

// target is an address to try.
type target struct {
	addr string
	node string // the node that must answer; "": any node
}

func newAddrBook(servers []string) *addrBook {
	return &addrBook{
		configured: slices.Clone(servers),
		reached:    make(map[string]string),
		advertised: make(map[string]string),
	}
}

// reachedAt records that node answered at addr.
func (b *addrBook) reachedAt(node, addr string) {
	for id, a := range b.reached {
		if a == addr {
			delete(b.reached, id) // another node has the address now
		}
	}
	if len(b.reached) < maxAddrs {
		b.reached[node] = addr
	}
}

// advertise records that the cluster advertises addr for node.
func (b *addrBook) advertise(node, addr string) {
	_, known := b.advertised[node]
	if node == "" || addr == "" || !known && len(b.advertised) >= maxAddrs {
		return
	}
	b.advertised[node] = addr
}

// redirect records that node leads and advertises addr. It returns the target to try
// before all others, if there is one, and the target to try after them.
func (b *addrBook) redirect(node, addr string) (first, last target) {
	b.advertise(node, addr)
	b.leader = node
	first = b.reachable(node)
	return first, b.target(addr, node)
}

// refresh replaces the advertised addresses with those of the cluster's current nodes.
func (b *addrBook) refresh(nodes []parley.Node) {
	if len(nodes) == 0 || len(nodes) > maxAddrs {
		return
	}
	clear(b.advertised)
	for _, m := range nodes {
		b.advertise(m.ID, m.Client)
	}
}

// targets lists all addresses, the best first: where the leader was reached, the
// configured ones in random order, where other nodes were reached, and the advertised
// ones. The address of the last lost connection comes after the other configured ones.
func (b *addrBook) targets() []target {
	var list []target
	add := func(t target) {
		if t.addr != "" && !slices.ContainsFunc(list, func(o target) bool { return o.addr == t.addr }) {
			list = append(list, t)
		}
	}
	if b.leader != "" && b.reached[b.leader] != b.lost {
		add(b.reachable(b.leader))
	}
	configured := slices.Clone(b.configured)
	rand.Shuffle(len(configured), func(i, j int) { configured[i], configured[j] = configured[j], configured[i] })
	for _, addr := range moveToEnd(configured, b.lost) {
		add(target{addr: addr})
	}
	for id, addr := range b.reached {
		add(b.target(addr, id))
	}
	for _, id := range b.others() {
		add(b.target(b.advertised[id], id))
	}
	return list
}

// target returns the target for node at addr. Any node may answer at a configured address, which
// may be a load balancer. At any other address, only the expected node is accepted.
func (b *addrBook) target(addr, node string) target {
	if slices.Contains(b.configured, addr) {
		node = ""
	}
	return target{addr: addr, node: node}
}

// reachable returns the address at which node has answered before, or else its advertised
// address if that is also a configured one. Otherwise it returns the zero target.
func (b *addrBook) reachable(node string) target {
	if addr, ok := b.reached[node]; ok {
		return b.target(addr, node)
	}
	if addr := b.advertised[node]; slices.Contains(b.configured, addr) {
		return b.target(addr, node)
	}
	return target{}
}

// others lists the nodes with advertised addresses, the leader first.
func (b *addrBook) others() []string {
	var ids []string
	for id := range b.advertised {
		ids = append(ids, id)
	}
	slices.SortFunc(ids, func(x, y string) int {
		switch {
		case x == b.leader:
			return -1
		case y == b.leader:
			return 1
		}
		return 0 // the order of a map is random enough
	})
	return ids
}

// moveToEnd moves addr to the end of the list.
func moveToEnd(list []string, addr string) []string {
	if i := slices.Index(list, addr); i >= 0 {
		list = append(slices.Delete(list, i, i+1), addr)
	}
	return list
}
