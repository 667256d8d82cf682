package browser

import (
	"context"
	"fmt"
	"testing"

	"github.com/chromedp/chromedp"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/cmd/parley/local"
	"github.com/parley-chat/parley/test/internal/harness"
	"github.com/parley-chat/parley/test/internal/webclient"
)

// testMembers has Wilma remove Xaver from her room while he has it open. He must be able to join
// again, and her web client must show that. Then she revokes an invitation that Yara has just
// accepted. Yara must stay in the room. When that is moderated, Wilma lets her speak.
func testMembers(t *testing.T, browser context.Context, c *local.Cluster) {
	s := harness.NewClientWith(t, client.Config{Servers: c.Servers()}).Session()
	for _, name := range []string{"Wilma", "Xaver", "Yara"} {
		harness.MustDo(t, s, parley.CreateUser{Name: name})
	}
	harness.MustDo(t, s, parley.CreateRoom{Name: "#team", By: "Wilma"})
	xaver := open(t, browser, c.Nodes()[0].Client)
	xaver.Enter("Xaver")
	join := []chromedp.Action[chromedp.Void]{click(".outside .go"), visible("#text:focus")}
	xaver.Do(script(`location.hash = '#team'`))
	xaver.Do(join...)

	wilma := open(t, browser, c.Nodes()[0].Client)
	wilma.Enter("Wilma")
	wilma.Do(script(`location.hash = '#team'`), chromedp.EmulateViewport(1440, 940), script(webclient.NextFrame), visible("#about summary"))
	harness.MustDo(t, s, parley.SetRole{Room: "#team", By: "Wilma", User: "Xaver"})
	wilma.wantText("#log summary", "Xaver was removed by Wilma")
	xaver.sees(".outside", "You were removed from #team.")
	xaver.Do(join...)
	wilma.wantText("#log summary", "Xaver joined")
	xaver.TypeLine("I am back")
	xaver.wantMessages("I am back")
	harness.MustDo(t, s, parley.SetRoom{Name: "#team", By: "Wilma", Change: parley.RoomChange{Hidden: new(true)}})
	harness.MustDo(t, s, parley.SetRole{Room: "#team", By: "Wilma", User: "Xaver"})
	xaver.Do(chromedp.Reload())
	xaver.sees(".outside", "You were removed from #team.")

	harness.MustDo(t, s, parley.SetRole{Room: "#team", By: "Wilma", User: "Yara", Role: parley.RoomInvited})
	wilma.wantText("#outside + ul .name", "Yara")
	wilma.Do(click("#outside + ul button"))
	harness.MustDo(t, s, parley.SetRole{Room: "#team", By: "Yara", Role: parley.RoomMember})
	wilma.Do(click("#menu button"))
	wilma.wantText("#refused", "Yara is in #team already.")
	wilma.wantText("#away + ul .name", "Yara")

	harness.MustDo(t, s, parley.SetRoom{Name: "#team", By: "Wilma", Change: parley.RoomChange{Hidden: new(false), Moderated: new(true), Topic: new("quiet")}})
	wilma.sees(".conversation", "quiet") // so her web client has the settings
	wilma.Do(click("#away + ul button"))
	wilma.wantText("#menu button:nth-child(3)", "Make speaker")
	wilma.Screenshot("speaker.png")
	wilma.Do(click("#menu button:nth-child(3)"))
	wilma.wantText("#away + ul small", "speaker")
	harness.MustDo(t, s, parley.Send{From: "Yara", To: "#team", Body: "thank you"})
}

// wantText waits until an element has exactly this text.
func (p person) wantText(selector, want string) {
	p.T.Helper()
	harness.Eventually(p.T, func() error {
		got, err := chromedp.Run(p.Ctx, chromedp.Evaluate[string](fmt.Sprintf(
			`document.querySelector(%q)?.textContent ?? ''`, selector)))
		if err != nil || got != want {
			return fmt.Errorf("%s has the text %q, %v", selector, got, err)
		}
		return nil
	})
}
