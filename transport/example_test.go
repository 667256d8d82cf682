package transport_test

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"strings"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client/parleytest"
	"github.com/parley-chat/parley/transport"
)

// greeter is a small gateway. To "hello ann" it answers how many messages wait for ann.
type greeter struct {
	service func(address string) parley.Service // for a client at this address
}

func (g greeter) Protocol() transport.Protocol {
	return transport.Protocol{Name: "greeter", First: "hello ", Handle: g.handle}
}

func (g greeter) handle(ctx context.Context, nc net.Conn) {
	stop := context.AfterFunc(ctx, func() { nc.Close() }) // the server stops
	defer stop()
	service := g.service(transport.SourceOf(nc.RemoteAddr()).QuotaKey())
	for lines := bufio.NewScanner(nc); lines.Scan(); {
		name := strings.TrimPrefix(lines.Text(), "hello ")
		inbox, err := service.Get(ctx, parley.Inbox{User: name, Limit: -1})
		switch {
		case err != nil: // there is no answer now, for example without a leader
			fmt.Fprintln(nc, "error:", err)
		case inbox.Code != parley.CodeOK: // the cluster has refused
			fmt.Fprintln(nc, "sorry:", inbox.Err())
		default:
			fmt.Fprintf(nc, "hello %s, %d messages wait for you\n", name, inbox.Unread)
		}
	}
}

// A new gateway is one package with a method Protocol. A node serves it when the protocol
// is in the list in cmd/parley/server/gateways.go. There, its service is v.auth.Anonymous, which checks
// what a client without a login may do.
func Example() {
	cluster := parleytest.NewFake()
	defer cluster.Close()
	for _, c := range []parley.Command{parley.CreateUser{Name: "ann"}, parley.Send{To: "ann", Body: "hi"}} {
		parley.Do(context.Background(), cluster, parley.Request{Command: c})
	}

	gateway := greeter{func(string) parley.Service { return cluster }}
	server := transport.New(transport.Config{Protocols: []transport.Protocol{gateway.Protocol()}})
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		panic(err)
	}
	ctx, stop := context.WithCancel(context.Background())
	stopped := make(chan error)
	go func() { stopped <- server.Serve(ctx, listener) }()

	client, err := net.Dial("tcp", listener.Addr().String())
	if err != nil {
		panic(err)
	}
	fmt.Fprintln(client, "hello ann")
	answer, _ := bufio.NewReader(client).ReadString('\n')
	fmt.Print(answer)

	stop()
	fmt.Println(<-stopped)
	// Output:
	// hello ann, 1 messages wait for you
	// <nil>
}
