package node_test

import (
	"context"
	"fmt"
	"os"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/node"
	"github.com/parley-chat/parley/transport"
	"github.com/parley-chat/parley/transport/peer"
)

type network struct{ *peer.Network }

func (n network) Peer(name string) node.Peer { return n.Network.Peer(name) }

// Three nodes in one process. They keep a message when their leader stops. Your program should check errors.
func Example() {
	ctx, names := context.Background(), []string{"n1", "n2", "n3"}
	nodes, peers := make(map[string]*node.Node), make(map[string]*peer.Network)
	stop := func(name string) { nodes[name].Shutdown(ctx); peers[name].Close() }
	dir, _ := os.MkdirTemp("", "parley-example-")
	defer os.RemoveAll(dir)
	addrs := make(map[string]string)
	for _, name := range names {
		peers[name], _ = peer.Listen(peer.Config{Name: name, Listen: "127.0.0.1:0"})
		addrs[name] = peers[name].Addr().String()
	}
	for _, name := range names {
		for other, addr := range addrs {
			peers[name].SetAddr(other, addr)
		}
		n, _ := node.Open(ctx, node.Config{Name: name, Dir: dir + "/" + name, Members: names,
			JoinSecret: "a secret of 16 bytes or more", Network: network{peers[name]}, PeerAddr: addrs[name]})
		peers[name].Serve(peer.Handler{Service: n.Local(), Call: n.HandleCall, JoinSecret: n.JoinSecret, Join: n.HandleJoin})
		nodes[name] = n
		defer stop(name)
	}
	session := parley.NewSession(nodes["n3"]) // every node forwards commands to the leader
	session.Do(ctx, parley.CreateUser{Name: "ann"})
	session.Do(ctx, parley.Send{From: "bob", To: "ann", Body: "hello"})
	nodes["n3"].HandOver(ctx, "n1") // now n1 leads
	stop("n1")
	for m := range transport.Watch(ctx, nodes["n2"], "ann", 0) {
		fmt.Println(m.From+":", m.Body)
		break
	}
	// Output: bob: hello
}
