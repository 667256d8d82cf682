package client

import (
	"context"
	"math/rand/v2"
	"net"
	"time"
)

// addressHeadStart is how long one address of a name is tried before the next one is tried, too. It is
// the connection attempt delay of Happy Eyeballs (RFC 8305).
const addressHeadStart = 250 * time.Millisecond

// dialFunc has the shape of [Config.Dial].
type dialFunc = func(ctx context.Context, network, addr string) (net.Conn, error)

// dialHost is the default of [Config.Dial]. A cluster's domain has an address for each node. A net.Dialer
// gives the first of them at least two seconds, so within DialTimeout it would never get past a dead machine.
func dialHost(ctx context.Context, network, addr string) (net.Conn, error) {
	dial := new(net.Dialer).DialContext
	host, port, err := net.SplitHostPort(addr)
	if err != nil || host == "" {
		return dial(ctx, network, addr)
	}
	addrs, err := net.DefaultResolver.LookupHost(ctx, host)
	if err != nil {
		return nil, &net.OpError{Op: "dial", Net: network, Err: err}
	}
	for i, ip := range addrs {
		addrs[i] = net.JoinHostPort(ip, port)
	}
	return dialFirst(ctx, dial, network, addrs)
}

// dialFirst returns the first connection to any of addrs, or else the error of addrs[0]. It begins the next
// attempt when one has failed or has used up its head start. The order is random, so that a retry also gets
// past a frozen node, whose kernel still accepts connections. addrs must not be empty.
func dialFirst(ctx context.Context, dial dialFunc, network string, addrs []string) (winner net.Conn, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type result struct {
		index int
		conn  net.Conn
		err   error
	}
	results := make(chan result)
	untried, pending := rand.Perm(len(addrs)), 0
	for len(untried) > 0 || pending > 0 {
		var headStartOver <-chan time.Time
		if len(untried) > 0 {
			index := untried[0]
			untried, pending = untried[1:], pending+1
			headStartOver = time.After(addressHeadStart)
			go func() {
				conn, err := dial(ctx, network, addrs[index])
				results <- result{index, conn, err}
			}()
		}
		select {
		case <-headStartOver:
		case r := <-results:
			pending--
			switch {
			case r.err == nil && winner == nil:
				winner, untried = r.conn, nil
				cancel()
			case r.err == nil:
				r.conn.Close()
			case r.index == 0:
				err = r.err
			}
		}
	}
	if winner != nil {
		return winner, nil
	}
	return nil, err
}
