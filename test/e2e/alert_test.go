package e2e

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/parley-chat/parley/internal/wait"
	"github.com/parley-chat/parley/test/internal/harness"
)

// addWebhook returns the path of a new webhook of Ann's that pages.
func (p *pager) addWebhook() string {
	token := p.call("Ann", "IssueToken", fields{"user": "Ann", "room": "#ops", "scope": "SCOPE_SEND_ONLY", "urgent": true}).Token
	return "/hooks/" + token + "?urgent"
}

// post returns the status and the body of the answer to a POST at a node.
func (p *pager) post(server, path string, body []byte) string {
	p.t.Helper()
	resp, err := http.Post("http://"+server+path, "application/json", bytes.NewReader(body))
	if err != nil {
		p.t.Fatal(err)
	}
	defer resp.Body.Close()
	answer, err := io.ReadAll(resp.Body)
	if err != nil {
		p.t.Fatal(err)
	}
	return fmt.Sprintf("%d %s", resp.StatusCode, bytes.TrimSpace(answer))
}

// postAlerts posts a group in Alertmanager's format, whose alerts are numbered from first to last.
func (p *pager) postAlerts(server, webhook, status string, first, last int) {
	p.t.Helper()
	var alerts []fields
	for i := first; i <= last; i++ {
		labels := fields{"alertname": "DiskFull", "instance": fmt.Sprint("db-", i)}
		alerts = append(alerts, fields{"status": status, "labels": labels, "fingerprint": fmt.Sprint(i), "startsAt": "2026-01-01T00:00:00Z"})
	}
	body, _ := json.Marshal(fields{"groupKey": fmt.Sprint(first), "status": status, "alerts": alerts}) // cannot fail for strings
	if answer := p.post(server, webhook, body); !strings.HasPrefix(answer, "200 ok") {
		p.t.Fatal(answer)
	}
}

func TestOneButtonConfirmsAStormAfterAFailover(t *testing.T) {
	t.Parallel()
	p := startPager(t, "")
	p.postAlerts(p.cluster.Servers()[0], p.addWebhook(), "firing", 1, 8)
	first := wait.For(t, "the push service is called", p.notifications)
	if !strings.Contains(first.text, "DiskFull on db-") || !strings.Contains(first.text, "and 7 more") {
		t.Errorf("the notification is %q", first.text)
	}
	harness.Leader(t, p.cluster).Kill()
	server := harness.Leader(t, p.cluster).Client
	for _, press := range []struct{ path, want string }{
		{first.button + "x", "403 "},
		{first.button, "200 confirmed"},
		{first.button, "200 This urgent message has already ended."},
	} {
		if got := p.post(server, press.path, nil); !strings.HasPrefix(got, press.want) {
			t.Errorf("%s: got %q, want %q", press.path, got, press.want)
		}
	}
	p.want(`Confirmed by Ben from ntfy`, "Ann", "report", "#ops")
}

// TestAlertSpeed compares two clusters by turns, twice.
func TestAlertSpeed(t *testing.T) {
	if *compare == "" {
		t.Skip("needs -compare: make bench-alerts OTHER=path")
	}
	t.Run("a post that changes one alert, with 1,000 firing and with 10", func(t *testing.T) {
		compareByTurns(t, 9, timePosts(startPager(t, ""), 1000), timePosts(startPager(t, ""), 10))
	})
	t.Run("from the post to the first notification, with this binary and with the other", func(t *testing.T) {
		compareByTurns(t, 101, timeFirstNotification(startPager(t, "")), timeFirstNotification(startPager(t, *compare)))
	})
}

func compareByTurns(t *testing.T, rounds int, first, second func() time.Duration) {
	var firsts, seconds []time.Duration
	for range rounds {
		firsts, seconds = append(firsts, first()), append(seconds, second())
	}
	slices.Sort(firsts)
	slices.Sort(seconds)
	a, b := firsts[rounds/2], seconds[rounds/2]
	t.Logf("medians of %d: %v ÷ %v = %.2f", rounds, a.Round(time.Microsecond), b.Round(time.Microsecond), float64(a)/float64(b))
}

// timePosts makes alerts fire. It returns a function that measures the mean time of a post that resolves one of
// them, or makes it fire again.
func timePosts(p *pager, firing int) func() time.Duration {
	const pairs = 200
	server, webhook := harness.Leader(p.t, p.cluster).Client, p.addWebhook()
	for i := range firing {
		p.postAlerts(server, webhook, "firing", i, i)
	}
	return func() time.Duration {
		began := time.Now()
		for range pairs {
			i := rand.N(firing)
			p.postAlerts(server, webhook, "resolved", i, i)
			p.postAlerts(server, webhook, "firing", i, i)
		}
		return time.Since(began) / (2 * pairs)
	}
}

// timeFirstNotification returns a function that measures the time from sending a post to the request at the push
// service. Each post has a new webhook, because a stream notifies only once in ten seconds.
func timeFirstNotification(p *pager) func() time.Duration {
	server := harness.Leader(p.t, p.cluster).Client
	return func() time.Duration {
		webhook := p.addWebhook()
		time.Sleep(rand.N(time.Second / 2)) // keeps the posts out of step with the cluster's timers
		began := time.Now()
		p.postAlerts(server, webhook, "firing", 1, 1)
		first := wait.For(p.t, "the push service is called", p.notifications)
		p.postAlerts(server, webhook, "resolved", 1, 1)
		p.call("Ann", "RevokeToken", fields{"user": "Ann"})
		return first.at.Sub(began)
	}
}
