package web

import (
	"bufio"
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/name"
	"github.com/parley-chat/parley/internal/post"
	"github.com/parley-chat/parley/internal/progress"
	"github.com/parley-chat/parley/transport/rpc"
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

	warning     string // why the post pages nobody, or why a file is missing; or ""
	editRefused bool   // the cluster has refused a chat.update
}

// serveHook posts a message to the webhook's room. It accepts whatever package post can show.
func (g *Gateway) serveHook(w http.ResponseWriter, r *http.Request) {
	p := &postRequest{g: g, w: w, r: r}
	defer p.release()
	if err := p.hook(); err != nil {
		g.refuseHook(w, r, toSlackError(err))
		return
	}
	if event := p.post.Event; event.Action != "" { // Zabbix accepts no other status
		p.writeJSON(http.StatusAccepted, map[string]any{"status": "success", "dedup_key": event.Key})
		return
	}
	if p.post.ForNtfy || strings.HasSuffix(r.URL.Path, "/message") { // the clients of ntfy and Gotify expect JSON
		p.answer(make(map[string]any))
		return
	}
	g.limitWrite(w)
	answer := "ok" // senders of Slack's format accept no other text as success
	if p.warning != "" && !p.post.LikeSlack {
		answer += "\n" + p.warning + "\n"
	}
	_, _ = io.WriteString(w, answer) // the client has gone
}

// refuseHookGet answers somebody who opens a webhook's URL in a browser. It does not look at the token.
func (g *Gateway) refuseHookGet(w http.ResponseWriter, _ *http.Request) {
	g.limitWrite(w)
	w.Header().Set("Allow", "POST, PUT")
	http.Error(w, `A webhook takes POST, as in: curl -d '{"text": "hello"}' URL`, http.StatusMethodNotAllowed)
}

// answer reports success as a JSON object with these fields.
func (p *postRequest) answer(fields map[string]any) {
	fields["ok"] = true
	if p.warning != "" {
		fields["warning"] = p.warning
	}
	p.writeJSON(http.StatusOK, fields)
}

func (p *postRequest) writeJSON(status int, fields map[string]any) {
	p.g.limitWrite(p.w)
	p.w.Header().Set("Content-Type", "application/json")
	p.w.WriteHeader(status)
	_ = json.NewEncoder(p.w).Encode(fields) // the client has gone
}

func (p *postRequest) isHook() bool { return strings.HasPrefix(p.r.URL.Path, "/hooks/") }

func (p *postRequest) hook() error {
	if p.r.PathValue("token") == "" {
		return refusal(parley.CodeUnauthenticated, parley.ReasonLoginRequired, "the token is missing: post to /hooks/TOKEN")
	}
	if err := p.refuseIfCutOff(); err != nil {
		return err
	}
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
	if p.post.Event.Action == post.Acknowledge { // only a person in the room can confirm an alert
		return nil
	}
	_, err := p.sendWithFiles(p.id.Room)
	return err
}

// refusal returns a gRPC status with a formatted message. An empty reason means the name of the code.
func refusal(code parley.Code, reason parley.Reason, format string, args ...any) error {
	return rpc.StatusOf(parley.Errorf(code, format, args...).WithReason(reason))
}

func (p *postRequest) address() string { return rpc.SourceOf(p.r.Context()).QuotaKey() }

func (p *postRequest) release() { p.g.cfg.Memory.Release(p.address(), p.held) }

var errNoToken = refusal(parley.CodeUnauthenticated, parley.ReasonLoginRequired,
	"the token is missing: send the header Authorization: Bearer TOKEN")

// login checks a token.
func (p *postRequest) login(token string) (err error) {
	p.token = token
	if token == "" {
		return errNoToken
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

	if len(body) == 0 && !p.isHook() { // Slack's API also takes its arguments in the URL
		body = []byte(p.r.URL.RawQuery)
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
	options := post.Options{
		ContentType: p.r.Header.Get("Content-Type"),
		MaxText:     p.g.cfg.MaxBody,
		Webhook:     p.isHook(),
		Token:       p.token,
		Paging:      post.ParsePaging(p.r.URL.Query(), p.r.Header, p.id.Urgent),
	}
	if p.isHook() {
		options.Parameters = post.ParseParameters(p.r.URL.Query(), p.r.Header)
	}
	if p.post, err = post.Parse(body, options); err != nil {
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

// send sends the post as a message, and returns its ID, or "" if no message shows it. re is the ID of the
// message that it replies to or edits.
func (p *postRequest) send(to, kind, re string) (id string, err error) {
	if p.post.Text == "" && p.post.Event.Action != post.Resolve {
		return "", refusal(parley.CodeBadText, parley.ReasonEmptyPost, "the message has no text, title, field or image")
	}
	attributes := p.attributes(kind, re)
	attributes[parley.AttrAlert] = p.post.Alert
	if p.post.Urgent() {
		attributes[parley.AttrUrgent] = "true"
	}
	if isAlertmanager(p.r) && len(p.post.Alerts) == 0 {
		// Alertmanager repeats a post if the response was lost, so its posts are deduplicated. Other
		// senders repeat a text on purpose.
		attributes[parley.AttrKey] = hex.EncodeToString(p.sum[:8])
	}
	if p.post.Whole != "" && kind != parley.KindEdit {
		// The alert must not wait long for its full text, and is sent without it if the upload fails.
		attributes[parley.AttrFile], _ = p.upload("message.txt", strings.NewReader(p.post.Whole), p.g.cfg.RequestTimeout/2)
	}
	id, err = p.sendPost(to, attributes)
	class := toError(err).Class
	fileRefused := class == parley.CodeUploadAgain.Name() || class == parley.CodeMailboxFull.Name()
	if attributes[parley.AttrFile] != "" && fileRefused {
		delete(attributes, parley.AttrFile)
		return p.sendPost(to, attributes)
	}
	return id, err
}

// sendPost sends the text of the post. If it is from a webhook, its alerts are part of the same command.
func (p *postRequest) sendPost(to string, attributes map[string]string) (id string, err error) {
	message := parley.Send{To: to, Body: p.post.Text, Attributes: parley.MakeAttributes(attributes)}
	if len(p.post.Alerts) == 0 || !name.IsRoom(p.id.User) {
		return p.run(message)
	}
	id, err = p.run(parley.Post{
		Message: message, Alerts: p.post.Alerts, Group: p.post.Group, SkipUnknown: p.post.Event.Action == post.Resolve,
	})
	if err != nil && isNodeFailure(toError(err)) {
		p.noteRefusal()
	}
	return id, err
}

// attributes returns the attributes that all messages of a post have. re is as for send.
func (p *postRequest) attributes(kind, re string) map[string]string {
	attributes := map[string]string{parley.AttrKind: kind, parley.AttrName: cmp.Or(p.post.Name, p.id.Label, "bot")}
	if _, err := parley.ParseMessageID(re); err == nil { // with an invalid ID, it is sent as an ordinary message
		attributes[parley.AttrRe] = re
	}
	return attributes
}

// sendWithFiles sends the post as a new message, and returns its ID. Each of its files follows as a reply,
// so that no alert waits for an upload. If one cannot be stored, the reply says so. The post still
// succeeds then, because a retry would repeat the message.
func (p *postRequest) sendWithFiles(to string) (id string, err error) {
	if id, err = p.send(to, parley.KindNotice, p.post.Thread); err != nil || id == "" {
		return "", err
	}
	for _, f := range p.post.Files {
		upload, err := p.upload(f.Name, bytes.NewReader(f.Content), 4*p.g.cfg.RequestTimeout)
		if err == nil {
			err = p.sendFile(to, id, "", upload)
		}
		if err != nil {
			warning := fmt.Sprintf("Could not store the file %.80q: %s", f.Name, toError(err).Message)
			p.warn(warning)
			if err := p.sendFile(to, id, warning, ""); err != nil {
				return "", err
			}
		}
	}
	return id, nil
}

// sendFile sends a text with the upload that has the ID file. Either can be empty. re is as for send.
func (p *postRequest) sendFile(to, re, text, file string) error {
	attributes := p.attributes(parley.KindNotice, re)
	attributes[parley.AttrFile] = file
	_, err := p.run(parley.Send{To: to, Body: text, Attributes: parley.MakeAttributes(attributes)})
	return err
}

// context returns the context for the calls of a post. Some senders disconnect without waiting for the
// response, and that must not cancel the message.
func (p *postRequest) context() context.Context {
	return context.WithoutCancel(p.r.Context())
}

// upload stores a file, and returns its ID. It gives up after timeout, even with progress.
func (p *postRequest) upload(filename string, content io.Reader, timeout time.Duration) (id string, err error) {
	ctx, cancel := context.WithTimeout(p.context(), timeout)
	defer cancel()
	f, err := parley.FilesOf(p.svc).Upload(ctx, parley.Upload{Name: filename, Body: content})
	if err != nil {
		return "", rpc.StatusOf(err)
	}
	return f.ID.String(), nil
}

// run runs a parley.Send or a parley.Post, and passes on its warning. It returns the ID of its message, or "".
func (p *postRequest) run(command parley.Command) (id string, err error) {
	r, err := p.g.cfg.Calls.Send(p.context(), p.svc, p.id, command)
	if err != nil {
		return "", err
	}
	p.warn(r.Warning)
	if r.Unreachable {
		p.g.unreachablePosts.Inc()
	}
	if r.Message == 0 {
		return "", nil
	}
	return r.Message.String(), nil
}

// warn puts the first warning that is not empty into the response.
func (p *postRequest) warn(warning string) {
	if p.warning == "" && warning != "" {
		p.warning = warning
		p.w.Header().Set("Parley-Warning", warning)
	}
}

// slackErrors maps the name of a parley.Code to Slack's name for such an error.
var slackErrors = map[string]string{
	"UNAUTHENTICATED": "invalid_auth", "PERMISSION_DENIED": "restricted_action", "NO_SUCH_USER": "channel_not_found",
	"BAD_REQUEST": "invalid_payload", "BAD_TEXT": "no_text", "BODY_TOO_LARGE": "msg_too_long", "MAILBOX_FULL": "ratelimited",
	"UNSUPPORTED": "unknown_method", "UPLOAD_AGAIN": "file_not_found",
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
