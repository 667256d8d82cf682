package webclient

import (
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/chromedp/cdproto/accessibility"
	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/chromedp"
)

// Screenshots is the flag -screenshots.
var Screenshots = flag.String("screenshots", "", "directory for screenshots of all views of the web client; empty: none")

// NextFrame waits for two animation frames, so that a resize has taken effect. A hidden tab gets no
// frames, so there is also a timeout.
const NextFrame = `new Promise(done => {
	requestAnimationFrame(() => requestAnimationFrame(done));
	setTimeout(done, document.hidden ? 500 : 10000);
})`

// CheckView checks layout, contrast and accessible names in four window sizes and both themes. It
// runs steps after each resize, to reach the view.
func (p Tab) CheckView(name string, steps ...chromedp.Action[chromedp.Void]) {
	p.T.Helper()
	for _, size := range [][2]int64{{320, 640}, {390, 844}, {820, 1180}, {1440, 940}} {
		p.Do(chromedp.EmulateViewport(size[0], size[1]), chromedp.Evaluate[chromedp.Void](NextFrame, chromedp.EvalAwaitPromise))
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
			faults, err := chromedp.Run(p.Ctx, chromedp.Evaluate[[]string](FindFaults))
			if err != nil {
				p.T.Fatal(err)
			}
			for _, fault := range faults {
				p.T.Errorf("%s, %d px, %s: %s", name, size[0], scheme, fault)
			}
			p.Screenshot(fmt.Sprintf("%s-%d-%s.png", name, size[0], scheme))
		}
	}
}

// Screenshot saves an image of the tab, if -screenshots names a directory.
func (p Tab) Screenshot(name string) {
	if *Screenshots == "" {
		return
	}
	png, err := chromedp.Run(p.Ctx, chromedp.CaptureScreenshot())
	if err == nil {
		err = os.WriteFile(filepath.Join(*Screenshots, name), png, 0o644)
	}
	if err != nil {
		p.T.Error(err)
	}
}

// CountNodes returns how many nodes with this role and name a screen reader finds.
func (p Tab) CountNodes(role, name string) (n int) {
	p.T.Helper()
	for _, node := range p.accessibilityTree() {
		if !node.Ignored && axString(node.Role) == role && axString(node.Name) == name {
			n++
		}
	}
	return n
}

func (p Tab) accessibilityTree() []*accessibility.Node {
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
		json.Unmarshal(v.Value, &s) // names and roles are texts
	}
	return s
}

// FindFaults lists the elements that extend beyond the window's sides, and the texts whose contrast
// ratio is below the 4.5 to 1 of WCAG 2.
const FindFaults = `(() => {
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
