package link

import (
	"time"

	"github.com/hashicorp/raft"
)

// requestsPerRoundTrip limits the rate of requests in a pipeline. Entries that arrive faster share a
// request, and with it a flush on the follower. The inner transport must allow more than this in flight.
const requestsPerRoundTrip = 32

// AppendEntriesPipeline implements raft.Transport. Only a far follower gets a pipeline. On a LAN, it would
// make nothing faster.
func (t *Transport) AppendEntriesPipeline(id raft.ServerID, target raft.ServerAddress) (raft.AppendPipeline, error) {
	distance := t.distance(target)
	if distance == 0 || t.refused.Load() {
		return nil, raft.ErrPipelineReplicationNotSupported
	}
	inner, err := t.Transport.AppendEntriesPipeline(id, target)
	if err != nil {
		return nil, err
	}
	p := &pipeline{
		t: t, inner: inner, id: id, target: target,
		responses: make(chan raft.AppendFuture), closed: make(chan struct{}),
	}
	t.relayed.Go(p.relayResponses)
	return p, nil
}

// pipeline sends entries to a follower without waiting for its responses.
//
// At the first refusal or error, Raft stops reading responses, but its sender may be waiting for room in the
// inner pipeline, and would wait forever (hashicorp/raft #612). So this one then closes the inner pipeline.
// Raft goes back to single requests, and opens a new pipeline when the follower has caught up.
type pipeline struct {
	t         *Transport
	inner     raft.AppendPipeline
	id        raft.ServerID
	target    raft.ServerAddress
	responses chan raft.AppendFuture
	closed    chan struct{} // closed by Close
}

// AppendEntries implements raft.AppendPipeline.
func (p *pipeline) AppendEntries(
	args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse,
) (raft.AppendFuture, error) {
	if p.t.refused.Load() {
		return nil, errRefused
	}
	next := time.Now().Add(p.t.distance(p.target) / requestsPerRoundTrip)
	p.t.addBacklog(args)
	req := p.t.entriesRequest(p.id, args)
	future, err := p.inner.AppendEntries(&req, resp)
	if err == nil {
		p.t.sleep(time.Until(next))
	}
	return future, err
}

// Consumer implements raft.AppendPipeline.
func (p *pipeline) Consumer() <-chan raft.AppendFuture { return p.responses }

// Close implements raft.AppendPipeline. Call it once.
func (p *pipeline) Close() error {
	close(p.closed)
	return nil
}

// relayResponses passes the follower's responses on to Raft, up to the first one that is no success.
func (p *pipeline) relayResponses() {
	defer p.inner.Close()
	for {
		var future raft.AppendFuture
		select {
		case future = <-p.inner.Consumer():
		case <-p.closed:
			return
		case <-p.t.refusing:
			return
		}
		resp := future.Response()
		if future.Error() != nil {
			resp.Success = false // Raft does not look at the error
		}
		// An old copy is not detected here: its node has restarted, which ends a pipeline.
		p.t.recordResponse(p.id, 0, future.Request(), resp)
		select {
		case p.responses <- future:
		case <-p.closed:
			return
		}
		if !resp.Success {
			return
		}
	}
}

// backlogBytes is the size up to which addBacklog fills a request.
const backlogBytes = 8 << 20

// addBacklog appends further entries to a request that Raft has cut off at its maximum count. Otherwise a
// follower that lags would need a round trip for every few kilobytes of small entries.
//
// Only committed entries are added, because they never change. Raft looks at the request afterwards to
// see how far it has got.
func (t *Transport) addBacklog(a *raft.AppendEntriesRequest) {
	if t.cfg.ReadEntry == nil || len(a.Entries) < t.cfg.MaxEntries {
		return
	}
	const overhead = 128 // roughly what Raft's encoding adds to each entry
	size := 0
	for _, e := range a.Entries {
		size += overhead + len(e.Data)
	}
	for index := a.Entries[len(a.Entries)-1].Index + 1; index <= a.LeaderCommitIndex && size < backlogBytes; index++ {
		e := new(raft.Log)
		if t.cfg.ReadEntry(index, e) != nil { // it has been compacted away
			return
		}
		a.Entries = append(a.Entries, e)
		size += overhead + len(e.Data)
	}
}
