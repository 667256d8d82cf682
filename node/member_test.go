package node

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/transport/auth"
)

// A node whose data is lost rejoins under a new server ID. Until then, it must not answer for the
// votes and entries of its predecessor.
func TestWipedMember(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, nil)
	must(t, c.leader(), parley.CreateUser{Name: "anna"})
	must(t, c.leader(), parley.Send{To: "anna", Body: "kept"})
	wiped := c.follower().cfg.Name
	former := string(c.nodes[wiped].server)
	c.kill(wiped)
	old := filepath.Join(c.dir, "old")
	if err := os.Rename(filepath.Join(c.dir, wiped), old); err != nil {
		t.Fatal(err)
	}

	n := c.start(wiped) // without --join, as if nothing had happened
	select {
	case <-n.Done():
	case <-time.After(patience):
		t.Fatal("a member without its data goes on as if it had it")
	}
	if err := n.Err(); err == nil || !strings.Contains(err.Error(), "--join") {
		t.Errorf("it ended with %v, want advice to use --join", err)
	}
	if n.raft.LastIndex() != 0 {
		t.Error("it took entries that were meant for the server that it replaces")
	}
	c.kill(wiped)

	n = c.start(wiped, func(cfg *Config) { cfg.Join = true })
	eventually(t, "the new server is a voter", func() bool {
		committed, _ := n.fsm.Servers()
		return slices.ContainsFunc(committed, func(s raft.Server) bool { return s.ID == n.server && s.Suffrage == raft.Voter })
	})
	for _, s := range c.leader().servers() {
		if string(s.ID) == former {
			t.Error("the former server is still a member")
		}
	}
	if mail := inbox(t, n, "anna"); len(mail) != 1 || mail[0].Body != "kept" {
		t.Errorf("mail on the new server: %+v", mail)
	}
	c.sameDigest()
	other := c.others(wiped)
	c.kill(other[0]) // now the quorum depends on the rejoined node's vote
	c.f.tellCrash(other[0])
	must(t, c.leader(), parley.Send{To: "anna", Body: "more"})
	c.stop(wiped)
	n = c.start(wiped, func(cfg *Config) { cfg.Join = true }) // Join has no effect on a node with data
	eventually(t, "the member is back", func() bool { return n.Ready() == nil })

	c.start(other[0])
	c.kill(wiped)
	n = c.start(wiped, func(cfg *Config) { cfg.Dir = old })
	eventually(t, "a warning that it has old data", func() bool {
		r, err := n.Get(deadline(t, patience), parley.Status{})
		return err == nil && strings.Contains(r.Detail, wiped+": "+removedText)
	})
	if err := n.Ready(); err == nil || err.Error() != removedText {
		t.Errorf("health with old data: %v", err)
	}
}

// A node has announced a mistyped address, at which the leader could not send it that entry. Now it is back at
// the address in its own table. It cannot reach the leader either, as if that had moved meanwhile.
func TestCutOffNodeAnnouncesItsAddress(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, nil)
	leader := c.leader()
	c.announced()
	others := c.others(leader.cfg.Name)
	right := c.nodes[others[0]].nodeInfo()
	c.stop(right.ID)
	mistyped := right
	mistyped.Peer = "mistyped:7000"
	if err := leader.storeNode(deadline(t, patience), mistyped); err != nil {
		t.Fatal(err)
	}
	c.f.isolate(right.ID, true)
	c.f.heal(right.ID, others[1])
	c.start(right.ID)
	eventually(t, "the leader has the right address", func() bool {
		listed, _ := leader.trusted().ByName(right.ID)
		return listed.Addr == right.Peer
	})
}

// A node cannot announce a key that is no member's, get a token through a follower, or make an unknown call.
func TestBadCallsAreRefused(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, nil)
	leader := c.leader()
	body := fmt.Appendf(nil, `{"id":%q,"server":"another"}`, c.follower().cfg.Name)
	if _, err := leader.HandleCall(deadline(t, patience), "n9", callAnnounce, body); parley.CodeOf(err) != parley.CodeBadRequest {
		t.Errorf("announcing another key: %v", err)
	}
	body = []byte(`{"token":{"Name":"n4","Secret":"known to the thief"}}`)
	if _, err := c.follower().HandleCall(deadline(t, patience), "n9", callAddToken, body); parley.CodeOf(err) != parley.CodeNotLeader {
		t.Errorf("a token through a follower: %v", err)
	}
	if _, err := leader.HandleCall(deadline(t, patience), "n9", "nonsense", nil); parley.CodeOf(err) != parley.CodeUnsupported {
		t.Errorf("unknown call: %v", err)
	}
}

// The node that bootstraps waits until all members are reachable and have the same list of members.
func TestBootstrapNeedsAll(t *testing.T) {
	c := &cluster{t: t, f: newFabric(), dir: t.TempDir(), nodes: make(map[string]*Node), names: []string{"n1", "n2", "n3"}}
	t.Cleanup(c.stopAll)
	c.start("n1")
	c.start("n2")
	for range 3 { // three attempts to bootstrap
		if len(c.nodes["n1"].servers()) != 0 {
			t.Fatal("bootstrapped without n3")
		}
		time.Sleep(bootInterval) // there is no event to wait for, since nothing should happen
	}
	eventually(t, "a warning that names the missing member", func() bool {
		r, err := c.nodes["n1"].Get(deadline(t, patience), parley.Status{})
		return err == nil && r.Detail == "n1 is not in a cluster yet: no link to n3"
	})
	odd := c.start("n3", func(cfg *Config) { cfg.Members = []string{"n1", "n3"} })
	for _, n := range []*Node{c.nodes["n1"], c.nodes["n2"], odd} {
		if err := n.bootstrap(context.Background()); err == nil || !strings.Contains(err.Error(), "was told") {
			t.Errorf("bootstrap of %s with another list on n3: %v", n.cfg.Name, err)
		}
	}
	if err := odd.join(context.Background()); err == nil || !strings.Contains(err.Error(), "without --join") {
		t.Errorf("joining without a cluster: %v", err)
	}
	c.kill("n3")
	c.start("n3")
	c.leader()
}

func TestMembersAreAnnounced(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, nil)
	c.leader()
	eventually(t, "the table on all members", func() bool {
		for _, n := range c.all() {
			if len(n.fsm.Nodes()) != 3 {
				return false
			}
		}
		return true
	})
	moved := c.follower().cfg.Name
	c.stop(moved)
	c.start(moved, func(cfg *Config) { cfg.ClientAddr = "elsewhere:1" })
	eventually(t, "the new address", func() bool {
		return slices.ContainsFunc(c.leader().fsm.Nodes(), func(m parley.Node) bool { return m.ID == moved && m.Client == "elsewhere:1" })
	})
}

// An idle cluster appends nothing to its log, and a message costs one entry.
func TestIdleClusterWritesNothing(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, nil)
	leader := c.leader()
	s := parley.NewSession(leader)
	if _, err := s.Do(deadline(t, patience), parley.CreateUser{Name: "anna"}); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the table", func() bool { return len(leader.fsm.Nodes()) == 3 })
	last, since := leader.raft.LastIndex(), time.Now()
	eventually(t, "peace", func() bool {
		if now := leader.raft.LastIndex(); now != last {
			last, since = now, time.Now()
		}
		return time.Since(since) > 2*time.Second
	})
	// A message in a session of its own, as the command line sends it, also costs only one entry.
	for range 50 {
		if _, err := parley.NewSession(leader).Do(deadline(t, patience), parley.Send{To: "anna", Body: "hi"}); err != nil {
			t.Fatal(err)
		}
	}
	if n := leader.raft.LastIndex() - last; n > 60 {
		t.Errorf("%d entries for 50 messages", n)
	}
}

func TestFailedStart(t *testing.T) {
	f := newFabric()
	if _, err := Open(context.Background(), Config{Name: "n1", Dir: t.TempDir()}); err == nil {
		t.Error("opened without a network")
	}
	cfg := Config{Name: "n1", Dir: t.TempDir(), Network: f.port("n1")}
	n, err := Open(context.Background(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := Open(context.Background(), cfg); err == nil || errors.Is(err, ErrDamaged) {
		t.Errorf("second node in one directory: %v", err)
	}
	eventually(t, "a cluster of one", func() bool { return n.Ready() == nil })
	if err := n.Shutdown(deadline(t, patience)); err != nil {
		t.Error(err)
	}
	<-n.Done()
	if n.Err() != nil {
		t.Error(n.Err())
	}
	if _, err := parley.Do(deadline(t, time.Second), n, parley.Request{Command: parley.Ack{User: "anna"}}); parley.CodeOf(err) != parley.CodeShuttingDown {
		t.Errorf("command after the shutdown: %v", err)
	}
}

// A node that has lost its data, and has not noticed, must neither vote nor accept entries in place of
// the server that had the data.
func TestWipedMemberDoesNotCount(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, hasty) // so that the wiped node is asked for its vote
	must(t, c.leader(), parley.CreateUser{Name: "anna"})
	leader := c.leader()
	others := c.others(leader.cfg.Name)
	c.kill(others[0])
	if err := os.RemoveAll(filepath.Join(c.dir, others[0])); err != nil {
		t.Fatal(err)
	}
	wiped := c.start(others[0], func(cfg *Config) { cfg.Members = []string{others[0], "unknown"} })
	c.kill(others[1])
	ctx := deadline(t, 2*time.Second)
	if r, err := parley.NewSession(leader).Do(ctx, parley.Send{To: "anna", Body: "x"}); err == nil {
		t.Errorf("acknowledged with one copy of the data: %+v", r)
	}
	if last, term := wiped.raft.LastIndex(), wiped.raft.CurrentTerm(); last != 0 || term != 0 {
		t.Errorf("the wiped member is at entry %d, term %d", last, term)
	}
	c.start(others[1])
	must(t, c.leader(leader.cfg.Name, others[1]), parley.Send{To: "anna", Body: "y"})
}

// The status of any node lists the warnings of the whole cluster, the most urgent first.
func TestStatusWarns(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, func(cfg *Config) {
		cfg.BinaryVersion = "v1"
		if cfg.Name == "n2" {
			cfg.BinaryVersion, cfg.Public = "v2", true
			cfg.Warnings = func() []string { return []string{"its certificate expires soon"} }
		}
	})
	leader := c.leader()
	c.nodes["n2"].flushes.setAverage(time.Hour)
	check := func(nodes []string, want ...string) {
		t.Helper()
		c.forgetStalls(c.others("n2")...)
		for _, name := range nodes {
			r, err := c.nodes[name].Get(deadline(t, patience), parley.Status{})
			lines := strings.Split(r.Detail, "\n")
			ok := err == nil && len(lines) == len(want)
			for i := range want {
				ok = ok && strings.HasPrefix(lines[i], want[i])
			}
			if !ok {
				t.Errorf("%s: %q, %v; want %q", name, lines, err, want)
			}
		}
	}
	setPolicy := func(mode parley.AuthMode, registration parley.RegistrationMode) {
		t.Helper()
		must(t, auth.New(auth.Config{Cluster: leader}).Root(), parley.SetPolicy{Change: parley.Policy{Auth: mode, Registration: registration}.AsChange()})
	}
	check([]string{leader.cfg.Name}, "n2: its certificate expires soon", "n2: the disk needs", "everybody who reaches n2 can join the chat: ", "the nodes run different binaries (v1 on n1 and n3, v2 on n2): ")
	setPolicy(parley.AuthRequired, parley.RegistrationOpen)
	check([]string{leader.cfg.Name}, "n2: its certificate", "n2: the disk", "everybody who reaches n2", "the nodes run different")
	setPolicy(parley.AuthRequired, parley.RegistrationInvite)
	c.sameDigest()
	check(c.names, "n2: its certificate", "n2: the disk", "the nodes run different")
	c.kill("n3")
	check([]string{"n1", "n2"}, "n3 does not answer (interrupted: no link to n3): start it, or check its network; ", "n2: its certificate", "n2: the disk", "the nodes run different")
	c.kill("n2")
	check([]string{"n1"}, "nobody can write here, and only stale reads work: n1 reaches 1 of 3 nodes with a vote, 2 are needed; check its network, and start 1 of n2, n3; if", "n2 does not answer", "n3 does not answer")
}
