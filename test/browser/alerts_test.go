package browser

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"testing"

	"github.com/chromedp/cdproto/cdp"
	"github.com/chromedp/chromedp"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/test/internal/harness"
	"github.com/parley-chat/parley/test/internal/webclient"
)

// TestAlerts is a bad night for Ben, who is on call with a phone: 14 alerts fire, and Mara, who has taken
// six of them, pages him.
func TestAlerts(t *testing.T) {
	t.Parallel()
	// The hint about a blocked sound would go away at some moment, and move the buttons.
	browser := webclient.StartBrowser(t, chromedp.Flag("autoplay-policy", "no-user-gesture-required"))
	c := harness.StartCluster(t, 1)
	address := c.Nodes()[0].Client
	login := parley.Credentials{User: "Mara", Password: "a long password"}
	harness.MustDo(t, harness.NewClient(t, address).Session(), parley.CreateUser{Name: login.User, Password: login.Password})
	maraClient := harness.NewClientWith(t, client.Config{Servers: c.Servers(), Credentials: client.Static(login)})
	mara := maraClient.Session()

	ben := onPhone(t, browser, address, "Ben")
	ben.Do(script(`location.hash = '#ops'`), click(".outside .go"), click(".fold"), click("#on-call summary"),
		script(`document.querySelector('[name=onCall]').value = 'Ben'`), click("#on-call .go"))
	ben.sees(".warning", "device")
	ben.Do(click(".warning .go"), click(".fold"))
	ben.sees("#alert-summary", "Nothing firing · Ben on call · 1 problem")

	harness.MustDo(t, mara, parley.SetRole{Room: "#ops", Role: parley.RoomMember})
	hook := addWebhook(t, mara, "Mara", "#ops", address)
	postAlerts(t, hook, "firing", "CertificateExpires", 1)
	postAlerts(t, hook, "resolved", "CertificateExpires", 1)
	postAlerts(t, hook, "firing", "ReplicationLag", 6)
	listed, err := parley.Ask(t.Context(), maraClient, parley.ListAlerts{Room: "#ops"})
	if err != nil {
		t.Fatal(err)
	}
	harness.MustDo(t, mara, parley.ConfirmAlerts{Room: "#ops", Selection: listed.Alerts.Selection})
	postAlerts(t, hook, "firing", "DiskFull", 8)
	harness.MustDo(t, mara, parley.Send{To: "#ops", Body: "Can you take the disks?", Attributes: "urgent=true\n"})

	ben.sees("#alarm li:first-child", "Urgent from Mara")
	ben.sees("#alarm li:nth-child(2)", "8 alerts in #ops from Prometheus")
	ben.sees("#alert-summary", "14 firing · 8 unconfirmed · Ben on call")
	ben.screenshotView("storm")
	ben.Do(click("#alarm li:nth-child(2) a"))
	ben.sees("#alert-list .confirmed", "by Mara")
	ben.sees("#alert-list .resolved", "CertificateExpires")
	ben.sees("#paging-problems", "Ben")
	ben.CheckView("alerts")

	// From here on, the test decides how long Ben has seen a button.
	ben.Do(chromedp.EmulateViewport(390, 844), script(`{ self.now = performance.now(); performance.now = () => now; null }`))
	look := script(`now += 1000`)

	// The alerts move under the finger that has confirmed Mara's message.
	ben.Do(look)
	ben.useMouse("#alarm .go", mouseDown, mouseUp)
	ben.sees("#alarm li:first-child", "8 alerts")
	ben.useMouse("#alarm .go", mouseDown, mouseUp)
	ben.sees("#refused", "press it again")

	ben.Do(look)
	ben.useMouse("#alert-list .paging button", mouseDown, mouseUp)
	ben.sees("#alert-list .confirmed", "by you")
	ben.sees("#alert-summary", "7 unconfirmed")
	ben.Do(click("#alert-list [aria-label^='Undo: DiskFull']:not([aria-disabled])"))
	ben.sees("#alert-summary", "8 unconfirmed")

	// "Confirm all" leaves out an alert that arrives while Ben presses it.
	ben.Do(look)
	ben.useMouse("#confirm-all button", mouseDown)
	postAlerts(t, hook, "firing", "HostDown", 1)
	ben.sees("#alert-summary", "9 unconfirmed")
	ben.useMouse("#confirm-all button", mouseUp)
	ben.sees("#alert-summary", "15 firing · 1 unconfirmed")

	ben.Do(click("#alert-list .paging a"), click(".aim.paging .urgent .go"))
	ben.sees(".aim.confirmed .urgent", "Confirmed by Ben")
	ben.until(`alarm.hidden`)
	ben.Screenshot("alerts-confirmed.png")

	ben.Do(click(".fold"), visible("#hooks .adopt"), script(`void hooks.scrollIntoView()`))
	ben.Screenshot("webhooks.png")
	ben.Do(click("#hooks .adopt"), click(".confirm .go"))
	ben.sees(".warning", "still knows")
	ben.sees("#hooks", "created by Ben")
	ben.Screenshot("warning.png")

	ben.until(`!document.querySelector('.while-offline').checkVisibility()`)
	c.Nodes()[0].Kill()
	ben.sees("#alert-summary .while-offline", "may be out of date")
}

const mouseDown, mouseUp = "mousePressed", "mouseReleased"

// useMouse sends events of the left mouse button to the middle of an element. In contrast, the web client takes
// the function click for the press of a key.
func (p person) useMouse(selector string, events ...string) {
	p.T.Helper()
	box, err := chromedp.Run(p.Ctx, chromedp.Evaluate[map[string]float64](
		fmt.Sprintf(`document.querySelector(%q).getBoundingClientRect().toJSON()`, selector)))
	if err != nil {
		p.T.Fatal(err)
	}
	x, y := box["x"]+box["width"]/2, box["y"]+box["height"]/2
	command := cdp.Command[map[string]any, cdp.Empty]{Method: "Input.dispatchMouseEvent"}
	for _, event := range events {
		if _, err := chromedp.Call(p.Ctx, command, map[string]any{"type": event, "x": x, "y": y, "button": "left", "clickCount": 1}); err != nil {
			p.T.Fatal(err)
		}
	}
}

// addWebhook returns the URL, at the node with this address, of a new webhook that may page.
func addWebhook(t *testing.T, s *parley.Session, creator, room, address string) string {
	t.Helper()
	token := parley.Token{Scope: parley.ScopeSend, Room: room, Label: "Prometheus", Urgent: true}
	secret := token.Issue(creator)
	harness.MustDo(t, s, parley.AddToken{User: creator, Token: token})
	return "http://" + address + "/hooks/" + string(secret)
}

// postAlerts posts a group of alerts as Alertmanager does, one for each of so many hosts.
func postAlerts(t *testing.T, hook, status, name string, hosts int) {
	t.Helper()
	var alerts []map[string]any
	for i := range hosts {
		labels := map[string]string{"alertname": name, "instance": fmt.Sprintf("db-%d", i+1)}
		alerts = append(alerts, map[string]any{"status": status, "labels": labels})
	}
	body, err := json.Marshal(map[string]any{
		"status": status, "groupKey": name, "commonLabels": map[string]string{"alertname": name}, "alerts": alerts,
	})
	if err != nil {
		t.Fatal(err)
	}
	r, err := http.Post(hook, "application/json", bytes.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	r.Body.Close()
	if r.StatusCode != http.StatusOK {
		t.Fatalf("posting %s: %s", name, r.Status)
	}
}
