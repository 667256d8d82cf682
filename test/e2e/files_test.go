package e2e

import (
	"bufio"
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/cmd/parley/local"
	"github.com/parley-chat/parley/internal/wait"
	"github.com/parley-chat/parley/test/internal/harness"
)

func TestFiles(t *testing.T) {
	t.Parallel()
	c, err := local.Run(t.Context(), local.Config{Binary: harness.Binary, Dir: t.TempDir(), IRC: true, Args: harness.SlowElectionFlags()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	n, setup := c.Nodes()[0], harness.NewClient(t, c.Servers()...).Session()
	harness.MustDo(t, setup, parley.CreateUser{Name: "ann", Password: harness.Password})
	harness.MustDo(t, setup, parley.CreateUser{Name: "attacker"})
	login := client.Static(parley.Credentials{User: "ann", Password: harness.Password})
	own := harness.NewClientWith(t, client.Config{Servers: c.Servers(), Credentials: login})
	harness.MustDo(t, own.Session(), parley.CreateRoom{Name: "#ops"})
	ann := harness.NewFileClient(t, client.Config{}, n, "ann:"+harness.Password)
	harness.CheckFileSecurity(ann, ann.As("attacker:"), "#ops")

	// Browsers may show AVIF and WebM.
	for content, want := range map[string]string{
		"\x00\x00\x00\x10ftypavif\x00\x00\x00\x00": "image/avif",
		"\x1a\x45\xdf\xa3\x87\x42\x82\x84webm":     "video/webm",
	} {
		h, _ := ann.Want(200, content, ann.Send(200, "", "#ops", ann.Upload("", content)), "")
		if h.Get("Content-Type") != want || !strings.HasPrefix(h.Get("Content-Disposition"), "inline") {
			t.Errorf("%s is served with %v", want, h)
		}
	}

	// Tokens have their scopes.
	token := func(scope parley.Scope, room string) harness.FileClient {
		token := parley.Token{Scope: scope, Room: room}
		text := token.Issue("ann")
		harness.MustDo(t, own.Session(), parley.AddToken{User: "ann", Token: token})
		return ann.As(string(text))
	}
	id, reader, hook := ann.Upload("", "0123456789"), token(parley.ScopeRead, "#ops"), token(parley.ScopeSend, "#ops")
	inRoom, direct := ann.Send(200, "", "#ops", id), ann.Send(200, "", "attacker", id)
	reader.Want(206, "789", inRoom, "", "Range", "bytes=7-")
	reader.Want(404, "NO_SUCH_FILE", direct, "")
	reader.Want(403, "", "/files", "x")
	hook.Want(404, "NO_SUCH_FILE", inRoom, "")

	// The full text of a long alert is attached as a file.
	alert := `{"text": "` + strings.Repeat(`disk full\n`, 10_000) + `the end"}`
	harness.Eventually(t, func() error { // on a busy machine, the alert does not wait for its file
		ann.As("").Want(200, "ok", "/hooks/"+hook.Login, alert)
		r, err := parley.Ask(t.Context(), own, parley.History{Of: "#ops", Limit: 1})
		var whole strings.Builder
		if err == nil {
			err = own.Download(t.Context(), "#ops", r.Messages[0].ID, &whole)
		}
		if err == nil && !strings.HasSuffix(strings.TrimSpace(whole.String()), "full\nthe end") {
			t.Errorf("the file of a long alert has %d bytes", whole.Len())
		}
		return err
	})

	testFilesOfBots(t, c.Nodes(), own, hook.Login, token(parley.ScopeSend, "").Login)

	// IRC clients get files as links, and attach an upload by sending its link.
	nc, err := net.Dial("tcp", n.IRC)
	if err != nil {
		t.Fatal(err)
	}
	defer nc.Close()
	nc.SetDeadline(time.Now().Add(wait.Timeout))
	lines := bufio.NewScanner(nc)
	hear := func(text string) {
		for !strings.Contains(lines.Text(), text) {
			if !lines.Scan() {
				t.Fatalf("no line with %q", text)
			}
		}
	}
	fmt.Fprint(nc, "CAP REQ echo-message\r\nNICK attacker\r\nUSER x 0 * :x\r\nCAP END\r\n")
	hear("soju.im/FILEHOST=" + ann.URL + "/files ")
	hear("[file graph.png, 10 B] " + ann.URL + "/#@ann" + direct[len(direct)-14:])
	h, _ := ann.As("attacker:").Want(201, "", "/files", "x", "Content-Disposition", `attachment; filename="x.txt"`)
	fmt.Fprintf(nc, "JOIN #ops\r\nPRIVMSG #ops :see %s%s\r\n", ann.URL, h.Get("Location"))
	hear("#ops :see [file x.txt, 1 B] " + ann.URL + "/#ops/")

	// With uploads turned off, existing files can still be read, and long alerts are still accepted.
	harness.MustAdmin(t, n, "admin", "policy", "files", "0")
	ann.Want(403, "turned files off", "/files", "x")
	ann.Want(200, "0123456789", inRoom, "")
	ann.As("").Want(200, "ok", "/hooks/"+hook.Login, alert)
}
