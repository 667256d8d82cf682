package push

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"

	webpush "github.com/SherClockHolmes/webpush-go"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm"
	"github.com/parley-chat/parley/internal/markup"
	"github.com/parley-chat/parley/internal/strutil"
)

// Notification is the JSON payload of a Web Push message, which the web client displays.
type Notification struct {
	Tag          parley.MessageID `json:"tag"` // a later notification with the same tag replaces this one
	Title        string           `json:"title"`
	Body         string           `json:"body"`
	Conversation string           `json:"conversation,omitempty"` // a test has none
	Urgent       bool             `json:"urgent,omitempty"`
	Renotify     bool             `json:"renotify,omitempty"` // sound again, even if a notification with this tag is still shown
	Silent       bool             `json:"silent,omitempty"`
	Account      bool             `json:"account,omitempty"` // it announces a change to the account, so it must outlast the login

	// Alerts says that it is about the alerts of a webhook, so that Tag is not the ID of a message.
	Alerts    bool                  `json:"alerts,omitempty"`
	Selection parley.AlertSelection `json:"selection,omitempty"` // for its Confirm button
	counted   counted

	// These are for ntfy only.
	reminder      int    // see record.Reminder
	confirmSecret string // see parley.ConfirmByLink; "" if there shall be no Confirm button
	withdraws     bool   // the notification with this tag and reminder is to be withdrawn
}

const (
	postTimeout = 10 * time.Second
	serviceTTL  = 24 * time.Hour // how long a push service keeps a notification for an offline device
	maxText     = 200            // the most characters of a message that a notification shows
	maxBotName  = 40             // the most characters of a bot's name that a notification shows
	// recordSize is the size in bytes to which each encrypted notification is padded. The longest
	// one fits, even if JSON escapes every character to six bytes.
	recordSize = 2800
	// contact identifies the sender to push services (RFC 8292). Some refuse requests without it. The
	// project has no address, and that of a cluster may be under "localhost" or ".local", which Apple refuses.
	// Nobody can register example.com (RFC 2606), and Apple is reported to accept this very address:
	// https://github.com/jkingsman/Remote-Terminal-for-MeshCore/pull/289. The library prepends "mailto:".
	contact = "noreply@example.com"
)

// deliver posts a notification to the push service of its device.
func (s *Sender) deliver(ctx context.Context, a *attempt) outcome {
	j := s.newJob(jobNotify, a.user, a.item)
	j.Mailbox, j.Message, j.Reminder, j.More = a.mailbox, a.message, a.id.reminder, a.record.More
	j.Alerts = a.alerts
	if a.receipt {
		j.Kind, j.Reminder = jobWithdraw, a.id.withdrawn
	}
	var err error
	a.answer, err = s.send(ctx, a.id.device, j, hedgeAfter)
	if err != nil {
		return failed
	}
	if a.answer.Text == "" {
		return obsolete
	}
	a.answer.exhausted = s.throttles.of(a.service).observe(time.Now(), a.id.device, a.failing, a.answer)
	switch {
	case a.answer.accepted():
		s.outages.clear(a.service)
		return sent
	case a.receipt && !a.answer.isTemporary():
		return obsolete // only ntfy knows the request, so this says nothing about another URL
	case a.answer.Gone:
		s.warn("a push service does not know a browser, removing it", "user", a.user, "service", a.service, "status", a.answer.Text)
		return gone // the web client subscribes again when it finds its device missing
	case ctx.Err() == nil:
		s.reportFailure(a, a.answer.Text)
	}
	return failed
}

// post sends a notification to the push service of a device.
func (s *Sender) post(ctx context.Context, d parley.Device, n *Notification) answer {
	var resp *http.Response
	var err error
	switch service := d.Service(); {
	case service == parley.ServiceBrowser:
		resp, err = s.postEncrypted(ctx, d, n)
	case service == parley.ServiceGotify:
		resp, err = s.postGotify(ctx, d, n)
	case n.withdraws:
		resp, err = s.clearNtfy(ctx, d, n)
	default:
		resp, err = s.postNtfy(ctx, d, n)
	}
	if err != nil {
		return answer{Text: describeError(err)}
	}
	return readAnswer(d, resp)
}

// compose builds the notification for a message, or returns nil if it is no longer wanted. The
// delivery may have waited for minutes, so the subscription, the account and the message are checked again.
func (s *Sender) compose(j job, d parley.Device) (*Notification, error) {
	if j.Alerts {
		return s.composeAlerts(j, d), nil
	}
	delivery := &record{Reminder: j.Reminder, More: j.More}
	sub, subscribed := s.subscriber(j.key(), delivery)
	policy := s.State.Policy()
	account, err := s.State.Account(j.User)
	lockedOut := account.Disabled || account.Verifier == "" && policy.Auth == parley.AuthRequired
	if err != nil || !subscribed || lockedOut {
		return nil, err
	}
	m, err := s.message(j.Mailbox, j.Message)
	if u, open := s.State.OpenUrgent(j.Message); open {
		m = cmp.Or(m, &parley.Message{ID: u.ID, From: u.From})
	} else if m == nil || j.Reminder > 0 || m.ID <= sub.Read || s.isQuiet(&sub) {
		return nil, err
	}
	// A notice of the cluster, such as that of a handover, quotes no message, so it counts as a title.
	showsNotice := m.Attributes.IsSystem() && policy.PushText != parley.PushTextOff
	n := describe(&sub, m, delivery, showsNotice || policy.PushText.ShowsMessagesOn(d))
	if n.Urgent && d.Service() == parley.ServiceNtfy {
		n.confirmSecret = s.State.ConfirmSecret(j.User, j.Device, j.Message, fsm.AlertView{})
	}
	return n, err
}

// describe words the notification for a message. It quotes the message only if withText is set.
func describe(sub *fsm.Subscriber, m *parley.Message, n *record, withText bool) *Notification {
	a := &Notification{
		Tag:          m.ID,
		Title:        cmp.Or(m.From, "Somebody"),
		Body:         "A new message",
		Conversation: cmp.Or(sub.Room, m.From),
		Urgent:       n.Reminder > 0,
		Renotify:     n.Reminder > 1,
		reminder:     n.Reminder,
	}
	if m.From == "" && m.Attributes.IsSystem() {
		a.Title = parley.SystemName
	}
	if sub.Room != "" {
		if m.From == sub.Room {
			a.Title = strings.TrimSpace(oneLine(m.Attributes.Get(parley.AttrName), maxBotName) + " (bot)")
		}
		a.Title += " in " + sub.Room
	}
	if a.Urgent {
		a.Title = "Urgent: " + a.Title
		a.Body = "A message waits for a confirmation"
	}
	if withText {
		m.Body = fmt.Sprintf("%.*s", 10*maxText, m.Body) // truncate first: parsing the markup of a long text is slow
		a.Body = cmp.Or(oneLine(markup.Plain(m), maxText), a.Body)
	}
	if n.More > 0 {
		a.Body += fmt.Sprintf(" (and %d more)", n.More)
	}
	return a
}

// oneLine collapses white space and control characters to single spaces, and truncates the text to
// limit characters.
func oneLine(text string, limit int) string {
	line := []rune(strutil.OneLine(text))
	if len(line) > limit {
		line = append(line[:limit-1], '…')
	}
	return string(line)
}

// postEncrypted sends a notification to a browser with Web Push (RFC 8030 and 8291).
func (s *Sender) postEncrypted(ctx context.Context, d parley.Device, a *Notification) (*http.Response, error) {
	text, err := json.Marshal(a)
	if err != nil {
		return nil, err
	}
	public, private, _ := strings.Cut(s.State.PushKey(), " ")
	subscription := &webpush.Subscription{Endpoint: d.Endpoint, Keys: d.Keys}
	return webpush.SendNotificationWithContext(ctx, text, subscription, &webpush.Options{
		HTTPClient:      s.client,
		Subscriber:      contact,
		VAPIDPublicKey:  public,
		VAPIDPrivateKey: private,
		RecordSize:      recordSize,
		TTL:             int(serviceTTL.Seconds()),
		Urgency:         webpush.UrgencyHigh,
		// The push service keeps one notification per topic, so a device that was offline gets only
		// the last reminder. The prefix pads the ID to 16 characters, which is valid base64.
		Topic: "msg" + a.Tag.String(),
	})
}

// linkTo returns the URL at which the web client shows the message of a notification, or "".
//
// It names this node, unless the nodes share an origin. This node sends the link, so it is alive. If
// it dies, the next reminder comes from another node, with a link to that.
func (s *Sender) linkTo(n *Notification) string {
	if s.WebURL == "" {
		return ""
	}
	if n.Conversation == "" {
		return s.WebURL + "/"
	}
	// This is toHash of the web client's lib/names.js. Names have no spaces, which would become "+".
	name, isRoom := strings.CutPrefix(n.Conversation, "#")
	conversation := url.QueryEscape(name)
	if !isRoom {
		conversation = "@" + conversation
	}
	if n.Alerts {
		return s.WebURL + "/#" + conversation + "/alerts"
	}
	return s.WebURL + "/#" + conversation + "/" + n.Tag.String()
}
