package sim

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// pipelineWindow is the most requests in a pipeline, as in the real transport.
const pipelineWindow = 64

// pipeline is a raft.AppendPipeline that behaves like that of raft.NetworkTransport. It has one connection,
// whose receiver serves one request at a time. Its sender blocks while too many responses are unread.
type pipeline struct {
	from, to            *Port
	requests, responses *stream
	reset               <-chan struct{}

	inFlight chan *appendFuture
	done     chan raft.AppendFuture
	closed   chan struct{}
	once     sync.Once
}

// appendFuture is a request in a pipeline.
type appendFuture struct {
	start  time.Time
	args   *raft.AppendEntriesRequest
	resp   *raft.AppendEntriesResponse
	answer chan raft.RPCResponse
	err    error
}

func (f *appendFuture) Error() error                          { return f.err }
func (f *appendFuture) Start() time.Time                      { return f.start }
func (f *appendFuture) Request() *raft.AppendEntriesRequest   { return f.args }
func (f *appendFuture) Response() *raft.AppendEntriesResponse { return f.resp }

// AppendEntriesPipeline implements raft.Transport.
func (p *Port) AppendEntriesPipeline(_ raft.ServerID, to raft.ServerAddress) (raft.AppendPipeline, error) {
	q := p.net.port(string(to))
	if q == nil || p.dead() {
		return nil, errRefused
	}
	p.net.count("pipelines")
	pipe := &pipeline{
		from: p, to: q,
		requests: p.net.newStream(p.name, q.name), responses: p.net.newStream(q.name, p.name),
		reset:    p.net.broken(p.name, q.name),
		inFlight: make(chan *appendFuture, pipelineWindow),
		done:     make(chan raft.AppendFuture),
		closed:   make(chan struct{}),
	}
	go pipe.collect()
	return pipe, nil
}

// AppendEntries implements raft.AppendPipeline. The request may still arrive after the pipeline is closed.
func (p *pipeline) AppendEntries(
	args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse,
) (raft.AppendFuture, error) {
	if p.from.dead() {
		return nil, errReset
	}
	f := &appendFuture{start: time.Now(), args: args, resp: resp, answer: make(chan raft.RPCResponse, 1)}
	select {
	case p.inFlight <- f:
	case <-p.closed:
		return nil, raft.ErrPipelineShutdown
	}
	p.from.recordLeads(args.Term)
	p.from.wrote(args)
	rpc := raft.RPC{Command: copyEntries(args)}
	p.requests.send(func(there fate) {
		if there == lost || p.from.powerLost.Load() {
			return
		}
		r := p.from.deliver(p.to, rpc)
		p.responses.send(func(back fate) {
			if back != lost && !p.to.powerLost.Load() {
				f.answer <- r
			}
		})
	})
	return f, nil
}

// collect waits for the responses in order, and hands them to the consumer.
func (p *pipeline) collect() {
	for {
		select {
		case f := <-p.inFlight:
			f.err = awaitAnswer(p.from, p.reset, f.answer, f.resp)
			select {
			case p.done <- f:
			case <-p.closed:
				return
			}
		case <-p.closed:
			return
		}
	}
}

// Consumer implements raft.AppendPipeline.
func (p *pipeline) Consumer() <-chan raft.AppendFuture { return p.done }

// Close implements raft.AppendPipeline.
func (p *pipeline) Close() error {
	p.once.Do(func() { close(p.closed) })
	return nil
}
