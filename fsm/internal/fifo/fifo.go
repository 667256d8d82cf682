// Package fifo has the queue in which the state machine keeps message positions and the replies of sessions.
package fifo

// Queue is a FIFO queue in a slice, which reuses the space of dropped elements. Its zero value
// is empty. It is not safe for concurrent use.
type Queue[T any] struct {
	buf  []T
	head int // index in buf of the first element; those before it were dropped
}

// Of returns a queue with the given elements, front first. It takes over the slice, and its capacity.
func Of[T any](elements []T) *Queue[T] { return &Queue[T]{buf: elements} }

// Cap returns the number of elements for which the queue holds memory.
func (q *Queue[T]) Cap() int { return cap(q.buf) }

// Len returns the number of elements.
func (q *Queue[T]) Len() int { return len(q.buf) - q.head }

// At returns the i-th element from the front.
func (q *Queue[T]) At(i int) *T { return &q.buf[q.head+i] }

// Push adds an element at the back.
func (q *Queue[T]) Push(v T) {
	if len(q.buf) == cap(q.buf) && q.head > len(q.buf)/2 { // compact the slice instead of growing it
		n := copy(q.buf, q.buf[q.head:])
		clear(q.buf[n:])
		q.buf, q.head = q.buf[:n], 0
	}
	q.buf = append(q.buf, v)
}

// Drop removes n elements from the front.
func (q *Queue[T]) Drop(n int) {
	clear(q.buf[q.head : q.head+n])
	q.head += n
	if q.head == len(q.buf) {
		q.buf, q.head = q.buf[:0], 0
	}
}

// All returns the elements, front first. The slice is valid until the queue changes.
func (q *Queue[T]) All() []T { return q.buf[q.head:] }

// Shrink releases the unused capacity of a queue that is mostly empty.
func (q *Queue[T]) Shrink() {
	if q.Len() < q.Cap()/8 {
		*q = q.Clone()
	}
}

// Clone returns a copy of the queue with its own, tightly sized buffer.
func (q *Queue[T]) Clone() Queue[T] {
	return Queue[T]{buf: append([]T(nil), q.buf[q.head:]...)}
}
