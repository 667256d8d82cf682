package server

import (
	"errors"
	"io"
	"log/slog"
	"net/http"
	"strings"
	"testing"
)

type fakeOpsNode struct{ err error }

func (n *fakeOpsNode) Ready() error                    { return n.err }
func (n *fakeOpsNode) Digest() (uint64, string, error) { return 7, "abc", n.err }

func TestOps(t *testing.T) {
	o, err := listenOps("127.0.0.1:0", newRegistry(), slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	defer o.close(t.Context())
	check := func(path string, status int, text string) {
		t.Helper()
		res, err := http.Get("http://" + o.ln.Addr().String() + path)
		if err != nil {
			t.Fatal(err)
		}
		defer res.Body.Close()
		body, _ := io.ReadAll(res.Body)
		if res.StatusCode != status || !strings.Contains(string(body), text) {
			t.Errorf("%s: %s %q, want %d %q", path, res.Status, body, status, text)
		}
	}
	check("/healthz", 200, "ok")
	check("/metrics", 200, "parley_build_info{")
	check("/metrics", 200, "go_goroutines ")
	check("/metrics", 200, "go_gc_heap_live_bytes ")
	check("/readyz", 503, "starting")
	check("/digest", 503, "starting")
	check("/debug/pprof/", 404, "")

	fake := &fakeOpsNode{err: errors.New("no leader")}
	var node opsNode = fake
	o.node.Store(&node)
	check("/readyz", 503, "no leader")
	check("/digest", 500, "no leader")
	fake.err = nil
	check("/readyz", 200, "ready")
	check("/digest", 200, `{"digest":"abc","index":7}`)

	o.stopping.Store(true)
	check("/readyz", 503, "stopping")
	check("/healthz", 200, "ok")
}
