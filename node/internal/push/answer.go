package push

import (
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"syscall"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm"
)

// failingAfter is how long a push service must be down before a device counts as failing. A
// shorter outage is not worth a message to the owner, or the escalation of an urgent message.
const failingAfter = 10 * time.Second

// answer is how a push service has answered a request. The zero value means that none was made.
// A peer that has made the request returns the exported fields to the leader.
type answer struct {
	Status int    `json:"status,omitempty"` // the HTTP status; 0 if there was no response
	Text   string `json:"text,omitempty"`   // such as "404 Not Found" or "connection refused"; the service has no say in its words
	Gone   bool   `json:"gone,omitempty"`   // a browser's subscription has ended

	FromNtfy     bool    `json:"from_ntfy,omitempty"`    // the response is that of a real ntfy
	Exempt       bool    `json:"exempt,omitempty"`       // the result of a jobExempt
	Conversation string  `json:"conversation,omitempty"` // as the notification has named it
	Counted      counted `json:"counted,omitzero"`       // only for alerts

	node      string // which node has made the request
	exhausted bool   // a 429 in a long series; see throttle.observe
}

func (a answer) accepted() bool { return a.Status/100 == 2 }

// needsRest reports whether the service has refused the form or the credentials of the request.
func (a answer) needsRest() bool {
	return a.Status == http.StatusBadRequest || a.Status == http.StatusUnauthorized || a.Status == http.StatusForbidden
}

// tookToken reports whether ntfy has counted the request against its rate limit. It does not if the
// request was never made, or has not arrived at a topic.
func (a answer) tookToken() bool { return a.accepted() || a.needsRest() }

// isTemporary reports whether the service is down or overloaded.
func (a answer) isTemporary() bool {
	return a.Status == 0 || a.Status == http.StatusTooManyRequests || a.Status >= http.StatusInternalServerError
}

// isVerdict reports whether the answer shows if the device works. trying is how long the delivery
// has been tried.
func (a answer) isVerdict(trying time.Duration) bool {
	switch {
	case a.Text == "":
		return false
	case a.Status == http.StatusTooManyRequests:
		return a.exhausted
	case a.isTemporary():
		return trying >= failingAfter
	}
	return true
}

// readBody returns the first 4 KiB of a response, and closes it. Reading lets the connection be reused.
func readBody(resp *http.Response) []byte {
	defer resp.Body.Close()
	// This needs its own timer, because the client's timeout does not interrupt every stalled body.
	slow := time.AfterFunc(time.Second, func() { resp.Body.Close() })
	defer slow.Stop()
	body, _ := io.ReadAll(io.LimitReader(resp.Body, 4<<10))
	return body
}

// readAnswer reads and closes a response.
func readAnswer(d parley.Device, resp *http.Response) answer {
	status := resp.StatusCode
	return answer{
		Status:   status,
		FromNtfy: isFromNtfy(readBody(resp)),
		Text:     strings.TrimSpace(fmt.Sprint(status, " ", http.StatusText(status))),
		// At other URLs, these may come from a proxy whose server is restarting.
		Gone: d.IsBrowser() && (status == http.StatusNotFound || status == http.StatusGone),
	}
}

// describeError says why a request got no response. It does not quote the error, which can have the
// device's secret URL, addresses of the nodes' network, and bytes of the response.
func describeError(err error) string {
	timeout, isNetwork := errors.AsType[net.Error](err)
	refusal, isRefusal := errors.AsType[hostRefusal](err)
	switch {
	case isRefusal:
		return refusal.Error()
	case errors.As(err, new(*net.DNSError)):
		return "cannot resolve the host name"
	case errors.Is(err, syscall.ECONNREFUSED):
		return "connection refused"
	case errors.As(err, new(*tls.CertificateVerificationError)):
		return "the TLS certificate is not valid or not trusted"
	case errors.Is(err, http.ErrSchemeMismatch):
		return "the server speaks http, not https"
	case isNetwork && timeout.Timeout():
		return noAnswerInTime
	}
	return "the connection failed"
}

// reportDevice returns the change that an answer makes to the state of a device: one or none.
func (s *Sender) reportDevice(user string, item fsm.Item, a answer) []fsm.DeviceReport {
	report := fsm.DeviceReport{User: user, Device: item, Gone: a.Gone}
	if !a.accepted() {
		report.Problem = a.Text
	}
	if a.needsRest() {
		report.Rest = restFor
	}
	if d, _ := s.State.Device(user, item.Key); d.Problem == report.Problem && report.Rest == 0 {
		return nil
	}
	return []fsm.DeviceReport{report}
}
