package parley

import (
	"context"
	"sync"
	"time"
)

// DefaultStaleAge is the default of [Policy].StaleAge.
const DefaultStaleAge = 7 * 24 * time.Hour

// NoStaleReads as [Policy].StaleAge refuses all stale reads.
const NoStaleReads time.Duration = -1

// StaleReads records whether the requests made with one context got stale answers. It is safe for
// concurrent use.
type StaleReads struct {
	mu   sync.Mutex
	asOf time.Time
}

type staleKey struct{}

// WithStale returns a context that allows stale reads, and the record of those that happen.
//
// With this context, a node that cannot reach a majority answers a [Login], a download and the queries
// of [MayBeStale] from its own state. Later messages may be missing there, even acknowledged ones, and
// rights are as they were then. A node that can reach a majority answers linearizably, as always.
// Commands, uploads and watches need a majority with any context.
//
// A node that refuses a stale read returns [CodeNoQuorum] with [ReasonStaleReadsDisabled],
// [ReasonStateTooOld] or [ReasonNodeRemoved].
func WithStale(ctx context.Context) (context.Context, *StaleReads) {
	reads := new(StaleReads)
	return context.WithValue(ctx, staleKey{}, reads), reads
}

// WithoutStale returns a context that allows no stale reads, even if ctx does.
func WithoutStale(ctx context.Context) context.Context {
	return context.WithValue(ctx, staleKey{}, (*StaleReads)(nil))
}

// StaleReadsOf returns the record of a context that allows stale reads, and nil for any other. It is for
// implementations of [Service].
func StaleReadsOf(ctx context.Context) *StaleReads {
	reads, _ := ctx.Value(staleKey{}).(*StaleReads)
	return reads
}

// AsOf returns the time up to which all answers so far are known to be complete, in the cluster's time.
// It is zero if none was stale, or if s is nil.
func (s *StaleReads) AsOf() time.Time {
	if s == nil {
		return time.Time{}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.asOf
}

// Record records a stale answer that is complete up to asOf. It ignores the zero time. It is for
// implementations of [Service].
func (s *StaleReads) Record(asOf time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !asOf.IsZero() && (s.asOf.IsZero() || asOf.Before(s.asOf)) {
		s.asOf = asOf
	}
}

// MayBeStale reports whether [WithStale] applies to a query. It does not apply to those that have an
// effect or prepare a command, such as [Presence] and [MaySend], nor to [Status] and [OpenSession], which
// never need a majority.
func MayBeStale(q Query) bool {
	spec, _ := QuerySpecOf(q)
	return spec.Consistency == ReadMayBeStale
}
