package rpc

import (
	"errors"
	"net"

	"golang.org/x/net/http2"
)

// unbroken is a connection of HTTP/2 that ends if the client breaks its requests into crumbs. gRPC needs a
// hundred bytes for a frame of one byte, so a client could use up far more memory than it sends.
type unbroken struct {
	net.Conn
	head   [9]byte // of a frame
	n      int     // bytes of head that are there
	skip   int     // bytes until the next frame
	crumbs int     // how many frames there were too many, for the size of the requests
}

const (
	crumbSize  = 128  // bytes that a frame should have
	callCrumbs = 8    // frames that a whole request can have beside
	maxCrumbs  = 1000 // nobody has that many too many by chance
)

var errCrumbs = errors.New("too many small frames: a client must send its requests in larger parts")

func newUnbroken(nc net.Conn) *unbroken { return &unbroken{Conn: nc, skip: len(http2.ClientPreface)} }

func (c *unbroken) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	for b := p[:n]; len(b) > 0; {
		if c.skip > 0 {
			k := min(c.skip, len(b))
			c.skip, b = c.skip-k, b[k:]
			continue
		}
		k := copy(c.head[c.n:], b)
		if c.n, b = c.n+k, b[k:]; c.n < len(c.head) {
			break
		}
		c.n, c.skip = 0, int(c.head[0])<<16|int(c.head[1])<<8|int(c.head[2])
		if http2.FrameType(c.head[3]) != http2.FrameData {
			continue
		}
		c.crumbs += 1 - c.skip/crumbSize
		if http2.Flags(c.head[4]).Has(http2.FlagDataEndStream) {
			c.crumbs -= callCrumbs
		}
		if c.crumbs = max(c.crumbs, 0); c.crumbs > maxCrumbs {
			return 0, errCrumbs
		}
	}
	return n, err
}

// NetConn returns the connection that this one wraps.
func (c *unbroken) NetConn() net.Conn { return c.Conn }
