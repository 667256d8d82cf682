package transport

import (
	"context"
	"io"
	"iter"
	"math"
	"runtime"
	"runtime/debug"
	"time"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/internal/fair"
)

// Budget is what a node has for all its clients. All gateways take from it before they read a request,
// and before they make an answer. Each address has a share. The zero value has no limits.
//
// SECURITY.md says what remains for others.
type Budget struct {
	// Memory is for what clients can hold as long as they like: requests that do not arrive completely,
	// answers that are not read, and connections that need much.
	Memory *fair.Semaphore
	// Commands are pending commands. A large one counts as several, see [fair.Places].
	Commands *fair.Semaphore
	// Queries are those that are being answered. Raft has no priority over them, so it would wait
	// for their goroutines if there were many.
	Queries *fair.Semaphore
	// Searches have a part of the processors. They are no Queries, because they wait much longer.
	Searches *fair.Turns
	// MaxConns is how many connections the memory limit allows. It is for what each one needs in any case.
	MaxConns int

	leadership parley.Leadership // nil: there is always a leader
}

// The heap grows to twice of what is used. So these parts of the memory limit (GOMEMLIMIT) are small.
const (
	memoryDivisor = 8 // an eighth is for [Budget].Memory
	connsDivisor  = 4 // a quarter is for connections
	connMemory    = 48 << 10
	defaultMemory = 1 << 30 // for [Budget].Memory, if there is no limit

	maxCommands = 2048
	maxQueries  = 64

	maxSearchers = 4 // addresses that wait; with more, the processors rest between searches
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
		leadership: leadership,
	}
}

// Service returns a function that returns the service for a client at an address. It takes from the budget
// for each command and each query.
func (b *Budget) Service(of func(address string) parley.Service) func(address string) parley.Service {
	return func(address string) parley.Service { return client{of(address), b, address} }
}

// Login is Service for clients that log in.
func (b *Budget) Login(login parley.Login) parley.Login {
	return func(ctx context.Context, who parley.Credentials) (parley.Service, parley.Identity, error) {
		svc, id, err := login(ctx, who)
		if err != nil {
			return nil, id, err
		}
		return client{svc, b, who.Address}, id, nil
	}
}

// client is the service for one client. Two of them are equal if they are for the same login.
type client struct {
	svc parley.Service
	b   *Budget
	who string
}

var _ parley.Subscriber = client{}

// Start implements [parley.Service]. Each attempt of a command needs a place. A command that waits for its
// next attempt has none, so it holds up nobody.
func (c client) Start(ctx context.Context, r parley.Request, done func(parley.Result, error)) {
	places := fair.Slots(0)
	switch cmd := r.Command.(type) {
	case parley.Send:
		places = fair.Slots(len(cmd.Body) + len(cmd.Attributes))
	case parley.SetProfile:
		places = fair.Slots(len(cmd.Item) + len(cmd.Value))
	}
	c.b.awaitLeader(ctx)
	if err := c.b.Commands.Acquire(ctx, c.who, places); err != nil {
		done(parley.Result{}, parley.Errorf(parley.CodeOverloaded, "canceled before the command had begun: %v", err))
		return
	}
	c.svc.Start(ctx, r, func(result parley.Result, err error) {
		c.b.Commands.Release(c.who, places)
		done(result, err)
	})
}

// Get implements [parley.Service].
func (c client) Get(ctx context.Context, q parley.Query) (parley.Result, error) {
	switch q.(type) {
	case parley.Status, parley.OpenSession: // a node answers these without a leader
	default:
		c.b.awaitLeader(ctx)
	}
	if q, ok := q.(parley.Search); ok {
		return c.search(ctx, q)
	}
	if err := c.b.Queries.Acquire(ctx, c.who, 1); err != nil {
		return parley.Result{}, parley.Errorf(parley.CodeOverloaded, "canceled before the query had begun: %v", err)
	}
	defer c.b.Queries.Release(c.who, 1)
	return c.svc.Get(ctx, q)
}

func (c client) search(ctx context.Context, q parley.Search) (r parley.Result, err error) {
	if canceled := c.b.Searches.Do(ctx, c.who, func() { r, err = c.svc.Get(ctx, q) }); canceled != nil {
		return r, parley.Errorf(parley.CodeOverloaded, "canceled while others were searching: %v", canceled)
	}
	return r, err
}

// Upload implements [parley.Files].
func (c client) Upload(ctx context.Context, u parley.Upload) (parley.File, error) {
	c.b.awaitLeader(ctx)
	return parley.FilesOf(c.svc).Upload(ctx, u)
}

// Download implements [parley.Files].
func (c client) Download(ctx context.Context, d parley.Download) (parley.File, io.ReaderAt, error) {
	c.b.awaitLeader(ctx)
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

// noticeTimeout is the maximum time for which clients wait for the notice of a new leader. The
// notice comes late if the address of the leader is not known yet.
const noticeTimeout = time.Second

// awaitLeader waits while there is no leader. Thousands of clients wait for the same notice. If they all
// asked again and again, they would delay the election.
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
