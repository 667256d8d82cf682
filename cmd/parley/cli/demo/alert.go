package demo

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/pause"
)

// postTimeout is how long one node may take to answer a post, before the next one is tried.
const postTimeout = 10 * time.Second

// outage is one time that an alert fires.
type outage struct {
	name, instance, summary string
	startsAt                time.Time
}

// notification returns what Alertmanager posts for an outage with this status, in the format of
// https://prometheus.io/docs/alerting/latest/configuration/#webhook_config.
func (o outage) notification(status string) ([]byte, error) {
	labels := map[string]string{"alertname": o.name, "instance": o.instance}
	annotations := map[string]string{"summary": o.summary}
	var endsAt time.Time
	if status == parley.AlertResolved {
		endsAt = time.Now()
	}
	return json.Marshal(map[string]any{
		"version":           "4",
		"receiver":          "parley",
		"status":            status,
		"groupKey":          fmt.Sprintf("{}:{instance=%q}", o.instance),
		"commonLabels":      labels,
		"commonAnnotations": annotations,
		"alerts": []map[string]any{{
			"status":      status,
			"labels":      labels,
			"annotations": annotations,
			// With one fingerprint for all visitors, the alert would count as flapping, and not page the third.
			"fingerprint": fmt.Sprintf("%016x", o.startsAt.UnixNano()),
			"startsAt":    o.startsAt,
			"endsAt":      endsAt,
		}},
	})
}

// postAlert posts to the room's webhook. It tries the nodes in turn until one accepts or refuses the post, or
// ctx is done. A retry does no harm, because the cluster recognizes the alert.
func (d *Demo) postAlert(ctx context.Context, o outage, status string) error {
	body, err := o.notification(status)
	if err != nil {
		return err
	}
	for attempt := 0; ; attempt++ {
		server := d.servers[attempt%len(d.servers)]
		retry, err := post(ctx, "http://"+server+"/hooks/"+d.state.Webhook, body)
		if err == nil {
			return nil
		}
		if !retry || !pause.For(ctx, pause.Backoff(attempt, 50*time.Millisecond, time.Second)) {
			return fmt.Errorf("posting the alert to %s: %w", server, err)
		}
	}
}

// post makes one request. After an error, retry says whether another request can succeed.
func post(ctx context.Context, webhook string, body []byte) (retry bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, postTimeout)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, webhook, bytes.NewReader(body))
	if err != nil {
		return false, err
	}
	request.Header.Set("Content-Type", "application/json")
	// Unlike the default transport, this one uses no proxy, which could not reach the nodes.
	direct := http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	response, err := direct.Do(request)
	if failure, ok := errors.AsType[*url.Error](err); ok {
		return true, failure.Err // without the URL, which has the token
	}
	defer response.Body.Close()
	if response.StatusCode == http.StatusOK {
		return false, nil
	}
	answer, _ := io.ReadAll(response.Body) // the status alone will do
	retry = response.StatusCode == http.StatusTooManyRequests || response.StatusCode >= http.StatusInternalServerError
	return retry, fmt.Errorf("%s: %s", response.Status, answer)
}
