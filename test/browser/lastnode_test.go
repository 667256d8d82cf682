package browser

import (
	"bytes"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/cmd/parley/local"
	"github.com/parley-chat/parley/test/internal/harness"
	"github.com/parley-chat/parley/test/internal/webclient"
)

// TestLastNodeCanBeRead kills all nodes and starts one. A new device logs in there, reads and searches, and so does
// a tab that was open before. When a second node is back, both write again by themselves.
func TestLastNodeCanBeRead(t *testing.T) {
	t.Parallel()
	const password = "a long password"
	browser, c := webclient.StartBrowser(t), harness.StartCluster(t, 3)
	last, second := c.Nodes()[0], c.Nodes()[1]
	harness.MustDo(t, harness.NewClient(t, c.Servers()...).Session(), parley.CreateUser{Name: "Ann", Password: password})
	annsClient := harness.NewClientWith(t, client.Config{
		Servers: c.Servers(), Credentials: client.Static(parley.Credentials{User: "Ann", Password: password}),
	})
	harness.MustDo(t, annsClient.Session(), parley.SetRole{Room: "#lobby", Role: parley.RoomMember})

	ben := open(t, browser, last.Client)
	ben.Enter("Ben")
	ben.TypeLine("runbook: restart the database")
	ben.sendFileThroughOwnNode("graph.png", graphImage)
	ben.sendFileThroughOwnNode("lost.png", fmt.Sprintf(`new Blob([%s, 'to be lost'])`, graphImage))
	// After this linearizable read, the last node has applied all three messages.
	ben.until(`fetch('/parley.v1.ChatService/History', {
		method: 'POST', body: '{"conversation": "#lobby"}',
		headers: { 'Content-Type': 'application/json', authorization: JSON.parse(localStorage['parley.login']).authorization },
	}).then(response => response.text()).then(history => history.includes('lost.png'))`)
	c.Kill()
	removeFilesWith(t, last, "to be lost")
	mustStart(t, last)

	ann := open(t, browser, last.Client)
	ann.sees("#nodes", "Read-only, as of ")
	ann.CheckView("last-node-login")
	ann.Do(typeInto("#name", "ann\r"))
	ann.sees("#wrong", "Type your password")
	ann.Do(typeInto("#password", "mistyped\r"))
	ann.sees("#wrong", "as far as this node knows")
	ann.Do(script(`document.querySelector('#password').value = ''`), typeInto("#password", password+"\r"))
	ann.sees(".news", "Read-only, as of ")
	ann.sees("#log .msg", "restart the database")
	ann.until(`document.querySelector('#log .file img')?.naturalWidth`)
	ann.sees("#log .file", "Not on this node")

	ann.Do(typeInto("#text", "is anybody there?\r"))
	ann.sees("#log .sending", "Waiting")
	ann.Do(typeInto("#text", "/topic Outage\r"))
	ann.sees("#hint", "This needs a majority")
	ann.Do(script(`text.value = ''`))
	ann.CheckView("last-node")
	ann.Do(toList, typeInto("#find", "runbook"))
	ann.sees("#hits", "restart the database")
	ann.CheckView("last-node-search")
	ann.Do(click("#clear"), click(".foot .node"))
	ann.sees("#status header", "Read-only, as of ")
	ann.CheckView("last-node-status")
	ann.Do(click("#status .back"), click(".list .row"))
	ann.sees(".list .row.new", "lobby") // nothing is marked as read
	ann.wantNoStoredPassword(password)

	ben.sees(".news", "Read-only, as of ")
	ben.Do(typeInto("#find", "database"))
	ben.sees("#hits", "runbook")
	ben.Do(typeInto("#text", "still here\r"))
	ben.sees("#log .sending", "Waiting")

	// The node does not know this token. Only a majority can say that it is wrong.
	const unknownLogin = `{"user":"Ben","tokenId":"1","authorization":"Bearer unknown"}`
	unknown := open(t, browser, last.Client)
	unknown.sees("#nodes", "Read-only")
	unknown.Do(script(fmt.Sprintf(`localStorage['parley.login'] = %q`, unknownLogin)), chromedp.Reload())
	unknown.sees(".news", "cannot confirm your login")
	unknown.until(fmt.Sprintf(`localStorage['parley.login'] === %q`, unknownLogin))

	newcomer := open(t, browser, last.Client)
	newcomer.Do(typeInto("#name", "Cy\r"))
	newcomer.sees("#wrong", "you will join when more nodes are back")

	ann.Do(script(`self.sameDocument = true`))
	mustStart(t, second)
	for _, p := range []person{ann, ben, newcomer} {
		p.sees("#log .msg:not(.sending)", "is anybody there?")
		p.sees("#log .msg:not(.sending)", "still here")
		p.Do(hidden(".news"))
	}
	ann.until(`sameDocument && JSON.parse(localStorage['parley.login']).tokenId`)
	ann.wantNoStoredPassword(password)
	unknown.sees("#wrong", "Your login has expired")

	// An administrator can turn stale reads off. The command returns when the node has applied that.
	harness.MustAdmin(t, last, "admin", "policy", "stale-reads", "0")
	second.Kill()
	ann.sees(".news", "turned stale reads off")
	ann.CheckView("last-node-off")
}

// sendFileThroughOwnNode sends a file to #lobby. It is uploaded to the node that has served the page, even if the tab
// has failed over, so that node has a copy. content is a JavaScript expression.
func (p person) sendFileThroughOwnNode(name, content string) {
	p.T.Helper()
	p.until(fmt.Sprintf(`%s.then(async ({ login: { authorization }, send }) => {
		const response = await fetch('/files?name=%s', { method: 'POST', headers: { authorization }, body: %s });
		if (response.ok) send({ to: '#lobby', body: '', attributes: { file: (await response.json()).id } });
		return response.ok;
	})`, exports, name, content))
}

// removeFilesWith removes the attachments that contain text from a stopped node, as if it had never got them.
func removeFilesWith(t *testing.T, n *local.Node, text string) {
	t.Helper()
	err := filepath.WalkDir(filepath.Join(n.Data, "group-0", "files"), func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		content, err := os.ReadFile(path)
		if err != nil || !bytes.Contains(content, []byte(text)) {
			return err
		}
		return os.Remove(path)
	})
	if err != nil {
		t.Fatal(err)
	}
}

func mustStart(t *testing.T, n *local.Node) {
	t.Helper()
	if err := n.Start(); err != nil {
		t.Fatal(err)
	}
}

// wantNoStoredPassword checks that localStorage has the password neither as text nor in a Basic authorization.
func (p person) wantNoStoredPassword(password string) {
	p.T.Helper()
	if stored := p.text(`JSON.stringify(localStorage)`); strings.Contains(stored, password) || strings.Contains(stored, "Basic ") {
		p.T.Errorf("the browser has stored the password: %s", stored)
	}
}
