package post

import (
	"cmp"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"strings"

	"github.com/tidwall/gjson"

	"github.com/parley-chat/parley/api/parley"
)

// This file reads PagerDuty's Events API v2: https://developer.pagerduty.com/docs/send-alert-event.

// Event is what only a post in PagerDuty's format has. It is zero for other posts.
type Event struct {
	Action Action
	Key    string // the sender's dedup_key, its hash if it is too long, or a random one
}

// Action is the event_action of an [Event].
type Action string

// The actions of an event.
const (
	Trigger     Action = "trigger"
	Acknowledge Action = "acknowledge"
	Resolve     Action = "resolve"
)

// eventActions also has the words that Gatus puts into a template.
var eventActions = map[string]Action{
	"trigger": Trigger, "triggered": Trigger, "acknowledge": Acknowledge, "resolve": Resolve, "resolved": Resolve,
}

// actionOf returns the action of a post, or "" if it is not an event. A post with an unknown action is
// shown like any other JSON, because a refusal could hide an outage.
func actionOf(m gjson.Result) Action { return eventActions[lower(m.Get("event_action"))] }

// readEvent writes an event, and sets its alert. It writes nothing if the message should keep its text.
func (p *Post) readEvent(w *writer, m gjson.Result, o Options) error {
	key := firstText(m, "dedup_key")
	p.Event = Event{Action: actionOf(m), Key: cmp.Or(shortenKey(key), rand.Text())}
	// A form has no nested fields, so there are several ways to name this one.
	summary := strings.TrimSpace(firstText(m, "payload.summary", "summary", `payload\.summary`, `payload\[summary\]`))
	alert := parley.Alert{Fingerprint: parley.Fingerprint("dedup_key\x00" + p.Event.Key)}
	switch p.Event.Action {
	case Acknowledge:
		return nil
	case Trigger:
		summary = cmp.Or(summary, firstText(m, "title", "text", "message"), key, p.Event.Key)
		p.Alert, alert.State = parley.AlertFiring, firingState(o.Paging.pages())
	case Resolve:
		if key == "" {
			return errors.New("the event_action is resolve, but the dedup_key is missing: send the one of the trigger")
		}
		p.Alert, alert.State = parley.AlertResolved, parley.AlertStateResolved
	}
	alert.Title = o.title(summary)
	p.Alerts = []parley.Alert{alert}
	if summary != "" {
		w.event(m, summary)
	}
	return nil
}

// maxKey is the size in bytes of the longest dedup_key that an answer repeats. JSON can make it six times as large.
const maxKey = 1024

// shortenKey replaces a key that is too long by its hash, so that either of them resolves the alert.
func shortenKey(key string) string {
	if len(key) <= maxKey {
		return key
	}
	return fmt.Sprintf("%x", sha256.Sum256([]byte(key)))
}

// eventFields are the fields of an event that are not shown with their names.
var eventFields = set("event_action dedup_key payload custom_details links images client client_url")

// event writes the summary of an event, its other fields, and its links.
func (w *writer) event(m gjson.Result, summary string) {
	w.line(bold(escape(summary)))
	for _, path := range []string{"payload", "payload.custom_details", "@this", "custom_details"} {
		for key, value := range m.Get(path).ForEach {
			if !eventFields[key.Str] && strings.TrimSpace(value.Str) != summary {
				w.member("", key, value, 0)
			}
		}
	}
	for l := range values(m.Get("links")) {
		w.line(link(escape(text(l)), text(l.Get("href"))))
	}
	for i := range values(m.Get("images")) {
		w.line(image(escape(text(i.Get("alt"))), text(i.Get("src"))))
	}
	w.line(link(escape(text(m.Get("client"))), text(m.Get("client_url"))))
}
