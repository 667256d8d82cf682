package browser

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/chromedp/cdproto/cdp"
	"github.com/chromedp/cdproto/page"
	"github.com/chromedp/chromedp"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/cmd/parley/local"
	"github.com/parley-chat/parley/test/internal/harness"
	"github.com/parley-chat/parley/test/internal/webclient"
)

// testAttackers checks that a page of another origin can neither read from a node nor write to it,
// although this cluster needs no login. Then it checks that hostile message texts cannot inject
// HTML or break the layout.
func testAttackers(t *testing.T, browser context.Context, c *local.Cluster) {
	s := harness.NewClientWith(t, client.Config{Servers: c.Servers()}).Session()
	harness.MustDo(t, s, parley.CreateUser{Name: "Mallory"})
	harness.MustDo(t, s, parley.CreateRoom{Name: "#texts", By: "Mallory"})

	site := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "text/html")
	}))
	t.Cleanup(site.Close)
	attacker := open(t, browser, strings.TrimPrefix(site.URL, "http://"))
	read, err := chromedp.Run(attacker.Ctx, chromedp.Evaluate[[]string](fmt.Sprintf(attackPage, c.Nodes()[0].Client), chromedp.EvalAwaitPromise))
	if err != nil || len(read) > 0 {
		t.Errorf("another site can read %q, %v", read, err)
	}
	frames, err := chromedp.Call(attacker.Ctx, page.GetFrameTree, cdp.Empty{})
	if err != nil {
		t.Fatal(err)
	}
	for _, child := range frames.FrameTree.ChildFrames {
		if child.Frame.UnreachableURL == "" {
			t.Errorf("another site can show %s in a frame", child.Frame.URL)
		}
	}

	texts := []string{
		strings.Repeat("W", 64<<10),
		`<img src="/mark.svg" onerror="document.title = 'broken'" onload="document.title = 'broken'"><script>document.title = 'broken'</script>`,
		"javascript:alert(1) [link](javascript:alert(1)) https:javascript:alert(1)",
		"invoice \u202egnp.exe \u2067 \u2066 end",
		"e" + strings.Repeat("\u0301", 12) + " \U0001f44b" + strings.Repeat("\U0001f3fd\u200d", 6),
	}
	for _, text := range texts {
		harness.MustDo(t, s, parley.Send{From: "Mallory", To: "#texts", Body: text})
	}
	reader := open(t, browser, c.Nodes()[0].Client)
	reader.Enter("Emil")
	reader.Do(chromedp.EmulateViewport(320, 640), script(`location.hash = '#texts'`), click(".outside .go"))
	texts[3] = strings.ReplaceAll(texts[3], "\u202e", "")                                                 // right-to-left override
	texts[4] = "e" + strings.Repeat("\u0301", 10) + " \U0001f44b" + strings.Repeat("\U0001f3fd\u200d", 5) // thousands of combining marks would freeze the browser
	reader.wantMessages(texts...)
	faults, err := chromedp.Run(reader.Ctx, chromedp.Evaluate[[]string](webclient.FindFaults))
	if err != nil || len(faults) > 0 {
		t.Errorf("texts of attackers spoil the page: %q, %v", faults, err)
	}
	markup, err := chromedp.Run(reader.Ctx, chromedp.Evaluate[int](`document.querySelectorAll('.text :is(a, img, script)').length + (document.title === 'broken')`))
	if err != nil || markup > 0 {
		t.Errorf("texts of attackers became %d elements, %v", markup, err)
	}
}

// attackPage tries to use the node at an address from a page of another site. It returns what it
// could read.
const attackPage = `(async address => {
	const call = 'http://' + address + '/parley.v1.ChatService/', read = [];
	const message = body => JSON.stringify({ from: 'Mallory', to: '#texts', body });
	const attempt = (method, body, options) => fetch(call + method, { method: 'POST', body, ...options }).then(answer => answer.text()).then(text => text && read.push(text), () => {});
	await attempt('ListUsers', '{}', { headers: { 'Content-Type': 'application/json' } });
	await attempt('Send', message('fetch'), { headers: { 'Content-Type': 'application/json' } });
	await attempt('Send', message('plain fetch'), { mode: 'no-cors' });
	await new Promise(resolve => {
		const socket = new WebSocket('ws://' + address + '/watch');
		socket.onopen = () => socket.send(JSON.stringify({ user: 'Mallory' }));
		socket.onmessage = ({ data }) => read.push(data);
		socket.onclose = resolve;
		setTimeout(resolve, 5000);
	});
	const loaded = (tag, properties) => new Promise(resolve => document.body.append(Object.assign(document.createElement(tag), { onload: resolve, onerror: resolve, ...properties })));
	await loaded('iframe', { src: 'http://' + address + '/' });
	const answer = loaded('iframe', { name: 'answer' });
	await answer;
	const form = Object.assign(document.createElement('form'), { method: 'post', enctype: 'text/plain', action: call + 'Send', target: 'answer' });
	form.append(Object.assign(document.createElement('input'), { name: message('form').slice(0, -1) + ',"attributes":{"x":"', value: '"}}' }));
	document.body.append(form);
	const sent = new Promise(resolve => document.querySelector('[name=answer]').onload = resolve);
	form.submit();
	await sent;
	return read;
})('%s')`
