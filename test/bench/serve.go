package main

import (
	"encoding/json"
	"flag"
	"fmt"
	"net/http"
	"os"
	"os/exec"
)

// otherSystems returns the systems that Parley is compared with. This binary runs their servers.
func otherSystems() []system {
	all := []system{
		{id: "nats-always", name: "NATS JetStream R3, sync always", args: []string{"--kind", "nats-always"}, driver: natsDriver{}},
		{id: "nats-default", name: "NATS JetStream R3, default", args: []string{"--kind", "nats-default"}, driver: natsDriver{}},
		{id: "etcd", name: "etcd", args: []string{"--kind", "etcd"}, driver: etcdDriver{}},
	}
	if _, err := exec.LookPath("inspircd"); err == nil {
		all = append(all, system{id: "inspircd", name: "inspircd, one server", irc: true, args: []string{"--kind", "inspircd"}, driver: ircDriver{}})
	}
	return all
}

// serverConfig has the flags of `parley serve` that mean something to other systems.
type serverConfig struct {
	name, data   string
	client, peer string // host:port
	members      string // name=host:port of all nodes, with commas
	join         bool   // the cluster exists, and this node is new
}

// server is a running server of another system.
type server struct {
	ready func() error
	state func() replicaState // nil if it does not replicate
}

// serve makes this process a server of another system, until it is killed. cmd/parley/local
// starts it with the flags of `parley serve`, and --kind.
func serve(args []string) error {
	var cfg serverConfig
	f := flag.NewFlagSet("serve", flag.ContinueOnError)
	kind := f.String("kind", "", "")
	f.StringVar(&cfg.name, "name", "", "")
	f.StringVar(&cfg.data, "data", "", "")
	f.StringVar(&cfg.client, "client-listen", "", "")
	f.StringVar(&cfg.peer, "peer-listen", "", "")
	f.StringVar(&cfg.members, "members", "", "")
	f.BoolVar(&cfg.join, "join", false, "")
	ops := f.String("ops-listen", "", "")
	_ = f.Bool("client-plaintext", true, "not used")
	_ = f.Bool("open", true, "not used")
	if err := f.Parse(args); err != nil {
		return err
	}
	if err := os.MkdirAll(cfg.data, 0o700); err != nil {
		return err
	}
	var s server
	var err error
	switch *kind {
	case "etcd":
		s, err = serveEtcd(cfg)
	case "inspircd":
		s.ready, err = serveIRC(cfg)
	case "nats-always", "nats-default":
		s, err = serveNATS(cfg, *kind == "nats-always")
	default:
		err = fmt.Errorf("--kind: there is no %q", *kind)
	}
	if err != nil {
		return err
	}
	http.HandleFunc("/readyz", func(w http.ResponseWriter, _ *http.Request) {
		if err := s.ready(); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
		}
	})
	if s.state != nil {
		http.HandleFunc("/state", func(w http.ResponseWriter, _ *http.Request) { _ = json.NewEncoder(w).Encode(s.state()) })
	}
	return http.ListenAndServe(*ops, nil)
}
