package main

import (
	"context"
	"errors"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/embed"
	"go.uber.org/zap"

	"github.com/parley-chat/parley/cmd/parley/bench"
	"github.com/parley-chat/parley/cmd/parley/local"
)

// serveEtcd starts an etcd server with its defaults.
func serveEtcd(cfg serverConfig) (server, error) {
	listen := func(addr string) []url.URL { return []url.URL{{Scheme: "http", Host: addr}} }
	ec := embed.NewConfig()
	ec.Name, ec.Dir = cfg.name, cfg.data
	ec.ListenClientUrls, ec.AdvertiseClientUrls = listen(cfg.client), listen(cfg.client)
	ec.ListenPeerUrls, ec.AdvertisePeerUrls = listen(cfg.peer), listen(cfg.peer)
	ec.InitialCluster = strings.ReplaceAll(cfg.members, "=", "=http://")
	if cfg.join {
		ec.ClusterState = embed.ClusterStateFlagExisting
	}
	e, err := embed.StartEtcd(ec)
	if err != nil {
		return server{}, err
	}
	ready := func() error {
		if e.Server.Leader() == 0 {
			return errors.New("no leader")
		}
		return nil
	}
	state := func() replicaState {
		leads := e.Server.Leader() == e.Server.MemberID()
		return replicaState{Term: e.Server.Term(), Leads: leads, Position: e.Server.AppliedIndex()}
	}
	return server{ready, state}, nil
}

type etcdDriver struct{}

func etcdConnect(nodes []*local.Node) (*clientv3.Client, error) {
	return clientv3.New(clientv3.Config{Endpoints: addresses(nodes), Logger: zap.NewNop()})
}

func (etcdDriver) findLeader(ctx context.Context, nodes []*local.Node) (string, error) {
	c, err := etcdConnect(nodes)
	if err != nil {
		return "", err
	}
	defer c.Close()
	for _, n := range nodes {
		if s, err := c.Status(ctx, n.Client); err == nil && s.Leader == s.Header.MemberId {
			return n.Name, nil
		}
	}
	return "", errors.New("no leader")
}

// etcdClients numbers the clients, so that their keys do not collide.
var etcdClients atomic.Uint64

// connect returns a client that writes a key for each message, below a prefix for each
// mailbox.
func (etcdDriver) connect(nodes []*local.Node, window int) (bench.Client, error) {
	c, err := etcdConnect(nodes)
	if err != nil {
		return nil, err
	}
	mailbox := func(user string) string { return "mail/" + user + "/" }
	id := strconv.FormatUint(etcdClients.Add(1), 10) + "/"
	var sent atomic.Uint64
	var pending sync.WaitGroup
	put := func(ctx context.Context, to, body string, done func(error)) {
		_, err := c.Put(ctx, mailbox(to)+id+strconv.FormatUint(sent.Add(1), 10), body)
		done(err)
	}
	p := peerClient{send: put}
	if window > 1 {
		p.send = func(ctx context.Context, to, body string, done func(error)) {
			pending.Go(func() { put(ctx, to, body, done) })
		}
	}
	p.receive = func(ctx context.Context, user string, yield func(string) bool) error {
		for res := range c.Watch(ctx, mailbox(user), clientv3.WithPrefix(), clientv3.WithRev(1)) {
			for _, e := range res.Events {
				if !yield(string(e.Kv.Value)) {
					return nil
				}
			}
			if err := res.Err(); err != nil {
				return err
			}
		}
		return errors.New("the watch has ended")
	}
	p.close = func() {
		_ = c.Close() // fails all pending messages
		pending.Wait()
	}
	return p, nil
}
