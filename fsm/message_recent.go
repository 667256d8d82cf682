package fsm

import (
	"cmp"
	"iter"
	"slices"
	"sort"

	"github.com/parley-chat/parley/fsm/internal/checkpoint"
)

// recentMail holds the messages that one delta has added, in log order and already encoded for the
// checkpoint. They are packed into large blocks, so that the garbage collector does not have to
// follow a pointer for each message.
type recentMail struct {
	blocks []*mailBlock // in log order; each has at least one live message
	spare  *mailBlock   // an emptied block kept for reuse, or nil
	bytes  int64        // memory used by the messages in all blocks
}

// mailBlock is an arena for consecutive messages. It is freed when all of them have been removed.
type mailBlock struct {
	buf  []byte       // the encoded messages, each preceded by room for its checksum
	refs []messageRef // one for each message in buf, sorted by position
	live int          // number of messages that have not been removed
}

// messageRef locates a message within a mailBlock.
type messageRef struct {
	pos     uint64 // position in the log, which is the key of the message
	offset  uint32
	removed bool
}

const (
	mailBlockBytes = 256 << 10 // size of a mailBlock; a longer message gets a block of its own
	costRef        = 16        // bytes of memory for a messageRef
)

// add appends a message, whose position must be the greatest so far. The text is copied.
func (r *recentMail) add(pos uint64, h messageHeader, text string) {
	size := checkpoint.ChecksumLen + maxHeaderLen + len(text)
	n := len(r.blocks)
	if n == 0 || len(r.blocks[n-1].buf)+size > cap(r.blocks[n-1].buf) {
		b := r.spare
		r.spare = nil
		if b == nil || size > cap(b.buf) {
			b = &mailBlock{buf: make([]byte, 0, max(size, mailBlockBytes))}
		}
		r.blocks = append(r.blocks, b)
		n++
	}
	b := r.blocks[n-1]
	was := len(b.buf)
	b.refs = append(b.refs, messageRef{pos: pos, offset: uint32(was)})
	b.buf = append(b.buf, 0, 0, 0, 0) // the checkpoint fills in the checksum
	b.buf = h.append(b.buf)
	b.buf = append(b.buf, text...)
	b.live++
	r.bytes += int64(len(b.buf)-was) + costRef
}

// find returns the encoded message at pos, or nil if it is absent. Its checksum may not be filled
// in yet. The caller must not modify the slice.
func (r *recentMail) find(pos uint64) []byte {
	if _, b, i := r.search(pos); b != nil && !b.refs[i].removed {
		return b.value(i)
	}
	return nil
}

// openRecent decodes a message that recentMail.find returned. A missing message means that the
// state is corrupt.
func openRecent(value []byte) (h messageHeader, text []byte, err error) {
	if value == nil {
		return messageHeader{}, nil, damaged("a recent message is not in memory")
	}
	h, text, _ = readHeader(value[checkpoint.ChecksumLen:])
	return h, text, nil
}

// remove marks the message at pos as removed, and frees its block if no live message is left.
func (r *recentMail) remove(pos uint64) {
	k, b, i := r.search(pos)
	if b == nil || b.refs[i].removed {
		return
	}
	b.refs[i].removed = true
	b.live--
	if b.live > 0 {
		return
	}
	r.bytes -= int64(len(b.buf)) + costRef*int64(len(b.refs))
	b.buf, b.refs = b.buf[:0], b.refs[:0]
	r.blocks = slices.Delete(r.blocks, k, k+1)
	r.spare = b
}

// search finds the message at pos by binary search. It returns the index of its block, the block,
// and its index within the block. The block is nil if no block has the message.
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
	// sort.Search is faster here than slices.BinarySearchFunc, because it is inlined.
	i = sort.Search(len(b.refs), func(i int) bool { return b.refs[i].pos >= pos })
	if i == len(b.refs) || b.refs[i].pos != pos {
		return 0, nil, 0
	}
	return k, b, i
}

// value returns the block's i-th encoded message.
func (b *mailBlock) value(i int) []byte {
	from, to := int(b.refs[i].offset), len(b.buf)
	if i+1 < len(b.refs) {
		to = int(b.refs[i+1].offset)
	}
	return b.buf[from:to:to]
}

// all calls fn with every message that has not been removed, in log order.
func (r *recentMail) all(fn func(pos uint64, value []byte)) {
	for _, b := range r.blocks {
		for i, s := range b.refs {
			if !s.removed {
				fn(s.pos, b.value(i))
			}
		}
	}
}

// before yields the messages with a position less than pos, newest first.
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
