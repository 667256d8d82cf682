package node

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/internal/pause"
	"github.com/parley-chat/parley/internal/trust"
)

// bootInterval is the time between two attempts to form or join a cluster.
const bootInterval = 100 * time.Millisecond

// sorted returns a sorted copy of names, without duplicates.
func sorted(names []string) []string {
	s := slices.Clone(names)
	slices.Sort(s)
	return slices.Compact(s)
}

// self returns this node's entry for a list of nodes.
func (n *Node) self() trust.Node {
	return trust.Node{Name: n.cfg.Name, Key: string(n.server), Addr: n.cfg.PeerAddr}
}

// needsBoot reports whether this node has yet to form or join a cluster. Otherwise it only waits for its leader.
//
// The first list of a new cluster is not final until this node has a log: the node that made it may lose
// its data before it has replicated anything, and then makes another.
func (n *Node) needsBoot() bool {
	index := n.trusted().Index
	return n.raft.LastIndex() == 0 && (index == 0 || index == bootstrapIndex && n.cfg.JoinSecret != "")
}

// boot gets a node without data its first list of nodes, by means of the join secret. With Config.Join,
// it joins an existing cluster. Otherwise the configured members form a new one: the first of them by name
// bootstraps it, once all are reachable and none is in a cluster.
func (n *Node) boot(ctx context.Context) {
	step, what := n.bootstrap, "form"
	if n.cfg.Join {
		step, what = n.join, "join"
	}
	began, logged := time.Now(), ""
	for n.needsBoot() {
		err := step(ctx)
		_, permanent := errors.AsType[*adviceError](err)
		switch {
		case ctx.Err() != nil:
			return
		case permanent:
			n.fatal(err)
			return
		case err != nil:
			n.bootErr.Store(&err)
		}
		// The members of a new cluster seldom start at the same moment, which is not worth a line.
		if err != nil && err.Error() != logged && time.Since(began) > leaderlessAfter {
			logged = err.Error()
			n.log.Info("cannot "+what+" the cluster yet, retrying", "error", err)
		}
		wait := bootInterval
		if errors.Is(err, trust.ErrCredential) {
			wait = rejoinInterval // the others limit the rate of wrong secrets
		}
		if n.needsBoot() && !pause.For(ctx, wait) {
			return
		}
	}
	n.log.Info(n.cfg.Name+" is in the cluster", "server", n.server)
}

func (n *Node) inCluster() bool {
	return slices.ContainsFunc(n.servers(), func(s raft.Server) bool { return s.ID == n.server })
}

// otherMembers returns the names in Config.Members but this node's, sorted.
func (n *Node) otherMembers() []string {
	return slices.DeleteFunc(sorted(n.cfg.Members), func(name string) bool { return name == n.cfg.Name })
}

// askWithSecret sends a joinRequest to one of Config.Members.
func (n *Node) askWithSecret(ctx context.Context, name string, add bool) (joinAnswer, error) {
	answer, err := n.cfg.askMember(ctx, trust.Node{Name: name}, trust.Credential{Secret: n.cfg.JoinSecret}, add)
	switch {
	case errors.Is(err, trust.ErrCredential):
		return answer, fmt.Errorf("%w: start all members with the same --join-secret", err)
	case err == nil && answer.Self.Name != name:
		return joinAnswer{}, fmt.Errorf("the node at the address of %s is %q: check --members", name, answer.Self.Name)
	}
	return answer, err
}

// bootstrap makes one attempt to form a new cluster. It returns an *adviceError if retrying cannot
// help, and nil also if it is merely waiting for the first member.
func (n *Node) bootstrap(ctx context.Context) error {
	names, others := sorted(n.cfg.Members), n.otherMembers()
	switch {
	case !slices.Contains(names, n.cfg.Name):
		return &adviceError{
			fmt.Errorf("this node, %s, is not among the members %v", n.cfg.Name, names),
			"give all members of the new cluster, the same on each of them, or use --join",
		}
	case len(others) > 0 && n.cfg.JoinSecret == "":
		return &adviceError{
			errors.New("this node has no data, and --members names other nodes, but there is no --join-secret"),
			"start all members with the same --join-secret, or add this node with 'parley member add' and 'parley join'",
		}
	}
	answers, errs := make([]joinAnswer, len(others)), make([]error, len(others))
	var calls sync.WaitGroup
	for i, name := range others {
		calls.Go(func() { answers[i], errs[i] = n.askWithSecret(ctx, name, false) })
	}
	calls.Wait()
	if i := slices.IndexFunc(answers, func(a joinAnswer) bool { return a.Started && a.Nodes.Index > 0 }); i >= 0 {
		return n.storeNodes(answers[i].Nodes) // the cluster includes this node, and its leader will make contact
	}
	if n.trusted().Index > 0 {
		return nil
	}
	// A refusal, as of a member that is stopping, does not say that the cluster lacks this node.
	if i := slices.IndexFunc(answers, func(a joinAnswer) bool { return a.Started && a.Refusal == nil }); i >= 0 {
		return &adviceError{
			fmt.Errorf("%s is in a cluster already, and this node has no data of it", others[i]),
			"to add this node, or to replace the one of this name whose data is lost, start it with --join",
		}
	}
	list := trust.List{Index: bootstrapIndex, Nodes: []trust.Node{n.self()}}
	for i, a := range answers {
		if errs[i] == nil && !slices.Equal(a.Members, names) {
			errs[i] = fmt.Errorf("%s was told that the members are %v, this node %v", others[i], a.Members, names)
		}
		list.Nodes = append(list.Nodes, a.Self)
	}
	if err := errors.Join(errs...); err != nil || n.cfg.Name != names[0] {
		return err
	}
	return n.createCluster(ctx, list)
}

// createCluster writes the first configuration of a new cluster, and starts its first election.
func (n *Node) createCluster(ctx context.Context, list trust.List) error {
	var servers []raft.Server
	for _, m := range list.Nodes {
		servers = append(servers, raft.Server{ID: raft.ServerID(m.Key), Address: raft.ServerAddress(m.Name)})
	}
	// The log comes first. With only the list, this node would wait for a leader forever after a crash.
	if err := n.raft.BootstrapCluster(raft.Configuration{Servers: servers}).Error(); err != nil {
		return err
	}
	if err := n.storeNodes(list); err != nil {
		return err
	}
	// A new cluster has no leader, so there is no need to wait for the heartbeat timeout. But an election
	// fails before the others have fetched the list, and the next one would come only after that timeout.
	mayVote := func() bool {
		identities := n.identifyAll(ctx, list.Names())
		return !slices.ContainsFunc(list.Names(), func(name string) bool { return !identities[name].MayVote })
	}
	for n.raft.State() == raft.Follower && n.leader.Load().ID == "" {
		if mayVote() {
			n.campaign()
			break
		}
		if !pause.For(ctx, bootInterval/10) {
			break
		}
	}
	return nil
}

// join makes one attempt to join an existing cluster. The leader adds this node as a learner, and
// promotes it to a voter when it has caught up.
func (n *Node) join(ctx context.Context) error {
	others := n.otherMembers()
	switch {
	case n.cfg.JoinSecret == "":
		return &adviceError{
			errors.New("this node has no data, and no --join-secret with which it could join"), n.cfg.rejoinAdvice(),
		}
	case len(others) == 0:
		return &adviceError{errors.New("there is no node to join"), "name at least one other node in --members"}
	}
	var errs []error
	mayBeInCluster := false
	for _, name := range others {
		answer, err := n.askWithSecret(ctx, name, true)
		switch {
		case err == nil:
			return n.storeNodes(answer.Nodes)
		case isFinal(err):
			return &adviceError{fmt.Errorf("%s refuses this node: %w", name, err), "start it again when that is done"}
		}
		mayBeInCluster = mayBeInCluster || answer.Started || answer.Refusal == nil
		errs = append(errs, err)
	}
	if !mayBeInCluster {
		return errors.New("no member is in a cluster: to create one, start all members without --join")
	}
	return errors.Join(errs...)
}
