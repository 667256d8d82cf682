package sim

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/cmd/parley/chaos/check"
)

// uploader is the user who sends files, to itself.
const uploader = "uploader"

// sendFiles sends files until the load stops. A few have more than one part.
func (l *Load) sendFiles() {
	rng, c := l.rng(uploader), l.client(uploader)
	s := parley.NewSession(c)
	for {
		select {
		case <-time.After(time.Duration(rng.Int64N(int64(10 * think)))):
		case <-l.upload:
		case <-l.stop.Done():
			return
		}
		size := rng.IntN(2000)
		if rng.IntN(100) == 0 {
			size += 1 << 20
		}
		c.sendFile(s, &l.files, size) // a failed send promises nothing, so there is nothing to check
	}
}

// sendFile uploads a file to one node, and sends its message through any.
func (c *Client) sendFile(s *parley.Session, files *check.Files, size int) error {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	return files.Send(ctx, s, parley.Send{From: uploader, To: uploader}, size, func(content []byte) (parley.File, error) {
		node := c.current()
		defer c.changeNode(node)
		conn, err := c.port.dial(node)
		if err != nil {
			return parley.File{}, err
		}
		ctx, cancel := context.WithTimeout(ctx, queryTimeout)
		defer cancel()
		return ask(ctx, conn, func(ctx context.Context) (parley.File, error) {
			return conn.target().Upload(ctx, parley.Upload{By: uploader, Body: bytes.NewReader(content)})
		})
	})
}

// checkFiles returns an error unless every node can read every file, and has its own copy.
func (c *Cluster) checkFiles(files *check.Files) error {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	for _, name := range c.names {
		if h := c.node(name).Files().Health(); h.Named.Files < files.Len() || h.Lacking.Files+h.Lost.Files > 0 {
			return fmt.Errorf("%d files are acknowledged, and %s has %+v", files.Len(), name, h)
		}
	}
	for _, name := range c.names {
		err := files.Check(func(id parley.MessageID) ([]byte, error) {
			f, content, err := c.node(name).Files().Download(ctx, parley.Download{Of: uploader, By: uploader, Message: id})
			if err != nil {
				return nil, err
			}
			return io.ReadAll(io.NewSectionReader(content, 0, f.Size))
		})
		if err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		if n := c.node(name).Files().Health().Damaged; n > 0 && !c.flipped { // the copies of others would hide it
			return fmt.Errorf("%s has found %d damaged files, although no bit has flipped", name, n)
		}
	}
	return nil
}
