package browser

import (
	"context"
	"testing"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/cmd/parley/local"
	"github.com/parley-chat/parley/test/internal/harness"
)

// testMentions checks that Nadia sees which mentions have worked, and which are her own. Then, while she
// is in another room, an edit mentions her in a message that she has read.
func testMentions(t *testing.T, browser context.Context, c *local.Cluster) {
	s := harness.NewClientWith(t, client.Config{Servers: c.Servers()}).Session()
	for _, name := range []string{"Nadia", "Omar", "Petra", "Quentin"} {
		harness.MustDo(t, s, parley.CreateUser{Name: name})
	}
	harness.MustDo(t, s, parley.CreateRoom{Name: "#elsewhere", By: "Nadia"})
	harness.MustDo(t, s, parley.CreateRoom{Name: "#release", By: "Omar"})
	for _, name := range []string{"Nadia", "Petra"} {
		harness.MustDo(t, s, parley.SetRole{Room: "#release", By: name, Role: parley.RoomMember})
	}
	say := func(text string, attributes map[string]string) parley.MessageID {
		send := parley.Send{From: "Omar", To: "#release", Body: text, Attributes: parley.MakeAttributes(attributes)}
		return harness.MustDo(t, s, send).Message
	}
	nadia := open(t, browser, c.Nodes()[0].Client)
	nadia.Enter("Nadia")
	nadia.Do(script(`location.hash = '#release'`), visible("#text[placeholder*='release']"))

	for i, c := range []struct{ text, want string }{
		{"@petra's and @quentin's, cc/＠NADIA", "Omar, mentions the reader\n<p><span>@petra</span>'s and @quentin's, cc/<mark>＠NADIA</mark></p>"},
		{"@channel lunch", "Omar, mentions the reader\n<p><mark>@channel</mark> lunch</p>"},
		{"> @nadia @petra\npetra: yes", "Omar\n<blockquote><p>@nadia @petra</p></blockquote>\n<p><span>petra</span>: yes</p>"},
	} {
		say(c.text, nil)
		if got := nadia.markup(i, ".text"); got != c.want {
			t.Errorf("%q is shown as %s", c.text, got)
		}
	}
	last := say("waves to @petra", map[string]string{parley.AttrKind: parley.KindAction})
	nadia.wantText(".act .mention", "@petra")

	harness.MustDo(t, s, parley.Mark{User: "Nadia", Conversation: "#release", UpTo: last})
	nadia.Do(script(`location.hash = '#elsewhere'`), visible("#text[placeholder*='elsewhere']"), script(`
		window.Notification = class {
			constructor(title, { body }) { document.body.dataset.notified = title + ': ' + body }
		}`))
	say("waves to @petra and @nadia", map[string]string{parley.AttrKind: parley.KindEdit, parley.AttrRe: last.String()})
	nadia.Do(visible(`body[data-notified="Omar in #release: waves to @petra and @nadia"]`))
	nadia.wantText(`#mine a[href="#release"] .count`, "new for you: 1")
}
