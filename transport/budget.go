package transport

import (
	"context"
	"io"
	"iter"
	"math"
	"runtime"
	"runtime/debug"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/fair"
	"github.com/parley-chat/parley/internal/name"
)

// Budget holds the resources that a node shares among its clients, with a quota for each address.
// Gateways acquire from it before they read a request or build a response. The zero value has no
// limits.
//
// SECURITY.md describes how much an attacker must leave to others.
type Budget struct {
	// Memory limits the bytes that clients can pin indefinitely: incomplete requests, unread
	// responses, and connections with unusually large state.
	Memory *fair.Semaphore
	// Commands limits pending commands. A large command takes several slots; see [fair.Slots].
	Commands *fair.Semaphore
	// Queries limits concurrent queries. Go has no goroutine priorities, so too many of them would
	// starve Raft.
	Queries *fair.Semaphore
	// Searches limits the processor time of searches. They do not count as Queries, because they wait
	// much longer.
	Searches *fair.Turns
	// Suspended limits the queries and searches that only wait for other nodes. These take nothing
	// from Queries and Searches, which a long round trip would otherwise use up; see [fair.Suspend].
	Suspended *fair.Semaphore
	// MaxConns is how many connections fit into the memory limit, at the fixed cost of each.
	MaxConns int
	// HasRelay reports whether a peer relays the commands of webhooks, which then need not wait for this
	// node to find a leader. It may be nil.
	HasRelay func() bool

	leadership parley.Leadership // nil means that there is always a leader
}

// How the memory limit (GOMEMLIMIT) is divided. The fractions are small because the garbage collector
// lets the heap grow to twice its live size.
const (
	memoryDivisor = 8        // an eighth is for [Budget].Memory
	connsDivisor  = 4        // a quarter is for connections
	connMemory    = 48 << 10 // bytes that any connection needs
	defaultMemory = 1 << 30  // for [Budget].Memory, if there is no limit

	maxCommands = 2048
	maxQueries  = 64
	// maxSuspended is enough for 1,700 queries a second at a round trip of 300 ms.
	maxSuspended = 512

	maxSearchers = 4 // waiting addresses above which the processors idle between searches
)

// NewBudget returns the budget of a node.
func NewBudget(leadership parley.Leadership) *Budget {
	limit := debug.SetMemoryLimit(-1)
	conns := int(min(limit/connsDivisor/connMemory, math.MaxInt32))
	if limit == math.MaxInt64 {
		limit = defaultMemory
	}
	return &Budget{
		MaxConns:   conns,
		Memory:     fair.NewBudget(limit/memoryDivisor, "bytes of the memory for clients"),
		Commands:   fair.NewSemaphore(maxCommands, "pending commands"),
		Queries:    fair.NewSemaphore(maxQueries, "pending queries"),
		Searches:   fair.NewTurns(fair.NewCPULimiter(runtime.GOMAXPROCS(0)/4, maxSearchers)),
		Suspended:  fair.NewBudget(maxSuspended, "queries that wait for other nodes"),
		leadership: leadership,
	}
}

// Service wraps the services that of returns, so that each command and query is charged to the quota
// of the client's address.
func (b *Budget) Service(of func(address string) parley.Service) func(address string) parley.Service {
	return func(address string) parley.Service { return client{svc: of(address), b: b, who: address} }
}

// Login is like [Budget.Service], for clients that log in.
func (b *Budget) Login(login parley.Login) parley.Login {
	return func(ctx context.Context, who parley.Credentials) (parley.Service, parley.Identity, error) {
		svc, id, err := login(ctx, who)
		if err != nil {
			return nil, id, err
		}
		return client{svc: svc, b: b, who: who.Address, webhook: name.IsRoom(id.User)}, id, nil
	}
}

// client is a service that charges the budget for one client. Values for the same login and address
// compare equal.
type client struct {
	svc parley.Service
	b   *Budget
	who string

	webhook bool
}

var _ parley.Subscriber = client{}

// Start implements [parley.Service]. Each attempt of a command holds slots in proportion to its
// size. Between attempts it holds none, so it blocks nobody.
func (c client) Start(ctx context.Context, r parley.Request, done func(parley.Result, error)) {
	slots := fair.Slots(parley.SizeOf(r.Command))
	if relayed := c.webhook && c.b.HasRelay != nil && c.b.HasRelay(); !relayed {
		c.b.awaitLeader(ctx)
	}
	if err := c.b.Commands.Acquire(ctx, c.who, slots); err != nil {
		done(parley.Result{}, parley.Errorf(parley.CodeOverloaded, "canceled before the command had begun: %v", err))
		return
	}
	c.svc.Start(ctx, r, func(result parley.Result, err error) {
		c.b.Commands.Release(c.who, slots)
		done(result, err)
	})
}

// Get implements [parley.Service].
func (c client) Get(ctx context.Context, q parley.Query) (parley.Result, error) {
	spec, _ := parley.QuerySpecOf(q)
	if spec.Consistency != parley.ReadLocal {
		c.b.awaitLeaderToRead(ctx)
	}
	job := &fair.Job{Acquire: c.acquireSlot, Suspended: c.b.Suspended, Who: c.who}
	if spec.Cost == parley.CostSearch {
		job.Acquire = c.acquireTurn
	}
	if err := job.Begin(ctx); err != nil {
		return parley.Result{}, err
	}
	defer job.End()
	return c.svc.Get(fair.WithJob(ctx, job), q)
}

// acquireSlot waits until a query may run.
func (c client) acquireSlot(ctx context.Context) (release func(), err error) {
	if err := c.b.Queries.Acquire(ctx, c.who, 1); err != nil {
		return nil, parley.Errorf(parley.CodeOverloaded, "canceled while other queries were running: %v", err)
	}
	return func() { c.b.Queries.Release(c.who, 1) }, nil
}

// acquireTurn waits until a search may run.
func (c client) acquireTurn(ctx context.Context) (release func(), err error) {
	release, err = c.b.Searches.Acquire(ctx, c.who)
	if err != nil {
		return nil, parley.Errorf(parley.CodeOverloaded, "canceled while others were searching: %v", err)
	}
	return release, nil
}

// Upload implements [parley.Files].
func (c client) Upload(ctx context.Context, u parley.Upload) (parley.File, error) {
	c.b.awaitLeader(ctx)
	return parley.FilesOf(c.svc).Upload(ctx, u)
}

// Download implements [parley.Files].
func (c client) Download(ctx context.Context, d parley.Download) (parley.File, io.ReaderAt, error) {
	c.b.awaitLeaderToRead(ctx)
	return parley.FilesOf(c.svc).Download(ctx, d)
}

// Watch implements [parley.Service].
func (c client) Watch(ctx context.Context, user string, after parley.MessageID) iter.Seq2[parley.Message, error] {
	return parley.Messages(ctx, c, user, after)
}

// Subscribe implements [parley.Subscriber].
func (c client) Subscribe(ctx context.Context, user string, after parley.MessageID, ready func()) parley.Next {
	c.b.awaitLeader(ctx)
	return parley.Subscribe(ctx, c.svc, user, after, ready)
}

// noticeTimeout is the longest that a request waits for this node to learn of a new leader. That can
// take longer than the election if the leader's address is not known yet.
const noticeTimeout = time.Second

// awaitLeader waits while there is no leader. Thousands of clients then wait on one channel; if they
// all kept retrying instead, they would delay the election.
func (b *Budget) awaitLeader(ctx context.Context) {
	if b.leadership == nil {
		return
	}
	leader, changed := b.leadership()
	if leader.ID != "" {
		return
	}
	timeout := time.NewTimer(noticeTimeout)
	defer timeout.Stop()
	for leader.ID == "" {
		select {
		case <-changed:
			leader, changed = b.leadership()
		case <-timeout.C:
			return
		case <-ctx.Done():
			return
		}
	}
}

// awaitLeaderToRead is awaitLeader, unless ctx allows stale reads, which need no leader.
func (b *Budget) awaitLeaderToRead(ctx context.Context) {
	if parley.StaleReadsOf(ctx) == nil {
		b.awaitLeader(ctx)
	}
}
