package main

import (
	"context"
	"encoding/json"
	"errors"
	"net"
	"path/filepath"

	"github.com/parley-chat/parley/cmd/parley/local"
)

// farSystem is a system under comparison in network namespaces.
type farSystem struct {
	id, name string
	binary   string   // executable of its servers; if empty, this binary runs them
	args     []string // further flags of its servers
	// connect returns a client that knows these nodes. If there are several, the library chooses among them.
	connect func(dial dialFunc, nodes ...*local.Node) (farClient, error)
	// connectGray returns the client for a cluster whose rooms are prepared.
	connectGray func(ctx context.Context, c *grayCluster) (grayClient, error)
}

type dialFunc = func(ctx context.Context, network, addr string) (net.Conn, error)

// farSystems returns a system for each parley binary, and the others.
func farSystems(binaries []string) (systems []farSystem) {
	for _, binary := range binaries {
		s := farSystem{id: "parley", name: "Parley", binary: binary, connectGray: connectGrayParley}
		if len(binaries) > 1 {
			s.name += " " + filepath.Clean(binary)
		}
		s.connect = func(dial dialFunc, nodes ...*local.Node) (farClient, error) {
			return connectFarParley(binary, dial, nodes...)
		}
		systems = append(systems, s)
	}
	return append(systems,
		farSystem{id: "etcd", name: "etcd", args: []string{"--kind", "etcd"}, connect: connectFarEtcd, connectGray: connectGrayEtcd},
		farSystem{id: "nats", name: "NATS", args: []string{"--kind", "nats-always"}, connect: connectFarNATS, connectGray: connectGrayNATS},
	)
}

// The rooms of the load. In etcd they are prefixes of keys, and in NATS subjects of one stream.
const (
	chatRoom = "chat" // is read and watched
	bulkRoom = "bulk" // is only written to
)

// farClient uses a system through its own client library. "The node" is the first one that it was
// given, and usually the only one. It is safe for concurrent use.
type farClient interface {
	// prepare creates the rooms, and a first message in chatRoom. It may be repeated.
	prepare(ctx context.Context) error
	// send sends a message as an application would, and waits for its acknowledgement.
	send(ctx context.Context, room, body string) error
	// probe is like send, but the message is independent of all others: it does not wait in a
	// session behind earlier ones.
	probe(ctx context.Context) error
	// read reads from chatRoom, with the strongest consistency that the system has.
	read(ctx context.Context) error
	// watch subscribes to chatRoom at this node, and calls deliver in the background for each
	// message, until ctx is done.
	watch(ctx context.Context, deliver func(body string)) error
	// upload stores a file in the cluster. It returns errNoFiles if the system cannot do that.
	upload(ctx context.Context, content []byte) error
	// state returns what the node knows about itself.
	state(ctx context.Context) (replicaState, error)
	// transfer asks the node, which leads, to hand over to another one.
	transfer(ctx context.Context, to string) error
	// addNode starts a node and has it added to the cluster. It need not wait until the node has the data.
	addNode(ctx context.Context, node *local.Node) error
	close()
}

var errNoFiles = errors.New("stores no files")

// replicaState is the state of a node in the Raft group that replicates the messages.
type replicaState struct {
	Term     uint64
	Leads    bool
	Position uint64 // grows with each message that the node has applied; comparable between nodes
}

// fetchState asks a server that this binary runs for its state.
func fetchState(ctx context.Context, node *local.Node) (state replicaState, err error) {
	body, err := node.Get(ctx, "/state")
	if err != nil {
		return state, err
	}
	err = json.Unmarshal([]byte(body), &state)
	return state, err
}
