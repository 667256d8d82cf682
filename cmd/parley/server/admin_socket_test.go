package server

import (
	"context"
	"log/slog"
	"net"
	"net/http"
	"path/filepath"
	"testing"
)

// TestAdminProfiles: the admin socket serves Go's profiles.
func TestAdminProfiles(t *testing.T) {
	socket := filepath.Join(t.TempDir(), "admin.sock")
	a := newAdminServer(slog.New(slog.DiscardHandler), nil, nil)
	if err := a.listenSocket(socket); err != nil {
		t.Fatal(err)
	}
	defer a.close(t.Context())
	client := http.Client{Transport: &http.Transport{
		DisableKeepAlives: true,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", socket)
		},
	}}
	res, err := client.Get("http://node/debug/pprof/goroutine")
	if err != nil {
		t.Fatal(err)
	}
	res.Body.Close()
	if res.StatusCode != http.StatusOK {
		t.Error(res.Status)
	}
}
