package web

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/coder/websocket"
	"google.golang.org/protobuf/proto"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/transport"
	"github.com/parley-chat/parley/transport/rpc"
)

// maxWatch is the maximum size of the frame that begins a watch.
const maxWatch = 4 << 10

// serveWatch streams new messages over a WebSocket. The client sends one frame, with the fields of a
// WatchRequest and the authorization, which browsers cannot send as a header of a WebSocket. A watch
// with events also gets keep-alive frames; see keepAlives.
//
// It returns once the watch has started, which frees the request's goroutine and buffers.
func (g *Gateway) serveWatch(w http.ResponseWriter, r *http.Request) {
	options := &websocket.AcceptOptions{InsecureSkipVerify: true} // guard has checked the origin
	ws, err := websocket.Accept(upgrade{w, g.cfg.WriteTimeout}, r, options)
	if err != nil {
		return
	}
	ws.SetReadLimit(maxWatch)
	authorization, request, err := g.readFrame(r.Context(), ws)
	ctx := ws.CloseRead(context.WithoutCancel(r.Context())) // the client sends nothing more
	stopPings := g.keepAlive(func() {
		limited, cancel := context.WithTimeout(ctx, g.cfg.WriteTimeout)
		defer cancel()
		if ws.Ping(limited) != nil {
			_ = ws.CloseNow() // it may be closed already
		}
	})
	write := func(b []byte) error { return ws.Write(context.Background(), websocket.MessageText, b) } // upgrade sets the deadline
	stopKeepAlives := func() {}
	g.cfg.Calls.Watch(withAuthorization(ctx, authorization), rpc.Watcher{
		Read: func(_ context.Context, in proto.Message) error {
			if err != nil {
				return err
			}
			return decode(request, in)
		},
		EventsBegun: func() { stopKeepAlives = g.keepAlives.add(write) },
		Send:        g.sender(write),
		End: func(err error) {
			stopKeepAlives()
			_ = write(endOfWatch(err))                  // the client may have gone
			ws.Close(websocket.StatusNormalClosure, "") // the client may have gone
			stopPings()
		},
	})
}

// upgrade gives a WebSocket smaller buffers than those of net/http, and a time limit for its writes.
type upgrade struct {
	http.ResponseWriter
	timeout time.Duration
}

// Hijack implements [http.Hijacker].
func (u upgrade) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	nc, buffers, err := http.NewResponseController(u.ResponseWriter).Hijack()
	if err != nil {
		return nil, nil, err
	}
	in := buffers.Reader
	if in.Buffered() == 0 {
		in = bufio.NewReaderSize(nc, 128)
	}
	return nc, bufio.NewReadWriter(in, bufio.NewWriterSize(&transport.TimedWriter{Conn: nc, Timeout: u.timeout}, 1<<10)), nil
}

// readFrame reads the first frame of a WebSocket, and splits it into the authorization and the JSON of
// a WatchRequest.
func (g *Gateway) readFrame(ctx context.Context, ws *websocket.Conn) (authorization []string, request []byte, err error) {
	ctx, cancel := context.WithTimeout(ctx, g.cfg.RequestTimeout)
	defer cancel()
	_, b, err := ws.Read(ctx)
	if err != nil {
		return nil, nil, err
	}
	var credentials struct{ Authorization string }
	fields := map[string]json.RawMessage{}
	if err := errors.Join(json.Unmarshal(b, &credentials), json.Unmarshal(b, &fields)); err != nil {
		return nil, nil, err
	}
	if credentials.Authorization != "" {
		authorization = []string{credentials.Authorization}
	}
	delete(fields, "authorization")
	request, err = json.Marshal(fields)
	return authorization, request, err
}

// keepAlive calls f every third of IdleTimeout, to keep a connection alive. It uses a timer, not a
// goroutine. stop waits for a running call of f.
func (g *Gateway) keepAlive(f func()) (stop func()) {
	var mu sync.Mutex
	var timer *time.Timer // nil: stopped
	mu.Lock()
	defer mu.Unlock()
	timer = time.AfterFunc(g.cfg.IdleTimeout/3, func() {
		mu.Lock()
		defer mu.Unlock()
		if timer != nil {
			f()
			timer.Reset(g.cfg.IdleTimeout / 3)
		}
	})
	return func() {
		mu.Lock()
		defer mu.Unlock()
		timer.Stop()
		timer = nil
	}
}

// serveLines streams new messages as newline-delimited JSON, for clients such as curl. Proxies close a
// response that starts late or stays silent, so it sends the header at once, and empty lines as
// keepalives.
func (g *Gateway) serveLines(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "application/x-ndjson")
	w.Header().Set("X-Accel-Buffering", "no") // otherwise nginx buffers the messages
	ctx, cancel := context.WithCancel(withAuthorization(r.Context(), r.Header["Authorization"]))
	defer cancel()
	var mu sync.Mutex
	write := func(b []byte) error {
		mu.Lock()
		defer mu.Unlock()
		g.limitWrite(w)
		_, err := w.Write(b)
		return errors.Join(err, http.NewResponseController(w).Flush())
	}
	var stopEmpty func() // nil: the watch has not begun
	ended := make(chan error, 1)
	g.cfg.Calls.Watch(ctx, rpc.Watcher{
		Read: g.reader(w, r),
		Begin: func() error {
			stopEmpty = g.keepAlive(func() {
				if write([]byte("\n")) != nil {
					cancel()
				}
			})
			return write(nil)
		},
		Send: g.sender(write),
		End:  func(err error) { ended <- err },
	})
	err := <-ended
	if stopEmpty == nil {
		g.refuse(w, toError(err))
		return
	}
	stopEmpty()
	_ = write(endOfWatch(err)) // the client may have gone
}

// sender returns a function that writes a message as JSON. All watches share a cache of encodings.
func (g *Gateway) sender(write func([]byte) error) func(parley.Message) error {
	return func(m parley.Message) error {
		b := g.encodings.Get(&m, 0, func() []byte {
			b, _ := encode(rpc.WatchResponse(m))
			return b
		})
		if b == nil {
			return errors.New("it cannot be encoded as JSON")
		}
		return write(b)
	}
}

// endOfWatch returns the last frame or line of a watch, which tells the client why it has ended.
func endOfWatch(err error) []byte {
	b, _ := json.Marshal(map[string]callError{"error": toError(err)}) // strings and numbers always encode
	return append(b, '\n')
}
