package sim

import (
	"context"
	"encoding/json"
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/parley-chat/parley/internal/trust"
)

// These are short schedules that go wrong without a rule of ADR 118. TestChurn would need too many runs for
// some of them. Each has a mutant. The ledger checks the lists and the tokens in all of them. Every
// time.Sleep is in virtual time. The schedule for rule 6 is in membership_test.go.

// withSettled runs a directed test on a LAN, when n1 leads and all nodes have applied the first secrets.
func withSettled(t *testing.T, nodes int, test func(t *testing.T, c *Cluster)) {
	t.Helper()
	t.Parallel()
	withCluster(t, nodes, LAN, func(t *testing.T, c *Cluster) {
		hosts := slices.Concat(c.names, c.spares)
		defer func() { c.names = hosts }() // so that removed nodes are stopped, too
		succeed(t, c.AwaitService(changesWithin, c.names...))
		makeLeader(t, c, "n1")
		awaitSecrets(t, c, c.names...)
		test(t, c)
	})
}

func succeed(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// awaitSecrets waits until the nodes serve, and use no secret that a removed node has.
func awaitSecrets(t *testing.T, c *Cluster, names ...string) {
	t.Helper()
	succeed(t, c.AwaitService(changesWithin, names...))
	for _, name := range names {
		succeed(t, retry(changesWithin, func(context.Context) error { return c.checkSecrets(name) }))
	}
}

func makeToken(t *testing.T, c *Cluster, name string) trust.Token {
	t.Helper()
	token, err := c.Token(name)
	succeed(t, err)
	return token
}

// addNode lets a node join, and waits until it serves.
func addNode(t *testing.T, c *Cluster, name string) {
	t.Helper()
	succeed(t, c.AddWith(makeToken(t, c, name)))
	succeed(t, c.AwaitService(changesWithin, name))
}

// joinFor lets a machine try to join for some time.
func joinFor(c *Cluster, limit time.Duration, host string, token trust.Token) error {
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	return c.Join(ctx, host, token)
}

// trusts reports whether the node on a host has the key of the latest process on another one.
func trusts(c *Cluster, host, other string) bool {
	_, list := c.net.port(host).Trusted()
	return hasKey(list, c.net.keys.keyOf(other))
}

// slowCommit is how long the leader needs for a commit after delayCommits.
const slowCommit = 100 * time.Millisecond

// delayCommits puts n1 far from the other members, but not from machines that join.
func delayCommits(c *Cluster) {
	for _, name := range without(c.names, "n1") {
		c.net.SetDelay("n1", name, slowCommit/2)
	}
}

// beginJoin lets a machine give up when the entry that spends its token is in the log, but not committed.
func beginJoin(t *testing.T, c *Cluster, host string, token trust.Token) {
	t.Helper()
	delayCommits(c)
	if joinFor(c, slowCommit/4, host, token) == nil {
		t.Fatalf("%s has joined without a commit", host)
	}
}

// Rule 1. n4 gets the log from its beginning, where n3 is still a member.
func TestNewNodeDoesNotTrustTheKeysOfAnOldLog(t *testing.T) {
	withSettled(t, 3, func(t *testing.T, c *Cluster) {
		for range 130 { // more entries than Raft applies at once
			succeed(t, retry(changesWithin, func(ctx context.Context) error { return c.commit(ctx, "n1") }))
		}
		succeed(t, c.Remove("n3", "n1"))
		addNode(t, c, "n4")
	})
}

// Rule 1. n1 has the removal of n3 in its log, but nobody else gets it. Then n3 becomes the leader.
func TestRemovalThatIsNotCommittedLocksNobodyOut(t *testing.T) {
	withSettled(t, 3, func(t *testing.T, c *Cluster) {
		repair := noRepair
		trap := c.net.setTrap(sendsConfiguration, func(host string) { repair = isolate(c, host) })
		_, err := c.node("n1").Remove(t.Context(), "n3")
		defer repair()
		if trap.await(time.Second) != "n1" || err == nil {
			t.Fatalf("n1 was not cut off during the removal, whose error is %v", err)
		}
		succeed(t, c.AwaitService(changesWithin, "n2", "n3"))
		c.Crash("n1", true)
		repair()
		makeLeader(t, c, "n3")
		startNodes(t, c, "n1")
		succeed(t, c.AwaitService(changesWithin, "n1"))
	})
}

// Rule 1. n1 loses its power when it has just stopped trusting n3. It starts alone, so only its disk can tell it.
func TestRemovalSurvivesALossOfPower(t *testing.T) {
	flushes, err := interceptFlushes()
	if err != nil {
		t.Skip(err) // without seccomp, nobody knows what is on a disk
	}
	withSettled(t, 3, func(t *testing.T, c *Cluster) {
		c.flushes = flushes
		n1, cutPower := c.node("n1"), c.cutPower([]string{"n1"})
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		c.PowerLossAfter(rand.New(rand.NewPCG(1, 1)), []string{"n1"}, func() {
			trap := c.net.setTrap(storesList, func(string) { cutPower() })
			go n1.Remove(ctx, "n3") // it gets no answer
			if trap.await(changesWithin) == "" {
				t.Error("nobody has stored the removal")
			}
		})
		c.Crash("n2", true)
		startNodes(t, c, "n1")
		if trusts(c, "n1", "n3") {
			t.Error("n1 trusts n3 again")
		}
	})
}

// Rule 2. n3 is down while n4 joins. If n4 got a vote, n2 could be removed. Then n3 and n4 would be the
// majority, but n3 would not know the key of n4.
func TestVoterThatMissedAJoinFindsALeader(t *testing.T) {
	withSettled(t, 3, func(t *testing.T, c *Cluster) {
		c.Crash("n3", true)
		addNode(t, c, "n4")
		time.Sleep(promotesWithin) // virtual time, in which a wrong promotion would happen
		_, err := c.node("n1").Remove(t.Context(), "n2")
		t.Log("removing n2:", err)
		c.Crash("n1", true)
		startNodes(t, c, "n3")
		succeed(t, c.AwaitService(changesWithin, "n3", "n4"))
	})
}

// Rule 2. The learner n2 is down while n3 joins. If n3 got a vote, it could lead, and n2 could not follow it.
func TestLearnerThatMissedAJoinFollowsTheLeader(t *testing.T) {
	withSettled(t, 1, func(t *testing.T, c *Cluster) {
		succeed(t, c.AddWith(makeToken(t, c, "n2")))
		c.Crash("n2", true)
		addNode(t, c, "n3")
		time.Sleep(promotesWithin) // virtual time, in which a wrong promotion would happen
		t.Log("making n3 the leader:", c.node("n1").HandOver(t.Context(), "n3"))
		startNodes(t, c, "n2")
		succeed(t, c.AwaitService(changesWithin, "n2"))
	})
}

// Rule 3. The token for n3 is older than the leader n2.
func TestNodeWithAnOldTokenFollowsANewLeader(t *testing.T) {
	withSettled(t, 1, func(t *testing.T, c *Cluster) {
		token := makeToken(t, c, "n3")
		addNode(t, c, "n2")
		succeed(t, c.AwaitVoter("n2"))
		makeLeader(t, c, "n2")
		succeed(t, c.AddWith(token))
		succeed(t, c.AwaitService(changesWithin, "n3"))
	})
}

// Rule 4. Two machines pass the leader's check, because the entry of the first is not applied yet.
func TestTokenWorksOnlyForTheFirstOfTwoMachines(t *testing.T) {
	withSettled(t, 3, func(t *testing.T, c *Cluster) {
		token := makeToken(t, c, "n4")
		beginJoin(t, c, "n4", token)
		if err := joinFor(c, changesWithin, "second", token); err == nil || !strings.Contains(err.Error(), "has used the token") {
			t.Fatalf("the second machine: %v", err)
		}
		succeed(t, c.AddWith(token))
	})
}

// Rule 5. The thief of n3 knows two tokens. He has spent one on a key that is no member yet.
func TestNoTokenOutlivesARemoval(t *testing.T) {
	withSettled(t, 3, func(t *testing.T, c *Cluster) {
		spent, unused := makeToken(t, c, "n4"), makeToken(t, c, "n5")
		beginJoin(t, c, "n4", spent)
		succeed(t, c.AwaitService(changesWithin, "n1"))
		succeed(t, c.Remove("n3", "n1"))
		wantRefused(t, c, spent, unused) // n3 still runs, and must not give other advice
	})
}

func wantRefused(t *testing.T, c *Cluster, tokens ...trust.Token) {
	t.Helper()
	for _, token := range tokens {
		if err := joinFor(c, 5*time.Second, token.Name, token); err == nil || !strings.Contains(err.Error(), "get a new one") {
			t.Errorf("the token for %s is not refused: %v", token.Name, err)
		}
	}
}

// Rule 5. The thief of n3 asks for a token while his removal is in the log, but not committed. His node is
// still connected then, and the token's entry comes after the removal.
func TestTokenFromDuringARemovalIsNotValid(t *testing.T) {
	withSettled(t, 3, func(t *testing.T, c *Cluster) {
		askForToken := func(name string) (trust.Token, error) {
			token := trust.NewToken(name, peerAddrs("n1"), time.Time{})
			request, _ := json.Marshal(map[string]any{"token": token})
			_, err := c.net.port("n3").Peer("n1").Call(t.Context(), "add-token", request)
			return token, err
		}
		before, err := askForToken("n4")
		succeed(t, err)
		c.net.SetDelay("n1", "n2", slowCommit/2)
		trap := c.net.setTrap(sendsConfiguration, func(string) {})
		removed := make(chan error)
		go func() { removed <- c.Remove("n3", "n1") }()
		trap.await(changesWithin)
		during, _ := askForToken("n5")
		succeed(t, <-removed)
		wantRefused(t, c, before, during)
	})
}

// Rule 5. n4 is a member, but has not got the answer. It needs its token to ask again, also after a removal.
func TestMachineWithALostAnswerJoinsAfterARemoval(t *testing.T) {
	withSettled(t, 3, func(t *testing.T, c *Cluster) {
		token := makeToken(t, c, "n4")
		repair := c.net.LoseJoinAnswers("n4")
		if err := joinFor(c, 2*time.Second, "n4", token); err == nil || !trusts(c, "n1", "n4") {
			t.Fatalf("n4 must be a member without knowing it: %v", err)
		}
		repair()
		succeed(t, c.Remove("n3", "n1"))
		c.Crash("n3", true) // it might answer, too
		succeed(t, c.AddWith(token))
		awaitSecrets(t, c, "n4")
	})
}

// wantKeyRefused starts a node that has lost everything but its key, and has the join secret.
func wantKeyRefused(t *testing.T, c *Cluster, name string) {
	t.Helper()
	key, err := c.readKey(name)
	c.Crash(name, true)
	succeed(t, errors.Join(err, c.Wipe(name), key.write(c.dirOf(name))))
	startNodes(t, c, name)
	n := c.node(name)
	within(changesWithin, func() bool { return n.Err() != nil || trusts(c, "n1", name) })
	if err := n.Err(); err == nil || !strings.Contains(err.Error(), "has been removed") {
		t.Errorf("%s is not refused: %v", name, err)
	}
	c.Crash(name, true)
}

func TestRemovedKeyGetsNeitherInNorTheNewSecrets(t *testing.T) {
	withSettled(t, 3, func(t *testing.T, c *Cluster) {
		succeed(t, c.Remove("n3", "n2"))
		awaitSecrets(t, c, "n1", "n2")
		wantKeyRefused(t, c, "n3")
	})
}

// The old nodes keep running, and n3 may have been stolen.
func TestRecoveryKeepsNoKeyAndNoToken(t *testing.T) {
	withSettled(t, 3, func(t *testing.T, c *Cluster) {
		token := makeToken(t, c, "n4")
		succeed(t, c.Recover("n1"))
		awaitSecrets(t, c, "n1")
		c.Crash("n2", true)
		token.Addrs = peerAddrs("n1")
		wantRefused(t, c, token)
		wantKeyRefused(t, c, "n3")
	})
}
