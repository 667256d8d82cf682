package pushservice

import (
	"fmt"
	"io"
	"net/http"
	"regexp"
	"slices"
	"sync"
	"time"
)

// Ntfy is an http.Handler that answers as ntfy v2.27.0 does for one client address. By default it has
// ntfy's rate limit: 60 requests, and then one each 5 seconds. The zero value is ready to use.
type Ntfy struct {
	Exempt bool // the client is in visitor-request-limit-exempt-hosts

	mu       sync.Mutex
	fullAt   time.Time // when the token bucket will be full again
	counted  int       // the messages that /v1/account reports
	refused  int
	requests []NtfyRequest
}

// NtfyRequest is a request that Ntfy has accepted.
type NtfyRequest struct {
	Time       time.Time
	Topic      string
	SequenceID string
	Clears     bool // it withdraws the notification with this SequenceID
	Header     http.Header
	Body       string
}

var (
	ntfyPublish = regexp.MustCompile(`^POST /([\w-]{1,64})$`)
	ntfyClear   = regexp.MustCompile(`^PUT /([\w-]{1,64})/([\w-]{1,64})/clear$`)
)

func (n *Ntfy) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	n.mu.Lock()
	defer n.mu.Unlock()
	line := r.Method + " " + r.URL.Path
	request := NtfyRequest{Time: time.Now(), Header: r.Header, Body: string(body)}
	event := "message"
	if line == "GET /v1/account" {
		fmt.Fprintf(w, `{"username":"*","stats":{"messages":%d}}`, n.counted)
		return
	} else if parts := ntfyPublish.FindStringSubmatch(line); parts != nil {
		request.Topic, request.SequenceID = parts[1], r.Header.Get("X-Sequence-ID")
	} else if parts := ntfyClear.FindStringSubmatch(line); parts != nil {
		request.Topic, request.SequenceID, request.Clears = parts[1], parts[2], true
		event = "message_clear"
	} else {
		http.NotFound(w, r)
		return
	}
	if !n.Exempt && !n.takeToken(request.Time) {
		n.refused++
		w.WriteHeader(http.StatusTooManyRequests)
		return
	}
	n.requests = append(n.requests, request)
	fmt.Fprintf(w, `{"id":"m%d","event":%q,"topic":%q}`, len(n.requests), event, request.Topic)
}

func (n *Ntfy) takeToken(now time.Time) bool {
	const burst, every = 60, 5 * time.Second
	used := max(n.fullAt.Sub(now), 0) + every
	if used > burst*every {
		return false
	}
	n.fullAt = now.Add(used)
	n.counted++
	return true
}

// Requests returns the accepted requests so far, in the order of their arrival.
func (n *Ntfy) Requests() []NtfyRequest {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.Clip(n.requests)
}

// Refused returns how many requests were answered with 429.
func (n *Ntfy) Refused() int {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.refused
}
