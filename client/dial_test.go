package client

import (
	"context"
	"errors"
	"net"
	"testing"
	"testing/synctest"
	"time"
)

// fakeConn is a connection that only knows where it leads, and counts the open ones.
type fakeConn struct {
	net.Conn
	addr string
	open chan struct{}
}

func (c fakeConn) Close() error {
	<-c.open
	return nil
}

func TestDialGetsPastDeadAddresses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		open := make(chan struct{}, 3)
		dial := func(ctx context.Context, _, addr string) (net.Conn, error) {
			switch addr {
			case "refused", "unreachable":
				return nil, errors.New(addr)
			case "silent":
				<-ctx.Done()
				return nil, ctx.Err()
			case "late": // it connects just when the attempt is given up
				<-ctx.Done()
			}
			open <- struct{}{}
			return fakeConn{addr: addr, open: open}, nil
		}
		connect := func(addrs ...string) (string, error) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			conn, err := dialFirst(ctx, dial, "tcp", addrs)
			if err != nil {
				return "", err
			}
			conn.Close()
			if len(open) > 0 || ctx.Err() != nil {
				t.Fatalf("%v: %d connections stay open; the time limit: %v", addrs, len(open), ctx.Err())
			}
			return conn.(fakeConn).addr, nil
		}

		chosen := make(map[string]int)
		for range 100 { // the order is random
			if addr, err := connect("silent", "silent", "late", "refused", "alive"); addr != "alive" {
				t.Fatalf("connected to %q, %v", addr, err)
			}
			if _, err := connect("refused", "unreachable", "silent"); err == nil || err.Error() != "refused" {
				t.Fatalf("got the error %v, want that of the first address", err)
			}
			addr, _ := connect("frozen", "alive")
			chosen[addr]++
		}
		if chosen["alive"] == 0 {
			t.Errorf("retries never get past the first address: %v", chosen)
		}
	})
}
