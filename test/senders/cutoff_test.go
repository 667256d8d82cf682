package senders

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/parley-chat/parley/api/parley"
)

// TestTheLastNodeWarns kills two nodes, and posts to the third. It takes the minute for which that node waits.
func TestTheLastNodeWarns(t *testing.T) {
	for agent, status := range map[string]string{"curl/7.88.1": "503", "Alertmanager/0.35.0": "307"} {
		t.Run(status, func(t *testing.T) {
			t.Parallel()
			r := newRoom(t)
			pages := r.addPhone()
			last := r.leader() // it certainly knows the phone
			for _, n := range r.Nodes() {
				if n != last {
					n.Kill()
				}
			}
			out, err := exec.Command("curl", "-s", "-A", agent, "-w", "%{http_code}", "-d", "The shop is down",
				"http://"+last.Client+"/hooks/"+r.token).Output()
			if err != nil || !strings.HasSuffix(string(out), status) {
				t.Fatalf("the answer is %s, %v", out, err)
			}
			select {
			case got := <-pages:
				if want := "Urgent: " + last.Name + " is cut off, and cannot page for #ops. Check the monitoring."; got != want {
					t.Errorf("got %q, want %q", got, want)
				}
			case <-time.After(3 * time.Minute):
				t.Error("nobody was warned")
			}
		})
	}
}

// addPhone gives ann a device. It returns the texts of her urgent notifications, each followed by its buttons.
func (r *room) addPhone() <-chan string {
	pages := make(chan string, 100)
	ntfy := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, request *http.Request) {
		if text, err := io.ReadAll(request.Body); err == nil && request.Header.Get("X-Priority") == "urgent" {
			pages <- string(text) + request.Header.Get("X-Actions")
		}
	}))
	r.t.Cleanup(ntfy.Close)
	check(r.t, exec.Command(built(r.t, "parley"), "admin", "policy", "push-hosts", ntfy.Listener.Addr().String(),
		"--admin-socket", filepath.Join(r.leader().Data, "admin.sock")).Run())
	device := parley.SetProfile{User: "ann", Item: parley.ItemDevice + "phone", Value: fmt.Sprintf(`{"endpoint":"%s/ann"}`, ntfy.URL)}
	result, err := r.client.Session().Do(r.t.Context(), device)
	check(r.t, errors.Join(err, result.Err()))
	return pages
}
