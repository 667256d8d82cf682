package local

import (
	"fmt"
	"math/rand/v2"
	"net"
	"strconv"
	"sync/atomic"
)

// Free ports come from this range, which is above the usual service ports and below the ephemeral
// ones. Otherwise an outgoing connection could take the port of a node that is down.
const portFrom, portTo = 15000, 32000

// FreePort walks through the range from a random start. It does not go back to a port that it has
// returned, because that may belong to a node that is about to start or is down.
var (
	firstPort = rand.IntN(portTo - portFrom)
	portsUsed atomic.Int64
)

// claims keep other processes from choosing the ports that this one has most recently handed out. A
// claim is a UDP socket on the same port number, so the node can still listen on it with TCP.
var claims [1000]atomic.Pointer[net.PacketConn]

// ports returns the client, peer and ops ports of the nodes, and those for IRC if there are any.
func (c *Cluster) ports() (ports [4][]int, err error) {
	host := func(i int) string {
		if c.cfg.Hosts != nil {
			return c.cfg.Hosts[i]
		}
		return "127.0.0.1"
	}
	taken := map[int]bool{}
	firsts := []int{c.cfg.ClientPort, c.cfg.PeerPort, c.cfg.OpsPort}
	if c.cfg.IRC {
		firsts = append(firsts, 0)
	}
	for kind, first := range firsts {
		for i := range c.cfg.Nodes {
			port := first + i
			if first == 0 {
				if port, err = FreePort(host(i), taken); err != nil {
					return ports, err
				}
			}
			if port < 1 || port > 65535 {
				return ports, fmt.Errorf("port %d: must be 1 to 65535", port)
			}
			if taken[port] && host(i) == host(0) {
				return ports, fmt.Errorf("port %d is given twice", port)
			}
			taken[port] = true
			ports[kind] = append(ports[kind], port)
		}
	}
	return ports, nil
}

// FreePort returns a port without a listener that is not in taken. Outgoing connections do not
// use it, and FreePort does not return it in another process.
func FreePort(host string, taken map[int]bool) (int, error) {
	var last error
	for range 1000 {
		n := int(portsUsed.Add(1))
		port := portFrom + (firstPort+n)%(portTo-portFrom)
		if taken[port] {
			continue
		}
		addr := net.JoinHostPort(host, strconv.Itoa(port))
		claim, err := net.ListenPacket("udp", addr)
		if err != nil {
			last = err
			continue
		}
		ln, err := net.Listen("tcp", addr)
		if err != nil {
			claim.Close()
			last = err
			continue
		}
		ln.Close()
		if old := claims[n%len(claims)].Swap(&claim); old != nil {
			(*old).Close()
		}
		return port, nil
	}
	return 0, fmt.Errorf("no free port found: %w", last)
}

// CheckPorts returns an error if another process listens on an address of the cluster.
func (c *Cluster) CheckPorts() error {
	for _, n := range c.nodes {
		for _, addr := range []string{n.Client, n.Peer, n.Ops} {
			ln, err := net.Listen("tcp", addr)
			if err != nil {
				return err
			}
			ln.Close()
		}
	}
	return nil
}
