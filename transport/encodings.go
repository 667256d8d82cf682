package transport

import (
	"sync/atomic"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/internal/name"
)

// Encodings keeps the bytes that clients get for the newest messages of rooms. So a message is encoded once, and not
// for each member. The zero value is ready for use.
type Encodings struct {
	slots [64]atomic.Pointer[encoding]
}

type encoding struct {
	message parley.Message // not only its ID: a message that is taken back keeps that
	variant uint64
	bytes   []byte
}

// maxEncoding limits the memory of a slot.
const maxEncoding = 16 << 10

// Get returns the bytes of a message, and calls encode if it does not have them. Clients with the same form get the
// same bytes. Nobody may change them.
func (e *Encodings) Get(m *parley.Message, variant uint64, encode func() []byte) []byte {
	if !name.IsRoom(m.To) {
		return encode()
	}
	const mix = 0x9e3779b97f4a7c15                                    // the top bits of a product with it depend on all bits
	slot := &e.slots[(m.Number+variant*mix>>58)%uint64(len(e.slots))] // so the last messages of a room are all there
	if known := slot.Load(); known != nil && known.variant == variant && known.message == *m {
		return known.bytes
	}
	b := encode()
	if len(b) <= maxEncoding {
		slot.Store(&encoding{*m, variant, b})
	}
	return b
}
