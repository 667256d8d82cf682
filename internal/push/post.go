package push

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"mime"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"
	"unicode"

	webpush "github.com/SherClockHolmes/webpush-go"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/fsm"
	"github.com/parley-chat/parley/internal/markup"
)

// Alert is what a browser gets, as JSON.
type Alert struct {
	Tag          parley.MessageID `json:"tag"`
	Title        string           `json:"title"`
	Body         string           `json:"body"`
	Conversation string           `json:"conversation"`
	Urgent       bool             `json:"urgent,omitempty"`
	Renotify     bool             `json:"renotify,omitempty"` // ring, although an alert with this tag is shown
}

const (
	postTimeout = 10 * time.Second
	keepFor     = 24 * time.Hour // by a push service, for a phone that is off
	maxText     = 200            // characters of a message
	maxProgram  = 40             // characters of a program's name
	// recordSize is the size to which each alert is padded. The longest one fits, even if JSON needs six bytes
	// for each character.
	recordSize = 2800
	// contact tells push services who sends. Some refuse alerts without one.
	contact = "https://github.com/parley-chat/parley"
)

// newClient returns a client that follows no redirect, because that could lead to a host that the policy does not name.
func newClient(transport http.RoundTripper) *http.Client {
	if transport == nil {
		t := http.DefaultTransport.(*http.Transport).Clone()
		t.MaxIdleConnsPerHost, t.MaxResponseHeaderBytes = 32, 16<<10
		t.HTTP2 = &http.HTTP2Config{SendPingTimeout: postTimeout, PingTimeout: postTimeout} // otherwise all retries use one dead connection
		transport = t
	}
	return &http.Client{
		Transport: transport, Timeout: postTimeout,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
}

// deliver sends an alert to its push service.
func (s *Sender) deliver(ctx context.Context, a *attempt, keys string) outcome {
	alert, err := s.compose(a)
	if err != nil {
		return failed
	}
	if alert == nil {
		return needless
	}
	var answer *http.Response
	if d := a.ring.device; d.IsBrowser() {
		answer, err = s.postEncrypted(ctx, d, alert, keys)
	} else {
		answer, err = s.postText(ctx, d, alert)
	}
	if err != nil {
		if withURL, ok := errors.AsType[*url.Error](err); ok { // the URL is a secret
			err = withURL.Err
		}
		if ctx.Err() == nil {
			s.reportFailure(a, err.Error())
		}
		return failed
	}
	defer answer.Body.Close()
	// A connection can be used again if its answer was read. The client's time limit does not end every body.
	slow := time.AfterFunc(time.Second, func() { answer.Body.Close() })
	_, _ = io.CopyN(io.Discard, answer.Body, 4<<10)
	slow.Stop()
	switch status := answer.StatusCode; {
	case status/100 == 2:
		s.troubles.end(a.service)
		return sent
	case status == http.StatusNotFound, status == http.StatusGone, status == http.StatusForbidden && a.ring.device.IsBrowser():
		s.warn("a push service does not know a device, removing it", "user", a.user, "service", a.service, "status", status)
		return gone // the page subscribes anew if it misses its device
	default:
		s.reportFailure(a, fmt.Sprint(status, " ", http.StatusText(status)))
		return failed
	}
}

// compose returns the alert, or nil if it must not ring any more. An attempt can have waited for minutes, so this
// asks the state again.
func (s *Sender) compose(a *attempt) (*Alert, error) {
	l, listens := s.State.Subscriber(a.mailbox, a.user)
	policy := s.State.Policy()
	account, err := s.State.Account(a.user)
	lockedOut := account.Disabled || account.Verifier == "" && policy.Auth == parley.AuthRequired
	if err != nil || !listens || lockedOut || !slices.Contains(l.Devices, a.item) || policy.PushHosts.Service(a.ring.device.Host()) == "" {
		return nil, err
	}
	m, err := s.message(a.mailbox, a.message)
	if u, open := s.State.OpenUrgent(a.message); open && u.Active(s.Now()) {
		m = cmp.Or(m, &parley.Message{ID: u.ID, From: u.From})
	} else if m == nil || a.note.Round > 0 || m.ID <= l.Read || s.isQuiet(&l) {
		return nil, err
	}
	return describe(&l, m, a.note, policy.PushText), err
}

func describe(l *fsm.Subscriber, m *parley.Message, n *note, withText bool) *Alert {
	a := &Alert{Tag: m.ID, Title: cmp.Or(m.From, "Somebody"), Conversation: cmp.Or(l.Room, m.From), Urgent: n.Round > 0, Renotify: n.Round > 1}
	if l.Room != "" {
		if m.From == l.Room {
			a.Title = strings.TrimSpace(oneLine(m.Attributes.Get(parley.AttrName), maxProgram) + " (program)")
		}
		a.Title += " in " + l.Room
	}
	if a.Body = "A new message"; a.Urgent {
		a.Title, a.Body = "Urgent: "+a.Title, "A message waits for a confirmation"
	}
	if withText {
		m.Body = fmt.Sprintf("%.*s", 10*maxText, m.Body) // marks in a long text take long
		a.Body = cmp.Or(oneLine(markup.Plain(m), maxText), a.Body)
	}
	if n.More > 0 {
		a.Body += fmt.Sprintf(" (and %d more)", n.More)
	}
	return a
}

// oneLine returns the first characters of a text.
func oneLine(text string, most int) string {
	words := strings.FieldsFunc(text, func(r rune) bool { return unicode.In(r, unicode.White_Space, unicode.Cc, unicode.Bidi_Control) })
	line := []rune(strings.Join(words, " "))
	if len(line) > most {
		line = append(line[:most-1], '…')
	}
	return string(line)
}

func (s *Sender) postEncrypted(ctx context.Context, d parley.Device, a *Alert, keys string) (*http.Response, error) {
	text, err := json.Marshal(a)
	if err != nil {
		return nil, err
	}
	public, private, _ := strings.Cut(keys, " ")
	return webpush.SendNotificationWithContext(ctx, text, &webpush.Subscription{Endpoint: d.Endpoint, Keys: d.Keys}, &webpush.Options{
		HTTPClient: s.client, Subscriber: contact, VAPIDPublicKey: public, VAPIDPrivateKey: private,
		RecordSize: recordSize, TTL: int(keepFor.Seconds()), Urgency: webpush.UrgencyHigh,
		Topic: "msg" + a.Tag.String(), // a phone that was off gets only the last repeat; 16 characters are valid base64
	})
}

// postText sends one line, with the headers that ntfy reads.
func (s *Sender) postText(ctx context.Context, d parley.Device, a *Alert) (*http.Response, error) {
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, d.Endpoint, strings.NewReader(a.Title+": "+a.Body))
	if err != nil {
		return nil, err
	}
	r.Header.Set("Content-Type", "text/plain; charset=utf-8")
	r.Header.Set("X-Title", mime.BEncoding.Encode("utf-8", cmp.Or(a.Conversation, "Parley")))
	r.Header.Set("X-Sequence-ID", a.Tag.String())
	if a.Urgent {
		r.Header.Set("X-Priority", "urgent")
	}
	return s.client.Do(r)
}
