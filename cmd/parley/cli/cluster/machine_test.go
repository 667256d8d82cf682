package cluster

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/parley-chat/parley/cmd/parley/cli"
)

func checkMatch(t *testing.T, what string, got any, want string) {
	t.Helper()
	if !regexp.MustCompile(want).MatchString(fmt.Sprint(got)) {
		t.Errorf("%s: got %q, want %q", what, fmt.Sprint(got), want)
	}
}

func TestConfigFileKeepsTheOperatorsLines(t *testing.T) {
	const refused = "refused"
	for _, c := range []struct{ before, after string }{
		{"# mine\ndata = 'x'", "# mine\ndata = 'x'\nname = \"n2\"\n"},
		{"name = 'n1'\ndata = 'x' # mine\n", "name = \"n2\"\ndata = 'x' # mine\n"},
		{"name='n2' # mine\ndata='x'\n", "name='n2' # mine\ndata='x'\n"},
		{"[log]\ndata = 'x'\n", "name = \"n2\"\ndata = \"d\"\n[log]\ndata = 'x'\n"},
		{"data = 'x'\n[serve]\nname = 'n2'\n", "data = 'x'\n[serve]\nname = 'n2'\n"},
		{"[serve]\nname = 'n1'\n", refused},
		{"name = '''\nn1'''\n", refused},
		{"domain = '''\nname = 1\n'''\n", refused},
	} {
		path := filepath.Join(t.TempDir(), "parley.toml")
		if err := os.WriteFile(path, []byte(c.before), 0o600); err != nil {
			t.Fatal(err)
		}
		file, err := readConfigFile(path)
		if err != nil {
			t.Fatal(err)
		}
		file.set("name", "n2")
		file.setDefault("data", "d")
		changed, err := file.save()
		if c.after == refused {
			checkMatch(t, c.before, err, `set name = "n2" there`)
			c.after, err = c.before, nil
		}
		got, _ := os.ReadFile(path)
		info, _ := os.Stat(path)
		if err != nil || string(got) != c.after || changed != (c.after != c.before) || info.Mode() != 0o600 {
			t.Errorf("%q became %q with mode %v, changed %v, error %v; want %q", c.before, got, info.Mode(), changed, err, c.after)
		}
	}
}

func TestAwaitSaysEachReasonOnce(t *testing.T) {
	for limit, want := range map[time.Duration]string{
		time.Second: "not finished after 1s: no record",
		time.Minute: "    no record\n    no leader\nnot finished after 1m0s, for the reason above",
	} {
		synctest.Test(t, func(t *testing.T) {
			var out strings.Builder
			m, began := machine{App: &cli.App{Stderr: &out}}, time.Now()
			err := m.await(t.Context(), limit, func(context.Context) []string {
				if time.Since(began) < time.Minute {
					return []string{"no record"}
				}
				return []string{"no record", "no leader"}
			})
			if got := fmt.Sprint(out.String(), err); got != want {
				t.Errorf("got %q, want %q", got, want)
			}
		})
	}
}

func TestJoinSaysEachReasonOnce(t *testing.T) {
	var out strings.Builder
	retries := retryPrinter{&obstacles{out: &out}}
	slog.New(retries).Info("retrying", "error", errors.New("no member answers"))
	checkMatch(t, "the progress", out.String(), "^    no member answers\n$")
	checkMatch(t, "the same error", retries.finalError(errors.New("no member answers")), "^cannot join the cluster, for the reason above$")
	checkMatch(t, "another error", retries.finalError(errors.New("the clock is wrong")), "^the clock is wrong$")
}

func TestBadDomainGetsAdvice(t *testing.T) {
	for domain, want := range map[string]string{
		"chat.example.org":          "<nil>",
		"":                          "is missing",
		"Chat.Example.org":          "use chat.example.org$",
		"https://chat.example.org/": "use chat.example.org$",
		"chat.example.org.:443":     "use chat.example.org$",
		"203.0.113.7":               "is an IP address",
		"[2001:db8::1]:443":         "is an IP address",
		"*.example.org":             "must be a DNS name",
	} {
		checkMatch(t, domain, checkInitDomain(domain), want)
	}
}

func TestParseAddress(t *testing.T) {
	for text, want := range map[string]string{
		"203.0.113.7": "203.0.113.7:7000", "Host1:7001": "Host1:7001",
		"2001:db8::1": "[2001:db8::1]:7000", "[2001:db8::1]": "[2001:db8::1]:7000", "[2001:db8::1]:1": "[2001:db8::1]:1",
		"0.0.0.0": "", ":7000": "", "host1:0": "", "host1:x": "", "https://host1": "", "a,b": "", "203.0.113": "",
	} {
		if got, err := parseAddress(text, "7000"); got != want || (err == nil) != (want != "") {
			t.Errorf("%q: got %q, %v; want %q", text, got, err, want)
		}
	}
}

func TestDNSProblems(t *testing.T) {
	parse := func(list string) (all []netip.Addr) {
		for _, text := range strings.Fields(list) {
			all = append(all, netip.MustParseAddr(text))
		}
		return all
	}
	const otherNode = "198.51.100.2"
	for _, c := range []struct{ own, records, want string }{
		{"203.0.113.1", "", "has no address"},
		{"203.0.113.1", "203.0.113.1 " + otherNode, "^$"},
		{"203.0.113.1", "203.0.113.1 203.0.113.9", "points to 203.0.113.9, but this machine has 203.0.113.1: .* A record"},
		{"203.0.113.1", "203.0.113.1 2001:db8::9", "points to 2001:db8::9.* AAAA record"},
		{"203.0.113.1 2001:db8::1", "203.0.113.1 2001:db8::1", "^$"},
		{"10.0.0.1", "203.0.113.9", "^$"}, // NAT
		{"100.64.0.1", "203.0.113.9", "^$"},
		{"10.0.0.1", "10.0.0.9", "points to 10.0.0.9"},
		{"10.0.0.1 203.0.113.1", "203.0.113.9", "this machine has 203.0.113.1"}, // the nodes have a private network
		{"2001:db8::1", "203.0.113.9", "this machine has 2001:db8::1"},
	} {
		check := dnsCheck{parse(c.own), func(context.Context, string) []netip.Addr { return parse(c.records) }}
		checkMatch(t, c.own+" and "+c.records, check.problem(t.Context(), "chat.example.org", parse(otherNode)), c.want)
	}
	for records, want := range map[string]bool{"": false, "203.0.113.1 " + otherNode: false, otherNode: true} {
		check := dnsCheck{parse("203.0.113.1"), func(context.Context, string) []netip.Addr { return parse(records) }}
		if got := check.pointsElsewhere(t.Context(), "n1.chat.example.org"); got != want {
			t.Errorf("pointsElsewhere with the records %q is %v", records, got)
		}
	}
}

func TestFetchTerms(t *testing.T) {
	const directory = `{"newOrder": "x", "meta": {"termsOfService": "https://example.org/terms"}}`
	authority := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/directory":
			io.WriteString(w, directory)
		case "/tomorrow":
			w.Header().Set("Date", time.Now().Add(24*time.Hour).UTC().Format(http.TimeFormat))
			io.WriteString(w, directory)
		case "/binding":
			io.WriteString(w, `{"newOrder": "x", "meta": {"externalAccountRequired": true}}`)
		case "/down":
			w.WriteHeader(http.StatusServiceUnavailable)
		default:
			http.NotFound(w, r)
		}
	}))
	authority.Config.ErrorLog = log.New(io.Discard, "", 0) // some handshakes are meant to fail
	authority.StartTLS()
	defer authority.Close()
	trusting := authority.Client()
	in1969 := &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{
		RootCAs: trusting.Transport.(*http.Transport).TLSClientConfig.RootCAs,
		Time:    func() time.Time { return time.Unix(-1e6, 0) },
	}}}
	for _, c := range []struct {
		client     *http.Client
		path, want string
	}{
		{trusting, "/directory", "^https://example.org/terms<nil>$"},
		{trusting, "/tomorrow", "the clock of this machine shows .* set the clock"},
		{in1969, "/directory", "the clock of this machine shows .* set the clock"},
		{trusting, "/binding", "external account binding"},
		{trusting, "/down", "cannot reach the certificate authority .*503"},
		{trusting, "/", "is no ACME directory"},
		{&http.Client{Transport: &http.Transport{}}, "/directory", "does not trust the certificate authority"},
	} {
		terms, err := fetchTerms(t.Context(), c.client, authority.URL+c.path)
		checkMatch(t, c.path, fmt.Sprint(terms, err), c.want)
	}
}
