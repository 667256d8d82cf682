package node

import (
	"context"
	"iter"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm"
	"github.com/parley-chat/parley/internal/fair"
	"github.com/parley-chat/parley/internal/pause"
)

var errStopping = parley.Errorf(parley.CodeShuttingDown, "this node is stopping")

// Start implements [parley.Service]. A follower forwards the command to the leader.
//
// Commands without a session take effect in the order of their Start calls only while the leader
// stays the same, because a command that was forwarded to the previous leader may arrive late.
func (n *Node) Start(ctx context.Context, r parley.Request, done func(parley.Result, error)) {
	if answer, only := n.fsm.AnswerIndex(r); only {
		done(answer, nil)
		return
	}
	if err := n.requireVersion(fsm.Needs(r.Command)); err != nil { // a leader with an older binary could not decode the command
		done(parley.Result{}, err)
		return
	}
	if relay := n.currentRelay(); relay != "" && isFromWebhook(r) && !n.stopping.Load() {
		n.cfg.Network.Peer(relay).Start(ctx, r, done)
		return
	}
	n.startAtLeader(ctx, r, done)
}

// startAtLeader proposes a command, or forwards it to the leader. Without a leader, it refuses the command.
func (n *Node) startAtLeader(ctx context.Context, r parley.Request, done func(parley.Result, error)) {
	l := n.leader.Load()
	if l.ID != "" && !l.Self && !n.stopping.Load() {
		n.cfg.Network.Peer(l.ID).Start(ctx, r, done)
		return
	}
	n.startLocal(ctx, r, done)
}

// startLocal proposes a command if this node is the leader, and refuses it otherwise.
func (n *Node) startLocal(ctx context.Context, r parley.Request, done func(parley.Result, error)) {
	switch {
	case n.stopping.Load():
		done(parley.Result{}, errStopping)
	case !n.leader.Load().Self:
		done(parley.Result{}, n.notLeader())
	default:
		if err := fsm.Malformed(r); err != nil {
			done(parley.Result{}, err)
			return
		}
		n.proposer.start(ctx, r, done)
	}
}

// notLeader returns the error for a request that only the leader can serve. It names the leader, if
// there is one, and promises that nothing was applied.
func (n *Node) notLeader() *parley.Error {
	l := n.leader.Load()
	switch {
	case l.ID == "" && n.removed():
		return parley.Errorf(parley.CodeNotLeader, "%s has been removed from the cluster", n.cfg.Name)
	case l.ID == "" || l.Self:
		return parley.Errorf(parley.CodeNotLeader, "this node finds no leader: it is cut off, or no majority of the nodes has elected one")
	}
	return &parley.Error{Code: parley.CodeNotLeader, Detail: n.cfg.Name + " follows " + l.ID, Leader: l.ID}
}

// maxWaitingLists is how many queries for lists of users or rooms may be waiting before their
// processor time is throttled.
const maxWaitingLists = 16

// Get implements [parley.Service].
func (n *Node) Get(ctx context.Context, q parley.Query) (parley.Result, error) {
	return n.get(ctx, q, true)
}

func (n *Node) get(ctx context.Context, q parley.Query, forward bool) (parley.Result, error) {
	if q, ok := q.(parley.Status); ok {
		r, err := n.status(ctx)
		if q.Activity {
			r.Activity = n.activity.get()
		}
		return r, err
	}
	if spec, _ := parley.QuerySpecOf(q); spec.Consistency == parley.ReadLocal { // needs no read index, so it works without a quorum
		return n.fsm.Get(q)
	}
	err := fair.Suspend(ctx, func() error { return n.awaitQuery(ctx, q, forward) })
	if err != nil {
		return parley.Result{}, err
	}
	if q, ok := q.(parley.Presence); ok {
		return n.getPresence(ctx, q)
	}
	if q, ok := q.(parley.TestDevice); ok {
		return n.testDevice(ctx, q)
	}
	limiter := n.limiterFor(q)
	if limiter == nil {
		return n.fsm.Get(q)
	}
	answer := n.fsm.Get
	if key := n.fsm.SharingKey(q); key != nil {
		batch := n.sharedQueries.Join(key)
		defer batch.Close()
		if err := n.letBatchFill(ctx); err != nil {
			return parley.Result{}, err
		}
		answer = func(q parley.Query) (parley.Result, error) { return n.getShared(q, batch) }
	}
	var r parley.Result
	if canceled := limiter.Do(ctx, func() { r, err = answer(q) }); canceled != nil {
		return parley.Result{}, parley.Errorf(parley.CodeOverloaded, "canceled while other lists were made: %v", canceled)
	}
	return r, err
}

// letBatchFill gives other members time to join a batch, in proportion to what the last shared answer has cost.
// Otherwise batches would form only once their answers keep a processor busy. Small rooms cause no delay.
func (n *Node) letBatchFill(ctx context.Context) error {
	const factor, minDelay, maxDelay = 20, time.Millisecond, 20 * time.Millisecond
	delay := min(factor*time.Duration(n.sharedCost.Load()), maxDelay)
	if delay < minDelay {
		return nil
	}
	return fair.Suspend(ctx, func() error {
		pause.For(ctx, delay)
		return nil
	})
}

// getShared answers a query with the result of its batch. That is linearizable, because a query joins a batch
// after its read index has been applied, and before the batch reads the state.
//
// A user may leave the room while waiting, so the rights are checked again after the read: both of the user for
// whom the state was read, and of each one who gets the result.
func (n *Node) getShared(q parley.Query, batch *fair.Batch[*parley.Result]) (parley.Result, error) {
	shared := batch.Do(func() *parley.Result {
		began := time.Now()
		r, err := n.fsm.Get(q)
		n.sharedCost.Store(int64(time.Since(began)))
		if err != nil || r.Code != parley.CodeOK || n.fsm.SharingKey(q) == nil {
			return nil
		}
		return &r
	})
	if shared == nil || n.fsm.SharingKey(q) == nil {
		return n.fsm.Get(q)
	}
	return *shared, nil
}

// limiterFor returns the limiter of processor time for an expensive query, or nil for a cheap one.
func (n *Node) limiterFor(q parley.Query) *fair.CPULimiter {
	spec, _ := parley.QuerySpecOf(q)
	switch spec.Cost {
	case parley.CostList:
		return n.lists
	case parley.CostOverview:
		return n.overviews
	}
	return nil
}

// Local returns the view of this node that serves what other nodes have forwarded. It forwards nothing
// again, so that no request travels in circles, except that it relays the commands of webhooks to its leader.
// Those cannot circle either, because a former leader can only follow the leader of a later term.
func (n *Node) Local() parley.Service { return local{n} }

type local struct{ n *Node }

func (l local) Start(ctx context.Context, r parley.Request, done func(parley.Result, error)) {
	if isFromWebhook(r) {
		l.n.startAtLeader(ctx, r, done)
		return
	}
	l.n.startLocal(ctx, r, done)
}

func (l local) Get(ctx context.Context, q parley.Query) (parley.Result, error) {
	return l.n.get(ctx, q, false)
}

// Subscribe implements [parley.Subscriber].
func (n *Node) Subscribe(ctx context.Context, user string, after parley.MessageID, ready func()) parley.Next {
	return n.subscribe(ctx, user, after, true, ready)
}

func (l local) Subscribe(ctx context.Context, user string, after parley.MessageID, ready func()) parley.Next {
	return l.n.subscribe(ctx, user, after, false, ready)
}

// subscribe begins a watch. forward says whether this node may ask the leader for the read index.
func (n *Node) subscribe(ctx context.Context, user string, after parley.MessageID, forward bool, ready func()) parley.Next {
	next := n.hub.Subscribe(ctx, n.fsm, user, after, ready)
	if err := n.waitReadIndex(ctx, forward); err != nil {
		return parley.Ended(err)
	}
	return next
}

// Watch implements [parley.Service].
func (n *Node) Watch(ctx context.Context, user string, after parley.MessageID) iter.Seq2[parley.Message, error] {
	return parley.Messages(ctx, n, user, after)
}

func (l local) Watch(ctx context.Context, user string, after parley.MessageID) iter.Seq2[parley.Message, error] {
	return parley.Messages(ctx, l, user, after)
}
