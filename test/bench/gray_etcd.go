package main

import (
	"context"
	"errors"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// grayEtcd is a grayClient for etcd.
type grayEtcd struct {
	nodeClients
	revision int64 // of the last message that watch has delivered
}

func connectGrayEtcd(_ context.Context, c *grayCluster) (grayClient, error) {
	return &grayEtcd{nodeClients: c.clients}, nil
}

// watch requires a leader, as etcd recommends. Otherwise, a node that is cut off would never end the stream.
func (e *grayEtcd) watch(ctx context.Context, node int, deliver func(string)) error {
	ctx, cancel := context.WithCancel(clientv3.WithRequireLeader(ctx))
	defer cancel()
	client := e.nodeClients[node].(*farEtcd).client
	for response := range client.Watch(ctx, chatRoom+"/", clientv3.WithPrefix(), clientv3.WithRev(e.revision+1)) {
		if err := response.Err(); err != nil {
			return err
		}
		for _, event := range response.Events {
			e.revision = event.Kv.ModRevision
			deliver(string(event.Kv.Value))
		}
	}
	return errors.New("the watch has ended")
}
