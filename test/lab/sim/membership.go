package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/trust"
	"github.com/parley-chat/parley/node"
)

// changesWithin is how long one step of a membership change may take while a majority is connected.
const changesWithin = time.Minute

// Add lets a spare host join with a token, starts its node, and returns its name. The node is a learner
// until all other nodes have stored its key.
func (c *Cluster) Add() (name string, err error) {
	c.mu.Lock()
	name, c.spares = c.spares[0], c.spares[1:]
	c.mu.Unlock()
	token, err := c.Token(name)
	if err != nil {
		return "", err
	}
	return name, c.AddWith(token)
}

// Token makes a join token through the leader.
func (c *Cluster) Token(name string) (token trust.Token, err error) {
	err = retry(changesWithin, func(ctx context.Context) (err error) {
		leader := c.net.port(c.leader())
		if leader == nil {
			return errors.New("there is no leader")
		}
		token, err = leader.addToken(ctx, name)
		// Until a new cluster knows its third clock, its time is the earlier of two, which may be the
		// wrong one (ADR 70). A token of that time expires as soon as the time is right.
		if err == nil && token.Expires.Before(time.Now()) {
			return fmt.Errorf("the cluster's time is behind: a new token expires at %v", token.Expires)
		}
		return err
	})
	if err != nil {
		return token, fmt.Errorf("no token for %s within %v: %w", name, changesWithin, err)
	}
	return token, nil
}

// AddWith lets the host of a token's name join, and starts its node.
func (c *Cluster) AddWith(token trust.Token) error {
	ctx, cancel := context.WithTimeout(context.Background(), changesWithin)
	defer cancel()
	if err := c.Join(ctx, token.Name, token); err != nil {
		return fmt.Errorf("%s does not join within %v: %w", token.Name, changesWithin, err)
	}
	c.mu.Lock()
	c.names = append(slices.Clone(c.names), token.Name) // running nodes still read the old slice
	c.mu.Unlock()
	return c.Start(token.Name)
}

// Join does what 'parley join' does before it starts the node, on a host without a process.
func (c *Cluster) Join(ctx context.Context, host string, token trust.Token) error {
	port := c.net.Listen(host, nil)
	defer port.Kill()
	c.mu.Lock()
	cfg := c.config(c.host(host))
	c.mu.Unlock()
	cfg.Network = port
	_, err := node.Join(ctx, cfg, token)
	return err
}

// Remove removes a node from the cluster, by a request to the node via. The removed node keeps running.
func (c *Cluster) Remove(name, via string) error {
	err := retry(changesWithin, func(ctx context.Context) error {
		if err := c.commit(ctx, via); err != nil {
			return err
		}
		_, err := c.node(via).Remove(ctx, name)
		if err != nil && parley.Refusal(err).Reason == parley.ReasonNoSuchNode { // an earlier attempt has worked
			return c.commit(ctx, via)
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("%s is not removed within %v: %w", name, changesWithin, err)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.names = without(c.names, name)
	return nil
}

// AwaitRole waits until a node that has joined has one of the given roles, and the configuration
// that says so is committed.
func (c *Cluster) AwaitRole(limit time.Duration, name string, roles ...parley.Role) error {
	err := retry(limit, func(ctx context.Context) error {
		status, err := c.node(name).Get(ctx, parley.Status{})
		if err != nil {
			return err
		}
		hasRole := func(n parley.Node) bool { return n.ID == name && slices.Contains(roles, n.Role) }
		if !slices.ContainsFunc(status.Nodes, hasRole) {
			return fmt.Errorf("its status is %+v", status.Nodes)
		}
		return c.commit(ctx, name)
	})
	if err != nil {
		return fmt.Errorf("%s is none of %v within %v: %w", name, roles, limit, err)
	}
	return nil
}

// AwaitVoter waits until a node that has joined is a voter.
func (c *Cluster) AwaitVoter(name string) error {
	return c.AwaitRole(changesWithin, name, parley.RoleFollower, parley.RoleLeader)
}

// AwaitService waits until each of the nodes commits a command and answers a linearizable read. That
// shows that there is a leader, and that all of them reach it.
func (c *Cluster) AwaitService(limit time.Duration, names ...string) error {
	return retry(limit, func(ctx context.Context) error {
		for _, name := range names {
			if err := c.commit(ctx, name); err != nil {
				return fmt.Errorf("%s does not commit: %w", name, err)
			}
			if _, err := c.node(name).Get(ctx, parley.Inbox{User: "nobody"}); err != nil {
				return fmt.Errorf("%s does not read: %w", name, err)
			}
		}
		return nil
	})
}

// checkSecrets returns an error if a removed node has a secret that the named node accepts. A cluster
// replaces them a moment after each removal.
func (c *Cluster) checkSecrets(name string) error {
	n, keys := c.node(name), c.net.keys
	if n.TicketKey() == "" {
		return fmt.Errorf("%s has no ticket key", name)
	}
	if keys.hasLeaked(n.TicketKey()) {
		return fmt.Errorf("a removed node has the ticket key of %s", name)
	}
	for _, token := range keys.unusedTokens() {
		if _, valid := n.JoinSecret(token.Credential().TokenID); valid && keys.hasLeaked(token.Secret) {
			return fmt.Errorf("a removed node has the token for %s, and %s accepts it", token.Name, name)
		}
	}
	return nil
}

// commit commits a command without an effect through the named node.
func (c *Cluster) commit(ctx context.Context, name string) error {
	_, err := parley.Do(ctx, c.node(name), parley.Request{Command: parley.Ack{User: "nobody"}})
	return err
}

// retry calls try until it succeeds, and begins no attempt after limit. It returns the last error.
func retry(limit time.Duration, try func(context.Context) error) (err error) {
	within(limit, func() bool {
		ctx, cancel := context.WithTimeout(context.Background(), limit)
		defer cancel()
		err = try(ctx)
		return err == nil
	})
	return err
}

// without returns a copy of names that lacks some.
func without(names []string, some ...string) []string {
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool { return slices.Contains(some, name) })
}

// missedChange is a fault in several steps. The members change while a minority is down or cut off.
// Then so many others die that the cluster needs that minority, which returns with an outdated
// configuration. Together they are a connected majority of the true one, so they must elect a leader.
type missedChange struct {
	*injector
	rng *rand.Rand

	absent   []string // the nodes that miss the changes
	returns  []func() // each brings one of them back
	joined   []string // the nodes with a server ID that the absent ones do not know as a voter
	learners []string // the nodes that get no vote, because the absent ones have not stored their keys
	removed  []string // they keep running until the end, and clients keep using them
}

// missChange runs a missedChange. Afterwards all members run, and are voters.
func (s *injector) missChange(f Fault) error {
	m := &missedChange{injector: s, rng: rand.New(rand.NewPCG(f.Seed, 1))}
	defer func() {
		for _, name := range m.removed {
			m.c.stopAtOnce(name)
		}
	}()
	err := m.changeMembers()
	var dead []string
	if err == nil {
		dead = m.leaveBareMajority()
	}
	m.note("%v return", m.absent)
	for _, comeBack := range m.returns {
		comeBack()
	}
	if err != nil {
		return err
	}
	alive := without(m.c.names, dead...)
	err = m.c.AwaitService(electsWithin, alive...)
	for _, name := range dead {
		m.start(name)
	}
	if err != nil {
		return fmt.Errorf("%v are a connected majority of %v, and %v missed a change of the members; after %v, %w",
			alive, m.c.names, m.absent, electsWithin, err)
	}
	for _, name := range m.learners {
		if err := m.c.AwaitVoter(name); err != nil {
			return err
		}
	}
	return nil
}

// changeMembers takes a minority away, and makes up to three changes without it.
func (m *missedChange) changeMembers() error {
	minority := m.shuffled(m.c.names)[:1+m.rng.IntN((len(m.c.names)-1)/2)]
	if m.rng.IntN(3) == 0 {
		if err := m.missPromotion(minority); err != nil {
			return err
		}
	} else {
		m.leave(minority)
	}
	for range 1 + m.rng.IntN(3) {
		if err := m.changeOne(); err != nil {
			return err
		}
	}
	return nil
}

// missPromotion adds a node, and takes the minority away while that node is still a learner. Before
// that, it deposes the leader, and leaves it only the learner.
func (m *missedChange) missPromotion(minority []string) error {
	name, err := m.c.Add()
	if err == nil {
		err = m.c.AwaitService(changesWithin, name)
	}
	if err != nil {
		return err
	}
	if repair := m.depose(m.c.leader(), name); repair != nil {
		time.Sleep(2 * time.Second)
		repair()
	}
	time.Sleep(pollsWithin) // so that the leader learns that the minority has stored the key
	m.leave(minority)
	if m.c.AwaitRole(promotesWithin, name, parley.RoleFollower, parley.RoleLeader) != nil {
		m.learners = append(m.learners, name) // the leader has changed, and the new one cannot ask the minority
		return nil
	}
	m.record("promote", name)
	m.joined = append(m.joined, name)
	return nil
}

const (
	pollsWithin    = 1300 * time.Millisecond // a leader on a LAN asks all nodes once, but promotes nobody yet
	promotesWithin = 15 * time.Second
)

// leave crashes or isolates each of the nodes.
func (m *missedChange) leave(names []string) {
	m.absent = names
	for _, name := range names {
		if m.rng.IntN(2) == 0 {
			m.note("%s crashes", name)
			m.c.Crash(name, m.rng.IntN(2) == 0)
			m.returns = append(m.returns, func() { m.start(name) })
			continue
		}
		m.note("%s is cut off", name)
		for _, other := range without(slices.Concat(m.c.names, m.c.spares), name) {
			m.returns = append(m.returns, m.c.net.Cut(name, other), m.c.net.Cut(other, name))
		}
	}
}

// changeOne makes a random change that is possible without the absent nodes, if there is one.
func (m *missedChange) changeOne() error {
	present, voters := m.present(), len(m.voters())
	var possible []func() error
	if len(m.c.spares) > 0 {
		possible = append(possible, m.add)
	}
	if len(present)-1 > (voters-1)/2 {
		possible = append(possible, func() error { return m.remove(present[0], present[1]) })
	}
	if len(present)-1 > voters/2 {
		possible = append(possible, func() error { return m.replace(present[0]) })
	}
	if len(possible) == 0 {
		return nil
	}
	return possible[m.rng.IntN(len(possible))]()
}

func (m *missedChange) add() error {
	name, err := m.c.Add()
	if err != nil {
		return err
	}
	m.record("add", name)
	return m.awaitLearner(name)
}

// awaitLearner waits until a node that has joined serves. It must have no vote.
func (m *missedChange) awaitLearner(name string) error {
	m.learners = append(m.learners, name)
	return m.c.AwaitRole(changesWithin, name, parley.RoleLearner)
}

func (m *missedChange) voters() []string { return without(m.c.names, m.learners...) }

func (m *missedChange) remove(name, via string) error {
	m.record("remove", name)
	if err := m.c.Remove(name, via); err != nil {
		return err
	}
	m.removed = append(m.removed, name)
	return nil
}

// replace lets a node lose its data, and join again under its name with a new server ID.
func (m *missedChange) replace(name string) error {
	m.record("replace", name)
	m.c.Crash(name, true)
	if err := errors.Join(m.c.Wipe(name), m.c.Start(name)); err != nil {
		return err
	}
	return m.awaitLearner(name)
}

// leaveBareMajority crashes nodes until the others are a majority only with all absent ones, and
// returns their names.
func (m *missedChange) leaveBareMajority() (dead []string) {
	dead = m.present()[:(len(m.voters())-1)/2]
	m.note("%v crash", dead)
	for _, name := range dead {
		m.c.Crash(name, m.rng.IntN(2) == 0)
	}
	return dead
}

// present returns the voters that are not absent, in random order. Mostly those come first that the
// absent nodes know as voters, because the election is hardest without them.
func (m *missedChange) present() []string {
	present := m.shuffled(without(m.voters(), m.absent...))
	if m.rng.IntN(4) == 0 {
		return present
	}
	known := without(present, m.joined...)
	return append(known, without(present, known...)...)
}

func (m *missedChange) shuffled(names []string) []string {
	names = slices.Clone(names)
	m.rng.Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })
	return names
}

// record logs and counts a change.
func (m *missedChange) record(change, name string) {
	m.note("%s %s", change, name)
	m.done["missed "+change]++
}
