package main

import (
	"context"
	"errors"
	"net"
	"strconv"
	"strings"
	"sync"
	"time"

	natsserver "github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/parley-chat/parley/cmd/parley/bench"
	"github.com/parley-chat/parley/cmd/parley/local"
)

// serveNATS starts a NATS server with JetStream and otherwise its defaults. With
// syncAlways it syncs each write before it acknowledges a message.
func serveNATS(cfg serverConfig, syncAlways bool) (server, error) {
	var err error
	opts := &natsserver.Options{ServerName: cfg.name, JetStream: true, StoreDir: cfg.data, SyncAlways: syncAlways, NoSigs: true}
	opts.Cluster.Name = "bench"
	if opts.Host, opts.Port, err = hostPort(cfg.client); err != nil {
		return server{}, err
	}
	if opts.Cluster.Host, opts.Cluster.Port, err = hostPort(cfg.peer); err != nil {
		return server{}, err
	}
	for m := range strings.SplitSeq(cfg.members, ",") {
		if name, addr, _ := strings.Cut(m, "="); name != cfg.name {
			opts.Routes = append(opts.Routes, natsserver.RoutesFromStr("nats://"+addr)...)
		}
	}
	s, err := natsserver.NewServer(opts)
	if err != nil {
		return server{}, err
	}
	s.ConfigureLogger()
	s.Start()
	ready := func() error {
		if !s.ReadyForConnections(100*time.Millisecond) || !s.JetStreamIsCurrent() {
			return errors.New("JetStream is not ready")
		}
		return nil
	}
	return server{ready, func() replicaState { return natsState(s) }}, nil
}

// natsState returns the server's state in the Raft group of natsStream, or the zero value if it has no
// replica of that stream.
func natsState(s *natsserver.Server) replicaState {
	info, err := s.Jsz(&natsserver.JSzOptions{Accounts: true, Streams: true, RaftGroups: true})
	if err != nil {
		return replicaState{}
	}
	for _, account := range info.AccountDetails {
		for _, stream := range account.Streams {
			if stream.Name != natsStream {
				continue
			}
			groups := *s.Raftz(&natsserver.RaftzOptions{AccountFilter: account.Id, GroupFilter: stream.RaftGroup})
			group := groups[account.Id][stream.RaftGroup]
			leads := group.State == natsserver.Leader.String()
			return replicaState{Term: group.Term, Leads: leads, Position: stream.State.Msgs}
		}
	}
	return replicaState{}
}

func hostPort(addr string) (host string, port int, err error) {
	host, p, err := net.SplitHostPort(addr)
	if err != nil {
		return "", 0, err
	}
	port, err = strconv.Atoi(p)
	return host, port, err
}

const natsStream, natsPrefix = "MAIL", "mail."

type natsDriver struct{}

func natsConnect(nodes []*local.Node, options ...nats.Option) (*nats.Conn, error) {
	options = append(options, nats.DontRandomize(), nats.MaxReconnects(-1),
		nats.ErrorHandler(func(*nats.Conn, *nats.Subscription, error) {})) // the default prints errors
	return nats.Connect(strings.Join(addresses(nodes), ","), options...)
}

// findLeader returns the leader of the stream that stores the messages. It creates the stream.
func (natsDriver) findLeader(ctx context.Context, nodes []*local.Node) (string, error) {
	nc, err := natsConnect(nodes)
	if err != nil {
		return "", err
	}
	defer nc.Close()
	js, err := jetstream.New(nc)
	if err != nil {
		return "", err
	}
	s, err := js.CreateOrUpdateStream(ctx, jetstream.StreamConfig{
		Name: natsStream, Subjects: []string{natsPrefix + "*"}, Storage: jetstream.FileStorage, Replicas: len(nodes),
	})
	if err != nil || s.CachedInfo().Cluster == nil {
		return "", errors.Join(errors.New("no stream"), err)
	}
	return s.CachedInfo().Cluster.Leader, nil
}

func (natsDriver) connect(nodes []*local.Node, window int) (bench.Client, error) {
	nc, err := natsConnect(nodes)
	if err != nil {
		return nil, err
	}
	c := &natsClient{pending: make(map[*nats.Msg]func(error))}
	c.js, err = jetstream.New(nc,
		jetstream.WithPublishAsyncAckHandler(func(_ jetstream.JetStream, m *nats.Msg, _ *jetstream.PubAck) { c.done(m, nil) }),
		jetstream.WithPublishAsyncErrHandler(func(_ jetstream.JetStream, m *nats.Msg, err error) { c.done(m, err) }))
	if err != nil {
		nc.Close()
		return nil, err
	}
	p := peerClient{send: c.publish, receive: c.receive, watch: c.watch}
	if window > 1 {
		p.send = c.publishAsync
	}
	p.close = func() {
		nc.Close()
		c.failPending()
	}
	return p, nil
}

// natsClient publishes and reads over one connection. Each mailbox is a subject of the stream.
type natsClient struct {
	js jetstream.JetStream

	mu      sync.Mutex
	pending map[*nats.Msg]func(error) // completion callbacks of publishAsync
}

func (c *natsClient) publish(ctx context.Context, to, body string, done func(error)) {
	_, err := c.js.Publish(ctx, natsPrefix+to, []byte(body))
	done(err)
}

func (c *natsClient) publishAsync(_ context.Context, to, body string, done func(error)) {
	m := &nats.Msg{Subject: natsPrefix + to, Data: []byte(body)}
	c.mu.Lock()
	c.pending[m] = done
	c.mu.Unlock()
	if _, err := c.js.PublishMsgAsync(m); err != nil {
		c.done(m, err)
	}
}

func (c *natsClient) done(m *nats.Msg, err error) {
	c.mu.Lock()
	done := c.pending[m]
	delete(c.pending, m)
	c.mu.Unlock()
	if done != nil {
		done(err)
	}
}

func (c *natsClient) failPending() {
	c.mu.Lock()
	var all []*nats.Msg
	for m := range c.pending {
		all = append(all, m)
	}
	c.mu.Unlock()
	for _, m := range all {
		c.done(m, nats.ErrConnectionClosed)
	}
}

// receive reads with a durable consumer and acknowledges each message.
func (c *natsClient) receive(ctx context.Context, user string, yield func(string) bool) error {
	messages, err := c.consume(ctx, user)
	if err != nil {
		return err
	}
	return read(ctx, messages, (jetstream.Msg).Ack, yield)
}

// watch reads the messages of a user and of the user's room with an ordered consumer, which has no
// acknowledgements.
func (c *natsClient) watch(ctx context.Context, user string, yield func(string) bool) error {
	consumer, err := c.js.OrderedConsumer(ctx, natsStream, jetstream.OrderedConsumerConfig{
		FilterSubjects: []string{natsPrefix + user, natsPrefix + roomOf(user)},
	})
	if err != nil {
		return err
	}
	messages, err := consumer.Messages()
	if err != nil {
		return err
	}
	return read(ctx, messages, func(jetstream.Msg) error { return nil }, yield)
}

func read(ctx context.Context, messages jetstream.MessagesContext, ack func(jetstream.Msg) error, yield func(string) bool) error {
	defer context.AfterFunc(ctx, messages.Stop)()
	defer messages.Stop()
	for {
		m, err := messages.Next()
		if err != nil {
			return err
		}
		if !yield(string(m.Data())) {
			return nil
		}
		if err := ack(m); err != nil {
			return err
		}
	}
}

// consume creates a consumer that has the same leader as the stream. NATS places consumers
// at random, and a consumer on another node is slower.
func (c *natsClient) consume(ctx context.Context, user string) (jetstream.MessagesContext, error) {
	s, err := c.js.Stream(ctx, natsStream)
	if err != nil {
		return nil, err
	}
	for {
		consumer, err := s.CreateConsumer(ctx, jetstream.ConsumerConfig{
			Durable: user + "-" + nats.NewInbox()[len(nats.InboxPrefix):], FilterSubject: natsPrefix + user, AckPolicy: jetstream.AckExplicitPolicy,
		})
		if err != nil {
			return nil, err
		}
		if consumer.CachedInfo().Cluster.Leader == s.CachedInfo().Cluster.Leader {
			return consumer.Messages()
		}
		if err := s.DeleteConsumer(ctx, consumer.CachedInfo().Name); err != nil {
			return nil, err
		}
	}
}
