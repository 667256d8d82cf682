package e2e

import (
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/wait"
	"github.com/parley-chat/parley/test/internal/harness"
	"github.com/parley-chat/parley/test/lab/pushservice"
)

// TestPushToNtfy adds a topic through a follower, and presses the Confirm button of an urgent message
// at a follower, in a cluster that requires logins.
func TestPushToNtfy(t *testing.T) {
	t.Parallel()
	ntfy := new(pushservice.Ntfy)
	server := httptest.NewServer(ntfy)
	t.Cleanup(server.Close)
	c := harness.StartCluster(t, 3, harness.SlowElectionFlags()...)
	leader := harness.Leader(t, c)
	follower := harness.OtherNodes(c, leader)[0]
	harness.MustAdmin(t, leader, "admin", "policy", "push-hosts", server.Listener.Addr().String())
	harness.MustAdmin(t, leader, "admin", "policy", "auth", "required")
	password := filepath.Join(t.TempDir(), "password")
	if err := os.WriteFile(password, []byte("a long password"), 0o600); err != nil {
		t.Fatal(err)
	}
	run := func(wantStatus int, want, user string, args ...string) {
		t.Helper()
		args = append(args, "--user", user, "--password-file", password, "--timeout", "1m", "--servers", follower.Client)
		if status, out, errs := harness.RunParley(t, args...); status != wantStatus || !strings.Contains(out+errs, want) {
			t.Fatalf("%q: status %d, want %d and %q:\n%s%s", args, status, wantStatus, want, out, errs)
		}
	}
	awaitRequest := func(what string, match func(pushservice.NtfyRequest) bool) pushservice.NtfyRequest {
		wait.Until(t, what, func() bool { return slices.ContainsFunc(ntfy.Requests(), match) })
		return ntfy.Requests()[slices.IndexFunc(ntfy.Requests(), match)]
	}
	session := harness.NewClient(t, c.Servers()...).Session()
	for _, user := range []string{"ann", "bob"} {
		harness.MustDo(t, session, parley.CreateUser{Name: user, Password: "a long password"})
	}
	run(1, "a topic of ntfy has no dot", "bob", "notify", "add", server.URL+"/bob.phone")
	run(0, "removed", "bob", "notify", "remove", server.URL+"/bob.phone")
	run(0, "has accepted a test (200 OK)", "bob", "notify", "add", server.URL+"/bob")
	run(0, "", "ann", "send", "bob", "db-1 is down", "--urgent")
	page := awaitRequest("ntfy has the urgent message", func(r pushservice.NtfyRequest) bool { return r.Header.Get("X-Actions") != "" })

	button := strings.Split(page.Header.Get("X-Actions"), `"`)[1]
	path, atLeader := strings.CutPrefix(button, "http://"+leader.Client)
	if !atLeader {
		t.Fatalf("the button %s does not lead to the leader %s", button, leader.Client)
	}
	for _, step := range []struct {
		method, path string
		status       int
	}{
		{http.MethodGet, path, http.StatusNotFound},
		{http.MethodPost, "/confirm/A" + path[len("/confirm/"):], http.StatusForbidden},
		{http.MethodPost, path, http.StatusOK},
		{http.MethodPost, path, http.StatusOK}, // it has ended, which is no error for a second press
	} {
		r, err := http.NewRequestWithContext(t.Context(), step.method, "http://"+follower.Client+step.path, nil)
		if err != nil {
			t.Fatal(err)
		}
		if step.method == http.MethodPost {
			r.Header.Set("Origin", server.URL) // as from ntfy's web app
		}
		resp, err := http.DefaultClient.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		if resp.StatusCode != step.status {
			t.Fatalf("%+v: %s", step, resp.Status)
		}
	}
	awaitRequest("the notification is withdrawn", func(r pushservice.NtfyRequest) bool { return r.Clears && r.SequenceID == page.SequenceID })
	run(0, "bob confirmed", "ann", "history", "bob")
}
