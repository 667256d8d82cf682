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
