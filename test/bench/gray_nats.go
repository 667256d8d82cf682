package main

import (
	"context"
	"time"

	"github.com/nats-io/nats.go/jetstream"
)

// grayNATS is a grayClient for NATS JetStream.
type grayNATS struct {
	nodeClients
	sequence uint64 // of the last message that watch has delivered
}

func connectGrayNATS(_ context.Context, c *grayCluster) (grayClient, error) {
	return &grayNATS{nodeClients: c.clients}, nil
}

// watch uses an ordered consumer, which the library replaces by itself when two heartbeats are missing.
// The heartbeat is the shortest that the library allows.
func (n *grayNATS) watch(ctx context.Context, node int, deliver func(string)) error {
	consumer, err := n.createConsumer(ctx, n.nodeClients[node].(*farNATS))
	if err != nil {
		return err
	}
	messages, err := consumer.Messages(jetstream.PullHeartbeat(500 * time.Millisecond))
	if err != nil {
		return err
	}
	remember := func(m jetstream.Msg) error {
		metadata, err := m.Metadata()
		if err == nil {
			n.sequence = metadata.Sequence.Stream
		}
		return err
	}
	return read(ctx, messages, remember, func(body string) bool {
		deliver(body)
		return true
	})
}

// createConsumer creates a consumer for the messages after the last delivered one. NATS places it at
// random. The reader must begin at the client's node, so the first watch tries until it is there.
func (n *grayNATS) createConsumer(ctx context.Context, client *farNATS) (consumer jetstream.Consumer, err error) {
	err = retry(ctx, "creating a consumer", func(ctx context.Context) (err error) {
		consumer, err = client.js.OrderedConsumer(ctx, natsStream, jetstream.OrderedConsumerConfig{
			FilterSubjects: []string{natsPrefix + chatRoom},
			DeliverPolicy:  jetstream.DeliverByStartSequencePolicy, OptStartSeq: n.sequence + 1,
		})
		if err != nil || n.sequence > 0 {
			return err
		}
		return client.requireLocal(ctx, consumer)
	})
	return consumer, err
}
