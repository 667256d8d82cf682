package fsm

import (
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/api/parley"
)

func TestBeginGeneration(t *testing.T) {
	f := start(t, Config{})
	l := newTestLog(t, f)
	l.cmd(parley.StoreUser{Name: "ann", Verifier: "v"})
	addToken := parley.AddToken{User: "ann", Token: parley.Token{Hash: parley.Hash{1}}}
	l.do(parley.Request{As: &parley.Actor{Root: true}, Command: addToken})
	var b Batch
	b.AddSetTicketKey("key")
	b.AddSetNode(parley.Node{ID: "n1"})
	l.index++
	f.Apply(&raft.Log{Index: l.index, Term: 5, Data: b.Encode(l.now)})
	if a, err := f.Account("ann"); err != nil || len(a.PublicTokens()) != 1 || f.TicketKey() == "" || len(f.Nodes()) != 1 {
		t.Fatal("nothing to revoke:", a, err)
	}

	now := epoch.Add(-time.Hour) // as if the old cluster's clock had been an hour ahead
	if err := f.BeginGeneration(raft.Server{ID: "s"}, now, true); err != nil {
		t.Fatal(err)
	}
	if a, err := f.Account("ann"); err != nil || len(a.PublicTokens()) != 0 || f.TicketKey() != "" || len(f.Nodes()) != 0 {
		t.Errorf("after the recovery: %+v, %v, key %q, nodes %v", a, err, f.TicketKey(), f.Nodes())
	}
	if first := f.Generation(); first != uint64(now.UnixMilli())*16 || first != f.Applied() || !f.Now().Equal(now) {
		t.Errorf("generation %d at index %d, time %v", first, f.Applied(), f.Now())
	}

	// A second recovery finds the clock no further than the first. It must still get a later
	// generation, and a different one each time.
	first := f.Generation()
	one, two := f.st.nextGeneration(now), f.st.nextGeneration(now)
	if one == two || min(one, two) < first+indexGap {
		t.Errorf("after generation %d come %d and %d", first, one, two)
	}
	if err := f.BeginGeneration(raft.Server{ID: "s"}, now.AddDate(300, 0, 0), false); err == nil {
		t.Error("a generation in the year 2324 was accepted")
	}
}

func TestRestoreResumesOnlyRecentUrgentMessages(t *testing.T) {
	s := newScript(t)
	for _, line := range []string{"register ann v", "by ann urgent ann ann old", "time 20m", "by ann urgent ann ann recent"} {
		s.line(line)
	}
	if err := s.f.BeginGeneration(raft.Server{ID: "new", Address: "n1"}, epoch.Add(40*time.Minute), false); err != nil {
		t.Fatal(err)
	}
	s.line("restart")
	if open := s.f.st.urgent; len(open) != 1 || open[0].Excerpt != "recent" {
		t.Errorf("want only the recent message to be open: %s", s.notifications())
	}
}
