package web

import (
	"bufio"
	"cmp"
	"compress/gzip"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"io"
	"net/http"
	"os"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/parley-chat/parley"
	parleyv1 "github.com/parley-chat/parley/api/parley/v1"
	"github.com/parley-chat/parley/transport/rpc"
	"github.com/parley-chat/parley/transport/web/internal/post"
)

const (
	maxPost          = 8 << 20   // bytes after decompression: about 15,000 alerts of Alertmanager
	maxPostOfUnknown = 512 << 10 // if the token is in the body, so that anybody can have sent it
	smallPost        = 64 << 10  // such a post never waits for a larger one
	postCopies       = 4         // how many times its size a post needs of memory
)

// program is a request of a program that posts a message: to a webhook, or to a method for bots.
// Its methods return statuses of gRPC.
type program struct {
	g *Gateway
	w http.ResponseWriter
	r *http.Request

	token string
	svc   parley.Service
	id    parley.Identity
	post  post.Post
	sum   [sha256.Size]byte // of the body
	held  int64             // of Config.Memory
}

// serveHook posts into a room what monitoring and build systems send to Slack's incoming webhooks, or what
// Alertmanager sends to its own ones.
func (g *Gateway) serveHook(w http.ResponseWriter, r *http.Request) {
	p := &program{g: g, w: w, r: r}
	defer p.release()
	if err := p.hook(); err != nil {
		g.refuse(w, forProgram(err))
		return
	}
	g.limitWrite(w)
	io.WriteString(w, "ok") //nolint:errcheck // the client has gone. Alertmanager takes no other text for success
}

func (p *program) hook() error {
	if err := p.login(p.r.PathValue("token")); err != nil {
		return err
	}
	if p.id.Room == "" { // in a URL, another token would give away too much
		return refusal(parley.CodePermissionDenied, "a webhook needs a token for one room: parley token issue --room '#ROOM' --scope send-only")
	}
	if err := p.read(maxPost); err != nil {
		return err
	}
	_, err := p.send(p.id.Room, parley.KindNotice, p.post.Thread)
	return err
}

func refusal(code parley.Code, format string, args ...any) error {
	return rpc.StatusOf(parley.Errorf(code, format, args...))
}

func (p *program) address() string { return rpc.SourceOf(p.r.Context()).QuotaKey() }

func (p *program) release() { p.g.cfg.Memory.Release(p.address(), p.held) }

// login checks a token.
func (p *program) login(token string) (err error) {
	if p.token = token; token == "" {
		return refusal(parley.CodeUnauthenticated, "the token is missing: send the header Authorization: Bearer TOKEN")
	}
	if p.svc, p.id, err = p.g.login(p.r, parley.Credentials{Token: parley.Secret(token)}); err != nil {
		return rpc.StatusOf(err)
	}
	return nil
}

// read reads the post, which has at most limit bytes. If there is no login yet, the post must have the token.
func (p *program) read(limit int64) error {
	control := http.NewResponseController(p.w)
	control.SetReadDeadline(time.Now().Add(p.g.cfg.RequestTimeout)) //nolint:errcheck // every connection has deadlines
	body, err := p.body(limit)
	switch {
	case errors.Is(err, os.ErrDeadlineExceeded):
		return refusal(parley.CodeOverloaded, "the request did not arrive within %v", p.g.cfg.RequestTimeout)
	case errors.As(err, new(*http.MaxBytesError)):
		return refusal(parley.CodeBodyTooLarge, "the request is too large: limit %d bytes; for Alertmanager, set max_alerts", limit)
	case errors.As(err, new(*parley.Error)):
		return rpc.StatusOf(err)
	case err != nil:
		return refusal(parley.CodeBadRequest, "cannot read the request: %v", err)
	}
	control.SetReadDeadline(time.Time{}) //nolint:errcheck // as above; the call may take longer
	if p.token == "" {                   // first, so strangers cannot keep the parser busy
		if err := p.login(post.Token(body, p.r.Header.Get("Content-Type"))); err != nil {
			return err
		}
	}
	parser := p.g.smallPosts
	if len(body) > smallPost {
		parser = p.g.largePosts
	}
	if err := parser.Acquire(p.r.Context(), p.address(), 1); err != nil {
		return refusal(parley.CodeOverloaded, "%v", err)
	}
	defer parser.Release(p.address(), 1)
	p.sum = sha256.Sum256(body)
	if p.post, err = post.Parse(body, p.r.Header.Get("Content-Type"), p.g.cfg.MaxBody); err != nil {
		return refusal(parley.CodeBadRequest, "%v", err)
	}
	return nil
}

// body returns the body of the request, decompressed.
func (p *program) body(limit int64) (b []byte, err error) {
	raw := bufio.NewReader(http.MaxBytesReader(p.w, p.r.Body, limit))
	body := io.NopCloser(raw)
	if magic, _ := raw.Peek(2); string(magic) == "\x1f\x8b" {
		if body, err = gzip.NewReader(raw); err != nil {
			return nil, err
		}
	}
	return io.ReadAll(io.TeeReader(http.MaxBytesReader(p.w, body, limit), p))
}

// Write takes memory for a part of the body.
func (p *program) Write(part []byte) (int, error) {
	n := postCopies * int64(len(part))
	if !p.g.cfg.Memory.TryAcquire(p.address(), n) {
		return 0, parley.Errorf(parley.CodeOverloaded, "%v", p.g.cfg.Memory.Refusal(p.address(), n))
	}
	p.held += n
	return len(part), nil
}

// send sends the post, and returns the ID of the message. re is the ID of the message that it answers or edits.
func (p *program) send(to, kind, re string) (id string, err error) {
	if p.post.Text == "" {
		return "", refusal(parley.CodeBadText, "the message has no text, title, field or picture")
	}
	attributes := map[string]string{parley.AttrName: cmp.Or(p.post.Name, p.id.Label, "bot"), parley.AttrFiring: p.post.Firing}
	if _, err := parley.ParseMessageID(re); err == nil { // an answer to something else is still a message
		attributes[parley.AttrRe] = re
	}
	switch group := sha256.Sum256([]byte(p.post.Group)); {
	case p.post.Group != "":
		attributes[parley.AttrKey] = hex.EncodeToString(group[:8])
	case strings.HasPrefix(p.r.UserAgent(), "Alertmanager/"): // it repeats a post whose answer was lost; others mean what they repeat
		attributes[parley.AttrKey] = hex.EncodeToString(p.sum[:8])
	}
	ctx := withAuthorization(context.WithoutCancel(p.r.Context()), []string{"Bearer " + p.token}) // some senders wait for no answer
	request := &parleyv1.SendRequest{To: to, Body: p.post.Text, Kind: kind, Attributes: attributes}
	if p.post.Whole != "" && kind != parley.KindEdit {
		attributes[parley.AttrFile] = p.upload(ctx)
	}
	id, err = p.invoke(ctx, request)
	if attributes[parley.AttrFile] != "" && slices.Contains([]string{"UPLOAD_AGAIN", "MAILBOX_FULL"}, toError(err).Reason) {
		delete(attributes, parley.AttrFile)
		return p.invoke(ctx, request)
	}
	return id, err
}

// upload stores a text that is too long for a message. It returns "" if that fails, because the alert must
// arrive anyway.
func (p *program) upload(ctx context.Context) string {
	ctx, cancel := context.WithTimeout(ctx, p.g.cfg.RequestTimeout/2)
	defer cancel()
	f, err := parley.FilesOf(p.svc).Upload(ctx, parley.Upload{Name: "message.txt", Body: strings.NewReader(p.post.Whole)})
	if err != nil {
		return ""
	}
	return f.ID.String()
}

func (p *program) invoke(ctx context.Context, request *parleyv1.SendRequest) (id string, err error) {
	err = p.g.cfg.Calls.Invoke(ctx, "Send", func(_ context.Context, in proto.Message) error {
		proto.Merge(in, request)
		return nil
	}, func(out proto.Message) { id = out.(*parleyv1.SendResponse).GetMessageId() })
	return id, err
}

// slackErrors are Slack's names for the reasons of refusals.
var slackErrors = map[string]string{
	"UNAUTHENTICATED": "invalid_auth", "PERMISSION_DENIED": "restricted_action", "NO_SUCH_USER": "channel_not_found",
	"BAD_REQUEST": "invalid_payload", "BAD_TEXT": "no_text", "BODY_TOO_LARGE": "msg_too_long", "MAILBOX_FULL": "ratelimited",
	"UNSUPPORTED": "unknown_method",
}

// forProgram returns a refusal in Slack's words. All that a retry can mend has status 503, which most
// senders repeat.
func forProgram(err error) callError {
	e := toError(err)
	if e.OK, e.Error = new(false), slackErrors[e.Reason]; e.Error == "" {
		e.status, e.Error = http.StatusServiceUnavailable, "service_unavailable"
	}
	return e
}
