package root

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/parley-chat/parley/cmd/parley/cli"
)

// TestHealth: the exit status of 'parley health' says whether the node is ready.
func TestHealth(t *testing.T) {
	for status, want := range map[int]int{http.StatusOK: cli.ExitDone, http.StatusServiceUnavailable: cli.ExitNoAnswer} {
		node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(status) }))
		defer node.Close()
		var out, errs strings.Builder
		err := run(t.Context(), []string{"health", "--ops-listen", node.Listener.Addr().String()}, nil, &out, &errs)
		if cli.ExitCode(err) != want {
			t.Errorf("%d from /readyz: exit status %d, want %d: %s%s", status, cli.ExitCode(err), want, out.String(), errs.String())
		}
	}
}

// TestHealthWaits: --wait returns when the node has become ready.
func TestHealthWaits(t *testing.T) {
	asked := 0
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		asked++
		if asked < 3 {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	}))
	defer node.Close()
	var out, errs strings.Builder
	err := run(t.Context(), []string{"health", "--ops-listen", node.Listener.Addr().String(), "--wait", "1m"}, nil, &out, &errs)
	if err != nil || asked != 3 {
		t.Errorf("%v after %d requests: %s", err, asked, errs.String())
	}
}
