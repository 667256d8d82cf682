package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/pause"
	"github.com/parley-chat/parley/internal/trust"
)

// A churn simulation tests the rules of ADR 118. It has no clients. Instead, nodes join and leave all the
// time, no change waits for another one, and faults hit them halfway. The ledger watches the lists of keys
// meanwhile, and churn_check.go checks that the cluster still works.

// churnKinds are the steps of a churn simulation. Those that churn.inject does not know are ordinary faults.
var churnKinds = []kindOdds{
	{"token", 22},       // one or two machines try to join with a new token
	{"join again", 14},  // the machines that have not got in
	{"join secret", 4},  // a node without data joins under a free name
	{"replace", 4},      // a node loses its data, and joins with the secret
	{"remove", 8},       // the node keeps running
	{"removed back", 6}, // a removed key tries to join
	{"die in change", 8},
	{"power loss in change", 4}, // of all machines
	{"recover", 2},
	{"compact", 5}, // so that new nodes get a snapshot
	{"hand over", 6},
	{"kill minority", 3},
	{"crash", 8},
	{"crash leader", 3},
	{"power loss", 2},
	{"isolate", 5},
	{"split", 3},
	{"one way", 2},
	{"slow", 3},
	{"reset", 2},
}

// churnHosts is how many names the nodes of a churn simulation can have.
const churnHosts = 6

// NewChurn returns a churn simulation, which begins with one, three or five nodes. The arguments are those of [New].
func NewChurn(seed uint64, dir, topology string) (*Simulation, error) {
	rng := rand.New(rand.NewPCG(seed, 4))
	s := &Simulation{Seed: seed, Dir: dir, nodes: 1 + 2*rng.IntN(3), churn: true}
	s.length = 15*time.Second + time.Duration(rng.Int64N(int64(20*time.Second)))
	s.faults = schedule(rng, churnKinds, s.length)
	for i := range s.faults {
		s.faults[i].For *= 2 // a promotion takes several seconds, and a node must be able to miss one
		if i > 0 && rng.IntN(4) == 0 {
			s.faults[i].At = s.faults[i-1].At + time.Duration(rng.Int64N(int64(20*time.Millisecond)))
		}
	}
	if rng.IntN(2) == 0 {
		s.trailing = 5 + rng.Uint64N(20)
	}
	if err := s.prepare(rng, topology); err != nil {
		return nil, err
	}
	return s, nil
}

// churn runs the steps of a churn simulation. Requests run in the background, but only the simulation's
// goroutine starts and stops nodes. Cluster.names has all hosts with data, also those of removed nodes.
type churn struct {
	*injector
	keys     *ledger
	requests sync.WaitGroup
	removals atomic.Int32 // requests to remove a node that have not returned

	mu       sync.Mutex
	machines []*machine // those that have not yet become a node
	made     int        // machines so far
}

// machine runs 'parley join' on a host of its own. If that succeeds, it takes over the host of its name.
type machine struct {
	host   string
	token  trust.Token
	trying atomic.Bool
	joined atomic.Bool
}

// runChurn is the part of Run that follows the first election.
func (s *Simulation) runChurn(in *injector) {
	c := s.cluster
	if err := c.AwaitService(startsWithin, c.names...); err != nil {
		s.problem("%v", err)
		return
	}
	for i := range churnHosts {
		name := fmt.Sprint("n", i+1)
		c.members = append(c.members, name)
		c.host(name).join = true
	}
	s.topology.Apply(c.net, c.members)
	ch := &churn{injector: in, keys: c.net.keys}
	s.injectFaults(in, ch.inject, s.Faults())
	if err := ch.finish(rand.New(rand.NewPCG(s.Seed, 5))); err != nil {
		s.problem("%v", err)
	}
	ch.requests.Wait()
	members := ch.living()
	for _, name := range without(c.names, members...) {
		c.Crash(name, false) // it may have exited, because it is refused
	}
	c.names = members
}

// inject runs one step. It returns the function that ends it, or nil if it is not possible now.
func (ch *churn) inject(f Fault) (repair func()) {
	ch.startJoined()
	for _, name := range ch.living() { // before a crash hides it
		ch.c.checkFailure(name, ch.c.node(name))
	}
	rng := rand.New(rand.NewPCG(f.Seed, 1))
	switch f.Kind {
	case "token":
		return ch.issueToken(rng)
	case "join again":
		return ch.joinAgain(rng)
	case "join secret":
		return ch.startWithSecret(rng, pick(rng, ch.freeNames()), nil)
	case "replace":
		return ch.replace(rng)
	case "remove":
		return ch.remove(rng)
	case "removed back":
		return ch.bringBack(rng)
	case "die in change":
		return ch.dieInChange(rng)
	case "power loss in change":
		return ch.losePowerInChange(rng)
	case "recover":
		return ch.recover(rng)
	case "compact":
		return ch.compact(rng)
	case "hand over":
		return ch.handOver(rng)
	case "kill minority":
		return ch.checkNow(rng)
	}
	if len(ch.c.names) == 1 && f.Kind != "crash" {
		return nil
	}
	return ch.injector.inject(f)
}

// noRepair is the result of a step that has happened, and leaves nothing to repair.
func noRepair() {}

// pick returns one of the names, or "" if there is none.
func pick(rng *rand.Rand, names []string) string {
	if len(names) == 0 {
		return ""
	}
	return names[rng.IntN(len(names))]
}

// living returns the members whose node runs.
func (ch *churn) living() []string {
	return slices.DeleteFunc(ch.c.running(), func(name string) bool { return !ch.keys.isMember(name) })
}

// freeNames returns the names that no member has.
func (ch *churn) freeNames() []string {
	return without(ch.c.members, ch.keys.members().Names()...)
}

// request runs an operator's request in the background. Many of them fail, which is no problem.
func (ch *churn) request(what string, do func(context.Context) error) {
	ch.note("%s", what)
	ch.requests.Go(func() {
		ctx, cancel := context.WithTimeout(context.Background(), rpcTimeout)
		defer cancel()
		ch.note("%s, with error %v", what, do(ctx))
	})
}

func (ch *churn) issueToken(rng *rand.Rand) (repair func()) {
	via, name := pick(rng, ch.living()), pick(rng, ch.freeNames())
	if via == "" || name == "" {
		return nil
	}
	port := ch.c.net.port(via)
	ch.request(fmt.Sprintf("%s makes a token for %s", via, name), func(ctx context.Context) error {
		token, err := port.addToken(ctx, name)
		if err != nil {
			return err
		}
		for range 1 + rng.IntN(4)/3 {
			m := ch.newMachine(token, nil)
			if rng.IntN(6) > 0 {
				ch.join(m, rng)
			}
		}
		return nil
	})
	return noRepair
}

// newMachine returns a machine whose data directory has the given files.
func (ch *churn) newMachine(token trust.Token, data image) *machine {
	ch.mu.Lock()
	defer ch.mu.Unlock()
	ch.made++
	m := &machine{host: fmt.Sprintf("%s-machine%d", token.Name, ch.made), token: token}
	ch.c.net.Colocate(m.host, token.Name)
	ch.c.mu.Lock()
	dir := ch.c.host(m.host).dir
	ch.c.mu.Unlock()
	if err := data.write(dir); err != nil {
		ch.c.problem("%v", err)
	}
	ch.machines = append(ch.machines, m)
	return m
}

func (ch *churn) waitingMachines() []*machine {
	ch.mu.Lock()
	defer ch.mu.Unlock()
	return slices.Clone(ch.machines)
}

// join lets a machine try to join, unless it is trying already. Some attempts end halfway, and some get no answer.
func (ch *churn) join(m *machine, rng *rand.Rand) {
	if m.trying.Swap(true) {
		return
	}
	limit, repair := 2*time.Second, noRepair
	switch rng.IntN(5) {
	case 0:
		limit = time.Duration(rng.Int64N(int64(20 * time.Millisecond)))
	case 1:
		repair = ch.c.net.LoseJoinAnswers(m.host)
	}
	ch.request(m.host+" joins", func(ctx context.Context) error {
		defer m.trying.Store(false)
		defer repair()
		ctx, cancel := context.WithTimeout(ctx, limit)
		defer cancel()
		return ch.tryJoin(ctx, m, m.token)
	})
}

func (ch *churn) tryJoin(ctx context.Context, m *machine, token trust.Token) error {
	err := ch.c.Join(ctx, m.host, token)
	if err == nil {
		m.joined.Store(true)
	}
	return err
}

// joinAgain lets the latest machines try again. The tokens of earlier ones have mostly been deleted.
func (ch *churn) joinAgain(rng *rand.Rand) (repair func()) {
	machines := ch.waitingMachines()
	if len(machines) == 0 {
		return nil
	}
	for _, m := range machines[max(len(machines)-4, 0):] {
		ch.join(m, rng)
	}
	return noRepair
}

// startJoined starts the nodes of the machines that have joined, and are still members.
func (ch *churn) startJoined() {
	for _, m := range ch.waitingMachines() {
		name := m.token.Name
		if m.trying.Load() || !m.joined.Load() || ch.busy[name] || !ch.keys.isMember(m.host) {
			continue
		}
		ch.mu.Lock()
		ch.machines = slices.DeleteFunc(ch.machines, func(other *machine) bool { return other == m })
		ch.mu.Unlock()
		ch.note("%s becomes %s", m.host, name)
		ch.done["joined with a token"]++
		data, err := read(ch.c.dirOf(m.host))
		ch.startOn(name, data, err)
	}
}

// startOn kills the node on a host, if there is one, and starts another with the given data. err is the
// error from reading them.
func (ch *churn) startOn(name string, data image, err error) {
	c := ch.c
	c.Crash(name, true)
	if err := errors.Join(err, c.Wipe(name), data.write(c.dirOf(name))); err != nil {
		c.problem("giving %s other data: %v", name, err)
	}
	c.mu.Lock()
	c.names = append(without(c.names, name), name)
	c.mu.Unlock()
	ch.start(name)
}

// startWithSecret starts a node that is no member, so it joins with the join secret.
func (ch *churn) startWithSecret(rng *rand.Rand, name string, data image) (repair func()) {
	if name == "" || ch.busy[name] {
		return nil
	}
	ch.note("%s starts with the join secret", name)
	repair = noRepair
	if rng.IntN(4) == 0 {
		repair = ch.c.net.LoseJoinAnswers(name)
	}
	ch.startOn(name, data, nil)
	return repair
}

func (ch *churn) replace(rng *rand.Rand) (repair func()) {
	living := ch.living()
	name := pick(rng, living)
	if ch.removals.Load() > 0 || !ch.canElect(without(living, name)) {
		return nil
	}
	return ch.startWithSecret(rng, name, nil)
}

func (ch *churn) remove(rng *rand.Rand) (repair func()) {
	via, name := pick(rng, ch.living()), pick(rng, ch.keys.members().Names())
	if via == "" {
		return nil
	}
	n := ch.c.node(via)
	ch.removals.Add(1)
	ch.request(fmt.Sprintf("%s removes %s", via, name), func(ctx context.Context) error {
		defer ch.removals.Add(-1)
		_, err := n.Remove(ctx, name)
		return err
	})
	return noRepair
}

// bringBack lets a removed node try to join with nothing but its key: with the join secret, or with the
// latest token, which other machines have, too.
func (ch *churn) bringBack(rng *rand.Rand) (repair func()) {
	name := pick(rng, slices.DeleteFunc(ch.c.running(), func(name string) bool {
		return !ch.keys.isRemoved(name)
	}))
	if name == "" {
		return nil
	}
	key, err := ch.c.readKey(name)
	if err != nil {
		ch.c.problem("%v", err)
		return nil
	}
	machines := ch.waitingMachines()
	// For a node that still trusts it, such as one from before a recovery, it would be a voter without its log.
	if !ch.keys.isTrusted(name) && (len(machines) == 0 || rng.IntN(2) == 0) {
		return ch.startWithSecret(rng, name, key)
	}
	if len(machines) == 0 {
		return nil
	}
	ch.join(ch.newMachine(machines[len(machines)-1].token, key), rng)
	return noRepair
}

// readKey returns a data directory that has only the key of a host's node.
func (c *Cluster) readKey(name string) (image, error) {
	paths, _ := filepath.Glob(filepath.Join(c.dirOf(name), "*", "key")) // after a recovery, there are two equal ones
	if len(paths) == 0 {
		return nil, fmt.Errorf("the key of %s: %w", name, os.ErrNotExist)
	}
	key, err := readFile(paths[0])
	return image{filepath.Join("group-0", "key"): key}, err
}

// trapWithin is how long a step waits for a change of the members. A promotion takes about that long.
const trapWithin = 4 * time.Second

// provokeChange begins a removal or a join, or leaves the next change to what is under way.
func (ch *churn) provokeChange(rng *rand.Rand) {
	own := rand.New(rand.NewPCG(rng.Uint64(), 0)) // the request uses it in the background
	switch rng.IntN(4) {
	case 0, 1:
		ch.remove(own)
	case 2:
		ch.issueToken(own)
	}
}

// dieInChange kills the leader in the next change of the members, when at most one other node gets to
// know that it has begun, or that it is committed.
func (ch *churn) dieInChange(rng *rand.Rand) (repair func()) {
	witness, heal := pick(rng, ch.c.members), noRepair
	trap := ch.c.net.setTrap(moment(rng.IntN(2)), func(host string) {
		heal = ch.c.net.Isolate(host, without(ch.c.members, witness))
	})
	ch.provokeChange(rng)
	victim := trap.await(trapWithin)
	if victim == "" {
		return nil
	}
	ch.note("%s reaches only %s, and crashes", victim, witness)
	restart := ch.crash(rng, victim)
	return func() {
		heal()
		if restart != nil {
			restart()
		}
	}
}

// losePowerInChange cuts the power of all machines, a moment after the next list was stored.
func (ch *churn) losePowerInChange(rng *rand.Rand) (repair func()) {
	names := ch.c.running()
	if !ch.claim(names...) {
		return nil
	}
	lost := ch.c.PowerLossAfter(rng, names, func() {
		trap := ch.c.net.setTrap(storesList, func(string) {})
		ch.provokeChange(rng)
		trap.await(trapWithin)
		time.Sleep(time.Duration(rng.Int64N(int64(3 * ordinary))))
	})
	if !lost {
		ch.release(names...)
		return nil
	}
	return func() {
		for _, name := range names {
			ch.start(name)
		}
	}
}

// recover makes a voter the only member. The others keep running, and may go on as a cluster.
func (ch *churn) recover(rng *rand.Rand) (repair func()) {
	name := pick(rng, ch.living())
	if name == "" || !slices.Contains(ch.c.node(name).Candidacy().Voters, ch.keys.keyOf(name)) {
		return nil
	}
	ch.note("%s is recovered", name)
	if err := ch.c.Recover(name); err != nil {
		ch.c.problem("recovering %s: %v", name, err)
	}
	return noRepair
}

// compact fills the log beyond its limit, and then has all nodes write a checkpoint.
func (ch *churn) compact(rng *rand.Rand) (repair func()) {
	via := pick(rng, ch.living())
	if via == "" {
		return nil
	}
	n := ch.c.node(via)
	ch.request(via+" fills the log", func(ctx context.Context) error {
		for range 10 {
			send := parley.Send{To: "nobody", Body: strings.Repeat("x", logBytes/8)}
			if _, err := parley.Do(ctx, n, parley.Request{Command: send}); err != nil {
				return err
			}
		}
		return nil
	})
	return func() {
		for _, name := range ch.c.running() {
			ch.c.compare(name) // an error means that the node has failed, which is found elsewhere
		}
	}
}

// handOver makes the latest node the leader, or the first other one that has a vote. The fewest nodes know
// its key.
func (ch *churn) handOver(rng *rand.Rand) (repair func()) {
	living := ch.living()
	if len(living) < 2 {
		return nil
	}
	n := ch.c.node(pick(rng, living))
	ch.request("a new node becomes the leader", func(ctx context.Context) (err error) {
		for _, name := range slices.Backward(living) {
			if err = n.HandOver(ctx, name); err == nil || !pause.For(ctx, ordinary) {
				break
			}
		}
		return err
	})
	return noRepair
}
