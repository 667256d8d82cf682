package client

import (
	"cmp"
	"context"
	"errors"
	"math"
	"net/http"
	"slices"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/pause"
	"github.com/parley-chat/parley/wire"
)

// surveyEvery is how long stale reads stay with the node that a survey has chosen. The pages of one
// history should come from one node, and a survey can take as long as a dead node's timeout.
const surveyEvery = 30 * time.Second

// staleSource is the outcome of a survey of all nodes. It has a connection of its own, because the
// manager's goes to a leader, and a stale login must not be used for commands.
type staleSource struct {
	link     *link    // to the best node
	majority bool     // that node has reached a majority
	addrs    []string // all nodes that serve stale reads, the best first
	until    time.Time
}

// usable reports whether the survey is recent, and its connection open.
func (s *staleSource) usable() bool {
	select {
	case <-s.link.conn.Done():
		return false
	default:
		return time.Now().Before(s.until)
	}
}

// probe is what a survey has found out about one address.
type probe struct {
	addr  string
	link  *link         // nil if err is set
	asOf  time.Time     // zero if the node reaches a majority
	nodes []parley.Node // the nodes that it knows, if it reaches no majority
	err   error
}

// getStale is Get for a context that allows stale reads.
func (c *Client) getStale(ctx context.Context, q parley.Query) (parley.Result, error) {
	for try := 0; ; try++ {
		source, err := c.awaitStaleSource(ctx)
		if err != nil {
			return parley.Result{}, err
		}
		if denied := source.link.denied; denied.Code != parley.CodeOK {
			return denied, nil
		}
		attempt, reads := parley.WithStale(ctx)
		r, err := source.link.conn.Get(attempt, q)
		// If the node has lost its majority since the survey, the others may still have one. That is checked
		// only once, because a slow node can pass every survey and then fail to confirm the read.
		lostMajority := try == 0 && source.majority && !reads.AsOf().IsZero()
		if !lostMajority && (err == nil || !parley.CodeOf(err).Retryable()) {
			parley.StaleReadsOf(ctx).Record(reads.AsOf())
			return r, err
		}
		if ctx.Err() == nil && parley.CodeOf(err) != parley.CodeOverloaded {
			source.link.conn.Close() // so that the next attempt surveys again
		}
		if !pause.For(ctx, retryWait(try)) {
			return parley.Result{}, c.ctxError(ctx)
		}
	}
}

// awaitStaleSource returns the node for stale reads. It repeats the survey until a node serves them, or
// says why it does not. That refusal is final, because each repetition could count as a failed login.
func (c *Client) awaitStaleSource(ctx context.Context) (*staleSource, error) {
	if err := c.surveying.Acquire(ctx, 1); err != nil {
		return nil, c.ctxError(ctx)
	}
	defer c.surveying.Release(1)
	c.mu.Lock()
	source := c.stale
	c.mu.Unlock()
	if source != nil && source.usable() {
		return source, nil
	}
	for round := 0; !c.isClosed(); round++ {
		source, err := c.survey(ctx)
		switch {
		case err != nil:
			return nil, err
		case source != nil:
			c.setStaleSource(source)
			return source, nil
		case !pause.For(ctx, roundWait(round)):
			return nil, c.ctxError(ctx)
		}
	}
	return nil, errClosed()
}

// setStaleSource replaces the node for stale reads, and closes the connection to the previous one. After
// Close, it closes the new one, too.
func (c *Client) setStaleSource(source *staleSource) {
	c.mu.Lock()
	previous, closed := c.stale, c.closed
	c.stale = source
	c.mu.Unlock()
	if previous != nil {
		previous.link.conn.Close()
	}
	if closed && source != nil {
		source.link.conn.Close()
	}
}

// survey asks all nodes, and chooses one that reaches a majority, or else the one with the newest data. It
// never chooses a node whose generation another one has replaced. If there is none, it returns a node's
// refusal of stale reads, or neither a source nor an error.
func (c *Client) survey(ctx context.Context) (*staleSource, error) {
	probes := c.probeAll(ctx)
	var usable []probe
	var refusal error
	for _, p := range probes {
		switch {
		case p.err == nil && c.isCurrent(p.link):
			usable = append(usable, p)
		case p.err == nil:
			p.link.conn.Close()
		case refusesStaleReads(p.err) && parley.ReasonOf(refusal) != parley.ReasonCredentialsUnconfirmed:
			refusal = p.err
		}
	}
	if len(usable) == 0 {
		return nil, refusal
	}
	slices.SortStableFunc(usable, func(a, b probe) int { return cmp.Compare(a.age(), b.age()) })
	best := usable[0]
	source := &staleSource{link: best.link, majority: best.asOf.IsZero(), until: time.Now().Add(surveyEvery)}
	for _, p := range usable {
		source.addrs = append(source.addrs, p.addr)
		if p.link != best.link {
			p.link.conn.Close()
		}
	}
	return source, nil
}

// age orders nodes by how old their data is. It is lowest for a node that reaches a majority.
func (p probe) age() int64 {
	if p.asOf.IsZero() {
		return math.MinInt64
	}
	return -p.asOf.Unix()
}

func refusesStaleReads(err error) bool {
	switch parley.ReasonOf(err) {
	case parley.ReasonStaleReadsDisabled, parley.ReasonStateTooOld, parley.ReasonNodeRemoved,
		parley.ReasonCredentialsUnconfirmed:
		return true
	}
	return false
}

// isCurrent reports whether the client knows of no later generation than that of l.
func (c *Client) isCurrent(l *link) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return l.generation >= c.generation
}

// probeAll probes all known addresses in parallel, and those that their nodes name. It stops early at a
// node that reaches a majority.
func (c *Client) probeAll(ctx context.Context) (probes []probe) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	results := make(chan probe)
	started := make(map[string]bool)
	for {
		c.mu.Lock()
		targets := c.addrs.targets()
		c.mu.Unlock()
		for _, t := range targets {
			if !started[t.addr] && ctx.Err() == nil {
				started[t.addr] = true
				go func() { results <- c.probe(ctx, t) }()
			}
		}
		if len(probes) == len(started) {
			return probes
		}
		p := <-results
		probes = append(probes, p)
		if p.err == nil && p.asOf.IsZero() && c.isCurrent(p.link) {
			cancel()
		}
		c.mu.Lock()
		for _, m := range p.nodes {
			if m.ID != p.link.node {
				c.addrs.advertise(m.ID, m.Client)
			}
		}
		c.mu.Unlock()
	}
}

// probe logs in at one address, and finds out how new the node's data is.
func (c *Client) probe(ctx context.Context, t target) probe {
	ctx, reads := parley.WithStale(ctx)
	l, err := c.connect(ctx, t, wire.ModeAny, 4*c.cfg.DialTimeout, nil)
	if err != nil {
		return probe{addr: t.addr, err: err}
	}
	if _, err := l.conn.Get(ctx, parley.GetPolicy{}); err != nil {
		l.conn.Close()
		return probe{addr: t.addr, err: annotateError(ctx, t.addr, err)}
	}
	p := probe{addr: t.addr, link: l, asOf: reads.AsOf()}
	if !p.asOf.IsZero() {
		status, _ := l.conn.Get(ctx, parley.Status{}) // without it, the survey has only the known addresses
		p.nodes = status.Nodes
	}
	return p
}

// tryStaleNodes is tryNodes for a download that may be stale. Without a majority, it tries each node that
// serves stale reads once, because any of them may lack the file.
func (c *Client) tryStaleNodes(ctx context.Context, try func(site string) error) error {
	source, err := c.awaitStaleSource(ctx)
	if err != nil {
		return err
	}
	for _, addr := range source.addrs {
		err = try(c.scheme() + addr)
		if final, ok := errors.AsType[finalError](err); ok {
			return final.error
		}
		if !parley.CodeOf(err).Retryable() && parley.ReasonOf(err) != parley.ReasonFileNotOnNode {
			return err
		}
	}
	if source.majority { // the survey has stopped at that node, so there may be others
		return c.tryNodes(ctx, try)
	}
	return err
}

// recordAsOf records in ctx that an HTTP response is stale, if it is.
func recordAsOf(ctx context.Context, answer *http.Response) {
	asOf, err := time.Parse(time.RFC3339, answer.Header.Get("Parley-As-Of"))
	if reads := parley.StaleReadsOf(ctx); reads != nil && err == nil {
		reads.Record(asOf)
	}
}
