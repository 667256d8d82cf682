package browser

import (
	"encoding/base64"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/chromedp/cdproto/cdp"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/test/internal/harness"
	"github.com/parley-chat/parley/test/internal/webclient"
)

// TestTeam has a subtest for each thing that a team expects from other chats. They share the tab of Mara, who has
// signed up in it, but each has its own rooms.
func TestTeam(t *testing.T) {
	t.Parallel()
	browser, c := webclient.StartBrowser(t), harness.StartCluster(t, 1)
	address := c.Nodes()[0].Client
	m := team{person: open(t, browser, address), address: address}
	m.others = harness.NewClient(t, address).Session()
	m.Do(chromedp.EmulateViewport(1440, 940))
	m.Enter("Mara")
	for _, name := range []string{"Jonas", "Priya", "Tomasz"} {
		harness.MustDo(t, m.others, parley.CreateUser{Name: name})
	}
	token := parley.Secret(m.text(`JSON.parse(localStorage['parley.login']).authorization.replace('Bearer ', '')`))
	credentials := client.Static(parley.Credentials{Token: token})
	m.mara = harness.NewClientWith(t, client.Config{Servers: []string{address}, Credentials: credentials}).Session()

	for _, step := range []struct {
		name string
		run  func(team)
	}{
		{"a mention survives a busy room", team.busyRoom},
		{"a room opens at the first unread message", team.firstUnread},
		{"the panel never shows another room", team.panel},
		{"changes and typing arrive in the watch", team.events},
		{"deleting and leaving ask first", team.askFirst},
		{"a webhook is added, and its alerts are red", team.alerts},
		{"members invite and set the topic", team.membersManage},
		{"a form sends only the settings that were edited", team.editedSettings},
		{"an upload delays only its conversation", team.order},
		{"a file is read when it is chosen", team.growingFile},
		{"images zoom, and animations and videos are shown", team.media},
		{"pasted output becomes code", team.paste},
		{"any emoji is a reaction", team.emoji},
		{"keyboard and screen reader", team.keyboard},
		{"logging out leaves nothing", team.logOut},
	} {
		t.Run(step.name, func(t *testing.T) {
			m.T = t
			step.run(m)
		})
	}
}

// team is the state that the steps of TestTeam share.
type team struct {
	person  // Mara's tab
	address string
	others  *parley.Session // acts for the other users, who have no passwords
	mara    *parley.Session // acts for Mara, as a script of hers would
}

// jonasRoom creates a room that Jonas owns and Mara is a member of.
func (m team) jonasRoom(name string, settings parley.RoomSettings) {
	m.T.Helper()
	harness.MustDo(m.T, m.others, parley.CreateRoom{Name: name, By: "Jonas", Settings: settings})
	harness.MustDo(m.T, m.others, parley.SetRole{Room: name, By: "Jonas", User: "Mara", Role: parley.RoomInvited})
	harness.MustDo(m.T, m.mara, parley.SetRole{Room: name, Role: parley.RoomMember})
}

// ownRoom creates a room that Mara owns and Jonas is a member of, and opens it.
func (m team) ownRoom(name string) {
	m.T.Helper()
	harness.MustDo(m.T, m.mara, parley.CreateRoom{Name: name})
	harness.MustDo(m.T, m.others, parley.SetRole{Room: name, By: "Jonas", Role: parley.RoomMember})
	m.openRoom(name)
}

func (m team) openRoom(name string) {
	m.T.Helper()
	m.Do(click(rowOf(name)))
	m.sees("#about", "Leave "+name)
}

// rowOf returns the selector of a room's row in the list.
func rowOf(room string) string { return fmt.Sprintf(`.list [href$=%q]`, room) }

// say sends a message as Jonas.
func (m team) say(to, body string) parley.MessageID {
	m.T.Helper()
	return harness.MustDo(m.T, m.others, parley.Send{From: "Jonas", To: to, Body: body}).Message
}

// sayLines sends n numbered messages as Jonas, and waits until the cluster has them.
func (m team) sayLines(to, prefix string, n int) {
	m.T.Helper()
	for i := range n - 1 {
		m.others.Start(m.T.Context(), parley.Send{From: "Jonas", To: to, Body: fmt.Sprint(prefix, i+1)}, func(parley.Result, error) {})
	}
	m.say(to, fmt.Sprint(prefix, n))
}

// text returns the value of a JavaScript expression, which must be a string.
func (p person) text(expression string) string {
	p.T.Helper()
	s, err := chromedp.Run(p.Ctx, chromedp.Evaluate[string](expression, chromedp.EvalAwaitPromise))
	if err != nil {
		p.T.Fatal(err)
	}
	return s
}

// pressEnter presses the key. chromedp.KeyEvent would also type a line break, even if the web client has handled the
// key and moved the focus.
func (p person) pressEnter() {
	p.T.Helper()
	command := cdp.Command[map[string]any, cdp.Empty]{Method: "Input.dispatchKeyEvent"}
	if _, err := chromedp.Call(p.Ctx, command, map[string]any{"type": "keyDown", "key": "Enter", "text": "\r"}); err != nil {
		p.T.Fatal(err)
	}
}

// hasInView waits until a row of the log with this text is inside the window.
func (p person) hasInView(text string) {
	p.T.Helper()
	p.until(fmt.Sprintf(`[...log.children].some(row => {
		const box = row.getBoundingClientRect(), view = log.parentElement.getBoundingClientRect()
		return row.innerText.split('\n').includes(%q) && box.top >= view.top && box.bottom <= view.bottom
	})`, text))
}

func (m team) busyRoom() {
	m.jonasRoom("#busy", parley.RoomSettings{})
	mention := m.say("#busy", "@Mara look")
	m.say("#busy", strings.Repeat("log\n", 8500))
	m.say("#busy", strings.Repeat("log\n", 8500))
	for range 120 {
		reaction := parley.Attributes("kind=reaction\nre=" + mention.String() + "\n")
		m.others.Start(m.T.Context(), parley.Send{From: "Jonas", To: "#busy", Body: "👀", Attributes: reaction}, func(parley.Result, error) {})
	}
	m.say("#busy", "the end")
	harness.MustDo(m.T, m.mara, parley.Send{To: "#busy", Body: "backup done"})
	wantCount := func(count string) {
		for range 2 { // as counted from the watch, and as the cluster counts
			m.wantText(rowOf("#busy")+" .count.you", "new for you: "+count)
			m.Do(chromedp.Reload())
		}
	}
	m.sees(rowOf("#busy"), "backup done")
	wantCount("4")
	m.wantText("#elsewhere", "1") // a phone shows it beside the open room's name
	m.sayLines("#busy", "line ", 150)
	wantCount("99+")
	m.Do(click("#read"))
	m.until(`!document.querySelector('.list .new')`)
}

func (m team) firstUnread() {
	m.jonasRoom("#night", parley.RoomSettings{})
	m.jonasRoom("#later", parley.RoomSettings{})
	m.sayLines("#night", "old ", 30)
	m.sees(rowOf("#night"), "old 30")
	m.Do(click("#read"))
	m.sayLines("#night", "new ", 250)
	m.say("#night", "@Mara one")
	m.sayLines("#night", "more ", 60)
	m.say("#night", "@Mara two")
	m.sayLines("#night", "last ", 60)
	m.say("#later", "no hurry")

	m.sees(rowOf("#later"), "no hurry")
	m.Do(click(rowOf("#night")))
	m.hasInView("New since you left")
	m.hasInView("new 1")
	m.sees(rowOf("#night")+" .count.you", "99+") // only what is in the window has been read
	m.Screenshot("first-unread.png")

	// A jump to the end passes no mention.
	m.Do(click("#newest"))
	m.hasInView("last 60")
	m.sees("#mention", "A mention for you")
	m.until(`!log.querySelector('.since')`)

	next := chromedp.KeyEvent(kb.ArrowDown, chromedp.KeyModifiers(chromedp.ModifierAlt, chromedp.ModifierShift))
	for _, want := range []string{"@Mara one", "@Mara two", "no hurry"} {
		m.Do(next)
		m.hasInView(want)
	}
	m.until(`!document.querySelector('` + rowOf("#later") + `.new')`) // it is shown before it has finished opening
	m.until(`/^new messages: [34]\d$/.test(document.querySelector('` + rowOf("#night") + ` .count').textContent)`)
	m.Do(click(rowOf("#night")))
	m.Do(click("#newest"))
	m.hasInView("last 60")
	m.until(`!document.querySelector('.list .new')`)
}

// panel opens a room while the node does not answer GetRoom.
func (m team) panel() {
	m.jonasRoom("#slow", parley.RoomSettings{})
	m.ownRoom("#previous")
	m.Do(script(`{
		const real = fetch
		fetch = (url, request) => url.endsWith('GetRoom') ? (fetch = real, new Promise(() => {})) : real(url, request)
		null
	}`), click(rowOf("#slow")))
	if shown := m.text(`about.textContent`); strings.Contains(shown, "#previous") || strings.Contains(shown, "Jonas") {
		m.T.Errorf("the panel of #slow shows %q", shown)
	}
	m.Do(click(".ticks [name=muted]"))
	m.wantText("#muted .name", "slow")
}

func (m team) events() {
	m.jonasRoom("#live", parley.RoomSettings{})
	m.openRoom("#live")
	harness.MustDo(m.T, m.others, parley.SetRole{Room: "#live", By: "Priya", Role: parley.RoomMember})
	m.say("#live", "between")
	harness.MustDo(m.T, m.others, parley.SetRole{Room: "#live", By: "Jonas", User: "Priya", Role: parley.RoomBanned})
	harness.MustDo(m.T, m.others, parley.SetRoom{Name: "#live", By: "Jonas", Change: parley.RoomChange{Topic: new("Disks")}})
	m.sees("#topic", "Disks")
	m.sees("#outside + ul", "Priyabanned")
	const want = "Priya joined|between|Priya was banned by Jonas, Jonas set the topic: Disks"
	m.until(fmt.Sprintf(`[...log.querySelectorAll('summary, .text')].map(line => line.textContent).join('|') === %q`, want))

	if _, err := harness.NewClient(m.T, m.address).Get(m.T.Context(), parley.Presence{Conversation: "#live", By: "Jonas", Typing: true}); err != nil {
		m.T.Fatal(err)
	}
	m.sees("#typists", "Jonas is typing")
	harness.MustDo(m.T, m.mara, parley.SetProfile{User: "Mara", Item: "favourite:#live", Value: "yes"})
	m.sees("#favourites", "live")
	harness.MustDo(m.T, m.others, parley.DeleteRoom{Name: "#live", By: "Jonas"})
	m.sees(".outside", "There is no room #live.")
}

func (m team) askFirst() {
	m.ownRoom("#tidy")
	m.say("#tidy", "the password is hunter2")
	deleteIt := []chromedp.Action[chromedp.Void]{click(".msg .do"), click("#menu > button:last-child")}
	m.Do(deleteIt...)
	m.sees(".confirm", "Delete this message of Jonas?")
	m.CheckView("confirm")
	m.Do(click(".confirm .quiet"), typeInto("#text", "still there\r"))
	m.wantMessages("the password is hunter2", "still there")
	m.Do(append(deleteIt, click(".confirm .go"))...)
	m.wantMessages("Deleted by Mara", "still there")
	m.Do(chromedp.Reload())
	m.wantMessages("Deleted by Mara", "still there")

	m.jonasRoom("#private", parley.RoomSettings{InviteOnly: true})
	m.openRoom("#private")
	m.Do(typeInto("#text", "/leave"), click(".send"))
	m.sees(".confirm", "you will need a new invitation")
	m.Do(click(".confirm .quiet"), typeInto("#text", "I stay\r"))
	m.wantMessages("I stay")
	m.Do(click("#about p > .quiet"), click(".confirm .go"))
	m.until(`!document.querySelector('` + rowOf("#private") + `')`)
	m.Do(script(`location.hash = '#private'`))
	m.wantText(".outside", "You are not in #private. To join, you need an invitation.")
	harness.MustDo(m.T, m.others, parley.SetRole{Room: "#private", By: "Jonas", User: "Mara", Role: parley.RoomInvited})
	m.wantText(".outside", "You are invited to #private.Join #private")
	m.Do(chromedp.Reload())
	m.wantText(".outside", "You are invited to #private.Join #private")
}

func (m team) alerts() {
	m.ownRoom("#alerts")
	// In a low window, the form opens below the end of the panel. Unlike chromedp's click, this one does not scroll.
	m.Do(chromedp.EmulateViewport(1440, 400), visible("#hooks summary"), script(`document.querySelector('#hooks summary').click()`))
	m.until(`(box => box.height > 0 && box.bottom <= innerHeight + 1)(document.querySelector('#hooks .go').getBoundingClientRect())`)
	m.Do(chromedp.EmulateViewport(1440, 940), typeInto("#hooks [name=label]", "Grafana"), click("#hooks .go"))
	m.sees("#hooks li", "Grafanacreated by Mara")
	m.CheckView("webhook")
	url := m.text(`document.querySelector('.new-url input').value`)
	m.Do(click(".new-url .quiet"))
	post := func(body string) {
		r, err := http.Post(url, "application/json", strings.NewReader(body))
		if err != nil || r.StatusCode != http.StatusOK {
			m.T.Fatalf("%v, %v", r, err)
		}
		r.Body.Close()
	}
	isRed := func(selector string) string {
		return fmt.Sprintf(`(([r, g]) => r > 1.5 * g)(getComputedStyle(document.querySelector(%q)).color.match(/\d+/g))`, selector)
	}
	firing, err := os.ReadFile("../testdata/hooks/alertmanager-webhook.post")
	if err != nil {
		m.T.Fatal(err)
	}
	post(string(firing))
	m.sees(".msg", "FIRING")
	m.wantText(".msg .who", "Grafana (bot)")
	m.until(isRed(".msg .text a"))
	post(`{"attachments": [{"color": "danger", "text": "db-1 is down"}, {"text": "since 03:12"}]}`)
	m.sees(".msg:last-child .alert", "Firing")
	m.until(isRed(".msg:last-child .alert"))
	m.CheckView("firing")
	post(strings.ReplaceAll(string(firing), `"firing"`, `"resolved"`))
	m.sees(".msg", "RESOLVED")
	m.until("!" + isRed(".msg .text a"))
}

func (m team) membersManage() {
	m.jonasRoom("#open", parley.RoomSettings{})
	m.openRoom("#open")
	m.Do(typeInto("#text", "/topic Coffee\r"))
	m.sees("#topic", "Coffee")
	m.Do(typeInto("#text", "@priya and @Jonas, but not @nemo or `@Tomasz`, please"), click(".send"))
	m.wantText("#hint", "Priya is not in this room. Invite?")
	m.Do(click("#hint button"))
	m.sees("#hint", "You have invited Priya.")
	m.sees("#outside + ul", "Priyainvited")

	m.jonasRoom("#closed", parley.RoomSettings{InviteOnly: true})
	m.openRoom("#closed")
	m.Do(typeInto("#text", "ask @Tomasz, please"), click(".send"))
	m.wantText("#hint", "Tomasz is not in this room. A moderator can invite people.")
	m.until(`!document.querySelector('#invitees')`)
	settings := parley.RoomSettings{InviteOnly: true, MembersManage: true}
	harness.MustDo(m.T, m.others, parley.SetRoom{Name: "#closed", By: "Jonas", Change: settings.AsChange()})
	m.Do(typeInto("#invitees", "Tomasz\r"))
	m.sees("#invited", "You have invited Tomasz.")
}

// recordSettings makes the web client keep the settings of its last SetRoom in sentSettings.
const recordSettings = `{
	const real = fetch;
	fetch = (url, request) => {
		if (url.endsWith('/SetRoom')) window.sentSettings = JSON.stringify(JSON.parse(request.body).settings);
		return real(url, request);
	};
	null;
}`

// editedSettings checks that the forms cannot undo what another moderator changes at the same time.
func (m team) editedSettings() {
	m.ownRoom("#edited")
	m.Do(script(recordSettings))
	m.until(`document.querySelector('#on-call [value=Jonas]')`)
	for _, step := range []struct{ field, edit, shown, want string }{
		{"retentionDays", "value = 7", "Kept for 7 days.", `{"retentionDays":7}`},
		{"onCall", "value = 'Jonas'", "Jonas is on call.", `{"onCall":"Jonas"}`},
		{"retentionDays", "value = ''", "keeps as many as it can", `{"retentionDays":0}`},
	} {
		const submit = `{ const input = document.querySelector('#about [name=%s]'); input.%s; input.form.querySelector('.go').click(); null }`
		m.Do(script(fmt.Sprintf(submit, step.field, step.edit)))
		m.sees("#about", step.shown)
		if got := m.text("sentSettings"); got != step.want {
			m.T.Errorf("the form has sent %s, want %s", got, step.want)
		}
	}
	m.Do(click(".warning .go")) // Jonas is on call without a device
}

func (m team) order() {
	m.ownRoom("#chatter")
	m.ownRoom("#uploads")
	m.limitUploads(10_000)
	m.attachAndSend("paste", "slow.png", graphImage, "")
	m.TypeLine("behind the image")
	m.Do(visible(".sending progress"))
	m.openRoom("#chatter")
	m.Do(typeInto("#text", "not delayed\r"))
	m.wantMessages("not delayed")
	m.openRoom("#uploads")
	m.sees(".sending", "behind the image")
	m.Do(click(".sending .cancel"))
	m.limitUploads(-1)
	m.Do(click(".wrong button:last-child"))
	m.wantMessages("behind the image")
}

// choose attaches a file as the file dialog does.
func (m team) choose(path string) {
	m.T.Helper()
	path, err := filepath.Abs(path)
	if err != nil {
		m.T.Fatal(err)
	}
	m.Do(chromedp.SetUploadFiles(chromedp.CSS("#files"), []string{path}))
	m.sees("#attached", filepath.Base(path))
}

func (m team) growingFile() {
	m.ownRoom("#logs")
	path := filepath.Join(m.T.TempDir(), "db.log")
	write := func(text string) {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			m.T.Fatal(err)
		}
	}
	write("first line\n")
	m.choose(path)
	write("first line\nsecond line\n")
	m.Do(click(".send"), click(".msg:not(.sending) button.file"))
	m.wantText(".full pre", "first line\n")
	m.Do(chromedp.KeyEvent(kb.Escape))
}

// largeGIF is a JavaScript expression for an animated GIF of two pixels, which a comment makes 300 KB large.
var largeGIF = fmt.Sprintf(`Uint8Array.from(atob(%q), c => c.charCodeAt())`, base64.StdEncoding.EncodeToString([]byte(
	"GIF89a\x01\x00\x01\x00\x80\x00\x00\x00\x00\x00\xff\xff\xff"+
		"\x21\xfe"+strings.Repeat("\xff"+strings.Repeat("x", 255), 1200)+"\x00"+
		"\x2c\x00\x00\x00\x00\x01\x00\x01\x00\x00\x02\x02\x44\x01\x00"+
		"\x2c\x00\x00\x00\x00\x01\x00\x01\x00\x00\x02\x02\x4c\x01\x00\x3b")))

func (m team) media() {
	m.ownRoom("#media")
	const tall = `await (canvas => (canvas.getContext('2d').fillRect(0, 0, 400, 400), canvas.convertToBlob()))(new OffscreenCanvas(800, 5000))`
	m.attachAndSend("paste", "tall.png", tall, "")
	m.Do(click(".msg:not(.sending) button.file"))
	m.until(`document.querySelector('.full img')?.width === 800`)
	m.Do(click(".full .zoom"))
	m.until(`document.querySelector('.full img').width === 1600`)
	m.Do(click(".full img"))
	m.until(`document.querySelector('.full img').width === 800`)
	m.Do(chromedp.KeyEvent(kb.Escape), chromedp.Focus(chromedp.CSS("#text")))

	m.attachAndSend("paste", "large.gif", largeGIF, "")
	for _, name := range []string{"testdata/dot.avif", "testdata/dot.webm"} {
		m.choose(name)
		m.Do(click(".send"))
	}
	m.sees(".msg:not(.sending)", "video/webm")
	m.Do(chromedp.Reload()) // the sender's own copies are gone
	m.until(`log.querySelectorAll('img').length === 3 && log.querySelector('video')?.videoWidth`)
	// The preview, which is a still image, would be a JPEG, and so a download of fewer bytes.
	m.until(`performance.getEntriesByType('resource').some(({ name, encodedBodySize }) => name.includes('/files/') && encodedBodySize > 300_000)`)
}

// pasteText pastes a text into the composer.
func (p person) pasteText(text string) {
	p.T.Helper()
	p.Do(script(fmt.Sprintf(`{
		const clipboardData = new DataTransfer()
		clipboardData.setData('text/plain', %[1]q)
		text.focus()
		const byDefault = text.dispatchEvent(new ClipboardEvent('paste', { clipboardData, bubbles: true, cancelable: true }))
		byDefault && document.execCommand('insertText', false, %[1]q)
	}`, text)))
}

func (m team) paste() {
	m.ownRoom("#paste")
	const pods = "NAME       READY   STATUS    AGE\norders-0   1/1     Running   4d\norders-1   0/1     Pending   2m"
	const diff = "@@ -1,2 +1,2 @@\n- work_mem = 40GB\n+ work_mem = 64MB"
	for _, code := range []string{pods, diff} {
		m.Do(typeInto("#text", "look:"))
		m.pasteText(code)
		m.Do(click(".send"))
		m.wantText(".msg:last-child:not(.sending) p + pre", code)
	}
	m.Do(script("text.value = '```\\n'"))
	m.pasteText(pods)
	m.Do(click(".send"))
	m.wantText(".msg:last-child:not(.sending) pre:first-child", pods)
	m.pasteText(pods)
	m.Do(script(`document.execCommand('undo')`))
	m.until(fmt.Sprintf(`text.value === %q`, pods))
	m.Do(script(`text.select()`))
	m.pasteText("To do:\n- restart it\n- tell the shop")
	m.Do(click(".send"))
	m.wantText(".msg:last-child li", "restart it")
}

func (m team) emoji() {
	m.ownRoom("#emoji")
	m.say("#emoji", "it is back")
	another := []chromedp.Action[chromedp.Void]{click(".msg .do"), click("#menu [aria-label='Another emoji']"), visible(".picker input:focus")}
	m.Do(another...)
	m.Screenshot("emoji.png")
	m.Do(chromedp.KeyEvent(kb.Tab + kb.ArrowRight + " "))
	m.wantText(".msg .marks", "👎 1")
	m.Do(another...)
	m.Do(chromedp.KeyEvent(":rock"))
	m.wantText(".picker .emoji", "🚀")
	m.Do(script(`document.execCommand('selectAll'), document.execCommand('insertText', false, '👩🏽‍🚒')`))
	m.wantText(".msg .marks", "👎 1👩🏽‍🚒 1")
	m.Do(click(".msg .marks button"))
	m.wantText(".msg .marks", "👩🏽‍🚒 1")
	m.Do(chromedp.Reload())
	m.wantMessages("it is back👩🏽‍🚒 1")
}

func (m team) keyboard() {
	m.ownRoom("#keys")
	m.sayLines("#keys", "https://example.org/", 67)
	m.sees(".msg:last-child", "example.org/67")
	focusIs := func(selector string) { m.until(fmt.Sprintf(`document.activeElement.matches(%q)`, selector)) }
	shiftTab := chromedp.KeyEvent(kb.Tab, chromedp.KeyModifiers(chromedp.ModifierShift))
	m.Do(chromedp.Focus(chromedp.CSS(".fold")), chromedp.KeyEvent(kb.Tab))
	focusIs(".log")
	m.Do(chromedp.KeyEvent(kb.Tab))
	focusIs("#text")
	m.Do(shiftTab, chromedp.KeyEvent(kb.ArrowUp+kb.ArrowUp))
	focusIs(".msg:nth-last-child(2)")
	m.Do(chromedp.KeyEvent(kb.ArrowRight))
	focusIs("a[href$='/66']")
	m.Do(shiftTab)
	focusIs(".fold")
	m.Do(chromedp.KeyEvent(kb.Tab + kb.End))
	m.pressEnter()
	focusIs("#menu button")
	m.Do(chromedp.KeyEvent(kb.Escape))

	if n := m.CountNodes("StaticText", "Jonas"); n < 67 {
		m.T.Errorf("a screen reader finds the author of %d messages of 67", n)
	}
	m.Do(typeInto("#text", "@jo"))
	m.until(`text.role === 'combobox' && text.ariaExpanded === 'true' &&
		document.getElementById(text.getAttribute('aria-activedescendant')).textContent.includes('@Jonas')`)
	if m.CountNodes("listbox", "Suggestions") == 0 || m.CountNodes("option", "@Jonas") != 1 {
		m.T.Error("a screen reader finds no list with the option @Jonas")
	}
	m.Do(chromedp.KeyEvent(kb.Tab))
	m.until(`text.value === '@Jonas ' && text.ariaExpanded === 'false'`)
}

func (m team) logOut() {
	second := openTab(m.T, m.Ctx, m.address)
	second.Do(visible("#text"), typeInto("#text", "another draft"))
	m.openRoom("#logs")
	m.Do(click("button.file"), visible(".full pre"), chromedp.KeyEvent(kb.Escape))
	file := m.text(`performance.getEntriesByType('resource').findLast(({ name }) => name.includes('/files/')).name`)
	// This leaves a draft and a waiting file.
	m.limitUploads(1000)
	m.Do(chromedp.Focus(chromedp.CSS("#text")))
	m.attachAndSend("paste", "secret.png", graphImage, "")
	m.Do(chromedp.KeyEvent("a draft"), click(".me"), click("#account > button:last-child"))
	m.sees(".confirm", "Give up the name Mara?")
	m.limitUploads(-1)
	m.Do(click(".confirm .go"))
	m.until(`!enter.hidden`)
	second.until(`!enter.hidden`)
	m.until(`Object.keys(localStorage).every(key => key === 'parley.nodes')`) // the form stores the list of nodes again
	m.until(`Promise.all([caches.keys(), indexedDB.databases(), navigator.serviceWorker.getRegistrations()]).then(all => !all.flat().length)`)
	m.until(fmt.Sprintf(`fetch(%q, { cache: 'only-if-cached', mode: 'same-origin' }).then(() => false, () => true)`, file))
}
