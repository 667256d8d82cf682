package e2e

import (
	"bytes"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/parley-chat/parley/cmd/parley/local"
	"github.com/parley-chat/parley/internal/wait"
	"github.com/parley-chat/parley/test/internal/harness"
)

const pagerPassword = "a long password"

// pager is a cluster in which Ann can page Ben, whose phone is a URL, in #ops.
type pager struct {
	t             *testing.T
	cluster       *local.Cluster
	notifications chan notification // the urgent notifications that have arrived at the push service
}

type notification struct {
	at     time.Time
	text   string
	button string // the path of its Confirm button
}

var buttonPath = regexp.MustCompile(`/confirm/[^"]+`)

// startPager starts a pager with nodes of a binary, or of this source code if that is "".
func startPager(t *testing.T, binary string) *pager {
	p := &pager{t: t, notifications: make(chan notification, 1000)}
	service := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if r.Header.Get("X-Priority") == "urgent" {
			at := time.Now()
			text, _ := io.ReadAll(r.Body) // its node may have been killed
			p.notifications <- notification{at, string(text), buttonPath.FindString(r.Header.Get("X-Actions"))}
		}
	}))
	t.Cleanup(service.Close)
	cfg := local.Config{Nodes: 3}
	if binary != "" {
		harness.SetNodeBinary(&cfg, binary)
	}
	p.cluster = harness.StartClusterWith(t, cfg)
	allow := []string{"admin", "policy", "push-hosts", service.Listener.Addr().String()}
	first := p.cluster.Nodes()[0]
	if binary == "" {
		harness.MustAdmin(t, first, allow...)
	} else if out, err := exec.Command(binary, append(allow, "--admin-socket", filepath.Join(first.Data, "admin.sock"))...).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out) // only a node's own binary is sure to understand its socket
	}
	for _, user := range []string{"Ann", "Ben", "Cy"} {
		p.call("", "CreateUser", fields{"name": user, "password": pagerPassword})
	}
	p.call("Ann", "CreateRoom", fields{"name": "#ops"})
	p.call("Ben", "SetRole", fields{"room": "#ops", "role": "ROOM_ROLE_MEMBER"})
	p.call("Ben", "SetProfile", fields{"user": "Ben", "key": "device:1", "value": `{"endpoint":"` + service.URL + `/ben"}`})
	return p
}

type fields = map[string]any

// call makes a call at the first node, and returns some fields of its answer. It uses
// JSON, which other binaries understand too. user may be "".
func (p *pager) call(user, method string, request fields) (answer struct{ MessageID, Token, Message string }) {
	p.t.Helper()
	body, _ := json.Marshal(request) // cannot fail for strings
	url := "http://" + p.cluster.Servers()[0] + "/parley.v1.ChatService/" + method
	r, err := http.NewRequestWithContext(p.t.Context(), http.MethodPost, url, bytes.NewReader(body))
	if err != nil {
		p.t.Fatal(err)
	}
	r.Header.Set("Content-Type", "application/json")
	if user != "" {
		r.SetBasicAuth(user, pagerPassword)
	}
	resp, err := http.DefaultClient.Do(r)
	if err != nil {
		p.t.Fatal(err)
	}
	defer resp.Body.Close()
	if err := json.NewDecoder(resp.Body).Decode(&answer); err != nil || resp.StatusCode != http.StatusOK {
		p.t.Fatalf("%s: %s: %s, %v", method, resp.Status, answer.Message, err)
	}
	return answer
}

func (p *pager) want(pattern, user string, args ...string) {
	p.t.Helper()
	if err := p.check(pattern, user, args...); err != nil {
		p.t.Fatal(err)
	}
}

// check runs the binary as a user, and matches its exit status and all its output with a regular expression.
func (p *pager) check(pattern, user string, args ...string) error {
	password := filepath.Join(p.t.TempDir(), "password")
	if err := os.WriteFile(password, []byte(pagerPassword), 0o600); err != nil {
		p.t.Fatal(err)
	}
	args = append(args, "--user", user, "--password-file", password, "--timeout", "1m", "--servers", strings.Join(p.cluster.Servers(), ","))
	status, stdout, stderr := harness.RunParley(p.t, args...)
	if got := fmt.Sprintf("%d: %s%s", status, stdout, stderr); !regexp.MustCompile(pattern).MatchString(got) {
		return fmt.Errorf("%s: got %q, want %q", args, got, pattern)
	}
	return nil
}

func TestUrgentSaysWhomItHasReached(t *testing.T) {
	t.Parallel()
	p := startPager(t, "")
	p.want(`^0: `, "Cy", "room", "join", "#ops")
	p.want(`^0: changed #ops\nwarning: A member who is on call has no working device`, "Ann", "room", "set", "#ops", "--on-call", "cy")
	p.want(`^0: Sent to Ben's phone\. Cy has no device\. Escalated to the whole room\.\n$`, "Ann", "send", "#ops", "down", "--urgent")
	p.want(`^0: canceled #ops Ann: \(urgent\) down\n$`, "Ann", "confirm", "#ops")
	p.want(`^5: Cy has no device\. Nobody can be reached\.\n$`, "Ann", "send", "cy", "down", "--urgent")
	harness.Eventually(t, func() error { // presence does not wait long for the other nodes
		p.call("Cy", "GetPresence", fields{"conversation": "#ops", "active": true})
		return p.check(`^0: .*\nCy is active, but has no working device\.\n$`, "Ann", "report", "cy")
	})

	p.want(`^0: changed #ops\n$`, "Ann", "room", "set", "#ops", "--on-call", "ben")
	p.want(`^0: Sent to Ben's phone\. Everybody reachable is notified at \d\d:\d\d\.\n$`, "Ann", "send", "#ops", "Cy: db-1 is down", "--urgent")
	harness.Leader(t, p.cluster).Kill()
	p.want(`^0: .* #ops Ann: \(urgent\) Cy: db-1 is down\nSent to Ben's phone\. Everybody`, "Cy", "report", "#ops")
	p.want(`^0: confirmed `, "Ben", "confirm", "#ops")
	p.want(`^0: .*"state":"confirmed","by":"Ben".*"recipients":\[{"user":"Ben","status":"sent"}\]`, "Ann", "report", "#ops", "--json")
}

var (
	compare = flag.String("compare", "", "`binary` with which TestUrgentLatency compares this source code")
	pages   = flag.Int("pages", 300, "`number` of urgent messages for each cluster in TestUrgentLatency")
)

// TestUrgentLatency measures the time from the acknowledgement of an urgent message to the first request at
// the push service, in two clusters by turns. Random pauses keep it out of step with any timer of theirs.
func TestUrgentLatency(t *testing.T) {
	if *compare == "" {
		t.Skip("needs -compare: make bench-urgent OTHER=path")
	}
	pagers := []*pager{startPager(t, ""), startPager(t, *compare)}
	var latencies [2][]time.Duration
	for range 1 + *pages {
		for i, p := range pagers {
			time.Sleep(rand.N(time.Second))
			latencies[i] = append(latencies[i], p.measure())
		}
	}
	for i := range latencies {
		latencies[i] = latencies[i][1:] // the first has waited for the cluster's keys and for connections
		slices.Sort(latencies[i])
	}
	for _, percent := range []int{50, 99} {
		this, other := latencies[0][(*pages-1)*percent/100], latencies[1][(*pages-1)*percent/100]
		t.Logf("p%d: this %v, other %v, ratio %.3f", percent, this.Round(time.Microsecond), other.Round(time.Microsecond), float64(this)/float64(other))
	}
}

// measure pages Ben, and returns how long after the acknowledgement his push service is called.
func (p *pager) measure() time.Duration {
	id := p.call("Ann", "Send", fields{"to": "#ops", "body": "@Ben down", "attributes": fields{"urgent": "true"}}).MessageID
	acknowledged := time.Now()
	first := wait.For(p.t, "the push service is called", p.notifications)
	p.call("Ben", "Send", fields{"to": "#ops", "kind": "confirm", "attributes": fields{"re": id}})
	return max(0, first.at.Sub(acknowledged))
}
