package browser

import (
	"context"
	"encoding/base64"
	"flag"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/chromedp"

	"github.com/parley-chat/parley/cmd/parley/adminapi"
	"github.com/parley-chat/parley/cmd/parley/cli/demo"
	"github.com/parley-chat/parley/test/internal/harness"
	"github.com/parley-chat/parley/test/internal/webclient"
)

var readmeImages = flag.String("readme-images", "", "directory for the images of the README; empty: none")

const (
	maxImageSize = 300_000 // bytes
	// imageScale is the number of pixels in an image for each CSS pixel.
	imageScale = 1.25
)

// TestReadmeImages visits 'parley dev --demo' as a newcomer who has added a device, and makes the images of the README.
func TestReadmeImages(t *testing.T) {
	if *readmeImages == "" {
		t.Skip("'make screenshots' runs this") // it changes files of the repository
	}
	browser := webclient.StartBrowser(t, chromedp.Flag("disable-lcd-text", true), chromedp.Flag("font-render-hinting", "none"),
		chromedp.Flag("autoplay-policy", "no-user-gesture-required"))
	dir := t.TempDir()
	c := startDevCluster(t, harness.Binary, "--demo", "--restart-after=0", "--dir", dir)
	ntfy := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	t.Cleanup(ntfy.Close)
	harness.RunParley(t, "admin", "policy", "push-hosts", ntfy.Listener.Addr().String(),
		"--admin-socket", filepath.Join(dir, "n1", adminapi.SocketName))

	ann := open(t, browser, c.address+"/"+demo.Room)
	ann.setScreen(1040, 700, "light")
	ann.Do(typeInto("#name", "Ann\r"), visible(".outside .go"))
	ann.until(exports + fmt.Sprintf(`.then(profile => profile.addDevice(%q))`, ntfy.URL+"/ann"))
	ann.Do(click(".outside .go"))
	ann.sees(".firing", "CheckoutLatencyHigh")
	ann.sees("#alarm", "CheckoutLatencyHigh")
	ann.sees(".paging .urgent", "Sent to Ann")
	ann.sees("#alert-summary", "2 firing · 1 unconfirmed · Ann on call")
	desktop := ann.capture()
	ann.setScreen(360, 708, "dark")
	ann.Do(click("#alert-summary"))
	ann.sees("#alert-list .confirmed", "by Ingrid")
	phone := ann.capture()
	saveImage(t, "overview.png", composeOverview(t, browser, desktop, phone))

	ann.setScreen(800, 540, "light")
	ann.Do(click("#close-alerts"), click("#alarm .go"))
	ann.sees(".urgent", "Confirmed by Ann")
	ann.sees(".resolved", "CheckoutLatencyHigh")
	ann.sees(".msg", "status page")
	ann.Do(click(".foot .node"), click("#status tr:has(b) .kill"))
	ann.sees("#status h1", "Two of three nodes are up")
	ann.sees(".turns", "after")
	time.Sleep(12 * time.Second) // the new leader's line in the chart needs some length
	saveImage(t, "status.png", ann.capture())
}

// composeOverview puts two screenshots side by side. All three images are PNGs.
func composeOverview(t *testing.T, browser context.Context, desktop, phone []byte) []byte {
	t.Helper()
	layout, err := os.ReadFile("testdata/overview.html")
	if err != nil {
		t.Fatal(err)
	}
	page := filepath.Join(t.TempDir(), "overview.html")
	html := fmt.Appendf(nil, string(layout), base64.StdEncoding.EncodeToString(desktop), base64.StdEncoding.EncodeToString(phone))
	if err := os.WriteFile(page, html, 0o644); err != nil {
		t.Fatal(err)
	}
	overview := person{webclient.OpenURL(t, browser, "file://"+page)}
	overview.setScreen(1504, 780, "light")
	return overview.capture()
}

// setScreen sets the size of the window in CSS pixels, and the color scheme.
func (p person) setScreen(width, height int64, scheme string) {
	p.T.Helper()
	p.Do(chromedp.EmulateViewport(width, height, chromedp.EmulateScale(imageScale)))
	media := emulation.SetEmulatedMediaParams{Features: []*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: scheme}}}
	if _, err := chromedp.Call(p.Ctx, emulation.SetEmulatedMedia, media); err != nil {
		p.T.Fatal(err)
	}
	// The web client uses the system's font. That of a server is much wider than that of any desktop or phone.
	p.Do(script(`void (document.body.style.fontFamily = 'Inter, system-ui')`))
}

// capture returns the window as a PNG.
func (p person) capture() []byte {
	p.T.Helper()
	p.Do(chromedp.Evaluate[chromedp.Void](webclient.NextFrame, chromedp.EvalAwaitPromise))
	png, err := chromedp.Run(p.Ctx, chromedp.CaptureScreenshot())
	if err != nil {
		p.T.Fatal(err)
	}
	return png
}

func saveImage(t *testing.T, name string, png []byte) {
	t.Helper()
	if len(png) > maxImageSize {
		t.Errorf("%s has %d bytes, and may have %d", name, len(png), maxImageSize)
	}
	if err := os.WriteFile(filepath.Join(*readmeImages, name), png, 0o644); err != nil {
		t.Fatal(err)
	}
}
