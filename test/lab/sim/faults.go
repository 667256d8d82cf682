package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/parley-chat/parley/node"
)

// Fault is something that happens to a cluster and is repaired after a while.
type Fault struct {
	Number int
	At     time.Duration // since the load began
	For    time.Duration // until the repair
	Kind   string
	Seed   uint64 // seeds the random choices that are made when the fault is injected
}

// kindMissedChange is the kind of a missedChange. It is not in the schedule: it takes as long as it
// takes, and the schedule begins after it.
const kindMissedChange = "missed change"

func (f Fault) String() string {
	if f.Kind == kindMissedChange {
		return fmt.Sprintf("%d: %v, before the others", f.Number, f.Kind)
	}
	return fmt.Sprintf("%d: %v after %v, for %v", f.Number, f.Kind, f.At.Round(time.Millisecond), f.For.Round(time.Millisecond))
}

// kindOdds is a kind of fault. Those with higher odds happen more often.
type kindOdds struct {
	kind string
	odds int
}

// faultKinds are the kinds of faults in a simulation with clients.
var faultKinds = []kindOdds{
	{"crash", 20}, // kill -9 of a node
	{"crash leader", 12},
	{"crash all", 4},   // at about the same time
	{"power loss", 12}, // of a node's machine
	{"power loss all", 6},
	{"disk error", 6}, // flushes fail
	{"stop", 6},       // a node shuts down gracefully and starts again
	{"transfer", 6},   // of leadership
	{"isolate", 10},   // all links of a node are cut
	{"split", 8},      // into two parts
	{"one way", 10},   // links are cut in one direction
	{"bridge", 4},     // only one node reaches all others
	{"cut off clients", 4},
	{"slow", 8},
	{"loss", 8},
	{"repeat", 6},      // Raft's messages arrive twice
	{"reset", 6},       // connections break
	{"false alarm", 4}, // nodes are told that the leader has crashed, but it has not
	{"checkpoint", 6},
	{"wipe", 3},   // a node loses its data and joins again
	{"damage", 4}, // a bit in the data of a stopped node flips
}

// schedule chooses the faults within a time.
func schedule(rng *rand.Rand, kinds []kindOdds, within time.Duration) []Fault {
	total := 0
	for _, k := range kinds {
		total += k.odds
	}
	var faults []Fault
	for at := time.Duration(0); ; {
		at += time.Duration(rng.Int64N(int64(1500 * time.Millisecond)))
		if at > within {
			return faults
		}
		f := Fault{Number: len(faults) + 1, At: at, Seed: rng.Uint64()}
		f.For = 50*time.Millisecond + time.Duration(rng.Int64N(int64(2*time.Second)))
		if rng.IntN(5) == 0 {
			f.For = time.Duration(rng.Int64N(int64(6 * time.Second)))
		}
		p := rng.IntN(total)
		for _, k := range kinds {
			if p -= k.odds; p < 0 {
				f.Kind = k.kind
				break
			}
		}
		faults = append(faults, f)
	}
}

// depositions chooses up to two faults of the kind "depose" within a time. They come on top of the
// schedule, because little else puts the rules for reads to the test.
func depositions(rng *rand.Rand, within time.Duration, firstNumber int) (faults []Fault) {
	for i := range rng.IntN(3) {
		faults = append(faults, Fault{
			Number: firstNumber + i, Kind: "depose", Seed: rng.Uint64(),
			At: time.Duration(rng.Int64N(int64(within))), For: time.Duration(rng.Int64N(int64(time.Second))),
		})
	}
	return faults
}

// compaction chooses a fault of the kind "compact" within a time.
func compaction(rng *rand.Rand, within time.Duration, number int) Fault {
	at := time.Duration(rng.Int64N(int64(within)))
	return Fault{Number: number, Kind: "compact", Seed: rng.Uint64(), At: at, For: within - at}
}

// injector injects faults into a cluster.
type injector struct {
	c        *Cluster
	clients  []string
	busy     map[string]bool // hosts whose process a fault has stopped
	dataLost bool            // a node has lost its data and has not joined again yet
	note     func(format string, args ...any)
	done     map[string]int
	repairs  []func() // of all faults so far; only the first call of each has an effect
}

// repairAll ends all faults before their time.
func (s *injector) repairAll() {
	for _, repair := range s.repairs {
		repair()
	}
}

// inject injects a fault, and returns the function that repairs it. It returns nil if the fault
// is not possible now.
func (s *injector) inject(f Fault) (repair func()) {
	rng := rand.New(rand.NewPCG(f.Seed, 1))
	names := slices.Clone(s.c.names)
	rng.Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })
	if l := s.c.leader(); l != "" && rng.IntN(3) == 0 {
		slices.SortStableFunc(names, func(a, b string) int {
			switch {
			case a == l:
				return -1
			case b == l:
				return 1
			}
			return 0
		})
	}
	switch f.Kind {
	case "crash":
		return s.crash(rng, names[0])
	case "crash leader":
		return s.crash(rng, s.c.leader())
	case "power loss":
		return s.powerLoss(rng, names[0])
	case "power loss all":
		return s.powerLoss(rng, names...)
	case "disk error":
		return s.diskError(rng, names[0])
	case "crash all":
		return s.crash(rng, names...)
	case "stop":
		return s.stop(names[0])
	case "transfer":
		return s.transfer(s.c.leader())
	case "compact":
		return s.compact(names[0])
	case "wipe":
		return s.wipe(names[0])
	case "damage":
		return s.damage(rng, names[0])
	case "false alarm":
		s.c.reportCrash(s.c.leader())
		return func() {}
	case "depose":
		leader := s.c.leader()
		return s.depose(leader, without(names, leader)[:max(len(names)-3, 0)/2]...) // the largest minority
	case "checkpoint":
		s.c.compare(names[0]) // an error means that the node has failed, which is found elsewhere
		return func() {}
	}
	return s.network(f, rng, names)
}

// depose cuts a leader and some of its followers off, and tells the other nodes that it has crashed.
// They elect another one while it still believes that it leads.
func (s *injector) depose(leader string, followers ...string) (repair func()) {
	if leader == "" {
		return nil
	}
	inside := append(followers, leader)
	var repairs []func()
	for _, other := range without(s.c.names, inside...) {
		for _, name := range inside {
			repairs = append(repairs, s.c.net.Cut(name, other), s.c.net.Cut(other, name))
		}
		if port := s.c.net.port(other); port != nil {
			port.ReportCrash(leader)
		}
	}
	return func() {
		for _, repair := range repairs {
			repair()
		}
	}
}

// network injects a network fault.
func (s *injector) network(f Fault, rng *rand.Rand, names []string) (repair func()) {
	n := s.c.net
	var undo []func()
	each := func(from, to []string, do func(from, to string) func()) {
		for _, a := range from {
			for _, b := range to {
				if a != b {
					undo = append(undo, do(a, b))
				}
			}
		}
	}
	both := func(a, b []string, do func(from, to string) func()) { each(a, b, do); each(b, a, do) }
	all := append(slices.Clone(s.clients), names...)
	k := 1 + rng.IntN(len(names)-1)
	switch f.Kind {
	case "isolate":
		both(names[:1], names[1:], n.Cut)
	case "split":
		both(names[:k], names[k:], n.Cut)
	case "one way":
		if rng.IntN(2) == 0 {
			each(names[:1], names[1:1+rng.IntN(len(names)-1)], n.Cut)
		} else {
			each(names[1:1+rng.IntN(len(names)-1)], names[:1], n.Cut)
		}
	case "bridge":
		half := (len(names) + 1) / 2
		both(names[1:half], names[half:], n.Cut)
	case "cut off clients":
		both(s.clients, names[:k], n.Cut)
	case "slow":
		d := time.Duration(rng.Int64N(int64(400 * time.Millisecond)))
		both(names[:1], all, func(a, b string) func() { return n.Slow(a, b, d+1) })
	case "loss":
		fraction := 0.1 + 0.2*rng.Float64()
		both(names[:k], all, func(a, b string) func() { return n.Lose(a, b, fraction) })
	case "repeat":
		fraction := 0.1 + 0.4*rng.Float64()
		both(names[:k], names, func(a, b string) func() { return n.Repeat(a, b, fraction) })
	case "reset":
		both(names[:1], all, func(a, b string) func() { n.Reset(a, b); return func() {} })
	default:
		panic("no such fault: " + f.Kind)
	}
	return func() {
		for _, u := range undo {
			u()
		}
	}
}

// claim reserves hosts for one fault. It returns false if one of them has no running node, or is
// reserved by another fault.
func (s *injector) claim(names ...string) bool {
	for _, name := range names {
		if name == "" || s.busy[name] || s.c.node(name) == nil {
			return false
		}
	}
	for _, name := range names {
		s.busy[name] = true
	}
	return true
}

func (s *injector) crash(rng *rand.Rand, names ...string) (repair func()) {
	if s.dataLost && len(names) > 1 || !s.claim(names...) {
		return nil
	}
	for _, name := range names {
		s.c.Crash(name, rng.IntN(10) > 0)
	}
	return func() {
		for _, name := range names {
			s.start(name)
		}
	}
}

func (s *injector) powerLoss(rng *rand.Rand, names ...string) (repair func()) {
	if s.dataLost && len(names) > 1 || !s.claim(names...) {
		return nil
	}
	if !s.c.PowerLoss(rng, rng.IntN(2) == 0, names...) {
		s.release(names...)
		return nil
	}
	return func() {
		for _, name := range names {
			s.start(name)
		}
	}
}

func (s *injector) diskError(rng *rand.Rand, name string) (repair func()) {
	if !s.claim(name) {
		return nil
	}
	ended := s.c.DiskError(rng, rng.IntN(2) == 0, name)
	if ended == nil {
		s.release(name)
		return nil
	}
	return func() {
		if ended() {
			s.done["disk error noticed"]++
			s.start(name)
		} else {
			s.release(name)
		}
	}
}

func (s *injector) release(names ...string) {
	for _, name := range names {
		s.busy[name] = false
	}
}

func (s *injector) start(name string) {
	s.busy[name] = false
	if err := s.c.Start(name); err != nil {
		s.c.problem("%s does not start: %v", name, err)
	}
}

func (s *injector) stop(name string) (repair func()) {
	if !s.claim(name) {
		return nil
	}
	ended := make(chan struct{})
	go func() { s.c.Stop(name); close(ended) }()
	return func() {
		<-ended
		s.start(name)
	}
}

func (s *injector) transfer(name string) (repair func()) {
	n := s.c.node(name)
	if n == nil {
		return nil
	}
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()
		if err := n.Transfer(ctx); err != nil {
			s.note("transfer from %s: %v", name, err)
		}
	}()
	return func() { <-ended }
}

// compact has a node compact the cluster, until that is done or the fault ends. Other faults may make it fail.
func (s *injector) compact(name string) (repair func()) {
	n := s.c.node(name)
	if n == nil {
		return nil
	}
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		outcomes, err := n.Compact(ctx, func(node.Compaction) {})
		s.note("compaction through %s: %v, %v", name, outcomes, err)
	}()
	return func() {
		cancel()
		<-ended
	}
}

// wipe kills a node and deletes its data. Then it joins again. Only one node at a time may be
// without its data.
func (s *injector) wipe(name string) (repair func()) {
	if s.dataLost || !s.claim(name) {
		return nil
	}
	s.dataLost = true
	s.c.Crash(name, true)
	return func() { s.rejoin(name) }
}

// rejoin starts a node without data.
func (s *injector) rejoin(name string) {
	if err := s.c.Wipe(name); err != nil {
		s.c.problem("%v", err)
	}
	s.start(name)
}

// damage kills a node and flips a bit of its data. The node must find the damage, or it must
// have no effect.
func (s *injector) damage(rng *rand.Rand, name string) (repair func()) {
	if s.dataLost || !s.claim(name) {
		return nil
	}
	s.dataLost = true
	s.c.Crash(name, true)
	s.c.flipped = true
	where, err := flip(rng, s.c.dirOf(name))
	if err != nil {
		s.c.problem("%v", err)
	}
	return func() {
		s.busy[name] = false
		err := s.c.Start(name)
		s.note("%s starts after a flipped bit in %s: %v", name, where, err)
		if err != nil {
			s.done["damage noticed"]++
			s.rejoin(name)
			return
		}
		s.done["damage without effect"]++
	}
}

// flip flips one bit in a file of a directory. It leaves out empty parts of files.
func flip(rng *rand.Rand, dir string) (where string, err error) {
	m, err := read(dir)
	if err != nil {
		return "", err
	}
	var names []string
	for name, f := range m {
		if len(f.blocks) > 0 {
			names = append(names, name)
		}
	}
	if len(names) == 0 {
		return "", fmt.Errorf("%s is empty", dir)
	}
	slices.Sort(names)
	name := names[rng.IntN(len(names))]
	var used []int64
	for at := range m[name].blocks {
		used = append(used, at)
	}
	slices.Sort(used)
	at := used[rng.IntN(len(used))]
	b := m[name].blocks[at]
	i := rng.IntN(len(b))
	b[i] ^= 1 << rng.IntN(8)
	file, err := os.OpenFile(filepath.Join(dir, name), os.O_WRONLY, 0)
	if err != nil {
		return "", err
	}
	defer file.Close()
	_, err = file.WriteAt(b[i:i+1], at+int64(i))
	return fmt.Sprintf("%s at %d", name, at+int64(i)), err
}
