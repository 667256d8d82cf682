package browser

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/chromedp/cdproto/accessibility"
	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/internal/local"
	"github.com/parley-chat/parley/test/internal/harness"
)

var screenshotsFlag = flag.String("screenshots", "", "directory for screenshots of all views of the web client; empty: none")

// testViews checks the main views at phone and desktop sizes, in the light and the dark theme. All
// text must have enough contrast and fit the window, and each control needs an accessible name.
func testViews(t *testing.T, browser context.Context, c *local.Cluster) {
	seedConversations(t, c)
	p := open(t, browser, c.Nodes()[0].Client)
	p.Do(visible("#nodes:not(:empty)"))
	p.checkView("enter")
	p.Enter("Mara")
	p.Do(script(`location.hash = '#incidents'`))
	p.checkView("conversation", visible("#log .marks"))
	p.checkView("menu", chromedp.KeyEvent(kb.Escape), click(".msg:last-child .do"), visible("#menu button"))
	p.Do(chromedp.Click(chromedp.CSS("#menu > button")))
	p.checkView("write", script(`text.value = ''; text.focus()`), chromedp.KeyEvent("/"), visible("#commands [role=option]"))
	p.Do(chromedp.KeyEvent(kb.Backspace))
	p.checkView("settings", script(`chat.dataset.about || document.querySelector('.fold').click()`),
		visible("#about summary"), script(`document.querySelector('#about details:has([name=topic])').open = true`))
	// On a phone, the panel must not hide what its links lead to.
	p.Do(chromedp.EmulateViewport(320, 640), script(nextFrame), hidden("#about"), click(".fold"), click("#about li a"),
		hidden("#about"), chromedp.EmulateViewport(1440, 940), script(nextFrame))
	p.Do(chromedp.Click(chromedp.CSS(".foot .node")))
	p.checkView("status", visible("#status tbody tr"))
	p.Do(chromedp.Click(chromedp.CSS("#status .back")))
	p.checkView("list")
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

// nextFrame waits for two animation frames, so that a resize has taken effect. A hidden tab gets no
// frames, so there is also a timeout.
const nextFrame = `new Promise(done => {
	requestAnimationFrame(() => requestAnimationFrame(done));
	setTimeout(done, document.hidden ? 500 : 10000);
})`

// checkView checks layout, contrast and accessible names in four window sizes and both themes. It
// runs steps after each resize, to reach the view.
func (p person) checkView(name string, steps ...chromedp.Action[chromedp.Void]) {
	p.T.Helper()
	for _, size := range [][2]int64{{320, 640}, {390, 844}, {820, 1180}, {1440, 940}} {
		p.Do(chromedp.EmulateViewport(size[0], size[1]), script(nextFrame))
		p.Do(steps...)
		for _, node := range p.accessibilityTree() {
			if !node.Ignored && slices.Contains(controls, axString(node.Role)) && axString(node.Name) == "" {
				p.T.Errorf("%s, %d px: a %s has no name", name, size[0], axString(node.Role))
			}
		}
		for _, scheme := range []string{"light", "dark"} {
			media := emulation.SetEmulatedMediaParams{Features: []*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: scheme}}}
			if _, err := chromedp.Call(p.Ctx, emulation.SetEmulatedMedia, media); err != nil {
				p.T.Fatal(err)
			}
			faults, err := chromedp.Run(p.Ctx, chromedp.Evaluate[[]string](findFaults))
			if err != nil {
				p.T.Fatal(err)
			}
			for _, fault := range faults {
				p.T.Errorf("%s, %d px, %s: %s", name, size[0], scheme, fault)
			}
			p.screenshot(fmt.Sprintf("%s-%d-%s.png", name, size[0], scheme))
		}
	}
}

// screenshot saves an image of the tab, if -screenshots names a directory.
func (p person) screenshot(name string) {
	if *screenshotsFlag == "" {
		return
	}
	png, err := chromedp.Run(p.Ctx, chromedp.CaptureScreenshot())
	if err == nil {
		err = os.WriteFile(filepath.Join(*screenshotsFlag, name), png, 0o644)
	}
	if err != nil {
		p.T.Error(err)
	}
}

// countNodes returns how many nodes with this role and name a screen reader finds.
func (p person) countNodes(role, name string) (n int) {
	p.T.Helper()
	for _, node := range p.accessibilityTree() {
		if !node.Ignored && axString(node.Role) == role && axString(node.Name) == name {
			n++
		}
	}
	return n
}

func (p person) accessibilityTree() []*accessibility.Node {
	p.T.Helper()
	tree, err := chromedp.Call(p.Ctx, accessibility.GetFullAXTree, accessibility.GetFullAXTreeParams{})
	if err != nil {
		p.T.Fatal(err)
	}
	return tree.Nodes
}

// controls are the accessibility roles that must have a name.
var controls = []string{"button", "checkbox", "combobox", "DisclosureTriangle", "link", "log", "searchbox", "spinbutton", "textbox"}

func axString(v *accessibility.Value) (s string) {
	if v != nil {
		json.Unmarshal(v.Value, &s) //nolint:errcheck // names and roles are texts
	}
	return s
}

// findFaults lists the elements that extend beyond the window's sides, and the texts whose contrast
// ratio is below the 4.5 to 1 of WCAG 2.
const findFaults = `(() => {
	const faults = new Set();
	const rgba = color => { const [r, g, b, a = 1] = color.match(/[\d.]+/g).map(Number); return [r, g, b, a]; };
	const over = ([r, g, b, a], [R, G, B]) => [r * a + R * (1 - a), g * a + G * (1 - a), b * a + B * (1 - a), 1];
	const ground = element => {
		if (!element) return [255, 255, 255, 1];
		const own = rgba(getComputedStyle(element).backgroundColor);
		return own[3] === 1 ? own : over(own, ground(element.parentElement));
	};
	const light = color => {
		const [r, g, b] = color.map(c => c / 255 <= .04045 ? c / 255 / 12.92 : ((c / 255 + .055) / 1.055) ** 2.4);
		return .2126 * r + .7152 * g + .0722 * b;
	};
	const check = (text, element, color) => {
		const below = ground(element), [a, b] = [light(over(rgba(color), below)), light(below)];
		const contrast = (Math.max(a, b) + .05) / (Math.min(a, b) + .05);
		if (contrast < 4.5) faults.add(JSON.stringify(text) + ' has a contrast of ' + contrast.toFixed(1));
	};
	for (const element of document.body.querySelectorAll('*')) {
		if (!element.checkVisibility({ opacityProperty: true, visibilityProperty: true, contentVisibilityAuto: true })) continue;
		const { left, right, width } = element.getBoundingClientRect();
		if (width > 1 && (left < 0 || right > innerWidth + .5) && !element.closest('pre, .name')) {
			faults.add(element.tagName + '.' + element.classList + ' reaches from ' + left + ' to ' + right + ' px');
		}
		const { color } = getComputedStyle(element), text = [...element.childNodes].filter(node => node.nodeType === 3 && node.data.trim());
		if (text.length) check(text[0].data, element, color);
		if (element.placeholder && !element.value) check(element.placeholder, element, getComputedStyle(element, '::placeholder').color);
	}
	return [...faults];
})()`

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
	harness.MustDo(t, s, parley.SetRoom{Name: "#incidents", By: "Priya", Settings: parley.RoomSettings{Topic: "One incident at a time. Say what you see and what you do next.", RetentionDays: 90}})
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
