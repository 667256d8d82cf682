package transport

import (
	"sync/atomic"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/name"
)

// Encodings is a direct-mapped cache of encoded room messages and events, so that each is encoded
// once rather than once per member. The zero value is ready for use.
type Encodings struct {
	slots [64]atomic.Pointer[encoding]
}

type encoding struct {
	message parley.Message // the cache key; the ID is not enough, because redaction keeps it
	variant uint64
	bytes   []byte
}

// maxEncoding is the size in bytes of the largest encoding that is cached.
const maxEncoding = 16 << 10

// Get returns the encoding of m, and calls encode on a cache miss. variant identifies everything else
// that the encoding depends on, such as a client's capabilities. The result is shared, and must not be
// modified.
func (e *Encodings) Get(m *parley.Message, variant uint64, encode func() []byte) []byte {
	number := m.Number
	switch {
	case m.Event != nil:
		number = uint64(m.ID>>2) + uint64(m.Time.UnixMicro())
	case !name.IsRoom(m.To):
		return encode()
	}
	// Fibonacci hashing of the variant picks an offset. Consecutive messages of a room then use
	// consecutive slots, and do not evict each other.
	const goldenRatio = 0x9e3779b97f4a7c15
	offset := variant * goldenRatio >> 58
	slot := &e.slots[(number+offset)%uint64(len(e.slots))]
	if known := slot.Load(); known != nil && known.variant == variant && known.message == *m {
		return known.bytes
	}
	b := encode()
	if len(b) <= maxEncoding {
		slot.Store(&encoding{*m, variant, b})
	}
	return b
}
