package matrix

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/cmd/parley/local"
	"github.com/parley-chat/parley/internal/wait"
	"github.com/parley-chat/parley/node"
	"github.com/parley-chat/parley/test/internal/harness"
	"github.com/parley-chat/parley/test/lab/netns"
)

var soakFlag = flag.Duration("soak", 0, "how long TestSoak runs; 0: not at all")

// TestSoak uses all features under random faults for a long time, and checks that the use of memory,
// goroutines, descriptors and disk levels off.
func TestSoak(t *testing.T) {
	if *soakFlag == 0 {
		t.Skip("needs -soak: make soak") // it takes an hour
	}
	// The soak may share the machine, so the time limits would mean nothing.
	commitsWithin, healsWithin = wait.Timeout, wait.Timeout
	seed := cmp.Or(*seedFlag, 1+rand.Uint64N(1<<40))
	s := &soak{length: *soakFlag, began: time.Now(), usage: newUsage()}
	t.Cleanup(func() { s.printVerdict(seed) }) // runs after all checks, also after t.Fatal
	runScenario(t, scenario{
		name:    "soak",
		fault:   "random faults while all features are in use",
		command: fmt.Sprint("make soak DURATION=", s.length),
		run:     s.run,
	}, seed)
}

// soak is one run of TestSoak. It goes in rounds: a fault, its repair, some calm seconds, and a sample
// of the resources in use.
//
// A restart would hide leaks of a process, and a replacement those of a disk. So only the last node is
// replaced, and the first one, the veteran, is never restarted. It is frozen, cut off, leads and follows.
type soak struct {
	*env
	length  time.Duration
	began   time.Time
	network *netns.Net // nil if this machine cannot make one
	veteran *local.Node
	team    *team
	usage   *usage
	tallies []tally // what the features had done at each sample after the warm-up
}

func (s *soak) run(e *env) {
	s.env = e
	s.startCluster()
	s.team = startTeam(e, s.veteran, s.listenForPush())
	fmt.Printf("soak of %v, seed %d, in %s\n", s.length, e.seed, e.dir)

	// A compaction empties the log and rewrites the state, which would hide growth on disk. So there is
	// one before the samples, and one after them.
	s.compact()
	logFullAt := s.appliedIndex() + 2*node.MinTrailingLogs
	s.team.whileIdle(s.team.fillTables)
	s.printf("the tables are full")

	var deck []func()
	warm, printed := false, 0
	for time.Since(s.began) < s.length {
		if len(deck) == 0 {
			deck = s.shuffledFaults()
		}
		deck[0]()
		deck = deck[1:]
		e.healed()
		e.awaitReady()
		time.Sleep(e.randomDuration(4*time.Second, 12*time.Second)) // the features work undisturbed

		now := s.sample()
		if !warm && time.Since(s.began) > s.length/4 && s.appliedIndex() > logFullAt {
			warm = true
			s.printf("the warm-up is over")
			s.saveProfiles("early")
		}
		if warm {
			s.usage.add(now)
			s.tallies = append(s.tallies, s.team.tally())
		}
		if minute := int(time.Since(s.began).Minutes()); minute > printed {
			printed = minute
			s.printf("%d faults, %d acknowledged, %v; %v", sumOf(e.faults), e.load.Acked.Load(), s.team.tally(), now)
		}
	}
	s.saveProfiles("late")
	s.team.stop()
	s.checkFeatures()
	s.checkUsage()
	s.checkFilesAreDeleted()
	e.healed()
}

// startCluster starts three nodes and the checked load, in a network of their own if possible.
func (s *soak) startCluster() {
	nodes := setup{rate: 50, args: []string{
		"--heartbeat-timeout", "1s", // fewer elections on a busy machine
		// Staged log entries are in memory, too. With 16 MiB, their sawtooth would hide a small leak.
		"--log-stage-bytes", "524288",
		// With the defaults, these two would fill for days.
		"--session-bytes", "131072",
		"--dm-history", "50",
	}}
	if why := needNetwork.whyMissing(); why != "" {
		fmt.Printf("NO NETWORK CUTS: they need %s: %s\n", needNetwork.what, why)
		nodes.configure = withIRC
		s.start(nodes)
	} else {
		nodes.prepare = func(c *local.Cluster) {
			for _, n := range c.Nodes() {
				host, _, _ := net.SplitHostPort(n.Client)
				n.IRC = net.JoinHostPort(host, "6667")
			}
		}
		s.network = startNet(s.env, nodes)
	}
	s.veteran = s.Nodes()[0]
}

// listenForPush returns a listener that the nodes can reach.
func (s *soak) listenForPush() net.Listener {
	listen := func() (net.Listener, error) { return net.Listen("tcp", "127.0.0.1:0") }
	if s.network != nil {
		listen = func() (net.Listener, error) { return s.network.Listen(clientHost) }
	}
	listener, err := listen()
	if err != nil {
		s.Fatal(err)
	}
	return listener
}

func (s *soak) printf(format string, args ...any) {
	fmt.Printf("%7v  %s\n", time.Since(s.began).Round(time.Second), fmt.Sprintf(format, args...))
}

// shuffledFaults returns each kind of fault once, in random order. Each function injects its fault, and
// repairs it.
func (s *soak) shuffledFaults() []func() {
	deck := []func(){s.killNode, s.terminateNode, s.freezeNode, s.freezeMajority, s.replaceNode}
	if s.network != nil {
		deck = append(deck, s.cutOffNode)
	}
	s.rng.Shuffle(len(deck), func(i, j int) { deck[i], deck[j] = deck[j], deck[i] })
	return deck
}

// pickVictim returns one of the nodes. First it gives the leadership to that node or, as often, to another.
func (s *soak) pickVictim(nodes []*local.Node) *local.Node {
	victim := nodes[s.rng.IntN(len(nodes))]
	others := harness.OtherNodes(s.Cluster, victim)
	leader := []*local.Node{victim, victim, others[0], others[1]}[s.rng.IntN(4)]
	s.transferTo(leader)
	time.Sleep(s.randomDuration(time.Second, 4*time.Second)) // clients move to the new leader
	return victim
}

// transferTo makes a node the leader, unless it is.
func (s *soak) transferTo(n *local.Node) {
	if s.leader() == n {
		return
	}
	s.note("transfer to %s", n.Name) // it prepares a fault or a sample, and does not count as a fault
	harness.Eventually(s.T, func() error {
		_, err := tryAdmin(s.T, n, "transfer", n.Name)
		if s.leader() == n {
			return nil
		}
		return fmt.Errorf("%s does not lead: %v", n.Name, err)
	})
}

// letFaultLast waits for a time that is often, but not always, long enough for an election.
func (s *soak) letFaultLast() { time.Sleep(s.randomDuration(200*time.Millisecond, 6*time.Second)) }

func (s *soak) killNode() {
	n := s.pickVictim(s.Nodes()[1:])
	s.fault("kill", "%s", n.Name)
	n.Kill()
	s.letFaultLast()
	s.startNode(n)
}

func (s *soak) terminateNode() {
	n := s.pickVictim(s.Nodes()[1:])
	s.fault("terminate", "%s", n.Name)
	if err := n.Stop(s.Context()); err != nil {
		s.Error(err)
	}
	s.letFaultLast()
	s.startNode(n)
}

func (s *soak) replaceNode() {
	n := s.pickVictim(s.Nodes()[2:])
	s.fault("replace", "%s", n.Name)
	n.Kill()
	s.stopAndWipe(n)
	s.join(n)
}

func (s *soak) freezeNode() {
	n := s.pickVictim(s.Nodes())
	s.fault("freeze", "%s", n.Name)
	s.whileFrozen([]*local.Node{n}, s.letFaultLast)
}

func (s *soak) freezeMajority() {
	n := s.pickVictim(s.Nodes())
	s.fault("freeze majority", "all but %s", n.Name)
	s.whileFrozen(harness.OtherNodes(s.Cluster, n), func() { s.team.awaitStaleRead(n) })
}

func (s *soak) whileFrozen(nodes []*local.Node, do func()) {
	for _, n := range nodes {
		if err := n.Pause(); err != nil {
			s.Fatal(err)
		}
	}
	do()
	for _, n := range nodes {
		if err := n.Resume(); err != nil {
			s.Fatal(err)
		}
	}
}

func (s *soak) cutOffNode() {
	n := s.pickVictim(s.Nodes())
	s.cut(s.network, "cut off", netns.Split([]string{n.Name}, nodeNames(harness.OtherNodes(s.Cluster, n)))...)
	s.team.awaitStaleRead(n)
	s.letFaultLast()
	s.heal(s.network)
}

// sample measures the resources in use. Samples must be comparable, so the veteran leads, and no feature
// is at work. The checked load and the resident clients go on.
func (s *soak) sample() (r resources) {
	s.transferTo(s.veteran)
	s.team.whileIdle(func() { r = measureResources(s.env, s.veteran) })
	return r
}

// saveProfiles saves the veteran's profiles beside its data, which is kept if the soak fails.
func (s *soak) saveProfiles(when string) {
	collectGarbage(s.env, s.veteran)
	for _, name := range []string{"heap", "goroutine"} {
		profile := fetchProfile(s.env, s.veteran, name)
		if err := os.WriteFile(fmt.Sprintf("%s/%s-%s.pprof", s.dir, name, when), []byte(profile), 0o600); err != nil {
			s.Error(err)
		}
	}
}

// appliedIndex returns the highest log index that a node has applied.
func (s *soak) appliedIndex() (index uint64) {
	harness.Eventually(s.T, func() error {
		ctx, cancel := context.WithTimeout(s.Context(), 5*time.Second)
		defer cancel()
		r, err := s.monitor.client.Get(ctx, parley.Status{})
		for _, m := range r.Nodes {
			index = max(index, m.Applied)
		}
		return err
	})
	return index
}

func (s *soak) compact() {
	harness.Eventually(s.T, func() error {
		_, err := tryAdmin(s.T, s.veteran, "compact")
		return err
	})
}

// checkFeatures requires that each feature has mostly worked, in each third of the time after the warm-up.
// A fault may make an attempt fail.
func (s *soak) checkFeatures() {
	if len(s.tallies) < minSamples {
		return // checkUsage fails
	}
	total, last := s.team.tally(), len(s.tallies)-1
	fmt.Printf("\n%-34s %8s %8s %8s %8s %8s\n", "successful uses", "early", "middle", "late", "in all", "failed")
	for i, f := range s.team.features {
		fmt.Printf("%-34s", f.name)
		for third := range 3 {
			from, to := s.tallies[last*third/3][i], s.tallies[last*(third+1)/3][i]
			succeeded, failed := to.succeeded-from.succeeded, to.failed-from.failed
			fmt.Printf(" %8d", succeeded)
			if succeeded <= failed {
				s.Errorf("%s: %d uses succeeded and %d failed in third %d; the last error: %v", f.name, succeeded, failed, third+1, to.lastErr)
			}
		}
		fmt.Printf(" %8d %8d\n", total[i].succeeded, total[i].failed)
	}
}

func (s *soak) checkUsage() {
	fmt.Printf("\n%s", formatGauges(s.usage.gauges()))
	for _, g := range s.usage.gauges() {
		if err := g.check(); err != nil {
			s.Error(err)
		}
	}
}

// checkFilesAreDeleted stands in for a gauge of the files. They cannot level off within parley.UploadLife,
// because a node keeps each upload for that long, unless it is compacted.
func (s *soak) checkFilesAreDeleted() {
	before := countFiles(s.veteran)
	s.compact()
	most := retainedFiles + int(s.team.unattachedUploads.Load())
	for _, n := range s.Nodes() {
		harness.Eventually(s.T, func() error {
			if files := countFiles(n); files < retainedFiles || files > most {
				return fmt.Errorf("%s has %d files after a compaction, want %d to %d", n.Name, files, retainedFiles, most)
			}
			return nil
		})
	}
	fmt.Printf("Files are kept for %v after their upload, by design. %s had %d; a compaction left %d, limit %d.\n\n",
		parley.UploadLife, s.veteran.Name, before, countFiles(s.veteran), most)
}

// printVerdict prints the last line.
func (s *soak) printVerdict(seed uint64) {
	if s.env == nil || s.team == nil {
		fmt.Println("soak FAILED to start")
		return
	}
	verdict := "soak passed: memory, goroutines, descriptors and disk use level off"
	if s.Failed() {
		verdict = "soak FAILED"
	}
	faults := fmt.Sprint(sumOf(s.faults), " faults")
	if s.network == nil {
		faults += " but no network cuts"
	}
	fmt.Printf("%s; %v, seed %d, %s, %d terms, %v; mail: %v\n",
		verdict, time.Since(s.began).Round(time.Second), seed, faults, s.terms, s.team.tally(), s.load.Log.Verdict())
}

// tryAdmin runs a subcommand of parley admin at a node, and returns its output.
func tryAdmin(t *testing.T, n *local.Node, args ...string) (string, error) {
	status, out, errs := harness.RunAdmin(t, n, append([]string{"admin"}, args...)...)
	if status != 0 {
		return "", fmt.Errorf("parley admin %v: status %d: %s", args, status, strings.TrimSpace(out+errs))
	}
	return out, nil
}
