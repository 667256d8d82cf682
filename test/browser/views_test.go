package browser

import (
	"context"
	"fmt"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/cmd/parley/local"
	"github.com/parley-chat/parley/test/internal/harness"
	"github.com/parley-chat/parley/test/internal/webclient"
)

// testViews checks the main views at phone and desktop sizes, in the light and the dark theme. All
// text must have enough contrast and fit the window, and each control needs an accessible name.
func testViews(t *testing.T, browser context.Context, c *local.Cluster) {
	seedConversations(t, c)
	p := open(t, browser, c.Nodes()[0].Client)
	p.Do(visible("#nodes:not(:empty)"))
	p.CheckView("enter")
	p.Enter("Mara")
	p.Do(script(`location.hash = '#incidents'`))
	p.CheckView("conversation", visible("#log .marks"))
	p.CheckView("menu", chromedp.KeyEvent(kb.Escape), click(".msg:last-child .do"), visible("#menu button"))
	p.Do(chromedp.Click(chromedp.CSS("#menu > button")))
	p.CheckView("write", script(`text.value = ''; text.focus()`), chromedp.KeyEvent("/"), visible("#commands [role=option]"))
	p.Do(chromedp.KeyEvent(kb.Backspace))
	p.CheckView("settings", script(`chat.dataset.about || document.querySelector('.fold').click()`),
		visible("#about summary"), script(`document.querySelector('#about details:has([name=topic])').open = true`))
	// On a phone, the panel must not hide what its links lead to.
	p.Do(chromedp.EmulateViewport(320, 640), script(webclient.NextFrame), hidden("#about"), click(".fold"), click("#about li a"),
		hidden("#about"), chromedp.EmulateViewport(1440, 940), script(webclient.NextFrame))
	p.Do(chromedp.Click(chromedp.CSS(".foot .node")))
	p.CheckView("status", visible("#status tbody tr"))
	p.Do(chromedp.Click(chromedp.CSS("#status .back")))
	p.CheckView("list")
}

// script runs JavaScript, and waits if its value is a promise.
func script(expression string) chromedp.Action[chromedp.Void] {
	return chromedp.Evaluate[chromedp.Void](expression, chromedp.EvalAwaitPromise)
}

// click waits for an element and clicks it, in one script. chromedp.Click takes several steps, and
// fails if the element is rendered again between them.
func click(selector string) chromedp.Action[chromedp.Void] {
	return script(fmt.Sprintf(`new Promise(done => {
		const look = () => {
			const element = document.querySelector(%q)
			element?.checkVisibility() ? done(element.click()) : setTimeout(look, 20)
		}
		look()
	})`, selector))
}

// seedConversations creates users, rooms and realistic conversations.
func seedConversations(t *testing.T, c *local.Cluster) {
	t.Helper()
	s := harness.NewClientWith(t, client.Config{Servers: c.Servers()}).Session()
	people := []string{"Mara", "Priya", "Jonas", "Tomasz", "Anouk", "Wilhelmina-Konstanze"}
	for _, name := range people {
		harness.MustDo(t, s, parley.CreateUser{Name: name})
	}
	for _, room := range []string{"#incidents", "#operations", "#network-maintenance-windows-north", "#release-2.4"} {
		harness.MustDo(t, s, parley.CreateRoom{Name: room, By: people[1]})
		for _, name := range people {
			if name != people[1] {
				harness.MustDo(t, s, parley.SetRole{Room: room, By: name, Role: parley.RoomMember})
			}
		}
	}
	harness.MustDo(t, s, parley.SetRole{Room: "#incidents", By: "Priya", User: "Mara", Role: parley.RoomModerator})
	harness.MustDo(t, s, parley.SetRoom{Name: "#incidents", By: "Priya", Change: parley.RoomChange{Topic: new("One incident at a time. Say what you see and what you do next."), RetentionDays: new(uint32(90))}})
	say := func(from, to, body string, attributes ...string) parley.MessageID {
		values := make(map[string]string)
		for i := 0; i < len(attributes); i += 2 {
			values[attributes[i]] = attributes[i+1]
		}
		return harness.MustDo(t, s, parley.Send{From: from, To: to, Body: body, Attributes: parley.MakeAttributes(values)}).Message
	}
	say("Priya", "#incidents", "The orders database does not answer. I am on it.")
	say("Priya", "#incidents", "The disk is fine. The machine ran out of memory and stopped it:\n```\n02:13:58 Out of memory: killed process 4127 (postgres)\n02:13:59 postgresql.service: main process exited, status=9/KILL\n```")
	queue := say("Jonas", "#incidents", "New orders wait in the queue. None is lost, and the shop says that it is slower than usual.")
	for _, name := range []string{"Mara", "Priya", "Tomasz"} {
		say(name, "#incidents", "👍", parley.AttrKind, parley.KindReaction, parley.AttrRe, queue.String())
	}
	say("Anouk", "#incidents", "🙏", parley.AttrKind, parley.KindReaction, parley.AttrRe, queue.String())
	say("Mara", "#incidents", "It was the yearly report: it asked for 40 GB. I stopped it and set `work_mem` back to 64 MB. Priya, start when you are ready.")
	say("Priya", "#incidents", "starts the orders database", parley.AttrKind, parley.KindAction)
	say("Priya", "#incidents", "It is back. The queue is empty again: 1,284 orders, each written once.", parley.AttrRe, queue.String())
	mistake := say("Tomasz", "#incidents", "All graphs are empty")
	say("Tomasz", "#incidents", "", parley.AttrKind, parley.KindRedaction, parley.AttrRe, mistake.String())
	say("Tomasz", "#incidents", "All graphs look normal: https://graphs.example.org/orders?from=02:00&to=02:30")
	say("Jonas", "#incidents", "@Mara could you write two lines for the morning shift?")
	say("Mara", "#incidents", "Yes. The draft is in #operations, please add what I missed.")
	for i := range 12 {
		say("Tomasz", "#operations", fmt.Sprintf("Backup %d of 12 is complete.", i+1))
	}
	say("Anouk", "#release-2.4", "@Mara may I merge this before ten?")
	say("Anouk", "Mara", "No hurry, tomorrow is fine too.")
	say("Wilhelmina-Konstanze", "Mara", "Back on Monday.")
}
