package parley_test

import (
	"testing"

	"github.com/parley-chat/parley/api/parley"
)

func TestOnlyNamedHostsAreCalled(t *testing.T) {
	const hosts parley.PushHosts = "browsers ntfy.example.org 10.0.0.5:8080 [::1]:81"
	for url, want := range map[string]string{
		"https://jmt17.google.com/fcm/send/x":    "jmt17.google.com",
		"https://wns2-am3p.notify.windows.com/w": "*.notify.windows.com",
		"https://ann:secret@ntfy.example.org/x":  "ntfy.example.org",
		"http://10.0.0.5:8080/x":                 "10.0.0.5:8080",
		"http://[::1]:81":                        "[::1]:81",

		"http://10.0.0.5/x":                       "",
		"https://ntfy.example.org:7000/x":         "",
		"https://ntfy.example.org@other.test/":    "",
		"https://ntfy.example.org.other.test/":    "",
		"https://other.test/?.notify.windows.com": "",
		"https://xnotify.windows.com/":            "",
		"https://browsers/":                       "",
		"ftp://ntfy.example.org/":                 "",
		"":                                        "",
	} {
		if got := hosts.Service(parley.Device{Endpoint: url}.Host()); got != want {
			t.Errorf("%s: %q, want %q", url, got, want)
		}
	}
}

func TestPublicEntryAllowsExactlyItsHostWithTLS(t *testing.T) {
	hosts := parley.PushHosts("public:8080 *.example.net").WithPublic("ntfy.example.org").WithPublic("a.example.net")
	if hosts != "public:8080 *.example.net public:ntfy.example.org" || !hosts.Valid() || hosts.Trusts("ntfy.example.org") {
		t.Errorf("%q: valid %t, trusted %t", hosts, hosts.Valid(), hosts.Trusts("ntfy.example.org"))
	}
	for endpoint, want := range map[string]bool{
		"https://ntfy.example.org/t":    true,
		"http://ntfy.example.org/t":     false,
		"https://ntfy.example.org:22/t": false,
		"https://a.ntfy.example.org/t":  false,
		"https://8080/t":                false,
		"http://public:8080/t":          true,
	} {
		if got := hosts.Allows(parley.Device{Endpoint: endpoint}); got != want {
			t.Errorf("%s is allowed: %t", endpoint, got)
		}
	}
}

func TestPublicHostIsOneDNSName(t *testing.T) {
	for _, host := range []string{
		"", "browsers", "*.example.org", "a.example.org b.example.org", "example.org:443", "https://example.org", "example.org.",
		"10.0.0.5", "127.1", "0x7f.0x1", "[::1]", "a.localhost", "db.internal", "example.org\n",
	} {
		if parley.IsPublicHostName(host) {
			t.Errorf("%q is accepted", host)
		}
	}
}
