package node

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/fsm"
)

// bootInterval is the time between two attempts to form or join a cluster.
const bootInterval = 100 * time.Millisecond

// sorted returns a sorted copy of names, without duplicates.
func sorted(names []string) []string {
	s := slices.Clone(names)
	slices.Sort(s)
	return slices.Compact(s)
}

// boot brings a node without data into a cluster. With Config.Join, it joins an existing cluster.
// Otherwise the configured members form a new one: the first of them by name bootstraps it, once all
// are reachable and none is in a cluster. boot returns when this node is in the cluster.
func (n *Node) boot(ctx context.Context) {
	step, what := n.bootstrap, "form"
	if n.cfg.Join {
		step, what = n.join, "join"
	}
	ticker := time.NewTicker(bootInterval)
	defer ticker.Stop()
	var last string
	for !n.inCluster() && n.raft.LastIndex() == 0 { // a node with a log was in a cluster before
		err := step(ctx)
		var permanent *adviceError
		switch {
		case ctx.Err() != nil:
			return
		case errors.As(err, &permanent):
			n.fatal(permanent)
			return
		case err != nil && err.Error() != last:
			last = err.Error()
			n.log.Info("cannot "+what+" the cluster yet, retrying", "error", err)
		}
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return
		}
	}
	n.log.Info(n.cfg.Name+" is in the cluster", "server", n.server)
}

// removed reports whether this node was once in the cluster, and has since been removed or replaced.
func (n *Node) removed() bool {
	switch {
	case n.raft.LastIndex() == 0:
		return false
	case n.contact.replaced.Load():
		return true
	case n.inCluster():
		return false
	}
	// A node that joins is not in its own configuration either, until it has caught up. But it has a leader.
	isThis := func(m parley.Node) bool { return m.Server == string(n.server) }
	return n.leader.Load().ID == "" || slices.ContainsFunc(n.fsm.Barred(), isThis)
}

const removedText = "this node was removed or replaced: stop it; " +
	"to use it again, move its data directory away and start it with --join"

// checkReplaced asks the other nodes, if this one knows no leader, whether it is still in the
// cluster. A node that was removed or replaced while it was down has no other way to find out. Their
// verdict stands, also across restarts and when they no longer answer, until this node has a leader.
func (n *Node) checkReplaced(ctx context.Context) {
	switch {
	case n.leader.Load().ID != "":
		n.setReplaced(false)
	case n.raft.LastIndex() > 0 && n.othersSayReplaced(ctx):
		n.setReplaced(true)
	}
}

// othersSayReplaced reports whether another node has a cluster without this one, or refuses its certificate.
func (n *Node) othersSayReplaced(ctx context.Context) bool {
	names := serverNames(n.servers())
	own := n.store.EntryID(n.raft.LastIndex())
	for _, id := range n.identifyAll(ctx, names) {
		// A node with an older log may not have got as far as this node's joining.
		if id.Leader != "" && !id.LastEntry.Before(own) && id.Servers[n.cfg.Name] != string(n.server) {
			return true
		}
	}
	// The others refuse the certificate of a removed node, so it gets no identities at all.
	return slices.ContainsFunc(names, func(name string) bool {
		return name != n.cfg.Name && parley.CodeOf(n.cfg.Network.Peer(name).Err()) == parley.CodePermissionDenied
	})
}

func (n *Node) inCluster() bool {
	return slices.ContainsFunc(n.servers(), func(s raft.Server) bool { return s.ID == n.server })
}

// bootstrap makes one attempt to form a new cluster. It returns an *adviceError if retrying cannot
// help, and nil also if it is merely waiting for the other members.
func (n *Node) bootstrap(ctx context.Context) error {
	names := sorted(n.cfg.Members)
	if !slices.Contains(names, n.cfg.Name) {
		return &adviceError{
			fmt.Errorf("this node, %s, is not among the members %v", n.cfg.Name, names),
			"give all members of the new cluster, the same on each of them, or use --join",
		}
	}
	identities := n.identifyAll(ctx, names)
	for _, name := range names {
		id, ok := identities[name]
		if !ok || len(id.Servers) == 0 {
			continue
		}
		if id.Servers[n.cfg.Name] != string(n.server) {
			return &adviceError{
				fmt.Errorf("%s is in a cluster already, and this node has no data of it", name),
				"to add this node, or to replace the one of this name whose data is lost, start it with --join",
			}
		}
		return nil // the cluster includes this node, and its leader will make contact
	}
	var servers []raft.Server
	for _, name := range names {
		id, ok := identities[name]
		if !ok {
			return nil // keep waiting; the reporter logs which member is unreachable
		}
		if !slices.Equal(id.Members, names) {
			return fmt.Errorf("%s was told that the members are %v, this node %v", name, id.Members, names)
		}
		if !id.MayVote { // the first election would fail, and the next would come only after a timeout
			return nil
		}
		servers = append(servers, raft.Server{ID: raft.ServerID(id.Server), Address: raft.ServerAddress(name)})
	}
	if n.cfg.Name != names[0] {
		return nil
	}
	err := n.raft.BootstrapCluster(raft.Configuration{Servers: servers}).Error()
	if errors.Is(err, raft.ErrCantBootstrap) {
		return nil // the cluster has been bootstrapped meanwhile
	}
	if err == nil && n.raft.State() == raft.Follower {
		n.campaign() // a new cluster has no leader, so there is no need to wait for the heartbeat timeout
	}
	return err
}

// joinRequest asks the leader to add a server.
type joinRequest struct {
	parley.Node
	Forwarded bool `json:"forwarded"` // a follower has forwarded the call, so it must not be forwarded again
}

// join makes one attempt to join an existing cluster. The leader adds this node as a learner, and
// promotes it to a voter when it has caught up.
func (n *Node) join(ctx context.Context) error {
	body, err := json.Marshal(joinRequest{Node: n.nodeInfo()})
	if err != nil {
		return err
	}
	var errs []error
	for _, name := range sorted(n.cfg.Members) {
		if name == n.cfg.Name {
			continue
		}
		call, cancel := context.WithTimeout(ctx, 2*n.roundTimeout())
		_, err := n.cfg.Network.Peer(name).Call(call, callJoin, body)
		cancel()
		if err == nil {
			return nil
		}
		if parley.CodeOf(err) == parley.CodeUnsupported {
			return n.withAdvice(fmt.Errorf("%w: %w", fsm.ErrVersion, err))
		}
		errs = append(errs, fmt.Errorf("%s: %w", name, err))
	}
	if len(errs) == 0 {
		return &adviceError{errors.New("there is no node to join"), "name at least one other node in --members"}
	}
	identities := n.identifyAll(ctx, n.cfg.Members)
	mayBeInCluster := func(name string) bool {
		id, ok := identities[name]
		return !ok || len(id.Servers) > 0
	}
	if !slices.ContainsFunc(n.cfg.Members, mayBeInCluster) {
		return errors.New("no member is in a cluster: to create one, start all members without --join")
	}
	return errors.Join(errs...)
}

// handleJoin adds a node to the cluster as a learner, or forwards the request to the leader. An
// earlier server of the same name is removed first, unless it is still running.
func (n *Node) handleJoin(ctx context.Context, j joinRequest) error {
	l := n.leader.Load()
	switch {
	case l.Self:
	case l.ID == "" || j.Forwarded:
		return n.notLeader()
	default:
		j.Forwarded = true
		body, err := json.Marshal(j)
		if err == nil {
			_, err = n.cfg.Network.Peer(l.ID).Call(ctx, callJoin, body)
		}
		return err
	}
	if j.ID == "" || j.Server == "" || j.ID == n.cfg.Name {
		return parley.Errorf(parley.CodeBadRequest, "join of %q as server %q", j.ID, j.Server)
	}
	if p := n.departure.Load(); p != nil && p.name == j.ID {
		return parley.Errorf(parley.CodeInterrupted, "%s is being removed: try again", j.ID)
	}
	if j.MaxVersion < n.fsm.Version() {
		return parley.Errorf(parley.CodeUnsupported, "the state has version %d, and the binary of %s supports version %d",
			n.fsm.Version(), j.ID, j.MaxVersion)
	}
	var former raft.ServerID
	for _, s := range n.servers() {
		if string(s.ID) == j.Server {
			return nil // an earlier attempt has already added this server
		}
		if string(s.Address) == j.ID {
			former = s.ID
		}
	}
	if j.Peer != "" {
		n.cfg.Network.SetAddr(j.ID, j.Peer)
	}
	// The request may have come through a follower that had not yet revoked the old certificate of a
	// removed node. Connecting from here makes the leader check the certificate itself.
	if slices.ContainsFunc(n.fsm.Barred(), func(m parley.Node) bool { return m.ID == j.ID }) {
		n.revokeRemoved()
		if _, err := n.identify(ctx, j.ID); err != nil {
			return parley.Errorf(parley.CodeInterrupted,
				"%s was removed once, and the leader cannot check its certificate: %v", j.ID, err)
		}
	}
	if former != "" {
		if id, err := n.identify(ctx, j.ID); err == nil && id.Server == string(former) {
			return parley.Errorf(parley.CodeBadRequest, "%s is alive, with server id %s: stop it first", j.ID, former)
		}
		if _, err := n.changeVoters(ctx, raft.Server{ID: former}, false); err != nil {
			return err
		}
	}
	if err := n.raft.AddNonvoter(raft.ServerID(j.Server), raft.ServerAddress(j.ID), 0, n.roundTimeout()).Error(); err != nil {
		return n.proposeError(err)
	}
	return nil
}
