package push

import (
	"bytes"
	"context"
	"encoding/json"
	"net/http"

	"github.com/parley-chat/parley/api/parley"
)

// Gotify's Android app makes a sound from priority 4 on, and shows a pop-up from 8 on.
const (
	gotifyOrdinary = 5
	gotifyUrgent   = 10
)

// postGotify sends a notification to an application of Gotify; see https://gotify.net/docs/pushmsg.
// Gotify has no buttons, and an application's token cannot withdraw a message.
func (s *Sender) postGotify(ctx context.Context, d parley.Device, n *Notification) (*http.Response, error) {
	message := map[string]any{"title": n.Title, "message": n.Body, "priority": gotifyOrdinary}
	if n.Urgent {
		message["priority"] = gotifyUrgent
	}
	if link := s.linkTo(n); link != "" {
		click := map[string]any{"click": map[string]string{"url": link}}
		message["extras"] = map[string]any{"client::notification": click}
	}
	body, err := json.Marshal(message)
	if err != nil {
		return nil, err
	}
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, d.Endpoint, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	r.Header.Set("Content-Type", "application/json")
	return s.client.Do(r)
}
