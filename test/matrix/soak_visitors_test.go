package matrix

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/coder/websocket"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/parley-chat/parley/api/parley"
	parleyv1 "github.com/parley-chat/parley/api/parley/v1"
	"github.com/parley-chat/parley/cmd/parley/local"
	"github.com/parley-chat/parley/internal/pause"
	"github.com/parley-chat/parley/wire"
)

// A visit connects to a node with one protocol, sends text to its own user, and waits until it arrives.
// The end of ctx closes its connections, with the watch still open.
type visit func(ctx context.Context, n *local.Node, user, text string) error

// visitorFeatures returns a feature for each protocol, whose clients come and go.
func (t *team) visitorFeatures() []feature {
	visitor := func(name string, visit visit) feature {
		user := strings.ToLower(name)
		return feature{name + " clients", time.Second, func(ctx context.Context, n int) error {
			// These clients do not fail over, so they must not wait long for a frozen node.
			visitCtx, leave := context.WithTimeout(ctx, 10*time.Second)
			err := visit(visitCtx, t.randomNode(), user, fmt.Sprint("visit-", n, "."))
			leave()
			return errors.Join(err, t.anonymous.do(ctx, parley.Ack{User: user, UpTo: allMessages, Rooms: true}))
		}}
	}
	return []feature{
		visitor("framed", t.visitFramed),
		visitor("classic", t.visitClassic),
		visitor("gRPC", t.visitGRPC),
		visitor("JSON", t.visitJSON),
		visitor("WebSocket", t.visitWebSocket),
		visitor("IRC", t.visitIRC),
	}
}

// randomNode returns the veteran two times in three, because only its leaks show.
func (t *team) randomNode() *local.Node {
	if rand.IntN(2) == 0 {
		return t.veteran
	}
	return t.e.Nodes()[rand.IntN(len(t.e.Nodes()))]
}

// dial connects to a node. Half of the connections end abruptly: closing them sends a reset.
func (t *team) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	conn, err := t.e.Dial(ctx, network, addr)
	if tcp, ok := conn.(*net.TCPConn); ok && rand.IntN(2) == 0 {
		tcp.SetLinger(0)
	}
	return conn, err
}

// connect returns a connection that is closed when ctx ends.
func (t *team) connect(ctx context.Context, addr string) (net.Conn, error) {
	conn, err := t.dial(ctx, "tcp", addr)
	if err == nil {
		context.AfterFunc(ctx, func() { conn.Close() })
	}
	return conn, err
}

// startPost posts JSON to a node, and returns the response if its status is 200. The caller closes its body.
func (t *team) startPost(ctx context.Context, n *local.Node, path, body string) (*http.Response, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+n.Client+path, strings.NewReader(body))
	if err != nil {
		return nil, err
	}
	request.Header.Set("Content-Type", "application/json")
	response, err := t.http.Do(request)
	if err != nil || response.StatusCode == http.StatusOK {
		return response, err
	}
	defer response.Body.Close()
	refusal, _ := io.ReadAll(response.Body)
	return nil, fmt.Errorf("%s: %s", response.Status, bytes.TrimSpace(refusal))
}

// post is like startPost, but returns only the header.
func (t *team) post(ctx context.Context, n *local.Node, path, body string) (http.Header, error) {
	response, err := t.startPost(ctx, n, path, body)
	if err != nil {
		return nil, err
	}
	return response.Header, response.Body.Close()
}

// readUntil reads until text has arrived.
func readUntil(r io.Reader, text string) error {
	var got []byte
	for chunk := make([]byte, 4096); !bytes.Contains(got, []byte(text)); {
		n, err := r.Read(chunk)
		got = append(got, chunk[:n]...)
		if err != nil {
			return fmt.Errorf("waiting for %q after %q: %w", text, got[max(0, len(got)-200):], err)
		}
	}
	return nil
}

func (t *team) visitFramed(ctx context.Context, _ *local.Node, user, text string) error {
	return t.withLogin(parley.Credentials{User: user}, func(p person) error {
		if err := p.do(ctx, parley.Send{To: user, Body: text}); err != nil {
			return err
		}
		for m, err := range p.Watch(parley.WithEvents(ctx), user, 0) {
			if err != nil || m.Body == text {
				return err
			}
		}
		return errors.New("the watch has ended without an error")
	})
}

func (t *team) visitClassic(ctx context.Context, n *local.Node, user, text string) error {
	conn, err := t.connect(ctx, n.Client)
	if err != nil {
		return err
	}
	frames := wire.AppendClassic(wire.AppendClassic(nil, "connect", user), "send", user+","+text)
	if _, err := conn.Write(frames); err != nil {
		return err
	}
	return readUntil(conn, text)
}

func (t *team) visitGRPC(ctx context.Context, n *local.Node, user, text string) error {
	conn, err := grpc.NewClient("passthrough:///"+n.Client, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, addr string) (net.Conn, error) { return t.dial(ctx, "tcp", addr) }))
	if err != nil {
		return err
	}
	defer conn.Close()
	chat := parleyv1.NewChatServiceClient(conn)
	watch, err := chat.Watch(ctx, &parleyv1.WatchRequest{User: user})
	if err != nil {
		return err
	}
	if _, err := chat.Send(ctx, &parleyv1.SendRequest{To: user, Body: text}); err != nil {
		return err
	}
	for {
		r, err := watch.Recv()
		if err != nil || r.GetMessage().GetBody() == text {
			return err
		}
	}
}

func (t *team) sendJSON(ctx context.Context, n *local.Node, to, text string) error {
	_, err := t.post(ctx, n, "/parley.v1.ChatService/Send", fmt.Sprintf(`{"to": %q, "body": %q}`, to, text))
	return err
}

func (t *team) visitJSON(ctx context.Context, n *local.Node, user, text string) error {
	if err := t.sendJSON(ctx, n, user, text); err != nil {
		return err
	}
	watch, err := t.startPost(ctx, n, "/parley.v1.ChatService/Watch", fmt.Sprintf(`{"user": %q}`, user))
	if err != nil {
		return err
	}
	defer watch.Body.Close()
	return readUntil(watch.Body, text)
}

// watchWebSocket watches as the web client does, until ctx ends.
func (t *team) watchWebSocket(ctx context.Context, n *local.Node, user string) (io.Reader, error) {
	socket, _, err := websocket.Dial(ctx, "ws://"+n.Client+"/watch", &websocket.DialOptions{HTTPClient: t.http})
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() { socket.CloseNow() })
	conn := websocket.NetConn(ctx, socket, websocket.MessageText)
	_, err = fmt.Fprintf(conn, `{"user": %q, "events": true}`, user)
	return conn, err
}

func (t *team) visitWebSocket(ctx context.Context, n *local.Node, user, text string) error {
	watch, err := t.watchWebSocket(ctx, n, user)
	if err != nil {
		return err
	}
	if err := t.sendJSON(ctx, n, user, text); err != nil {
		return err
	}
	return readUntil(watch, text)
}

// registerOnIRC returns a connection of a user, which is closed when ctx ends.
func (t *team) registerOnIRC(ctx context.Context, n *local.Node, user string) (net.Conn, error) {
	conn, err := t.connect(ctx, n.IRC)
	if err == nil {
		_, err = fmt.Fprintf(conn, "CAP REQ :message-tags server-time\r\nNICK %s\r\nUSER x 0 * :x\r\nCAP END\r\n", user)
	}
	return conn, err
}

func (t *team) visitIRC(ctx context.Context, n *local.Node, user, text string) error {
	conn, err := t.registerOnIRC(ctx, n, user)
	if err != nil {
		return err
	}
	if _, err := fmt.Fprintf(conn, "JOIN #ops\r\nWHO #ops\r\nPART #ops\r\nPRIVMSG %s :%s\r\n", user, text); err != nil {
		return err
	}
	return readUntil(conn, text)
}

// stayConnected keeps a resident client connected to the veteran until ctx ends. What a node keeps for a
// connection can only grow if that lasts.
func (t *team) stayConnected(ctx context.Context, reside func(context.Context) error) {
	for pause.For(ctx, 200*time.Millisecond) {
		connCtx, disconnect := context.WithCancel(ctx)
		t.e.note("a resident client was disconnected: %v", reside(connCtx))
		disconnect()
	}
}

func (t *team) resideOnIRC(ctx context.Context) error {
	conn, err := t.registerOnIRC(ctx, t.veteran, "ircresident")
	if err != nil {
		return err
	}
	lines := bufio.NewScanner(conn)
	for lines.Scan() {
		if _, token, ok := strings.Cut(lines.Text(), "PING "); ok {
			fmt.Fprintf(conn, "PONG %s\r\n", token) // a broken connection ends the loop
		}
	}
	return lines.Err()
}

func (t *team) resideOnWebSocket(ctx context.Context) error {
	watch, err := t.watchWebSocket(ctx, t.veteran, "webresident")
	if err == nil {
		_, err = io.Copy(io.Discard, watch)
	}
	return err
}
