package push

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"mime"
	"net/http"
	"net/url"
	"strings"

	"github.com/parley-chat/parley/api/parley"
)

// The requests in this file follow https://docs.ntfy.sh/publish/.

// postNtfy sends a notification to a topic of ntfy. The body is one line of text that makes sense
// without the headers, so any other URL can take it, too.
func (s *Sender) postNtfy(ctx context.Context, d parley.Device, n *Notification) (*http.Response, error) {
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, d.Endpoint, strings.NewReader(n.Title+": "+n.Body))
	if err != nil {
		return nil, err
	}
	r.Header.Set("Content-Type", "text/plain; charset=utf-8")
	r.Header.Set("X-Title", mime.BEncoding.Encode("utf-8", cmp.Or(n.Conversation, parley.SystemName)))
	if n.Tag != 0 {
		r.Header.Set("X-Sequence-ID", sequenceID(n.Tag, n.reminder))
	}
	if link := s.linkTo(n); link != "" {
		r.Header.Set("X-Click", link)
	}
	if n.Urgent {
		r.Header.Set("X-Priority", "urgent")
	}
	if n.confirmSecret != "" && s.WebURL != "" {
		r.Header.Set("X-Actions", fmt.Sprintf(`http, Confirm, "%s/confirm/%s", method=POST, clear=true`, s.WebURL, n.confirmSecret))
	}
	return s.client.Do(r)
}

// sequenceID returns the ID of a notification at ntfy. Each reminder has its own, because the
// Android app makes no sound for an ID that it already shows.
func sequenceID(message parley.MessageID, reminder int) string {
	if reminder == 0 {
		return message.String()
	}
	return fmt.Sprint(message, "-", reminder)
}

// clearNtfy withdraws one notification from a topic of ntfy.
func (s *Sender) clearNtfy(ctx context.Context, d parley.Device, n *Notification) (*http.Response, error) {
	target, err := url.JoinPath(d.Endpoint, sequenceID(n.Tag, n.reminder), "clear")
	if err != nil {
		return nil, err
	}
	r, err := http.NewRequestWithContext(ctx, http.MethodPut, target, http.NoBody)
	if err != nil {
		return nil, err
	}
	return s.client.Do(r)
}

// isFromNtfy reports whether the body of a response is ntfy's copy of a published message.
func isFromNtfy(body []byte) bool {
	var published struct{ Event string }
	return json.Unmarshal(body, &published) == nil && published.Event == "message"
}

// isExempt reports whether the ntfy server of a device, which has just accepted a notification,
// exempts this node from its rate limit. ntfy does not say so directly. But it counts the messages
// of an address unless that is in visitor-request-limit-exempt-hosts.
func (s *Sender) isExempt(ctx context.Context, d parley.Device) bool {
	resp, err := s.askHost(ctx, d, http.MethodGet, "/v1/account")
	if err != nil {
		return false
	}
	var visitor struct{ Stats struct{ Messages *int } }
	err = json.Unmarshal(readBody(resp), &visitor)
	return err == nil && visitor.Stats.Messages != nil && *visitor.Stats.Messages == 0
}
