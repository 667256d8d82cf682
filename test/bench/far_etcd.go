package main

import (
	"context"
	"fmt"
	"net"
	"sync/atomic"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	"github.com/parley-chat/parley/cmd/parley/local"
)

// farEtcd is a farClient for etcd. It writes a key for each message.
type farEtcd struct {
	node   *local.Node
	client *clientv3.Client
	id     uint64
	sent   atomic.Uint64
}

const etcdFirstKey = chatRoom + "/first"

func connectFarEtcd(dial dialFunc, nodes ...*local.Node) (farClient, error) {
	dialer := grpc.WithContextDialer(func(ctx context.Context, addr string) (net.Conn, error) {
		return dial(ctx, "tcp", addr)
	})
	c, err := clientv3.New(clientv3.Config{
		Endpoints: addresses(nodes), Logger: zap.NewNop(), DialOptions: []grpc.DialOption{dialer},
	})
	if err != nil {
		return nil, err
	}
	return &farEtcd{node: nodes[0], client: c, id: etcdClients.Add(1)}, nil
}

func (e *farEtcd) prepare(ctx context.Context) error {
	_, err := e.client.Put(ctx, etcdFirstKey, "hello")
	return err
}

func (e *farEtcd) send(ctx context.Context, room, body string) error {
	_, err := e.client.Put(ctx, fmt.Sprintf("%s/%d/%d", room, e.id, e.sent.Add(1)), body)
	return err
}

func (e *farEtcd) probe(ctx context.Context) error { return e.send(ctx, bulkRoom, "probe") }

// read reads one key. That is linearizable by default.
func (e *farEtcd) read(ctx context.Context) error {
	_, err := e.client.Get(ctx, etcdFirstKey)
	return err
}

func (e *farEtcd) watch(ctx context.Context, deliver func(string)) error {
	responses := e.client.Watch(ctx, chatRoom+"/", clientv3.WithPrefix())
	go func() {
		for response := range responses {
			for _, event := range response.Events {
				deliver(string(event.Kv.Value))
			}
		}
	}()
	return nil
}

// upload is not possible: a request to etcd has at most 1.5 MiB.
func (e *farEtcd) upload(context.Context, []byte) error { return errNoFiles }

func (e *farEtcd) state(ctx context.Context) (replicaState, error) { return fetchState(ctx, e.node) }

func (e *farEtcd) transfer(ctx context.Context, to string) error {
	list, err := e.client.MemberList(ctx)
	if err != nil {
		return err
	}
	for _, member := range list.Members {
		if member.Name == to {
			_, err := e.client.MoveLeader(ctx, member.ID)
			return err
		}
	}
	return fmt.Errorf("%s is no member", to)
}

func (e *farEtcd) addNode(ctx context.Context, node *local.Node) error {
	if _, err := e.client.MemberAdd(ctx, []string{"http://" + node.Peer}); err != nil {
		return err
	}
	return node.Start("--join")
}

func (e *farEtcd) close() { _ = e.client.Close() }
