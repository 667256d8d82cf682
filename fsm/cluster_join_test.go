package fsm

import (
	"bytes"
	"errors"
	"fmt"
	"reflect"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/trust"
)

// lead applies an entry with commands of the leader.
func (l *testLog) lead(add func(*Batch)) {
	var b Batch
	add(&b)
	l.index++
	l.f.Apply(&raft.Log{Index: l.index, Term: 1, Data: b.Encode(l.now)})
}

// configure applies a configuration with these nodes.
func (l *testLog) configure(nodes ...trust.Node) {
	var c raft.Configuration
	for _, n := range nodes {
		c.Servers = append(c.Servers, raft.Server{ID: raft.ServerID(n.Key), Address: raft.ServerAddress(n.Name)})
	}
	l.index++
	l.f.Apply(&raft.Log{Index: l.index, Term: 1, Type: raft.LogConfiguration, Data: raft.EncodeConfiguration(c)})
}

// invite stores a token that works for an hour, and returns its ID.
func (l *testLog) invite(name string) (tokenID string) {
	token := trust.NewToken(name, nil, l.now.Add(time.Hour))
	l.lead(func(b *Batch) { b.AddJoinToken(token) })
	return token.Credential().TokenID
}

// admit tries to spend a token, and reports whether the node may then be added.
func (l *testLog) admit(n trust.Node, tokenID string) bool {
	l.lead(func(b *Batch) { b.AddAdmit(n, tokenID) })
	_, ok := l.f.Admitted(n)
	return ok
}

func (l *testLog) hasToken(id string) bool {
	_, ok := l.f.Token(id)
	return ok
}

func testNode(name string) trust.Node { return trust.Node{Name: name, Key: "key of " + name} }

func TestTokenIsSpentOnOneKey(t *testing.T) {
	l := newTestLog(t, start(t, Config{}))
	n1, n2 := testNode("n1"), testNode("n2")
	l.configure(n1)
	if l.hasToken(l.invite("n1")) {
		t.Error("a token for a name that is in use")
	}
	replaced, token, late := l.invite("n2"), l.invite("n2"), l.invite("n3")
	refused := func(n trust.Node, tokenID string, want error) {
		t.Helper()
		if err := l.f.CheckJoin(n, tokenID, l.now); l.admit(n, tokenID) || !errors.Is(err, want) {
			t.Errorf("%+v: admitted, or refused with %v instead of %v", n, err, want)
		}
	}
	refused(n2, replaced, ErrTokenUnknown)
	refused(testNode("n4"), token, ErrTokenUnknown)
	if !l.admit(n2, token) || l.f.CheckJoin(n2, token, l.now) != nil {
		t.Error("the token does not work, or not for a retry")
	}
	refused(trust.Node{Name: "n2", Key: "another key"}, token, ErrTokenUsed)
	l.configure(n1, n2)

	l.now = l.now.Add(2 * time.Hour)
	refused(testNode("n3"), late, ErrTokenExpired)
	for i := range MaxAdmissions { // n2 keeps its token, and the expired one makes room
		if stored := l.hasToken(l.invite(fmt.Sprint("m", i))); stored != (i < MaxAdmissions-1) || !l.hasToken(token) {
			t.Fatalf("token %d is stored: %v; that of n2: %v", i, stored, l.hasToken(token))
		}
	}
}

func TestRemovalDeletesTokensAndExposesSecrets(t *testing.T) {
	l := newTestLog(t, start(t, Config{}))
	n1, n2, n3, n4 := testNode("n1"), testNode("n2"), testNode("n3"), testNode("n4")
	l.configure(n1)
	kept, ofRemoved, spent, unused := l.invite("n2"), l.invite("n3"), l.invite("n4"), l.invite("n5")
	if !l.admit(n2, kept) || !l.admit(n3, ofRemoved) || !l.admit(n4, spent) {
		t.Fatal("a token does not work")
	}
	l.configure(n1, n2, n3)
	if l.f.SecretsExposedAt() != 0 {
		t.Error("an addition exposes the secrets")
	}

	l.configure(n1, n2)
	first := l.index
	if !l.hasToken(kept) || l.hasToken(ofRemoved) || l.hasToken(spent) || l.hasToken(unused) {
		t.Errorf("the admissions are %+v", l.f.st.Admissions)
	}
	if l.admit(n3, "") || l.admit(n3, l.invite("n3")) {
		t.Error("the removed key is admitted again")
	}

	l.configure(n1) // while the new secrets are in flight
	second := l.index
	l.lead(func(b *Batch) { b.AddReplaceSecrets(first, "a key that n2 has seen") })
	if l.f.SecretsExposedAt() != second {
		t.Error("secrets from before the second removal count as new")
	}
	l.lead(func(b *Batch) { b.AddReplaceSecrets(second, "a new key") })
	if l.f.SecretsExposedAt() != 0 || l.f.TicketKey() != "a new key" {
		t.Errorf("exposed at %d, with the key %q", l.f.SecretsExposedAt(), l.f.TicketKey())
	}
}

func TestTrustedNodesHaveTheirLatestAddress(t *testing.T) {
	l := newTestLog(t, start(t, Config{}))
	n1, n2 := testNode("n1"), trust.Node{Name: "n2", Key: "new", Addr: "joined:7000"}
	want := func(nodes ...trust.Node) {
		t.Helper()
		if got, _ := l.f.TrustedNodes(); !reflect.DeepEqual(got, trust.List{Index: l.index, Nodes: nodes}) {
			t.Errorf("%+v, want %+v at %d", got, nodes, l.index)
		}
	}
	l.lead(func(b *Batch) { b.AddSetNode(parley.Node{ID: "n2", Server: "its predecessor", Peer: "old:7000"}) })
	l.admit(n2, "")
	l.configure(n1, n2)
	want(n1, n2)
	n2.Addr = "moved:7000"
	l.lead(func(b *Batch) { b.AddSetNode(parley.Node{ID: "n2", Server: n2.Key, Peer: n2.Addr}) })
	want(n1, n2)
}

func TestRecoveryKeepsOnlyOneKey(t *testing.T) {
	l := newTestLog(t, start(t, Config{}))
	n1, n2 := testNode("n1"), testNode("n2")
	l.configure(n1, n2)
	token := l.invite("n3")
	if err := l.f.BeginGeneration(raft.Server{ID: raft.ServerID(n1.Key), Address: "n1"}, l.now, false); err != nil {
		t.Fatal(err)
	}
	list, _ := l.f.TrustedNodes()
	if !reflect.DeepEqual(list, trust.List{Index: l.f.Generation(), Nodes: []trust.Node{n1}}) {
		t.Errorf("the nodes are %+v", list)
	}
	if l.hasToken(token) || l.f.SecretsExposedAt() == 0 || !errors.Is(l.f.CheckJoin(n2, "", l.now), ErrKeyRemoved) {
		t.Errorf("after the recovery: %+v", l.f.st.joinMeta)
	}
}

func TestBackupHasNoJoinToken(t *testing.T) {
	l := newTestLog(t, start(t, Config{}))
	token, _ := l.f.Token(l.invite("n2"))
	set, backup := backUp(l, nil)
	if bytes.Contains(backup, []byte(token.Secret)) || !l.hasToken(token.TokenID) {
		t.Error("only the node must have the token")
	}
	if _, err := VerifyBackup(set, func(parley.Message) {}); err != nil {
		t.Error(err)
	}
}
