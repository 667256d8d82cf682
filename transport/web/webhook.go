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
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/parley-chat/parley"
	parleyv1 "github.com/parley-chat/parley/api/parley/v1"
	"github.com/parley-chat/parley/internal/progress"
	"github.com/parley-chat/parley/transport/rpc"
	"github.com/parley-chat/parley/transport/web/internal/post"
)

const (
	maxPost          = 8 << 20   // bytes after decompression: about 15,000 alerts of Alertmanager
	maxAnonymousPost = 512 << 10 // the limit before a login, when the token is in the body
	smallPost        = 64 << 10  // posts up to this size never wait for a larger one to be parsed
	postCopies       = 4         // parsing a post needs this many times its size in memory
)

// postRequest is one HTTP request that posts a message, to a webhook or to Slack's API for bots. Its
// methods return gRPC statuses as errors.
type postRequest struct {
	g *Gateway
	w http.ResponseWriter
	r *http.Request

	token string
	svc   parley.Service
	id    parley.Identity
	post  post.Post
	sum   [sha256.Size]byte // the hash of the body
	held  int64             // bytes reserved in Config.Memory

	warning string // why the message could not page, or ""
}

// serveHook posts a message to the webhook's room. It accepts the format of Slack's incoming webhooks,
// Alertmanager's own, and plain text.
func (g *Gateway) serveHook(w http.ResponseWriter, r *http.Request) {
	p := &postRequest{g: g, w: w, r: r}
	defer p.release()
	if err := p.hook(); err != nil {
		g.refuse(w, toSlackError(err))
		return
	}
	g.limitWrite(w)
	answer := "ok" // senders of Slack's format accept no other text as success
	if p.warning != "" && !p.post.LikeSlack {
		answer += "\n" + p.warning + "\n"
	}
	io.WriteString(w, answer) //nolint:errcheck // the client has gone
}

func (p *postRequest) hook() error {
	if err := p.login(p.r.PathValue("token")); err != nil {
		return err
	}
	if p.id.Room == "" { // URLs leak into logs, so they must not carry more powerful tokens
		return refusal(parley.CodePermissionDenied, parley.ReasonTokenScope,
			"a webhook needs a token for one room: parley token issue --room '#ROOM' --scope send-only")
	}
	if err := p.read(maxPost); err != nil {
		return err
	}
	_, err := p.send(p.id.Room, parley.KindNotice, p.post.Thread)
	return err
}

// refusal returns a gRPC status with a formatted message. An empty reason means the name of the code.
func refusal(code parley.Code, reason parley.Reason, format string, args ...any) error {
	return rpc.StatusOf(parley.Errorf(code, format, args...).WithReason(reason))
}

func (p *postRequest) address() string { return rpc.SourceOf(p.r.Context()).QuotaKey() }

func (p *postRequest) release() { p.g.cfg.Memory.Release(p.address(), p.held) }

// login checks a token.
func (p *postRequest) login(token string) (err error) {
	p.token = token
	if token == "" {
		return refusal(parley.CodeUnauthenticated, parley.ReasonLoginRequired,
			"the token is missing: send the header Authorization: Bearer TOKEN")
	}
	if p.svc, p.id, err = p.g.login(p.r, parley.Credentials{Token: parley.Secret(token)}); err != nil {
		return rpc.StatusOf(err)
	}
	return nil
}

// read reads and parses a post of at most limit bytes. If the request has not logged in yet, the post
// must contain the token.
func (p *postRequest) read(limit int64) error {
	body, err := p.body(limit)
	switch {
	case errors.Is(err, os.ErrDeadlineExceeded):
		return refusal(parley.CodeOverloaded, parley.ReasonRequestTooSlow,
			"the request arrives too slowly: it needs at least %d bytes in each %v", progress.Step, p.g.cfg.RequestTimeout)
	case errors.As(err, new(*http.MaxBytesError)):
		return refusal(parley.CodeBodyTooLarge, parley.ReasonRequestTooLarge,
			"the request is too large: limit %d bytes; for Alertmanager, make the groups smaller with group_by", limit)
	case errors.As(err, new(*parley.Error)):
		return rpc.StatusOf(err)
	case err != nil:
		return refusal(parley.CodeBadRequest, "", "cannot read the request: %v", err)
	}

	// Log in before parsing, so that anonymous clients cannot keep the parser busy.
	if p.token == "" {
		if err := p.login(post.Token(body, p.r.Header.Get("Content-Type"))); err != nil {
			return err
		}
	}
	parser := p.g.smallPosts
	if len(body) > smallPost {
		parser = p.g.largePosts
	}
	if err := parser.Acquire(p.r.Context(), p.address(), 1); err != nil {
		return refusal(parley.CodeOverloaded, "", "%v", err)
	}
	defer parser.Release(p.address(), 1)
	p.sum = sha256.Sum256(body)
	p.post, err = post.Parse(body, post.Options{
		ContentType: p.r.Header.Get("Content-Type"),
		MaxText:     p.g.cfg.MaxBody,
		PlainText:   strings.HasPrefix(p.r.URL.Path, "/hooks/"),
		Paging:      post.ParsePaging(p.r.URL.Query(), p.r.Header),
	})
	if err != nil {
		return refusal(parley.CodeBadRequest, "", "%v", err)
	}
	return nil
}

// body returns the body of the request, decompressed.
func (p *postRequest) body(limit int64) (b []byte, err error) {
	setDeadline := http.NewResponseController(p.w).SetReadDeadline
	raw := bufio.NewReader(progress.NewReader(http.MaxBytesReader(p.w, p.r.Body, limit), setDeadline, p.g.cfg.RequestTimeout))
	body := io.NopCloser(raw)
	if magic, _ := raw.Peek(2); string(magic) == "\x1f\x8b" {
		if body, err = gzip.NewReader(raw); err != nil {
			return nil, err
		}
	}
	return io.ReadAll(io.TeeReader(http.MaxBytesReader(p.w, body, limit), p))
}

// Write reserves memory for a part of the body. It implements io.Writer for an io.TeeReader.
func (p *postRequest) Write(part []byte) (int, error) {
	n := postCopies * int64(len(part))
	if !p.g.cfg.Memory.TryAcquire(p.address(), n) {
		return 0, parley.Errorf(parley.CodeOverloaded, "%v", p.g.cfg.Memory.Refusal(p.address(), n)).
			WithReason(parley.ReasonMemoryQuota)
	}
	p.held += n
	return len(part), nil
}

// send sends the post as a message, and returns its ID. re is the ID of the message that it replies to
// or edits.
func (p *postRequest) send(to, kind, re string) (id string, err error) {
	if p.post.Text == "" {
		return "", refusal(parley.CodeBadText, parley.ReasonEmptyPost, "the message has no text, title, field or image")
	}
	attributes := map[string]string{
		parley.AttrName:   cmp.Or(p.post.Name, p.id.Label, "bot"),
		parley.AttrAlert:  p.post.Alert,
		parley.AttrAlerts: parley.FormatAlerts(p.post.Alerts),
	}
	if p.post.Urgent && kind != parley.KindEdit {
		attributes[parley.AttrUrgent] = "true"
	}
	if _, err := parley.ParseMessageID(re); err == nil { // with an invalid ID, it is sent as an ordinary message
		attributes[parley.AttrRe] = re
	}
	switch {
	case p.post.Group != "":
		group := sha256.Sum256([]byte(p.post.Group))
		attributes[parley.AttrKey] = hex.EncodeToString(group[:8])
	case strings.HasPrefix(p.r.UserAgent(), "Alertmanager/"):
		// Alertmanager repeats a post if the response was lost, so its posts are deduplicated. Other
		// senders repeat a text on purpose.
		attributes[parley.AttrKey] = hex.EncodeToString(p.sum[:8])
	}
	// Some senders disconnect without waiting for the response. That must not cancel the message.
	ctx := withAuthorization(context.WithoutCancel(p.r.Context()), []string{"Bearer " + p.token})
	request := &parleyv1.SendRequest{To: to, Body: p.post.Text, Kind: kind, Attributes: attributes}
	if p.post.Whole != "" && kind != parley.KindEdit {
		attributes[parley.AttrFile] = p.upload(ctx)
	}
	id, err = p.invoke(ctx, request)
	class := toError(err).Class
	fileRefused := class == parley.CodeUploadAgain.Name() || class == parley.CodeMailboxFull.Name()
	if attributes[parley.AttrFile] != "" && fileRefused {
		delete(attributes, parley.AttrFile)
		return p.invoke(ctx, request)
	}
	return id, err
}

// upload stores the full text of a truncated post as a file, and returns its ID. It returns "" if that
// fails or takes long, even with progress, because the alert must not wait for it.
func (p *postRequest) upload(ctx context.Context) string {
	ctx, cancel := context.WithTimeout(ctx, p.g.cfg.RequestTimeout/2)
	defer cancel()
	f, err := parley.FilesOf(p.svc).Upload(ctx, parley.Upload{Name: "message.txt", Body: strings.NewReader(p.post.Whole)})
	if err != nil {
		return ""
	}
	return f.ID.String()
}

// invoke calls Send. If the message could not page, it also says so in a header of the response.
func (p *postRequest) invoke(ctx context.Context, request *parleyv1.SendRequest) (id string, err error) {
	err = p.g.cfg.Calls.Invoke(ctx, "Send", func(_ context.Context, in proto.Message) error {
		proto.Merge(in, request)
		return nil
	}, func(out proto.Message) {
		response := out.(*parleyv1.SendResponse)
		id, p.warning = response.GetMessageId(), response.GetWarning()
	})
	if p.warning != "" {
		p.w.Header().Set("Parley-Warning", p.warning)
	}
	return id, err
}

// slackErrors maps the name of a parley.Code to Slack's name for such an error.
var slackErrors = map[string]string{
	"UNAUTHENTICATED": "invalid_auth", "PERMISSION_DENIED": "restricted_action", "NO_SUCH_USER": "channel_not_found",
	"BAD_REQUEST": "invalid_payload", "BAD_TEXT": "no_text", "BODY_TOO_LARGE": "msg_too_long", "MAILBOX_FULL": "ratelimited",
	"UNSUPPORTED": "unknown_method",
}

// toSlackError converts a status to an error response in Slack's format. What Slack has no name for gets
// status 503, which most senders retry.
func toSlackError(err error) callError {
	e := toError(err)
	e.OK = new(false)
	e.Error = slackErrors[e.Class]
	if e.Error == "" {
		e.status, e.Error = http.StatusServiceUnavailable, "service_unavailable"
	}
	return e
}
