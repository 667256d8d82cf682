package browser

import (
	"context"
	"fmt"
	"sync"
	"testing"

	"github.com/chromedp/chromedp"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/cmd/parley/local"
	"github.com/parley-chat/parley/internal/wait"
	"github.com/parley-chat/parley/test/internal/harness"
)

// testHistory opens a long conversation and scrolls back. The visible messages must not move while
// older ones are loaded.
func testHistory(t *testing.T, browser context.Context, c *local.Cluster) {
	n := 600
	if *harness.Long {
		n = 100_000
	}
	s := harness.NewClientWith(t, client.Config{Servers: c.Servers()}).Session()
	harness.MustDo(t, s, parley.CreateUser{Name: "Hana"})
	harness.MustDo(t, s, parley.CreateRoom{Name: "#long", By: "Hana"})
	var sent sync.WaitGroup
	var middle parley.MessageID
	for i := range n {
		sent.Add(1)
		s.Start(t.Context(), parley.Send{From: "Hana", To: "#long", Body: fmt.Sprintf("message %d", i+1)}, func(r parley.Result, err error) {
			defer sent.Done()
			if err != nil || r.Err() != nil {
				t.Errorf("message %d: %v, %v", i+1, r.Err(), err)
			}
			if i == n/2 {
				middle = r.Message
			}
		})
	}
	sent.Wait()
	harness.MustDo(t, s, parley.CreateRoom{Name: "#short", By: "Hana", Settings: parley.RoomSettings{RetentionMessages: 2}})
	for _, body := range []string{"one", "two", "three"} {
		harness.MustDo(t, s, parley.Send{From: "Hana", To: "#short", Body: body})
	}

	p := open(t, browser, c.Nodes()[0].Client)
	p.Enter("Hana")
	p.Do(script(`location.hash = '#long'`), visible("#log .msg"), chromedp.Reload())
	shown, err := chromedp.Run(p.Ctx, chromedp.Evaluate[float64](firstMessage, chromedp.EvalAwaitPromise))
	if err != nil || *harness.Long && shown > 1000 {
		t.Errorf("the first message of %d was visible after %.0f ms, %v", n, shown, err)
	}
	t.Logf("the first message of %d was visible after %.0f ms", n, shown)
	p.until(`document.querySelectorAll('#log .msg').length >= 100`) // fewer are a preview, which the page replaces
	scrolling, cancel := context.WithTimeout(p.Ctx, wait.Timeout)
	defer cancel()
	for range 2 {
		moved, err := chromedp.Run(scrolling, chromedp.Evaluate[float64](scrollBack, chromedp.EvalAwaitPromise))
		if err != nil || moved > 2 {
			t.Errorf("older messages have moved the text by %.0f px, %v", moved, err)
		}
	}
	p.Do(chromedp.Click(chromedp.CSS("#newest")))
	harness.Eventually(t, func() error {
		if all := p.Messages(); len(all) == 0 || all[len(all)-1] != fmt.Sprintf("message %d", n) {
			return fmt.Errorf("Hana does not see the newest message")
		}
		return nil
	})

	// After a reload, the page has only the messages around the link.
	p.Do(script(fmt.Sprintf(`location.hash = '#long/%v'`, middle)), chromedp.Reload(), visible("#log .aim"),
		script(fmt.Sprintf(newestDuringLoad, n)))
	harness.Eventually(t, func() error {
		p.Do(script(`document.querySelector('.log').scrollTop = -1e9`))
		all := p.Messages()
		for i, text := range all {
			if want := fmt.Sprintf("message %d", n-len(all)+1+i); text != want {
				return fmt.Errorf("%q is where %q should be", text, want)
			}
		}
		if len(all) <= 100 {
			return fmt.Errorf("the page shows %d messages, and no older ones", len(all))
		}
		return nil
	})

	harness.MustDo(t, s, parley.CreateRoom{Name: "#busy", By: "Hana"})
	first := harness.MustDo(t, s, parley.Send{From: "Hana", To: "#busy", Body: "one"}).Message
	p.Do(script(sayDuringLoad), script(fmt.Sprintf(`location.hash = '#busy/%v'`, first)))
	p.wantMessages("one", "two")

	p.Do(script(`location.hash = '#short'`))
	harness.Eventually(t, func() error {
		first, err := chromedp.Run(p.Ctx, chromedp.Evaluate[string](`document.querySelector('#log li')?.textContent ?? ''`))
		if err != nil || first != "Older messages are no longer kept." {
			return fmt.Errorf("a room that has dropped messages begins with %q, %v", first, err)
		}
		return nil
	})
}

// firstMessage waits until a message is shown, and returns the milliseconds since navigation began.
const firstMessage = `new Promise(resolve => {
	const look = () => document.querySelector('#log .msg') ? resolve(performance.now()) : requestAnimationFrame(look);
	look();
})`

// scrollBack scrolls to the oldest message on the page, and waits for older ones. It returns by how
// many pixels the first one has moved.
const scrollBack = `new Promise(resolve => {
	const log = document.querySelector('.log'), first = document.querySelector('#log .msg');
	const text = first.querySelector('.text').textContent;
	const row = () => [...document.querySelectorAll('#log .msg')].find(row => row.querySelector('.text').textContent === text);
	log.scrollTop = -log.scrollHeight;
	const top = row().getBoundingClientRect().top;
	const look = () => {
		if (row() !== document.querySelector('#log .msg')) resolve(Math.abs(row().getBoundingClientRect().top - top));
		else requestAnimationFrame(look);
	};
	look();
})`

// newestDuringLoad delays the response with older messages until the web client has jumped to the
// newest ones. It must then discard that response, which would leave a gap.
const newestDuringLoad = `{
	const ask = fetch;
	fetch = async (url, options) => {
		const answer = await ask(url, options);
		if (url.endsWith('/History') && JSON.parse(options.body).before) {
			fetch = ask;
			newest.click();
			while (!document.querySelector('#log').textContent.includes('message %[1]d')) await new Promise(requestAnimationFrame);
		}
		return answer;
	};
}`

// sayDuringLoad sends a message after a node has read the end of a history, but before the web client
// gets the response. The message must be shown, although the response lacks it.
const sayDuringLoad = `{
	const ask = fetch;
	fetch = async (url, options) => {
		const answer = await ask(url, options);
		if (url.endsWith('/History') && JSON.parse(options.body).after) {
			fetch = ask;
			await ask(url.replace('History', 'Send'), { ...options, body: JSON.stringify({ from: 'Hana', to: '#busy', body: 'two' }) });
			while (!document.querySelector('.list').textContent.includes('two')) await new Promise(requestAnimationFrame);
		}
		return answer;
	};
}`
