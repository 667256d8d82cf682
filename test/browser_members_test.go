package test

import (
	"context"
	"fmt"
	"testing"

	"github.com/chromedp/chromedp"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/internal/local"
)

// testMembers lets Wilma remove Xaver from her room while he has it open. He must be able to join it
// again, and her page must say so. Then she takes an invitation back that Yara has just followed.
// Yara must stay in the room.
func testMembers(t *testing.T, browser context.Context, c *local.Cluster) {
	s := newClientOf(t, client.Config{Servers: c.Servers()}).Session()
	for _, name := range []string{"Wilma", "Xaver", "Yara"} {
		must(t, s, parley.CreateUser{Name: name})
	}
	must(t, s, parley.CreateRoom{Name: "#team", By: "Wilma"})
	xaver := open(t, browser, c.Nodes()[0].Client)
	xaver.enter("Xaver")
	join := []chromedp.Action[chromedp.Void]{click(".outside .go"), visible("#text:focus")}
	xaver.do(script(`location.hash = '#team'`))
	xaver.do(join...)

	wilma := open(t, browser, c.Nodes()[0].Client)
	wilma.enter("Wilma")
	wilma.do(script(`location.hash = '#team'`), chromedp.EmulateViewport(1440, 940), script(nextFrame), visible("#about summary"))
	must(t, s, parley.SetRole{Room: "#team", By: "Wilma", User: "Xaver"})
	wilma.wantText("#log summary", "Xaver was removed")
	xaver.sees(".outside", "You were removed from #team.")
	xaver.do(join...)
	wilma.wantText("#log summary", "Xaver joined")
	xaver.typeLine("I am back")
	xaver.wantMessages("I am back")
	must(t, s, parley.SetRoom{Name: "#team", By: "Wilma", Settings: parley.RoomSettings{Hidden: true}})
	must(t, s, parley.SetRole{Room: "#team", By: "Wilma", User: "Xaver"})
	xaver.do(chromedp.Reload())
	xaver.sees(".outside", "You were removed from #team.")

	must(t, s, parley.SetRole{Room: "#team", By: "Wilma", User: "Yara", Role: parley.RoomInvited})
	wilma.wantText("#outside + ul .name", "Yara")
	wilma.do(click("#outside + ul button"))
	must(t, s, parley.SetRole{Room: "#team", By: "Yara", Role: parley.RoomMember})
	wilma.do(click("#menu button"))
	wilma.wantText("#refused", "Yara is in #team already.")
	wilma.wantText("#away + ul .name", "Yara")
}

// wantText waits until an element has this text. It lets the page load the members again.
func (p person) wantText(selector, want string) {
	p.t.Helper()
	eventually(p.t, func() error {
		got, err := chromedp.Run(p.tab, chromedp.Evaluate[string](fmt.Sprintf(
			`dispatchEvent(new Event('roomchange')), document.querySelector(%q)?.textContent ?? ''`, selector)))
		if err != nil || got != want {
			return fmt.Errorf("%s has the text %q, %v", selector, got, err)
		}
		return nil
	})
}
