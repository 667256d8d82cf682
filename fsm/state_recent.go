package fsm

import (
	"cmp"
	"iter"
	"slices"
	"sort"
)

// recentMail has the messages since the last checkpoint, in the order of the log and in
// the format of the checkpoint. They share large blocks of memory, because the garbage
// collector would follow a pointer for each message.
type recentMail struct {
	blocks []*mailBlock // none is empty
	spare  *mailBlock   // an empty block to use again, or nil
	bytes  int64        // of memory
}

// mailBlock is memory for messages that followed each other. It is freed when all of them
// are removed.
type mailBlock struct {
	buf  []byte // for each message: space for its checksum, then the message
	refs []messageRef
	live int // messages that are not removed
}

// messageRef says where a message begins in its block.
type messageRef struct {
	pos     uint64 // position in the log, which is the key of the message
	offset  uint32
	removed bool
}

const (
	mailBlockBytes = 256 << 10 // a longer message gets a block of its own
	costRef        = 16
)

// add adds a message after all others. The text is copied.
func (r *recentMail) add(pos uint64, h messageHeader, text string) {
	size := 4 + maxHeaderLen + len(text)
	n := len(r.blocks)
	if n == 0 || len(r.blocks[n-1].buf)+size > cap(r.blocks[n-1].buf) {
		b := r.spare
		if r.spare = nil; b == nil || size > cap(b.buf) {
			b = &mailBlock{buf: make([]byte, 0, max(size, mailBlockBytes))}
		}
		r.blocks = append(r.blocks, b)
		n++
	}
	b := r.blocks[n-1]
	was := len(b.buf)
	b.refs = append(b.refs, messageRef{pos: pos, offset: uint32(was)})
	b.buf = append(h.append(append(b.buf, 0, 0, 0, 0)), text...)
	b.live++
	r.bytes += int64(len(b.buf)-was) + costRef
}

// find returns a message in the format of the checkpoint, without a checksum. The slice
// must not be changed. It is nil if the message is not there.
func (r *recentMail) find(pos uint64) []byte {
	if _, b, i := r.search(pos); b != nil && !b.refs[i].removed {
		return b.value(i)
	}
	return nil
}

// openRecent decodes a message that find returned.
func openRecent(value []byte) (h messageHeader, text []byte, err error) {
	if value == nil {
		return messageHeader{}, nil, damaged("an unread message is not in memory")
	}
	h, text, _ = readHeader(value[4:])
	return h, text, nil
}

// remove removes a message, if it is there.
func (r *recentMail) remove(pos uint64) {
	k, b, i := r.search(pos)
	if b == nil || b.refs[i].removed {
		return
	}
	b.refs[i].removed = true
	if b.live--; b.live > 0 {
		return
	}
	r.bytes -= int64(len(b.buf)) + costRef*int64(len(b.refs))
	b.buf, b.refs = b.buf[:0], b.refs[:0]
	r.blocks, r.spare = slices.Delete(r.blocks, k, k+1), b
}

// search returns the block of a message, and the numbers of the block and of the message
// in it. The block is nil if the message was never there.
func (r *recentMail) search(pos uint64) (k int, b *mailBlock, i int) {
	k, found := slices.BinarySearchFunc(r.blocks, pos, func(b *mailBlock, pos uint64) int {
		return cmp.Compare(b.refs[0].pos, pos)
	})
	if !found {
		k--
	}
	if k < 0 {
		return 0, nil, 0
	}
	b = r.blocks[k]
	i = sort.Search(len(b.refs), func(i int) bool { return b.refs[i].pos >= pos }) // unlike BinarySearchFunc, it is inlined
	if i == len(b.refs) || b.refs[i].pos != pos {
		return 0, nil, 0
	}
	return k, b, i
}

// value returns the i-th message.
func (b *mailBlock) value(i int) []byte {
	from, to := int(b.refs[i].offset), len(b.buf)
	if i+1 < len(b.refs) {
		to = int(b.refs[i+1].offset)
	}
	return b.buf[from:to:to]
}

// all calls fn with every message, in order.
func (r *recentMail) all(fn func(pos uint64, value []byte)) {
	for _, b := range r.blocks {
		for i, s := range b.refs {
			if !s.removed {
				fn(s.pos, b.value(i))
			}
		}
	}
}

// before yields the messages before a position, the newest first.
func (r *recentMail) before(pos uint64) iter.Seq2[uint64, []byte] {
	return func(yield func(uint64, []byte) bool) {
		n := sort.Search(len(r.blocks), func(k int) bool { return r.blocks[k].refs[0].pos >= pos })
		for _, b := range slices.Backward(r.blocks[:n]) {
			n := sort.Search(len(b.refs), func(i int) bool { return b.refs[i].pos >= pos })
			for i, s := range slices.Backward(b.refs[:n]) {
				if !s.removed && !yield(s.pos, b.value(i)) {
					return
				}
			}
		}
	}
}

// queue is a first-in, first-out queue that uses its memory again.
type queue[T any] struct {
	buf  []T
	head int // buf[:head] was dropped
}

func (q *queue[T]) len() int { return len(q.buf) - q.head }

// at returns the i-th element from the front.
func (q *queue[T]) at(i int) *T { return &q.buf[q.head+i] }

func (q *queue[T]) push(v T) {
	if len(q.buf) == cap(q.buf) && q.head > len(q.buf)/2 { // move the elements to the front
		n := copy(q.buf, q.buf[q.head:])
		clear(q.buf[n:])
		q.buf, q.head = q.buf[:n], 0
	}
	q.buf = append(q.buf, v)
}

// drop removes n elements from the front.
func (q *queue[T]) drop(n int) {
	clear(q.buf[q.head : q.head+n])
	q.head += n
	if q.head == len(q.buf) {
		q.buf, q.head = q.buf[:0], 0
	}
}

// clone returns a copy that shares no memory.
func (q *queue[T]) clone() queue[T] {
	return queue[T]{buf: append([]T(nil), q.buf[q.head:]...)}
}
