package pebble

import (
	"context"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/parley-chat/parley/internal/wait"
)

func TestRequestsPassTheInterceptor(t *testing.T) {
	t.Parallel()
	a := Start(t, Options{})
	paths := make(chan string, 1)
	a.Intercept(func(r *http.Request) { paths <- r.URL.Path })
	directory := string(a.call(http.MethodGet, a.Directory, nil))
	if path := wait.For(t, "the interceptor is called", paths); path != "/dir" {
		t.Errorf("intercepted %s, want /dir", path)
	}
	if want := strings.TrimSuffix(a.Directory, "/dir") + PathNewOrder; !strings.Contains(directory, want) {
		t.Errorf("the directory lacks %s:\n%s", want, directory)
	}
}

func TestNamesHaveOnlyTheAddedAddresses(t *testing.T) {
	t.Parallel()
	a := Start(t, Options{})
	resolver := net.Resolver{PreferGo: true, Dial: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "tcp", a.DNS)
	}}
	const name = "chat.example.org."
	want := []string{"127.0.0.2", "127.0.0.3"}
	a.AddA(name, want...)
	got, err := resolver.LookupHost(t.Context(), name)
	slices.Sort(got)
	if !slices.Equal(got, want) {
		t.Errorf("after AddA: %v, %v, want %v", got, err, want)
	}
	a.ClearA(name)
	if got, err := resolver.LookupHost(t.Context(), name); err == nil {
		t.Errorf("after ClearA: %v", got)
	}
}
