package fair

import "sync"

// Batches lets callers who wait for the same computation share one run of it. Unlike in
// golang.org/x/sync/singleflight, nobody joins a run that has already begun, so a result is never older than
// the request for it.
//
// The zero value is ready for use. It has no goroutine. It is safe for concurrent use.
type Batches[K comparable, V any] struct {
	mu   sync.Mutex
	open map[K]*Batch[V]
}

// Batch is a group of callers who share one result.
type Batch[V any] struct {
	close  func()
	once   sync.Once
	result V
}

// Join adds the caller to the open batch for a key, or opens one. The caller then waits for its turn, for
// example at a [CPULimiter], and must finally call Do or Close.
func (all *Batches[K, V]) Join(key K) *Batch[V] {
	all.mu.Lock()
	defer all.mu.Unlock()
	if all.open == nil {
		all.open = make(map[K]*Batch[V])
	}
	if all.open[key] == nil {
		all.open[key] = &Batch[V]{close: sync.OnceFunc(func() { all.remove(key) })}
	}
	return all.open[key]
}

func (all *Batches[K, V]) remove(key K) {
	all.mu.Lock()
	defer all.mu.Unlock()
	delete(all.open, key)
}

// Close makes later callers join a new batch. Those who have joined can still call Do. It is idempotent.
func (b *Batch[V]) Close() { b.close() }

// Do closes the batch and returns its result, which must not be modified. Only the first caller runs compute,
// and the others wait for it.
func (b *Batch[V]) Do(compute func() V) V {
	b.Close()
	b.once.Do(func() { b.result = compute() })
	return b.result
}
