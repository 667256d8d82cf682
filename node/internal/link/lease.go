package link

import (
	"time"

	"github.com/hashicorp/raft"
)

// heartbeat is a heartbeat on its way to a far or lossy follower.
type heartbeat struct {
	term uint64
	done chan struct{} // closed when resp and err are set
	resp raft.AppendEntriesResponse
	err  error
}

const (
	// resendDelay is a little less than the shortest time in which TCP resends a lost packet.
	resendDelay = 150 * time.Millisecond
	// lossyFor is how long a link counts as lossy after a response that took that long.
	lossyFor = 30 * time.Second
)

// recordDelay notes how long a server has taken to respond to a heartbeat.
func (t *Transport) recordDelay(id raft.ServerID, delay time.Duration) {
	if delay < resendDelay {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.follower(id).lastLate = time.Now()
}

// isLossy reports whether a follower needs an extended lease although it is near. One lost packet on each link
// would otherwise depose the leader, and its successor would fare no better.
func (t *Transport) isLossy(id raft.ServerID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.cfg.LeaseExtension != nil && time.Since(t.follower(id).lastLate) < lossyFor
}

// farHeartbeat serves Raft's heartbeat to a follower at the given distance, and extends the leader's lease.
//
// A leader steps down if a majority has not responded within its lease. Raft fixes that time at startup,
// before any round trip is known. So while the follower's last response is recent, Raft is told at once that it
// has responded again, and the real heartbeat goes on in the background.
//
// That is safe, because the lease only makes an isolated leader step down. No commit and no read relies on
// it, or on the response to a heartbeat. See docs/adr/0111.
func (t *Transport) farHeartbeat(
	id raft.ServerID, target raft.ServerAddress, distance time.Duration,
	args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse,
) error {
	if t.refused.Load() {
		return errRefused
	}
	beat, lastResponse := t.startHeartbeat(id, target, *args)
	if time.Since(lastResponse) < t.cfg.LeaseExtension(distance) {
		*resp = raft.AppendEntriesResponse{Term: args.Term, Success: true}
		return nil
	}
	select {
	case <-beat.done:
		*resp = beat.resp
		return beat.err
	case <-t.refusing:
		return errRefused
	}
}

// startHeartbeat sends a heartbeat in the background, unless one of the same term is still on its way. It
// returns that heartbeat, and when the follower last responded. The inner transport's timeout ends the goroutine.
func (t *Transport) startHeartbeat(
	id raft.ServerID, target raft.ServerAddress, args raft.AppendEntriesRequest,
) (beat *heartbeat, lastResponse time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	f := t.follower(id)
	if f.beat != nil && f.beat.term == args.Term {
		return f.beat, f.lastResponse
	}
	beat = &heartbeat{term: args.Term, done: make(chan struct{})}
	f.beat = beat
	go func() {
		defer close(beat.done)
		beat.err = t.sendHeartbeat(id, target, &args, &beat.resp)
		t.mu.Lock()
		defer t.mu.Unlock()
		if f.beat == beat {
			f.beat = nil
		}
	}()
	return beat, f.lastResponse
}
