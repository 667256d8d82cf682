package mux

import (
	"context"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/wire"
)

// allowStale returns the context for a request, which allows stale reads if the frame does.
func allowStale(ctx context.Context, f *wire.Frame) context.Context {
	if f.Stale {
		ctx, _ = parley.WithStale(ctx)
	}
	return ctx
}

// asOf returns the AsOf of a result: the time of the stale reads that ctx has recorded, or nil.
func asOf(ctx context.Context) *time.Time {
	t := parley.StaleReadsOf(ctx).AsOf()
	if t.IsZero() {
		return nil
	}
	return new(t)
}
