package node

import (
	"encoding/binary"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

func reportOf(server raft.ServerID, term uint64) termReport {
	return append(binary.BigEndian.AppendUint64(nil, term), server...)
}

// Of three voters, the leader and the reading follower are a majority, if that is a voter and knows no later term.
func TestReaderCountsTowardTheMajority(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, nil)
	leader, follower := c.leader(), c.follower()
	term := leader.raft.CurrentTerm()
	c.f.isolate(leader.cfg.Name, true)
	for name, x := range map[string]struct {
		reader    termReport
		confirmed bool
	}{
		"a voter":                 {reportOf(follower.server, term), true},
		"a voter in a later term": {reportOf(follower.server, term+1), false},
		"no voter":                {reportOf("a learner", term), false},
		"the leader itself":       {reportOf(leader.server, term), false},
		"no report":               {nil, false},
		"a truncated report":      {reportOf(follower.server, term)[:7], false},
	} {
		err := leader.confirmLeader(deadline(t, 20*time.Millisecond), term, x.reader)
		if (err == nil) != x.confirmed {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// Voters that answer, but know a later term, do not confirm a leader.
func TestLaterTermsDoNotConfirm(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, nil)
	leader := c.leader()
	term := leader.raft.CurrentTerm()
	if err := leader.confirmLeader(deadline(t, patience), term, nil); err != nil {
		t.Errorf("its own term: %v", err)
	}
	if err := leader.confirmLeader(deadline(t, patience), term-1, nil); err == nil {
		t.Error("an earlier term was confirmed")
	}
}

// Over long lines, rounds overlap. Yet a read never takes its index from a round that began before it.
func TestOverlappingRoundsBeginAfterTheirReads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const distance = 160 * time.Millisecond
		var committed atomic.Uint64
		rounds := &readRounds{
			n: &Node{},
			find: func() (uint64, error) {
				defer time.Sleep(distance)
				return committed.Load(), nil
			},
			distance: func() time.Duration { return distance },
		}
		var reads sync.WaitGroup
		for range 100 {
			written := committed.Add(1)
			reads.Go(func() {
				begun := time.Now()
				index, err := rounds.get(t.Context())
				if took := time.Since(begun); err != nil || index < written || took > distance+pipelineStep(distance) {
					t.Errorf("after write %d: index %d after %v, %v", written, index, took, err)
				}
			})
			time.Sleep(3 * time.Millisecond)
		}
		reads.Wait()
	})
}
