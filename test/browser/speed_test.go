package browser

import (
	"bufio"
	"cmp"
	"context"
	"encoding/base64"
	"flag"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/chromedp/cdproto/page"
	"github.com/chromedp/chromedp"
	"github.com/coder/websocket"

	"github.com/parley-chat/parley/internal/pause"
	"github.com/parley-chat/parley/test/internal/harness"
	"github.com/parley-chat/parley/test/internal/webclient"
	"github.com/parley-chat/parley/test/lab/proxy"
)

var compareFlag = flag.String("compare", "", "another parley `binary`, whose web client TestCompareSpeed measures beside this one's")

// TestCompareSpeed is the benchmark behind "make bench-web". It prints figures, and judges none. It uses only what all
// versions have: "parley dev" and the JSON API.
func TestCompareSpeed(t *testing.T) {
	if *compareFlag == "" {
		t.Skip("needs -compare")
	}
	browser := webclient.StartBrowser(t)
	binaries := []string{*compareFlag, harness.Binary}
	figures := make(map[string]*[2][]float64)
	var names []string
	for range 3 {
		for i, binary := range binaries {
			record := func(name string, values ...float64) {
				if figures[name] == nil {
					figures[name] = new([2][]float64)
					names = append(names, name)
				}
				figures[name][i] = append(figures[name][i], values...)
			}
			t.Run(binary, func(t *testing.T) {
				c := startDevCluster(t, binary)
				record("returning user, 150 ms round trip, ms", returnTimes(t, browser, c, "")...)
				record("the same without a service worker, ms", returnTimes(t, browser, c, "delete Navigator.prototype.serviceWorker")...)
				record("1,000 idle tabs, ms of CPU a second", idleCost(t, browser, c))
			})
		}
	}
	fmt.Printf("%-40s %8s %8s %6s\n", "median", "other", "this", "ratio")
	for _, name := range names {
		other, this := median(figures[name][0]), median(figures[name][1])
		fmt.Printf("%-40s %8.1f %8.1f %6.2f\n", name, other, this, this/other)
	}
}

func median(values []float64) float64 { return slices.Sorted(slices.Values(values))[len(values)/2] }

// devCluster is the first node of "parley dev".
type devCluster struct {
	address string
	pid     int
}

func startDevCluster(t *testing.T, binary string, flags ...string) (c devCluster) {
	cmd := exec.Command(binary, "dev", "--dir", t.TempDir(), "--client-port=0", "--peer-port=0", "--ops-port=0", "--irc-port=0")
	cmd.Args = append(cmd.Args, flags...)
	out, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		cmd.Process.Signal(os.Interrupt)
		io.Copy(io.Discard, out)
		cmd.Wait()
	})
	for lines := bufio.NewScanner(out); lines.Scan() && !strings.HasPrefix(lines.Text(), "ready"); {
		fmt.Sscanf(lines.Text(), "node n1 pid %d client %s", &c.pid, &c.address)
	}
	if c.address == "" {
		t.Fatalf("%s has not started", binary)
	}
	return c
}

// call calls a method of the JSON API as a user without a password, or anonymously.
func (c devCluster) call(ctx context.Context, client *http.Client, user, method, body string) error {
	url := "http://" + c.address + "/parley.v1.ChatService/" + method
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, url, strings.NewReader(body))
	if err != nil {
		return err
	}
	r.Header.Set("Content-Type", "application/json")
	if user != "" {
		r.SetBasicAuth(user, "")
	}
	answer, err := client.Do(r)
	if err != nil {
		return err
	}
	defer answer.Body.Close()
	text, err := io.ReadAll(answer.Body)
	if answer.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: %s", method, text)
	}
	return err
}

func (c devCluster) mustCall(t *testing.T, user, method, body string, args ...any) {
	t.Helper()
	if err := c.call(t.Context(), http.DefaultClient, user, method, fmt.Sprintf(body, args...)); err != nil {
		t.Fatal(err)
	}
}

var usersCreated atomic.Int64

// addUser creates a user without a password, who is a member of a room.
func (c devCluster) addUser(t *testing.T, room string) (name string) {
	name = fmt.Sprint("user", usersCreated.Add(1))
	c.mustCall(t, "", "CreateUser", `{"name": %q}`, name)
	c.mustCall(t, name, "SetRole", `{"room": %q, "by": %q, "role": "ROOM_ROLE_MEMBER"}`, room, name)
	return name
}

// onEachLoad runs a script before the web client's own, from the next load on.
func (p person) onEachLoad(source string) {
	p.T.Helper()
	params := page.AddScriptToEvaluateOnNewDocumentParams{Source: source}
	if _, err := chromedp.Call(p.Ctx, page.AddScriptToEvaluateOnNewDocument, params); err != nil {
		p.T.Fatal(err)
	}
}

// returnTimes returns how many milliseconds a user who comes back waits for the newest message, in several visits.
// prepare is a script that runs before each.
func returnTimes(t *testing.T, browser context.Context, c devCluster, prepare string) (times []float64) {
	line, err := proxy.New(c.address)
	if err != nil {
		t.Fatal(err)
	}
	defer line.Close()
	writer := c.addUser(t, "#lobby")
	p := open(t, browser, line.Addr()+"/mark.svg")
	defer chromedp.Cancel(p.Ctx)
	p.onEachLoad(prepare + `
		new MutationObserver(() => {
			if (document.querySelector('#log')?.textContent.includes(localStorage.newest)) window.shownAt ??= performance.now()
		}).observe(document, { subtree: true, childList: true })`)
	home := chromedp.Navigate("http://" + line.Addr() + "/#lobby")
	p.Do(home)
	p.Enter(c.addUser(t, "#lobby"))
	p.until(`navigator.serviceWorker?.ready ?? true`)
	line.Set(proxy.Fault{Delay: 75 * time.Millisecond})
	for visit := range 5 {
		newest := fmt.Sprintf("news %d for %s.", visit, writer)
		p.Do(script(fmt.Sprintf(`localStorage.newest = %q`, newest)), chromedp.Navigate("about:blank"))
		c.mustCall(t, writer, "Send", `{"from": %q, "to": "#lobby", "body": %q}`, writer, newest)
		p.Do(home)
		p.until(`window.shownAt`)
		ms, _ := strconv.ParseFloat(p.text(`String(shownAt)`), 64)
		times = append(times, ms)
	}
	return times
}

// recordTraffic is a script that records the calls of a tab, and the frame that begins its watch.
const recordTraffic = `{
	window.traffic = { Calls: [] }
	const realFetch = fetch, realSend = WebSocket.prototype.send
	fetch = (url, request) => (traffic.Calls.push({ Method: url.split('/').at(-1), Body: request?.body }), realFetch(url, request))
	WebSocket.prototype.send = function (frame) { traffic.Watch = frame; realSend.call(this, frame) }
}`

// tabTraffic is what recordTraffic has recorded.
type tabTraffic struct {
	Watch string
	Calls []struct{ Method, Body string }
}

// idleCost returns the milliseconds of processor time that a node needs each second for 1,000 idle tabs, in rooms of
// 20 people. It records what one real tab does, and replays that for 1,000 users.
func idleCost(t *testing.T, browser context.Context, c devCluster) float64 {
	const tabs, perRoom, period = 1000, 20, 20 * time.Second
	p := open(t, browser, c.address+"/mark.svg")
	p.onEachLoad(recordTraffic)
	p.Do(chromedp.Navigate("http://" + c.address))
	model := c.addUser(t, "#lobby")
	p.Enter(model)
	time.Sleep(6 * time.Second) // until it has acknowledged what it has shown
	p.Do(script(`traffic.Calls = []`))
	time.Sleep(period) // the recording lasts this long
	traffic, err := chromedp.Run(p.Ctx, chromedp.Evaluate[tabTraffic](`traffic`))
	if err != nil {
		t.Fatal(err)
	}
	chromedp.Cancel(p.Ctx)
	t.Logf("an idle tab makes %d calls in %v", len(traffic.Calls), period)

	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	authorization := func(user string) string { return base64.StdEncoding.EncodeToString([]byte(user + ":")) }
	var starts []func()
	for i := range tabs {
		room := fmt.Sprint("#team", i/perRoom)
		if i%perRoom == 0 {
			c.mustCall(t, model, "CreateRoom", `{"name": %q, "by": %q}`, room, model)
		}
		user := c.addUser(t, room)
		asUser := strings.NewReplacer(model, user, authorization(model), authorization(user), "#lobby", room)
		starts = append(starts, func() {
			pause.For(ctx, period*time.Duration(i)/tabs/4) // tabs do not ask at the same moment
			err := c.replay(ctx, user, traffic, asUser, period)
			if ctx.Err() == nil {
				t.Errorf("%s: %v", user, err)
			}
		})
	}
	for _, start := range starts {
		running.Go(start)
	}
	time.Sleep(period / 2) // until all tabs have connected
	before := harness.ProcessorTime(t, c.pid)
	time.Sleep(period) // the measurement lasts this long
	return float64((harness.ProcessorTime(t, c.pid) - before).Milliseconds()) / period.Seconds()
}

// replay keeps a watch open, and repeats the calls of a tab in each period, until ctx ends or something fails.
func (c devCluster) replay(ctx context.Context, user string, traffic tabTraffic, asUser *strings.Replacer, period time.Duration) error {
	ws, _, err := websocket.Dial(ctx, "ws://"+c.address+"/watch", nil)
	if err != nil {
		return err
	}
	defer ws.CloseNow()
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	go func() {
		client := &http.Client{Transport: new(http.Transport)} // each tab has its own connection
		defer client.CloseIdleConnections()
		for i := 0; len(traffic.Calls) > 0 && pause.For(ctx, period/time.Duration(len(traffic.Calls))); i++ {
			call := traffic.Calls[i%len(traffic.Calls)]
			if err := c.call(ctx, client, user, call.Method, asUser.Replace(call.Body)); err != nil {
				fail(err)
			}
		}
	}()
	// The recorded position is older than this user, so the watch begins without one.
	frame := watchPosition.ReplaceAllString(asUser.Replace(traffic.Watch), `"after":""`)
	err = ws.Write(ctx, websocket.MessageText, []byte(frame))
	for err == nil {
		_, _, err = ws.Read(ctx)
	}
	return cmp.Or(context.Cause(ctx), err)
}

var watchPosition = regexp.MustCompile(`"after":"\w*"`)
