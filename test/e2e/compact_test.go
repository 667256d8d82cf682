package e2e

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/test/internal/harness"
	"github.com/parley-chat/parley/test/lab/grep"
)

func TestNoFileHasATextAfterEraseAndCompact(t *testing.T) {
	t.Parallel()
	const text = "text-to-erase"
	c := harness.StartCluster(t, 3, harness.SlowElectionFlags()...)
	n, s := c.Nodes()[1], harness.NewClient(t, c.Servers()...).Session()
	harness.MustDo(t, s, parley.CreateUser{Name: "ann"})
	harness.MustDo(t, s, parley.CreateUser{Name: "carl", Password: harness.Password})
	login := client.Static(parley.Credentials{User: "carl", Password: harness.Password})
	s = harness.NewClientWith(t, client.Config{Servers: c.Servers(), Credentials: login}).Session()
	harness.MustDo(t, s, parley.CreateRoom{By: "carl", Name: "#ops"})
	send := func(to string, attributes map[string]string) parley.MessageID {
		m := parley.Send{From: "carl", To: to, Body: "for @" + text, Attributes: parley.MakeAttributes(attributes)}
		return harness.MustDo(t, s, m).Message
	}
	files := harness.NewFileClient(t, client.Config{}, n, "carl:"+harness.Password)
	for _, to := range []string{"ann", "#ops"} {
		send(to, map[string]string{parley.AttrKind: parley.KindEdit, parley.AttrRe: send(to, nil).String()})
		send(to, map[string]string{parley.AttrUrgent: "true"})
		send(to, map[string]string{parley.AttrFile: files.Upload("", text)})
	}
	unsent := files.Upload("", "waits for its message")
	search := func() (all []string) {
		for _, n := range c.Nodes() {
			paths, err := grep.Files(n.Data, text)
			if err != nil {
				t.Fatal(err)
			}
			all = append(all, paths...)
		}
		return all
	}

	if out := harness.MustAdmin(t, n, "admin", "erase", "carl"); !strings.Contains(out, "run 'parley admin compact'") {
		t.Errorf("erase says %q", out)
	}
	if len(search()) == 0 {
		t.Fatal("the search finds nothing before the compaction")
	}
	status, out, progress := harness.RunAdmin(t, n, "admin", "compact")
	if status != 0 || strings.Count(out, " is compacted: ") != 3 || !strings.Contains(progress, "n3: compacted") {
		t.Fatalf("status %d:\n%s%s", status, progress, out)
	}
	if paths := search(); len(paths) > 0 {
		t.Errorf("the erased text is in %v", paths)
	}
	files.Want(200, "waits for its message", files.Send(200, "", "#ops", unsent), "")

	// Any failure will do. This one needs no waiting.
	previous := filepath.Join(c.Node("n3").Data, "data-previous")
	if err := os.Mkdir(previous, 0o700); err != nil {
		t.Fatal(err)
	}
	status, out, progress = harness.RunAdmin(t, n, "admin", "compact", "--json")
	if status != 1 || !strings.Contains(out, `{"node":"n3","step":"not compacted","error":`) ||
		!strings.Contains(progress, "not compacted: n3; erased texts may still be there") {
		t.Errorf("status %d:\n%s%s", status, progress, out)
	}
}
