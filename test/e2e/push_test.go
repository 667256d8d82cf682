package e2e

import (
	"fmt"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/cmd/parley/local"
	"github.com/parley-chat/parley/internal/wait"
	"github.com/parley-chat/parley/test/internal/harness"
	"github.com/parley-chat/parley/test/lab/pushservice"
)

// Notifications are delayed by real seconds and minutes, so most of these tests need -long (make
// push). Package push tests the same rules in virtual time.

// pushCluster is a cluster together with the fake push service that it sends notifications to.
type pushCluster struct {
	*pushservice.Service
	t        *testing.T
	cluster  *local.Cluster
	session  *parley.Session
	url, key string
}

func startPushCluster(t *testing.T, args ...string) *pushCluster {
	p := &pushCluster{Service: pushservice.New(t), t: t}
	server := httptest.NewServer(p)
	t.Cleanup(server.Close)
	p.url = server.URL
	p.cluster = harness.StartCluster(t, 3, args...)
	harness.MustAdmin(t, p.cluster.Nodes()[0], "admin", "policy", "push-hosts", server.Listener.Addr().String())
	c := harness.NewClient(t, p.cluster.Servers()...)
	p.session = c.Session()
	harness.MustDo(t, p.session, parley.CreateUser{Name: "caller"})
	harness.MustDo(t, p.session, parley.CreateRoom{Name: "#ops", By: "caller"})
	wait.Until(t, "the cluster has its keys", func() bool {
		if r, err := parley.Ask(t.Context(), c, parley.GetProfile{User: "caller"}); err == nil {
			p.key = r.Profile.PushKey
		}
		return p.key != ""
	})
	return p
}

// addMembers adds users with devices to #ops.
func (p *pushCluster) addMembers(n int) (users []string) {
	for i := range n {
		user := fmt.Sprint("u", i)
		harness.MustDo(p.t, p.session, parley.CreateUser{Name: user})
		harness.MustDo(p.t, p.session, parley.SetRole{Room: "#ops", By: user, Role: parley.RoomMember})
		harness.MustDo(p.t, p.session, parley.SetProfile{User: user, Item: parley.ItemDevice + "1", Value: p.Subscribe(p.url, user, p.key)})
		users = append(users, user)
	}
	return users
}

// awaitNotifications waits until the push service has at least n notifications, and returns all.
func (p *pushCluster) awaitNotifications(n int) []pushservice.Notification {
	p.t.Helper()
	harness.EventuallyWithin(p.t, time.Minute+wait.Timeout, func() error {
		if got := len(p.Notifications()); got < n {
			return fmt.Errorf("%d of %d notifications", got, n)
		}
		return nil
	})
	return p.Notifications()
}

func TestPushUrgentWaits(t *testing.T) {
	t.Parallel()
	p := startPushCluster(t)
	p.addMembers(1)
	password := filepath.Join(t.TempDir(), "password")
	if err := os.WriteFile(password, []byte("a long password"), 0o600); err != nil {
		t.Fatal(err)
	}
	run := func(user string, node int, args ...string) string {
		server := p.cluster.Nodes()[node].Client
		args = append(args, "--user", user, "--password-file", password, "--timeout", "1m", "--servers", server)
		status, out, _ := harness.RunParley(t, args...)
		return fmt.Sprintf("status %d: %s", status, strings.TrimSpace(out))
	}
	want := func(got, want string) {
		t.Helper()
		t.Log(got)
		if got != want {
			t.Fatalf("want %q", want)
		}
	}
	for _, user := range []string{"ann", "bob"} {
		harness.MustDo(t, p.session, parley.CreateUser{Name: user, Password: "a long password"})
		run(user, 0, "room", "join", "#ops")
	}
	want(run("ann", 0, "send", "bob", "db-1 is down", "--urgent", "--wait", "100ms"),
		"status 4: Nobody has confirmed within 100ms. The message is still open.")

	ended := make(chan string, 1)
	go func() { ended <- run("ann", 0, "send", "#ops", "db-1 is down", "--urgent", "--wait", "5m") }()
	first := p.awaitNotifications(1)[0]
	if first.Title != "Urgent: ann in #ops" || first.Renotify || !strings.Contains(first.Body, "db-1") {
		t.Errorf("the first notification: %+v", first)
	}
	if *harness.Long {
		second := p.awaitNotifications(2)[1]
		t.Logf("repeated after %.0f s", second.Time.Sub(first.Time).Seconds())
		if second.Tag != first.Tag || !second.Renotify {
			t.Errorf("the reminder: %+v", second)
		}
		if err := harness.Leader(t, p.cluster).Restart(); err != nil { // the sender must keep waiting
			t.Fatal(err)
		}
		harness.WaitReady(t, p.cluster)
	}
	want(run("bob", 1, "confirm", "#ops", first.Tag), "status 0: confirmed #ops ann: (urgent) db-1 is down")
	if got := wait.For(t, "the sender exits", ended); !strings.HasPrefix(got, "status 0: Confirmed by bob. ") {
		t.Error(got)
	}
}

// TestPushWhileLeadersDie sends each of 300 users a mention or a direct message, and kills the leader
// every 2 s until all of them are notified.
func TestPushWhileLeadersDie(t *testing.T) {
	t.Parallel()
	if !*harness.Long {
		t.Skip("needs -long: make push")
	}
	p := startPushCluster(t, "--heartbeat-timeout", "250ms")
	users := p.addMembers(300)
	tags := make(map[string]string) // the message ID that a user's notification must carry
	notified := make(map[string]bool)
	began, kills := time.Now(), 0
	sends, crashes := time.Tick(100*time.Millisecond), time.Tick(2*time.Second)
	for len(notified) < len(users) {
		select {
		case <-crashes:
			if err := harness.Leader(t, p.cluster).Restart(); err != nil {
				t.Fatal(err)
			}
			kills++
			if kills > 100 {
				t.Fatalf("%d of %d users were notified", len(notified), len(users))
			}
		case <-sends:
			if i := len(tags); i < len(users) {
				mention := parley.Send{From: "caller", To: []string{users[i], "#ops"}[i%2], Body: "@" + users[i]}
				tags[users[i]] = harness.MustDo(t, p.session, mention).Message.String()
			}
		}
		for _, a := range p.Notifications() {
			notified[a.Device] = true
			if a.Tag != tags[a.Device] || a.Renotify {
				t.Fatalf("%+v, want tag %s", a, tags[a.Device])
			}
		}
	}
	t.Logf("%d kills in %.0f s: all %d users were notified; %d repeats, each with the tag of the first",
		kills, time.Since(began).Seconds(), len(users), len(p.Notifications())-len(users))
}

// TestPushToThousand measures how long it takes to notify 1,000 devices, and how much that slows
// down other messages. It needs an otherwise idle machine.
func TestPushToThousand(t *testing.T) {
	if !*harness.Long {
		t.Skip("needs -long: make push")
	}
	p := startPushCluster(t)
	users := p.addMembers(1000)
	p99 := func(until func() bool) time.Duration {
		var took []time.Duration
		for pace := time.Tick(2 * time.Millisecond); len(took) == 0 || !until(); <-pace {
			began := time.Now()
			harness.MustDo(t, p.session, parley.Send{From: "caller", To: "#ops", Body: "an ordinary message"})
			took = append(took, time.Since(began))
		}
		slices.Sort(took)
		return took[len(took)*99/100]
	}
	due := time.Now().Add(10 * time.Second)
	harness.MustDo(t, p.session, parley.Send{From: "caller", To: "#ops", Body: "@all"})
	calm := p99(func() bool { return time.Since(due) > 0 })
	busy := p99(func() bool { return p.Count() >= len(users) || time.Since(due) > wait.Timeout })
	took := time.Since(due)
	notified := make(map[string]bool)
	for _, a := range p.Notifications() {
		notified[a.Device] = true
	}
	t.Logf("%d devices were notified %.1f s after it was due; p99 of messages %v, idle %v: %.2f ×",
		len(notified), took.Seconds(), busy, calm, float64(busy)/float64(calm))
	if len(notified) < len(users) || took > 10*time.Second || busy > calm*3/2 {
		t.Error("want all of them within 10 s, and at most 1.5 ×")
	}
}
