package rpc

import (
	"errors"
	"net"

	"golang.org/x/net/http2"
)

// smallFrameLimiter wraps an HTTP/2 connection, and fails it if the client splits its requests into
// too many tiny DATA frames. gRPC needs about a hundred bytes to buffer a frame of one byte, so an
// attacker could otherwise use far more memory than it sends.
//
// It is a leaky bucket: each DATA frame adds one, and payload and finished requests drain it.
type smallFrameLimiter struct {
	net.Conn
	header    [9]byte // the header of the next frame
	headerLen int     // how many bytes of header have arrived
	skip      int     // bytes left of the current frame's payload, or of the connection preface
	excess    int     // the level of the bucket: frames beyond what their payload justifies
}

const (
	bytesPerFrame    = 128  // this much payload justifies one frame
	framesPerRequest = 8    // a finished request justifies this many more frames
	maxExcessFrames  = 1000 // no well-behaved client reaches this
)

var errSmallFrames = errors.New("too many small frames: a client must send its requests in larger parts")

func newSmallFrameLimiter(nc net.Conn) *smallFrameLimiter {
	return &smallFrameLimiter{Conn: nc, skip: len(http2.ClientPreface)}
}

func (c *smallFrameLimiter) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	for b := p[:n]; len(b) > 0; {
		if c.skip > 0 {
			k := min(c.skip, len(b))
			c.skip -= k
			b = b[k:]
			continue
		}
		k := copy(c.header[c.headerLen:], b)
		c.headerLen += k
		b = b[k:]
		if c.headerLen < len(c.header) {
			break
		}
		c.headerLen = 0
		// RFC 9113, section 4.1: a length of 24 bits, the type, the flags.
		length := int(c.header[0])<<16 | int(c.header[1])<<8 | int(c.header[2])
		c.skip = length
		if http2.FrameType(c.header[3]) != http2.FrameData {
			continue
		}
		c.excess += 1 - length/bytesPerFrame
		if http2.Flags(c.header[4]).Has(http2.FlagDataEndStream) {
			c.excess -= framesPerRequest
		}
		c.excess = max(c.excess, 0)
		if c.excess > maxExcessFrames {
			return 0, errSmallFrames
		}
	}
	return n, err
}

// NetConn returns the connection that this one wraps.
func (c *smallFrameLimiter) NetConn() net.Conn { return c.Conn }
