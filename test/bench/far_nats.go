package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/parley-chat/parley/cmd/parley/local"
)

// farNATS is a farClient for NATS JetStream.
type farNATS struct {
	node *local.Node
	conn *nats.Conn
	js   jetstream.JetStream
}

// natsDialer implements nats.CustomDialer.
type natsDialer dialFunc

func (d natsDialer) Dial(network, addr string) (net.Conn, error) {
	return d(context.Background(), network, addr)
}

func connectFarNATS(dial dialFunc, nodes ...*local.Node) (farClient, error) {
	conn, err := natsConnect(nodes, nats.SetCustomDialer(natsDialer(dial)), nats.IgnoreDiscoveredServers())
	if err != nil {
		return nil, err
	}
	js, _ := jetstream.New(conn) // fails only for options
	return &farNATS{node: nodes[0], conn: conn, js: js}, nil
}

func (n *farNATS) configureStream(ctx context.Context, replicas int) error {
	_, err := n.js.CreateOrUpdateStream(ctx, jetstream.StreamConfig{
		Name: natsStream, Subjects: []string{natsPrefix + "*"}, Storage: jetstream.FileStorage, Replicas: replicas,
	})
	return err
}

func (n *farNATS) prepare(ctx context.Context) error {
	if err := n.configureStream(ctx, len(initialNodes)); err != nil {
		return err
	}
	return n.send(ctx, chatRoom, "hello")
}

func (n *farNATS) send(ctx context.Context, room, body string) error {
	_, err := n.js.Publish(ctx, natsPrefix+room, []byte(body))
	return err
}

func (n *farNATS) probe(ctx context.Context) error { return n.send(ctx, bulkRoom, "probe") }

// request calls JetStream's API for the stream, in one round trip to its leader.
func (n *farNATS) request(ctx context.Context, operation, body string) error {
	reply, err := n.conn.RequestWithContext(ctx, "$JS.API.STREAM."+operation+"."+natsStream, []byte(body))
	if err != nil {
		return err
	}
	var response struct{ Error *jetstream.APIError }
	if err := json.Unmarshal(reply.Data, &response); err != nil {
		return err
	}
	if response.Error != nil {
		return response.Error
	}
	return nil
}

// read gets the last message from the leader. That is not linearizable: the leader asks no majority.
func (n *farNATS) read(ctx context.Context) error {
	return n.request(ctx, "MSG.GET", fmt.Sprintf(`{"last_by_subj":%q}`, natsPrefix+chatRoom))
}

// watch creates consumers until one is on this node. NATS places them at random, and one on another
// node would cost a further trip.
func (n *farNATS) watch(ctx context.Context, deliver func(string)) error {
	placing, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	var consumer jetstream.Consumer
	err := retry(placing, "creating a consumer", func(ctx context.Context) (err error) {
		consumer, err = n.js.CreateConsumer(ctx, natsStream, jetstream.ConsumerConfig{
			FilterSubject: natsPrefix + chatRoom, DeliverPolicy: jetstream.DeliverNewPolicy,
			AckPolicy: jetstream.AckNonePolicy, Replicas: 1, MemoryStorage: true, InactiveThreshold: time.Minute,
		})
		if err != nil {
			return err
		}
		return n.requireLocal(ctx, consumer)
	})
	if err != nil {
		return err
	}
	consuming, err := consumer.Consume(func(m jetstream.Msg) { deliver(string(m.Data())) })
	if err != nil {
		return err
	}
	context.AfterFunc(ctx, consuming.Stop)
	return nil
}

// requireLocal deletes a new consumer and returns an error, unless it is on this node.
func (n *farNATS) requireLocal(ctx context.Context, consumer jetstream.Consumer) error {
	info := consumer.CachedInfo()
	if info.Cluster == nil || info.Cluster.Leader != n.node.Name {
		return errors.Join(errors.New("it is on another node"), n.js.DeleteConsumer(ctx, natsStream, info.Name))
	}
	return nil
}

// upload puts the file into an object store with three replicas, wherever its leader is.
func (n *farNATS) upload(ctx context.Context, content []byte) error {
	var store jetstream.ObjectStore
	err := retry(ctx, "creating the object store", func(ctx context.Context) (err error) {
		config := jetstream.ObjectStoreConfig{Bucket: "files", Replicas: len(initialNodes)}
		store, err = n.js.CreateOrUpdateObjectStore(ctx, config)
		return err
	})
	if err != nil {
		return err
	}
	_, err = store.PutBytes(ctx, nats.NewInbox(), content)
	return err
}

func (n *farNATS) state(ctx context.Context) (replicaState, error) { return fetchState(ctx, n.node) }

func (n *farNATS) transfer(ctx context.Context, to string) error {
	return n.request(ctx, "LEADER.STEPDOWN", fmt.Sprintf(`{"placement":{"preferred":%q}}`, to))
}

// addNode gives the stream a fourth replica, as soon as the cluster knows the new server.
func (n *farNATS) addNode(ctx context.Context, node *local.Node) error {
	if err := node.Start(); err != nil {
		return err
	}
	return retry(ctx, "adding a replica", func(ctx context.Context) error {
		return n.configureStream(ctx, len(initialNodes)+1)
	})
}

func (n *farNATS) close() { n.conn.Close() }
