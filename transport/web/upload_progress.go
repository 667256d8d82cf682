package web

import (
	"context"
	"io"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/parley-chat/parley/internal/progress"
)

// progressInterval is how often a client that has sent its upload hears that the node is still copying it.
const progressInterval = 2 * time.Second

// uploadProgress tells a client that its upload is still being copied to the other nodes, so that the
// client can tell a slow network from a dead node. It sends status 202, and then a newline for each
// progressInterval with progress. The result follows in the same body. Browsers hide 1xx responses
// from scripts, so those would not do.
type uploadProgress struct {
	g    *Gateway
	w    http.ResponseWriter
	body io.Reader

	received   atomic.Bool // the whole request has arrived; HTTP/1.1 allows no response before that
	progressed atomic.Bool // since the last newline
	accepted   bool        // the status has been sent
}

// Read reads the request's body, and notices its end.
func (p *uploadProgress) Read(b []byte) (int, error) {
	n, err := p.body.Read(b)
	if err == io.EOF {
		p.received.Store(true)
	}
	return n, err
}

// during calls upload, and meanwhile passes on the progress that is reported to its context.
func (p *uploadProgress) during(ctx context.Context, upload func(context.Context)) {
	var writing sync.WaitGroup
	defer writing.Wait()
	done := make(chan struct{})
	defer close(done)
	writing.Go(func() {
		ticker := time.NewTicker(progressInterval)
		defer ticker.Stop()
		// The first tick after the request has arrived may come at once. Skipping it means that an
		// upload on a fast network gets an ordinary status.
		for copying := false; ; copying = p.received.Load() {
			select {
			case <-ticker.C:
			case <-done:
				return
			}
			if copying && p.progressed.Swap(false) {
				p.writeNewline()
			}
		}
	})
	upload(progress.WithObserver(ctx, func() { p.progressed.Store(true) }))
}

func (p *uploadProgress) writeNewline() {
	p.g.limitWrite(p.w)
	if !p.accepted {
		p.accepted = true
		p.w.Header().Set("Content-Type", "application/json")
		p.w.Header().Set("X-Accel-Buffering", "no") // or nginx would hold the newlines back
		p.w.WriteHeader(http.StatusAccepted)
	}
	_, _ = io.WriteString(p.w, "\n")            // the client has gone, which cancels the upload
	_ = http.NewResponseController(p.w).Flush() // as above
}
