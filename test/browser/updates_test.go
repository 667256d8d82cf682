package browser

import (
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/parley-chat/parley/test/internal/harness"
	"github.com/parley-chat/parley/test/internal/webclient"
)

// TestEditsAndUrgentMessagesReloadNoList cuts a tab off from its lists, so that only the watch can update it.
func TestEditsAndUrgentMessagesReloadNoList(t *testing.T) {
	t.Parallel()
	browser, c := webclient.StartBrowser(t), harness.StartCluster(t, 1)
	mara, kenji := open(t, browser, c.Nodes()[0].Client), open(t, browser, c.Nodes()[0].Client)
	mara.Enter("Mara")
	kenji.Enter("Kenji")
	mara.TypeLine("hello")
	kenji.wantMessages("hello")

	// Joining a room does load the lists, so Kenji starts afresh, and in another conversation.
	kenji.Do(script(`location.hash = 'elsewhere'`), chromedp.Reload())
	kenji.until(`performance.getEntriesByType('resource').some(({ name }) => name.endsWith('ListUrgent'))`)
	kenji.Do(script(`
		addEventListener('focus', event => event.stopImmediatePropagation(), true); // that loads a list, too
		window.reloaded = [];
		const realFetch = fetch;
		window.fetch = (url, options) =>
			/List(Conversations|Urgent)/.test(url) ? new Promise(() => reloaded.push(url)) : realFetch(url, options);`))

	mara.TypeLine("lunch at one")
	mara.wantMessages("hello", "lunch at one")
	kenji.sees("#chat", "lunch at one")
	mara.Do(script(`document.querySelector('#text').value = ''`), chromedp.KeyEvent(kb.ArrowUp)) // chromedp has typed Enter into it
	mara.TypeLine(" thirty")
	kenji.sees("#chat", "lunch at one thirty")

	mara.Do(typeInto("#text", "db-1 is down"), click("#urgent"))
	mara.sees("#preview", "Kenji")
	mara.Do(click(".send"))
	kenji.sees("#alarm", "db-1 is down")
	kenji.Do(click("#alarm .go"))
	kenji.until(`alarm.hidden`)

	// A reload is delayed by up to a second, so its timer would fire before this one.
	kenji.Do(script(`setTimeout(() => window.settled = true, 1100)`))
	kenji.until(`window.settled`)
	if reloaded := kenji.text(`reloaded.join(' ')`); reloaded != "" {
		t.Errorf("the tab has requested %s", reloaded)
	}
}
