package node

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm"
	"github.com/parley-chat/parley/internal/trust"
)

// alone configures a node as 'parley init' and 'parley join' do: it knows no other node, and no secret.
func alone(cfg *Config) { cfg.Members, cfg.JoinSecret = nil, "" }

// token makes a join token through a node.
func (c *cluster) token(via *Node, name string) trust.Token {
	c.t.Helper()
	token, err := via.AddToken(deadline(c.t, patience), name)
	if err != nil {
		c.t.Fatal(err)
	}
	return token
}

// join calls Join on a host, whose directory and address have the host's name.
func (c *cluster) join(host string, token trust.Token, tune ...func(*Config)) error {
	cfg := c.config(host)
	for _, f := range tune {
		f(&cfg)
	}
	_, err := Join(deadline(c.t, patience), cfg, token)
	return err
}

// add lets a new node join with a token, and starts it.
func (c *cluster) add(name string) *Node {
	c.t.Helper()
	if err := c.join(name, c.token(c.leader(), name)); err != nil {
		c.t.Fatal(err)
	}
	c.names = append(slices.Clone(c.names), name)
	return c.start(name, alone)
}

// awaitVoter waits until a node has applied the entry that gives it a vote.
func (c *cluster) awaitVoter(n *Node) {
	c.t.Helper()
	eventually(c.t, n.cfg.Name+" has a vote", func() bool {
		servers, _ := n.fsm.Servers()
		return slices.Contains(servers, raft.Server{ID: n.server, Address: raft.ServerAddress(n.cfg.Name)})
	})
}

func wantError(t *testing.T, what string, err error, part string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), part) {
		t.Errorf("%s: %v; want an error with %q", what, err, part)
	}
}

// askToJoin sends one request to a node, as if its sender had proved the key and the secret.
func askToJoin(t *testing.T, n *Node, key, tokenID string, r joinRequest) error {
	t.Helper()
	request, err := json.Marshal(r)
	if err != nil {
		t.Fatal(err)
	}
	_, err = decodeJoinAnswer(n.HandleJoin(deadline(t, patience), key, tokenID, request), nil)
	return err
}

func TestOneNodeGrowsToThreeWithTokens(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, alone)
	n1 := c.leader()
	must(t, n1, parley.CreateUser{Name: "anna"})
	for _, name := range []string{"n2", "n3"} {
		c.awaitVoter(c.add(name))
	}
	for _, name := range []string{"n1", "N 4"} {
		if _, err := c.follower().AddToken(deadline(t, patience), name); parley.Refusal(err).Reason != parley.ReasonBadNodeName {
			t.Errorf("a token for %q: %v", name, err)
		}
	}
	for _, name := range c.names {
		c.kill(name)
	}
	c.start("n2", alone, hasty) // each knows the others only from its file
	c.start("n3", alone, hasty)
	must(t, c.leader(), parley.Send{To: "anna", Body: "without n1"})
}

func TestTokenWorksForOneMachine(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, nil)
	leader := c.leader()
	replaced, token := c.token(leader, "n4"), c.token(c.follower(), "n4")
	wantError(t, "a replaced token", c.join("first", replaced), "parley member add n4")

	// None of these spends the token.
	wantError(t, "a wrong clock", c.join("second", token, func(cfg *Config) {
		cfg.Clock = func() time.Time { return time.Now().Add(time.Hour) }
	}), "the clock of this machine")
	id := token.Credential().TokenID
	r := joinRequest{Name: "n4", Addr: "nowhere:7000", Add: true, MaxVersion: fsm.Version, Clock: time.Now()}
	wantError(t, "a closed port", askToJoin(t, c.follower(), "a key", id, r), "cannot reach this machine at nowhere:7000")
	r.MaxVersion--
	wantError(t, "an old binary", askToJoin(t, leader, "a key", id, r), "install the binary")
	r.Name = "n5"
	wantError(t, "another name", askToJoin(t, leader, "a key", id, r), "parley member add n5")

	for range 2 { // the first machine's directory is still good for any name
		if err := c.join("first", token); err != nil {
			t.Fatal(err)
		}
	}
	if name, _, err := StoredNodes(filepath.Join(c.dir, "first")); name != "n4" || err != nil {
		t.Errorf("the directory is that of %q: %v", name, err)
	}
	wantError(t, "a second machine", c.join("second", token), "another machine has used the token")
	if got := leader.trusted().Names(); !slices.Equal(got, []string{"n1", "n2", "n3", "n4"}) {
		t.Errorf("the nodes are %v", got)
	}
}

// A machine gets another address between its join and its first start, so its leader cannot reach it.
func TestNodeMovesBeforeItHasALog(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 2, nil)
	leader := c.leader()
	if err := c.join("n3", c.token(leader, "n3")); err != nil {
		t.Fatal(err)
	}
	c.f.isolate("n3", true)
	c.f.heal("n3", c.follower().cfg.Name)
	c.names = append(slices.Clone(c.names), "n3")
	c.start("n3", alone, func(cfg *Config) { cfg.PeerAddr = "moved:7000" })
	eventually(t, "the leader has the new address", func() bool {
		listed, _ := leader.trusted().ByName("n3")
		return listed.Addr == "moved:7000"
	})
}

// A directory with the data of one cluster must not get into another one.
func TestJoinKeepsExistingData(t *testing.T) {
	t.Parallel()
	other := newCluster(t, 1, alone)
	other.leader()
	other.stop("n1")
	c := &cluster{t: t, f: newFabric(), dir: other.dir, nodes: make(map[string]*Node), names: []string{"a"}}
	t.Cleanup(c.stopAll)
	c.start("a", alone)
	token := c.token(c.leader(), "n1")
	wantError(t, "with data", c.join("n1", token), "has the data of another cluster")
	if err := c.join("empty", token); err != nil {
		t.Errorf("the token was spent: %v", err)
	}
}

// The join secret replaces only a node that is dead, and adds only the names in --members.
func TestJoinIsRefusedToAnImpostor(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, nil)
	leader := c.leader()
	key := trust.NewKey()
	c.f.port("impostor").SetKey(key)
	for name, want := range map[string]string{
		leader.cfg.Name: "is alive", c.follower().cfg.Name: "is alive", "n4": "not in the --members",
	} {
		r := joinRequest{Name: name, Addr: "impostor:7000", Add: true, MaxVersion: fsm.Version}
		wantError(t, name, askToJoin(t, c.follower(), key.ID(), "", r), want)
	}
}

// The holder of a removed key can come back neither with its token, nor with a token that it has seen
// or made, nor with the join secret. Its log never gets the new secrets.
func TestRemovedNodeStaysOut(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, nil)
	leader, stolen := c.leader(), c.follower()
	name := stolen.cfg.Name
	unused := c.token(stolen, "n4")
	eventually(t, "a ticket key", func() bool { return stolen.TicketKey() != "" })

	removal, err := leader.Remove(deadline(t, patience), name)
	if err != nil || !slices.Equal(removal.Remaining, c.others(name)) || len(removal.Unaware) > 0 {
		t.Fatalf("%+v, %v", removal, err)
	}
	eventually(t, "it learns of its removal", stolen.removed)
	key := leader.TicketKey()
	if key == stolen.TicketKey() {
		t.Error("the removed node has the ticket key")
	}
	for i := range stolen.raft.LastIndex() {
		var entry raft.Log
		if stolen.entries.GetLog(i+1, &entry) == nil && bytes.Contains(entry.Data, []byte(key)) {
			t.Errorf("entry %d of the removed node has the ticket key", entry.Index)
		}
	}
	if _, ok := leader.JoinSecret(unused.Credential().TokenID); ok {
		t.Error("a token has outlived the removal")
	}
	r := joinRequest{Name: name, Addr: name + ":7000", Add: true, MaxVersion: fsm.Version, Clock: time.Now()}
	wantError(t, "with the secret", askToJoin(t, leader, string(stolen.server), "", r), "has been removed")
	fresh := c.token(leader, name).Credential().TokenID
	wantError(t, "with a new token", askToJoin(t, leader, string(stolen.server), fresh, r), "has been removed")
	learner := raft.Server{ID: stolen.server, Address: raft.ServerAddress(name), Suffrage: raft.Nonvoter}
	if err := leader.changeVoters(deadline(t, patience), learner, true); err == nil || len(leader.servers()) != 2 {
		t.Errorf("a promotion that was planned before the removal: %v", err)
	}
}

func TestNodeRemovesItself(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, nil)
	n := c.leader()
	removal, err := n.Remove(deadline(t, patience), n.cfg.Name)
	if err != nil || !slices.Equal(removal.Remaining, c.others(n.cfg.Name)) || len(removal.Unaware) > 0 || !n.removed() {
		t.Fatalf("%+v, %v", removal, err)
	}
	n.checkReplaced()
	if !n.removed() {
		t.Error("it has forgotten its removal, because it still knows a leader")
	}

	// Rarely, a node applies its own removal before it is cut off. Then all have the same list.
	other := c.nodes[removal.Remaining[0]]
	if err := n.storeNodes(other.trusted()); err != nil || !n.hasRemovedThisNode(other.cfg.Name) {
		t.Errorf("with the same list, %s seems not to have stored the removal: %v", other.cfg.Name, err)
	}
}

// A dead node keeps a learner from getting its vote, and does not store a removal. The operator hears of both.
func TestDeadNodeIsNamed(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 5, nil)
	leader := c.leader()
	others := c.others(leader.cfg.Name)
	dead, gone := others[0], others[1]
	c.kill(dead)
	learner := c.add("n6")
	eventually(t, "the warning", func() bool {
		r, err := leader.Get(deadline(t, patience), parley.Status{})
		return err == nil && strings.Contains(r.Detail, "n6 gets no vote until "+dead+" has stored its key")
	})
	removal, err := leader.Remove(deadline(t, patience), gone)
	if err != nil || !slices.Equal(removal.Unaware, []string{dead}) {
		t.Errorf("%+v, %v", removal, err)
	}
	if _, err := leader.Remove(deadline(t, patience), dead); err != nil {
		t.Fatal(err)
	}
	c.awaitVoter(learner)
}

// The leader dies between the removal and the new secrets. Its successor makes them.
func TestNextLeaderReplacesSecrets(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 5, nil)
	leader := c.leader()
	eventually(t, "a ticket key", func() bool { return leader.TicketKey() != "" })
	old := leader.TicketKey()
	gone, _ := leader.findServer(c.follower().cfg.Name)
	c.kill(string(gone.Address))
	leader.cancel() // it does no more duties
	if err := leader.raft.RemoveServer(gone.ID, 0, patience).Error(); err != nil {
		t.Fatal(err)
	}
	c.kill(leader.cfg.Name)
	c.f.tellCrash(leader.cfg.Name)
	eventually(t, "a new ticket key", func() bool { return c.leader().TicketKey() != old })
}

// A node that has just joined is refused by a member whose list is older. That is no removal.
func TestUnknownKeyIsNoRemoval(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, nil)
	leader, behind := c.leader(), c.follower().cfg.Name
	token := c.token(leader, "n4")
	c.f.isolate(behind, true)
	if err := c.join("n4", token); err != nil {
		t.Fatal(err)
	}
	c.f.isolate("n4", true)
	c.f.heal("n4", behind)
	c.names = append(slices.Clone(c.names), "n4")
	n4 := c.start("n4", alone)
	if _, ok := errors.AsType[*trust.UnknownKeyError](n4.cfg.Network.Peer(behind).Err()); !ok {
		t.Fatalf("%s does not refuse the new node", behind)
	}
	n4.checkReplaced()
	if n4.removed() {
		t.Error("the new node believes that it was removed")
	}
}

// n1 has bootstrapped, and n2 has fetched the list. Then n1 loses its data, or only its list.
func TestBootstrapIsInterrupted(t *testing.T) {
	t.Parallel()
	for _, lost := range []string{".", "group-0/nodes"} {
		t.Run(lost, func(t *testing.T) {
			t.Parallel()
			c := &cluster{t: t, f: newFabric(), dir: t.TempDir(), nodes: make(map[string]*Node), names: []string{"n1", "n2"}}
			t.Cleanup(c.stopAll)
			n2 := c.start("n2")
			n2.link.Refuse() // so that there is no election
			c.start("n1")
			eventually(t, "n2 has the list", func() bool { return n2.trusted().Index == bootstrapIndex })
			c.kill("n1")
			c.kill("n2")
			if err := os.RemoveAll(filepath.Join(c.dir, "n1", lost)); err != nil {
				t.Fatal(err)
			}
			c.start("n2", hasty)
			c.start("n1", hasty)
			must(t, c.leader(), parley.CreateUser{Name: "anna"})
		})
	}
}

// A member that is stopping refuses everybody. That is no reason for a node without data to exit.
func TestRefusalDoesNotEndBootstrap(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, nil)
	n1 := c.leader()
	n1.stopping.Store(true)
	c.names = []string{"n1", "n2"}
	err := c.start("n2").bootstrap(t.Context())
	if _, exits := errors.AsType[*adviceError](err); exits || err == nil {
		t.Errorf("the attempt ends with %v", err)
	}
}

func TestMembersNeedTheSameSecret(t *testing.T) {
	t.Parallel()
	c := &cluster{t: t, f: newFabric(), dir: t.TempDir(), nodes: make(map[string]*Node), names: []string{"n1", "n2"}}
	t.Cleanup(c.stopAll)
	cfg := c.config("n1")
	cfg.JoinSecret = "short"
	_, err := Open(context.Background(), cfg)
	wantError(t, "a short secret", err, "the minimum is 16")

	n1 := c.start("n1", func(cfg *Config) { cfg.JoinSecret = "" })
	eventually(t, "it exits", func() bool { return n1.Err() != nil })
	wantError(t, "no secret", n1.Err(), "there is no --join-secret")
	c.kill("n1")

	c.start("n2")
	n1 = c.start("n1", func(cfg *Config) { cfg.JoinSecret += "!" })
	wantError(t, "another secret", n1.bootstrap(t.Context()), "the same --join-secret")
}

// A node that is cut off misses a join and a new address. It gets both only in a snapshot, and stores them.
func TestSnapshotBringsTheListOfNodes(t *testing.T) {
	t.Parallel()
	const limit = 200 << 10
	c := newCluster(t, 3, func(cfg *Config) { cfg.LogBytes, cfg.CheckpointBytes = limit, limit/4 })
	leader, behind := c.leader(), c.follower()
	must(t, leader, parley.CreateUser{Name: "box"})
	c.f.isolate(behind.cfg.Name, true)
	if err := c.join("n4", c.token(leader, "n4")); err != nil {
		t.Fatal(err)
	}
	c.names = append(slices.Clone(c.names), "n4")
	n4 := c.start("n4", alone, func(cfg *Config) { cfg.PeerAddr = "moved:7000" })
	knowsN4 := func(n *Node) bool {
		stored, err := n.dir.Nodes()
		return err == nil && slices.Contains(stored.Nodes, n4.self())
	}
	eventually(t, "the leader has the new address", func() bool { return knowsN4(leader) })
	changed := leader.raft.LastIndex()
	for range 50 {
		must(t, leader, parley.Send{To: "box", Body: strings.Repeat("x", 10<<10)})
	}
	eventually(t, "the leader has deleted these entries", func() bool {
		first, err := leader.store.Log().FirstIndex()
		return err == nil && first > changed
	})
	c.f.isolate(behind.cfg.Name, false)
	eventually(t, "the list is stored", func() bool { return knowsN4(behind) })
}
