package server

import (
	"context"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/parley-chat/parley/cmd/parley/adminapi"
)

// TestAdminProfiles: the admin socket serves Go's profiles.
func TestAdminProfiles(t *testing.T) {
	socket := filepath.Join(t.TempDir(), "admin.sock")
	a := newAdminServer(slog.New(slog.DiscardHandler), nil)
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

func TestEveryAdminActionHasOneHandler(t *testing.T) {
	var handled []string
	for _, h := range new(server).adminHandlers() {
		handled = append(handled, h.action)
	}
	slices.Sort(handled)
	if declared := adminapi.Names(); !slices.Equal(handled, declared) {
		t.Errorf("adminHandlers has\n%v\nbut package adminapi declares\n%v", handled, declared)
	}
}

func TestAuditLineHasTheRequestWithoutItsSecret(t *testing.T) {
	handler := handle(adminapi.SetPassword, func(context.Context, adminapi.PasswordRequest) (adminapi.NewPassword, error) {
		return adminapi.NewPassword{}, nil
	})
	for body, want := range map[string]string{
		`{"user":"ann","password":"hunter2"}`:               "msg=audit args.user=ann result=ok",
		`{"user":"ann","password":"hunter2","revoke":true}`: "unknown field",
		`{"user":"ann"},"password":"hunter2"}`:              "more text follows",
		`{"user":"ann"}{"revoke_tokens":true}`:              "more text follows",
		`{"user":"ann"}` + "\n":                             "result=ok",
		"":                                                  "the body is empty",
	} {
		var log strings.Builder
		request := httptest.NewRequest(http.MethodPost, "/", strings.NewReader(body))
		handler.serve(httptest.NewRecorder(), request, slog.New(slog.NewTextHandler(&log, nil)))
		if got := log.String(); !strings.Contains(got, want) || strings.Contains(got, "hunter2") {
			t.Errorf("%s: logged %q, want %q and no password", body, got, want)
		}
	}
}
