package browser

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/rogpeppe/go-internal/diff"

	"github.com/parley-chat/parley/internal/wait"
	"github.com/parley-chat/parley/test/internal/webclient"
)

// TestUnit runs the web client's unit tests, unit/*.test.js, in Chromium. It needs no cluster. Each
// file gets a fresh page and profile, and each of its tests is a subtest, as in
// -run TestUnit/markup/fence. See unit/testing.js.
func TestUnit(t *testing.T) {
	t.Parallel()
	// This time zone differs from UTC, and has daylight saving time.
	browser := webclient.StartBrowser(t, chromedp.Env("TZ=Europe/Berlin"))
	address := serveUnitTests(t)
	files, err := filepath.Glob("unit/*.test.js")
	if err != nil || len(files) == 0 {
		t.Fatalf("no files unit/*.test.js (%v)", err)
	}
	for _, file := range files {
		t.Run(strings.TrimSuffix(filepath.Base(file), ".test.js"), func(t *testing.T) {
			runUnitTests(t, webclient.Open(t, browser, address).Ctx, file)
		})
	}
}

// serveUnitTests serves an empty page, the web client under /web/, the tests under /unit/, and the
// repository under /repository/, for the files that Go's tests read, too. It returns the address.
func serveUnitTests(t *testing.T) string {
	mux := http.NewServeMux()
	mux.HandleFunc("/{$}", func(w http.ResponseWriter, _ *http.Request) {
		io.WriteString(w, "<!DOCTYPE html><title>Unit tests</title>")
	})
	for prefix, dir := range map[string]string{"/web/": "../../web", "/unit/": "unit", "/repository/": "../.."} {
		mux.Handle(prefix, http.StripPrefix(prefix, http.FileServer(http.Dir(dir))))
	}
	server := httptest.NewServer(mux)
	t.Cleanup(server.Close)
	return server.Listener.Addr().String()
}

// unitFailure is a Failure of testing.js.
type unitFailure struct {
	Message   string
	Got, Want string // if values differ: their descriptions
}

func (f unitFailure) String() string {
	if !strings.Contains(f.Got+f.Want, "\n") && f.Got != f.Want {
		return fmt.Sprintf("%s\n got: %s\nwant: %s", f.Message, f.Got, f.Want)
	}
	return fmt.Sprintf("%s\n%s", f.Message, diff.Diff("want", []byte(f.Want+"\n"), "got", []byte(f.Got+"\n")))
}

func runUnitTests(t *testing.T, tab context.Context, file string) {
	names, err := callTesting[[]string](tab, "load", "/"+file)
	if err != nil {
		t.Fatalf("%s does not load: %v", file, err)
	}
	if len(names) == 0 {
		t.Fatalf("%s has no tests", file)
	}
	for i, name := range names {
		t.Run(name, func(t *testing.T) {
			var failures []unitFailure
			failures, err = callTesting[[]unitFailure](tab, "run", i)
			if err != nil {
				t.Fatal(err)
			}
			for _, failure := range failures {
				t.Error(failure)
			}
		})
		if err != nil {
			t.Fatalf("%q has not ended, so the tests after it do not run", name)
		}
	}
}

// callTesting calls a function of testing.js with a string or a number, and waits for its result.
func callTesting[T any](tab context.Context, function string, argument any) (T, error) {
	ctx, cancel := context.WithTimeout(tab, wait.Timeout)
	defer cancel()
	call := fmt.Sprintf("import('/unit/testing.js').then(testing => testing.%s(%#v))", function, argument)
	return chromedp.Run(ctx, chromedp.Evaluate[T](call, chromedp.EvalAwaitPromise))
}
