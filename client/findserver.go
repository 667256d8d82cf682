package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/pause"
	"github.com/parley-chat/parley/wire"
)

const (
	// Connection attempts are staggered, as in Happy Eyeballs: each server gets a head start before
	// the next one is tried in parallel. One that has not accepted the connection yet may be down,
	// so its head start is shorter. One that has accepted it may only be busy.
	dialHeadStart  = 50 * time.Millisecond
	helloHeadStart = 100 * time.Millisecond
	maxHeadStart   = 400 * time.Millisecond // both grow up to this with each round

	// followerAfter is how long the client tries to reach the leader to which it was redirected,
	// before it settles for a follower.
	followerAfter = time.Second

	// farLeader is the round trip from a follower to the leader from which a client beside that follower
	// stays there. A new connection to the leader would cost several such round trips, and gain nothing.
	farLeader = 20 * time.Millisecond
)

// errNearFollower ends a round at a follower that is much nearer to the client than to the leader.
var errNearFollower = errors.New("the leader is far away")

// errNoOther ends a search for another leader: the current server still leads.
var errNoOther = errors.New("no other server leads")

// searchTask is a search for a server, on its own goroutine. The manager waits for it.
type searchTask struct {
	cancel context.CancelFunc
	found  chan *link // receives one value: the connection, or nil
}

// startSearch starts a search for a server after a wait. If current is nil, the search goes on
// until it finds one. Otherwise it tries each server once, to see whether another one has taken
// over from current. n is the number of earlier such searches, for the backoff.
func (c *Client) startSearch(ctx context.Context, current *link, n int, wait time.Duration) *searchTask {
	ctx, cancel := context.WithCancel(ctx)
	s := &searchTask{cancel: cancel, found: make(chan *link, 1)}
	go func() {
		defer cancel()
		if !pause.For(ctx, wait) {
			s.found <- nil
			return
		}
		s.found <- c.findServer(ctx, current, n)
	}()
	return s
}

// stop ends the search, and returns the connection if there is one.
func (s *searchTask) stop() *link {
	s.cancel()
	return <-s.found
}

func (c *Client) findServer(ctx context.Context, current *link, n int) *link {
	leaderless := false // the current server has no leader, so the client needs one that has
	if current != nil {
		c.mu.Lock()
		leaderless, current.leaderless = current.leaderless, false
		c.mu.Unlock()
	}
	mode := wire.ModeLeader
	if c.cfg.Any && !leaderless {
		mode = wire.ModeAny
	}
	s := c.newSearcher(mode, current)
	s.leaderless = leaderless
	s.lastRound = current != nil
	s.wantsNearFollower = current == nil
	ctx, cancel := context.WithCancel(ctx)
	defer s.stop(cancel)
	for ; ; n++ {
		l, err := s.round(ctx, n)
		if errors.Is(err, errNearFollower) {
			if l := c.connectThrough(ctx, s.follower); l != nil {
				l.forwards = false // the client does not move on to the leader
				l.answerTimeout += 2 * s.leaderDistance
				return l
			}
			s.wantsNearFollower = false
			continue
		}
		if l == nil && !s.redirected.IsZero() && (leaderless || current == nil && time.Since(s.redirected) >= followerAfter) {
			l = c.connectThrough(ctx, s.follower)
		}
		if l == nil && leaderless && ctx.Err() == nil && !errors.Is(err, errNoOther) { // the server will prompt another search
			c.emit(Event{Kind: Retrying, Err: fmt.Errorf("%s has no majority or is sick: %w", current.node, err), Wait: leaderRetry})
		}
		if l != nil || current != nil || ctx.Err() != nil {
			return l
		}
		c.mu.Lock()
		c.lastErr = err
		c.mu.Unlock()
		wait := roundWait(n)
		if !s.awaitsFirstAnswer() {
			c.emit(Event{Kind: Retrying, Err: err, Wait: wait})
		}
		if l := s.waitBetweenRounds(ctx, wait); l != nil || ctx.Err() != nil {
			return l
		}
	}
}

// connectThrough connects to a follower, which forwards commands to the leader.
func (c *Client) connectThrough(ctx context.Context, follower target) *link {
	l, err := c.connect(ctx, follower, wire.ModeAny, c.cfg.DialTimeout, nil)
	if err != nil {
		return nil
	}
	l.forwards = !c.cfg.Any
	return l
}

// searcher tries servers until one accepts the client. It tries several in parallel, so that
// an unresponsive server does not delay the search.
//
// One goroutine owns it. Each attempt has its own goroutine, and stop waits for them.
type searcher struct {
	c          *Client
	mode       wire.Mode
	current    *link // the current connection, when looking for a new leader; otherwise nil
	leaderless bool  // the server of current knows no leader
	// lastRound is set if no further round follows. The round then waits for its pending attempts, because
	// a far server takes longer than any head start.
	lastRound         bool
	wantsNearFollower bool // a round may end with errNearFollower

	replies chan reply
	pending map[string]bool // addresses with a pending attempt
	slow    map[string]int  // how often an address accepted a connection, but did not answer in time

	todo       []target        // not yet tried in this round
	tried      map[string]bool // tried in this round
	problems   []problem       // the last error of each address
	follower   target          // the last server that redirected to another one
	redirected time.Time       // time of the first redirect; zero if there was none

	leaderDistance time.Duration // the round trip from follower to the leader; 0 if that is near
}

// reply reports the progress or the outcome of a connection attempt.
type reply struct {
	target   target
	accepted bool // the server accepted the connection; another reply will follow
	link     *link
	err      error
	took     time.Duration // of the whole attempt
}

// problem is the last error of an address.
type problem struct {
	addr     string
	err      error
	answered bool // the server answered, and refused
}

func (c *Client) newSearcher(mode wire.Mode, current *link) *searcher {
	return &searcher{
		c: c, mode: mode, current: current,
		replies: make(chan reply), pending: make(map[string]bool), slow: make(map[string]int),
	}
}

// stop ends all attempts and waits for them.
func (s *searcher) stop(cancel context.CancelFunc) {
	cancel()
	for len(s.pending) > 0 {
		r := <-s.replies
		if r.accepted {
			continue
		}
		delete(s.pending, r.target.addr)
		if r.link != nil {
			r.link.conn.Close()
		}
	}
}

// round tries each server once and returns the first connection. It tries the next
// server when one has failed or has used up its head start.
func (s *searcher) round(ctx context.Context, n int) (*link, error) {
	s.startRound()
	timer := time.NewTimer(headStart(helloHeadStart, n))
	defer timer.Stop()
	var last target
	for next, late := true, false; ; {
		t, ok := target{}, false
		if next || len(s.pending) == 0 {
			t, ok = s.nextTarget()
		}
		switch {
		case ok:
			last = t
			s.tryServer(ctx, t)
			timer.Reset(headStart(dialHeadStart, n))
		case late && !s.lastRound || len(s.pending) == 0:
			return nil, s.summary()
		}
		next, late = true, false
		select {
		case <-ctx.Done():
			return nil, s.summary()
		case <-timer.C:
			late = true
		case r := <-s.replies:
			if r.accepted {
				next = false
				if r.target == last {
					timer.Reset(headStart(helloHeadStart, n))
				}
				continue
			}
			if l, err := s.handle(r); l != nil || err != nil {
				return l, err
			}
		}
	}
}

// waitBetweenRounds waits for d. It returns early if an attempt from an earlier round succeeds.
func (s *searcher) waitBetweenRounds(ctx context.Context, d time.Duration) *link {
	timer := time.NewTimer(d)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-timer.C:
			return nil
		case r := <-s.replies:
			if r.accepted {
				continue
			}
			if l, _ := s.handle(r); l != nil {
				return l
			}
		}
	}
}

// startRound lists the servers for the next round.
func (s *searcher) startRound() {
	s.c.mu.Lock()
	defer s.c.mu.Unlock()
	s.todo = s.c.addrs.targets()
	s.tried = map[string]bool{"": true}
	if s.current != nil && !s.leaderless { // with no leader there, retry the address: it may be a load balancer
		s.tried[s.current.addr] = true
	}
}

// nextTarget removes the next server from the list.
func (s *searcher) nextTarget() (target, bool) {
	for len(s.todo) > 0 {
		t := s.todo[0]
		s.todo = s.todo[1:]
		if !s.tried[t.addr] && !s.pending[t.addr] {
			s.tried[t.addr] = true
			return t, true
		}
	}
	return target{}, false
}

// tryServer starts an attempt. A server that was too slow before gets up to four times
// as much time: it may have many clients, and each new attempt adds to its work.
func (s *searcher) tryServer(ctx context.Context, t target) {
	s.pending[t.addr] = true
	limit := s.c.cfg.DialTimeout << min(s.slow[t.addr], 2)
	go func() {
		began := time.Now()
		l, err := s.c.connect(ctx, t, s.mode, limit, func() { s.replies <- reply{target: t, accepted: true} })
		s.replies <- reply{target: t, link: l, err: err, took: time.Since(began)}
	}()
}

// handle records how an attempt ended. It returns the connection if the client can use
// it, and an error if the search is over without one.
func (s *searcher) handle(r reply) (*link, error) {
	delete(s.pending, r.target.addr)
	var redirect *wire.Redirect
	var refusal *parley.Error
	switch {
	case r.link != nil && (s.current == nil || r.link.node != s.current.node):
		return r.link, nil
	case r.link != nil: // the current server, at another address
		r.link.conn.Close()
		if !s.c.cfg.Any {
			return nil, errNoOther
		}
	case errors.As(r.err, &redirect):
		if s.current != nil && redirect.Node == s.current.node {
			return nil, errNoOther
		}
		s.c.emit(Event{Kind: Redirected, Node: redirect.Node, Addr: redirect.Addr})
		s.follower, s.leaderDistance = r.target, redirect.RoundTrip
		if s.redirected.IsZero() {
			s.redirected = time.Now()
		}
		s.record(problem{r.target.addr, fmt.Errorf("%s: %w", r.target.addr, redirect), true})
		s.c.mu.Lock()
		first, last := s.c.addrs.redirect(redirect.Node, redirect.Addr)
		s.c.mu.Unlock()
		s.todo = append(slices.Insert(s.todo, 0, first), last)
		if s.wantsNearFollower && redirect.RoundTrip >= max(farLeader, 2*r.took) {
			return nil, errNearFollower
		}
	default:
		if errors.Is(r.err, errSlow) {
			s.slow[r.target.addr]++
		}
		s.record(problem{r.target.addr, r.err, errors.As(r.err, &refusal)})
	}
	return nil, nil
}

// awaitsFirstAnswer reports whether the first attempt at some address is still pending. That server has not
// failed: to check a password takes longer than a head start. The dial timeout limits how long this lasts.
func (s *searcher) awaitsFirstAnswer() bool {
	for addr := range s.pending {
		if !slices.ContainsFunc(s.problems, func(p problem) bool { return p.addr == addr }) {
			return true
		}
	}
	return false
}

// record keeps the last problem of each address.
func (s *searcher) record(p problem) {
	s.problems = slices.DeleteFunc(s.problems, func(o problem) bool { return o.addr == p.addr })
	s.problems = append(s.problems, p)
}

// SearchError says why no server could be used. Its code is [parley.CodeNoQuorum].
type SearchError struct {
	// Servers has the last error of each address that was tried.
	Servers map[string]error

	summary *parley.Error
}

func (e *SearchError) Error() string { return e.summary.Detail }
func (e *SearchError) Unwrap() error { return e.summary }

// summary is an error with the problems of all servers.
func (s *searcher) summary() error {
	what, servers := "no server reachable", make(map[string]error)
	var list []string
	for _, p := range s.problems {
		servers[p.addr] = p.err
		list = append(list, p.err.Error())
		if p.answered {
			what = "no leader found"
		}
	}
	for addr := range s.pending {
		if servers[addr] == nil {
			servers[addr] = fmt.Errorf("%s: no answer yet", addr)
			list = append(list, servers[addr].Error())
		}
	}
	return &SearchError{servers, parley.Errorf(parley.CodeNoQuorum, "%s: %s", what, strings.Join(list, "; "))}
}
