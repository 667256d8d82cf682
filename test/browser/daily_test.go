package browser

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/chromedp/cdproto/cdp"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/test/internal/harness"
	"github.com/parley-chat/parley/test/internal/webclient"
)

// TestDailyUse has a subtest for each small feature that a team uses every day. They run in order,
// in one tab.
func TestDailyUse(t *testing.T) {
	t.Parallel()
	browser, c := webclient.StartBrowser(t), harness.StartCluster(t, 1)
	seedConversations(t, c)
	address := c.Nodes()[0].Client
	d := dailyUse{open(t, browser, address), browser, address, harness.NewClient(t, address).Session()}
	d.Do(chromedp.EmulateViewport(1440, 940))
	d.Enter("Mara")
	for _, step := range []struct {
		name string
		run  func(dailyUse)
	}{
		{"search", dailyUse.search},
		{"markdown", dailyUse.markdown},
		{"times", dailyUse.times},
		{"names", dailyUse.names},
		{"rooms of another device", dailyUse.roomsAppear},
		{"browse", dailyUse.browse},
		{"list", dailyUse.list},
		{"limit", dailyUse.limit},
		{"logs", dailyUse.logs},
		{"join", dailyUse.join},
		{"private room", dailyUse.private},
		{"coming back", dailyUse.comeBack},
		{"own message", dailyUse.ownMessage},
		{"phone", dailyUse.phone},
		{"passwords", dailyUse.passwords},
		{"loading and old browsers", dailyUse.loading},
	} {
		t.Run(step.name, func(t *testing.T) {
			d.T = t
			step.run(d)
		})
	}
}

// dailyUse is the state that the steps of TestDailyUse share: the tab of the user Mara.
type dailyUse struct {
	person
	browser context.Context
	address string
	others  *parley.Session // acts for other users, and for Mara's other devices
}

// newRoom creates a room through the web client.
func (d dailyUse) newRoom(name string) {
	d.T.Helper()
	d.Do(click("#add"), chromedp.KeyEvent(name+"\r"))
	d.writesTo("#" + name)
}

func (d dailyUse) search() {
	d.Do(typeInto("#find", "ORDERS datab from:pri"))
	d.sees("#filters", "from:Priya")
	d.Do(chromedp.KeyEvent(kb.Tab))
	d.sees("#hits li:first-child", "starts the orders database")
	d.CheckView("search", toList)
	d.Do(click("#hits li:last-child a"))
	d.sees("#log .aim", "The orders database does not answer")
	harness.MustDo(d.T, d.others, parley.Send{From: "Jonas", To: "#incidents", Body: "Zürich can’t see the hostname"})
	d.Do(click("#clear"), typeInto("#find", "zurich can't hostna* in:incidents"))
	d.sees("#hits mark:nth-of-type(1)", "Zürich")
	d.sees("#hits mark:nth-of-type(2)", "can’t")
	d.sees("#hits mark:nth-of-type(3)", "hostna")
	d.Do(click("#clear"), typeInto("#find", "ïncidents"))
	d.sees(".list .row:not(.hit)", "incidents")
	d.Do(click("#clear"), typeInto("#find", "hurry"))
	d.sees("#hits", "No hurry")
	d.sees("#searching", "add from:ann")
	d.Do(chromedp.KeyEvent("x"))
	d.sees("#searching", "Join a room to search it")
	d.Do(chromedp.KeyEvent(" since:soon"))
	d.sees("#searching", "is not a time")
	d.Do(chromedp.KeyEvent(kb.Escape))
}

// markdown compares the web client's Markdown export with that of parley history.
func (d dailyUse) markdown() {
	say := func(body string, attributes parley.Attributes) string {
		return harness.MustDo(d.T, d.others, parley.Send{From: "Jonas", To: "#incidents", Body: body, Attributes: attributes}).Message.String()
	}
	id := say("<img src=x> ````\n\t\x1b[2J"+strings.Repeat(" ", 65_000), "name=cron_job\n") // so the history has two pages
	say("two\nlines", parley.Attributes("kind=edit\nre="+id+"\n"))
	say("*", "kind=reaction\nre=0000000000002\n")
	d.Do(script(`location.hash = '#incidents'; URL.createObjectURL = blob => (window.saved = blob, 'data:,'); null`))
	d.sees("#about", "Leave #incidents")
	d.Do(script(`document.querySelector('#save form').requestSubmit()`))
	d.until(`window.saved`)
	got, err := chromedp.Run(d.Ctx, chromedp.Evaluate[string](`saved.text()`, chromedp.EvalAwaitPromise))
	if _, want, _ := harness.RunParley(d.T, "history", "#incidents", "--format", "markdown", "--user", "Mara", "--servers", d.address); err != nil || got != want {
		d.T.Errorf("the page saves, %v:\n%s\nthe terminal prints:\n%s", err, got, want)
	}
}

// times checks when a message shows its sender and time, with messages three minutes apart. It also
// opens a message's menu with a long press.
func (d dailyUse) times() {
	d.newRoom("slow")
	d.sees("#log", "Nothing has been said")
	d.Do(chromedp.EmulateViewport(390, 844), script(exports+`.then(({ showArrival }) => [0, 3, 6, 9].forEach(minute =>
		showArrival({ id: 'v00000000000' + minute, from: 'Jonas', to: '#slow', body: 'minute ' + minute, time: '2026-01-05T12:0' + minute + ':00Z' })))`))
	d.until(`[...log.querySelectorAll('.msg:not(.more) .text')].map(text => text.textContent).join() === 'minute 0,minute 6'`)
	const timeIsVisible = `log.querySelector('.more time').checkVisibility({ opacityProperty: true })`
	d.until("!" + timeIsVisible)
	d.Do(click(".more .text"))
	d.until(timeIsVisible)
	d.Screenshot("tapped.png")
	at := d.middleOf(".msg:last-child .text")
	touch := func(kind string, points ...map[string]float64) {
		command := cdp.Command[map[string]any, cdp.Empty]{Method: "Input.dispatchTouchEvent"}
		if _, err := chromedp.Call(d.Ctx, command, map[string]any{"type": kind, "touchPoints": append([]map[string]float64{}, points...)}); err != nil {
			d.T.Fatal(err)
		}
	}
	touch("touchStart", map[string]float64{"x": at[0], "y": at[1]})
	d.sees("#menu", "Reply")
	touch("touchEnd")
	d.Do(script(webclient.NextFrame), visible("#menu"), chromedp.KeyEvent(kb.Escape))
	d.Do(chromedp.EmulateViewport(1440, 940))
}

func (d dailyUse) names() {
	d.newRoom("names")
	d.Do(chromedp.KeyEvent("ask @jo"))
	d.sees("#commands", "@Jonas")
	d.Do(chromedp.KeyEvent(kb.Tab + "in #inc"))
	d.sees("#commands", "#incidents")
	d.Do(chromedp.KeyEvent(kb.Tab), click(".send"))
	d.wantMessages("ask @Jonas in #incidents")
	d.Do(typeInto("#text", "/invite pri @Jonas, nemo tom"))
	d.sees("#commands", "Tomasz")
	d.Do(click(".send"))
	d.sees("#hint", `You have invited Priya, Jonas and Tomasz. No user is named "nemo".`)
	d.sees("#outside + ul", "Tomasz")
	d.until(`invitees.offsetTop < online.offsetTop`)
	d.Do(typeInto("#invitees", "an"))
	d.sees("#invitees + ul", "Anouk")
	d.Screenshot("invite.png")
	d.Do(click("#invitees + ul [role=option]"), click("#invitees ~ .go"))
	d.sees("#invited", "You have invited Anouk.")
}

func (d dailyUse) roomsAppear() {
	harness.MustDo(d.T, d.others, parley.SetRole{Room: "#release-2.4", By: "Mara"})
	harness.MustDo(d.T, d.others, parley.CreateRoom{Name: "#silent", By: "Mara"})
	d.sees("#rooms", "silent")
	d.until(`!document.querySelector('.list [href="#release-2.4"]')`)
}

func (d dailyUse) browse() {
	harness.MustDo(d.T, d.others, parley.CreateRoom{Name: "#coffee", By: "Jonas", Settings: parley.RoomSettings{Topic: "At ten"}})
	harness.MustDo(d.T, d.others, parley.CreateRoom{Name: "#closed", By: "Jonas", Settings: parley.RoomSettings{InviteOnly: true}})
	d.Do(click("#browse"))
	d.sees("#found li:first-child", "1 member · At ten")
	d.CheckView("browse", toList, script(`start.hidePopover()`), click("#add"))
	d.Do(script(`start.hidePopover()`))
	d.Do(click("#found a"), click(".outside .go"))
	d.writesTo("#coffee")
}

func (d dailyUse) list() {
	for room, quality := range map[string]string{"#operations": "muted", "#incidents": "favourite"} {
		d.Do(script(fmt.Sprintf(`location.hash = %q`, room)))
		d.sees("#about", "Leave "+room)
		d.Do(click(".ticks [name=" + quality + "]"))
	}
	d.Do(click(".fold"), script(`document.querySelector('.list [href$="#lobby"]').dispatchEvent(new MouseEvent('contextmenu', { bubbles: true }))`))
	d.sees("#about", "Leave #lobby")
	d.sees("#favourites", "incidents")
	d.sees("#muted", "operations")
	harness.MustDo(d.T, d.others, parley.Send{From: "Jonas", To: "#operations", Body: "noise"})
	harness.MustDo(d.T, d.others, parley.Send{From: "Jonas", To: "#incidents", Body: "news"})
	d.Do(script(`Object.keys(localStorage).forEach(key => key === 'parley.login' || delete localStorage[key])`), chromedp.Reload()) // as on another device
	d.sees("#favourites .new", "incidents")
	d.sees("#muted .row:not(.new)", "operations")
	d.Screenshot("favourites.png")
	d.Do(click("#read"))
	d.until(`!document.querySelector('.list .new')`)
	d.until(exports + `.then(({ call }) => call('ListConversations', { user: 'Mara' })).then(all => all.conversations.every(one => !one.unread))`)
}

func (d dailyUse) limit() {
	d.newRoom("limit")
	d.Do(script(`text.value = 'ä '.repeat(21845)`), chromedp.KeyEvent("xy"))
	d.sees("#limit", "has 65,537 bytes, and a message can have 65,536. It will be sent as a file")
	d.Do(chromedp.KeyEvent(kb.Backspace), click(".send"))
	d.wantMessages(strings.Repeat("ä ", 21845) + "x")
}

func (d dailyUse) logs() {
	d.newRoom("logs")
	d.sees("#log button", "Invite people")
	harness.MustDo(d.T, d.others, parley.Send{From: "Mara", To: "#logs", Body: strings.Repeat("02:13:58 db-2 postgres[4127]: out of memory\n", 40)})
	const lines = `Math.floor(log.querySelector('.long').clientHeight / parseFloat(getComputedStyle(log.querySelector('pre')).lineHeight))`
	d.until(lines + ` === 10`)
	d.CheckView("log")
	d.Do(click(".long + button"))
	d.until(lines + ` >= 40`)
}

// join checks that /join opens a room or a DM, as on the terminal.
func (d dailyUse) join() {
	d.Do(typeInto("#text", "/join #db\r"))
	d.writesTo("#db")
	d.Do(script(`text.value = '/join jonas'`), click(".send"))
	d.writesTo("Jonas")
}

// private creates an invite-only room. The web client must label it, and suggest users to invite.
func (d dailyUse) private() {
	d.Do(click("#add"), click("#start [name=inviteOnly]"), chromedp.KeyEvent("plans"))
	d.pointAt("#start .go")
	d.until(`document.querySelector('#start .go:hover') && !` + webclient.FindFaults + `.length`)
	d.Do(click("#start .go"))
	d.sees("#about > .rows > p", "Only invited people can join.")
	d.sees("#topic", "Invited people only")
	d.Do(click("#log button"))
	d.sees("#commands", "Jonas")
	d.until(`!commands.textContent.includes('Mara')`)
	d.Do(chromedp.KeyEvent("pri" + kb.Tab))
	d.sees("#hint", "Choose or type names")
	d.until(`commands.textContent.includes('Jonas') && !commands.textContent.includes('Priya')`)
	d.Do(chromedp.KeyEvent("\r")) // sends, because no name is marked
	d.sees("#hint", "You have invited Priya.")
}

// comeBack returns to a room whose messages are still cached. A divider must precede the new one.
func (d dailyUse) comeBack() {
	d.Do(script(`location.hash = '#incidents'`))
	d.sees("#log", "The orders database does not answer")
	d.Do(script(`location.hash = '#lobby'`))
	d.writesTo("#lobby")
	harness.MustDo(d.T, d.others, parley.Send{From: "Jonas", To: "#incidents", Body: "how is it?"})
	d.sees(".list .new", "incidents")
	d.Do(script(`location.hash = '#incidents'`))
	d.sees("#log .since + .msg", "how is it?")
}

// ownMessage sends a file while Mara has scrolled up. The view must jump to her new message.
func (d dailyUse) ownMessage() {
	d.Do(chromedp.EmulateViewport(1440, 400), script(`location.hash = '#incidents'`))
	d.sees("#log", "The orders database does not answer")
	d.Do(script(`log.firstChild.scrollIntoView()`))
	d.until(`!newest.hidden`)
	d.Do(script(`{ const data = new DataTransfer(); data.items.add(new File(['up'], 'db.txt')); files.files = data.files; files.dispatchEvent(new Event('change')) }`))
	d.until(`getComputedStyle(document.querySelector('.send')).backgroundColor !== 'rgba(0, 0, 0, 0)'`)
	d.Do(click(".send"))
	d.sees("#log .msg:last-child:not(.sending)", "db.txt")
	d.until(`log.parentElement.scrollTop === 0`)
}

// phone checks the room menu at a phone's width. The three status dots could be mistaken for a menu,
// so they appear only when a node is down.
func (d dailyUse) phone() {
	defer d.Do(chromedp.EmulateViewport(1440, 940))
	d.Do(chromedp.EmulateViewport(390, 844), script(`location.hash = '#lobby'`))
	d.until(`!chat.dataset.about && !document.querySelector('.node.small').checkVisibility()`)
	d.until(`(dots => (dots.firstChild.className = 'off', dots.checkVisibility()))(document.querySelector('.node.small .dots'))`)
	d.Do(click(".fold"))
	d.sees("#about", "Mute")
	d.Do(click(".conversation .back"))
	d.until(`!about.checkVisibility() && log.checkVisibility()`)
	d.Do(chromedp.EmulateViewport(320, 640), typeInto("#text", "/"))
	d.until(`commands.children.length === 6 && [...commands.children].every(one => one.offsetHeight === 44)`) // a line each
	d.Do(chromedp.KeyEvent(kb.Backspace))
}

// pointAt moves the mouse to an element.
func (p person) pointAt(selector string) {
	p.T.Helper()
	at := p.middleOf(selector)
	p.Do(chromedp.MouseEvent("mouseMoved", at[0], at[1]))
}

func (p person) middleOf(selector string) [2]float64 {
	p.T.Helper()
	at, err := chromedp.Run(p.Ctx, chromedp.Evaluate[[2]float64](fmt.Sprintf(
		`(box => [box.x + box.width / 2, box.y + box.height / 2])(document.querySelector(%q).getBoundingClientRect())`, selector)))
	if err != nil {
		p.T.Fatal(err)
	}
	return at
}

func (d dailyUse) passwords() {
	desk, phone := open(d.T, d.browser, d.address), open(d.T, d.browser, d.address)
	desk.Enter("Noor Ali")
	desk.sees("#me", "Noor-Ali")
	phone.Do(typeInto("#name", "Noor Ali\r"))
	phone.sees("#wrong", "was made on another device")
	desk.Do(chromedp.KeyEvent("one\rtwo\rthree\r"), click("#hint button"))
	desk.Do(visible("[name=newPassword]:focus"), chromedp.KeyEvent("first password\r")) // otherwise the room would get it
	desk.sees("#account", "The password is saved")
	phone.Do(typeInto("#password", "first password\r"))
	phone.writesTo("#lobby")

	desk.Do(click("#account summary"), typeInto("[name=currentPassword]", "first password?"), typeInto("[name=newPassword]", "second password\r"))
	desk.sees("#refused", "The old password is wrong")
	desk.Screenshot("password.png")
	desk.Do(typeInto("[name=currentPassword]", kb.End+kb.Backspace+"\r"), click("#account details:not([open]) + button"))
	phone.sees("#wrong", "Your login has expired")
	phone.Do(typeInto("#name", "\r"), typeInto("#password", "second password\r"))
	phone.writesTo("#lobby")

	// Mara was created without a password.
	d.Do(script(`window.before = true`), click(".me"), typeInto("[name=newPassword]", "her first one\r"))
	d.until(`!window.before && !chat.hidden`)
}

func (d dailyUse) loading() {
	// Messages are shown without waiting for the list of conversations.
	early := open(d.T, d.browser, d.address)
	early.Enter("Erin")
	early.TypeLine("before the list")
	early.sees(".msg:not(.sending)", "before the list")
	const noList = `{ const real = fetch; fetch = (url, request) => url.endsWith('ListConversations') ? new Promise(() => {}) : real(url, request) }`
	early.onEachLoad(noList)
	early.Do(script(`localStorage.removeItem('parley.offline'); Storage.prototype.setItem = () => {}; null`), chromedp.Reload())
	early.sees(".msg", "before the list")

	for lacks, want := range map[string]string{"Promise.withResolvers": "needs a browser of 2024", "window.AbortController": "Loading Parley"} { // without that, the page never starts
		p := open(d.T, d.browser, d.address)
		p.onEachLoad("delete " + lacks)
		p.Do(chromedp.Reload())
		p.until(fmt.Sprintf(`document.body.innerText.includes(%q)`, want))
	}
}

// toList shows the list of conversations, which a phone hides behind the open one.
var toList = script(`document.querySelector('.conversation .back').click()`)

// exports is an expression for a promise of all that the modules of the web client export.
const exports = `import(document.querySelector('script[type=module]').src)`

func typeInto(selector, keys string) chromedp.Action[chromedp.Void] {
	return chromedp.SendKeys(chromedp.CSS(selector), keys, webclient.PollInterval)
}

func visible(selector string) chromedp.Action[chromedp.Void] {
	return chromedp.WaitVisible(chromedp.CSS(selector), webclient.PollInterval)
}

func hidden(selector string) chromedp.Action[chromedp.Void] {
	return chromedp.WaitNotVisible(chromedp.CSS(selector), webclient.PollInterval)
}

// until waits until an expression is true in the page.
func (p person) until(expression string) {
	p.T.Helper()
	harness.Eventually(p.T, func() error {
		if ok, err := chromedp.Run(p.Ctx, chromedp.Evaluate[bool]("Promise.resolve("+expression+").then(Boolean)", chromedp.EvalAwaitPromise)); !ok {
			shown, _ := chromedp.Run(p.Ctx, chromedp.Evaluate[string](`document.body.innerText`))
			return fmt.Errorf("not true: %s, %v; the page shows %.1500q", expression, err, shown)
		}
		return nil
	})
}

// sees waits until a visible element has a text in it.
func (p person) sees(selector, text string) {
	p.T.Helper()
	p.until(fmt.Sprintf(`[...document.querySelectorAll(%q)].some(one => one.checkVisibility() && one.textContent.includes(%q))`, selector, text))
}

func (p person) writesTo(conversation string) {
	p.T.Helper()
	p.until(fmt.Sprintf(`document.activeElement.placeholder === 'Write to %s'`, conversation))
}
