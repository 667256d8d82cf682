package matrix

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/parley-chat/parley/cmd/parley/local"
	"github.com/parley-chat/parley/internal/wait"
	"github.com/parley-chat/parley/test/internal/harness"
	"github.com/parley-chat/parley/test/lab/overlay"
)

// upgradeScenarios returns the scenarios in which nodes run different binaries.
func upgradeScenarios() []scenario {
	return []scenario{{
		name:  "upgrade",
		fault: "nodes get a newer binary one by one, the old one again, and the newer one for good; then one goes back",
		expect: "the new command is refused until the version is raised, and then works; the old binary then exits, " +
			"and says why",
		needs: []requirement{needGo},
		run:   upgrade,
	}}
}

// buildVersion2 builds a binary that supports a made-up version 2 of the state, by applying
// test/testdata/version2.edits to the source.
var buildVersion2 = sync.OnceValues(func() (string, error) {
	text, err := os.ReadFile("../testdata/version2.edits")
	if err != nil {
		return "", err
	}
	_, edits, err := overlay.Parse(string(text))
	if err != nil {
		return "", err
	}
	root, err := filepath.Abs("../..")
	if err != nil {
		return "", err
	}
	texts, err := overlay.Apply(root, edits)
	if err != nil {
		return "", err
	}
	dir := filepath.Join(filepath.Dir(harness.Binary), "version2")
	if err := os.Mkdir(dir, 0o700); err != nil {
		return "", err
	}
	list, err := overlay.Write(dir, texts)
	if err != nil {
		return "", err
	}
	binary := filepath.Join(dir, "parley")
	if out, err := exec.Command("go", "build", "-overlay", list, "-o", binary, "../../cmd/parley").CombinedOutput(); err != nil {
		return "", fmt.Errorf("go build: %w\n%s", err, out)
	}
	return binary, nil
})

// nodeBinaries maps node names to binaries. Nodes that are not listed run the binary under test.
type nodeBinaries map[string]string

// wrap is a local.Config.Wrap that starts each node with its binary.
func (i nodeBinaries) wrap(node string, argv []string) []string {
	argv[0] = cmp.Or(i[node], argv[0])
	return argv
}

func upgrade(e *env) {
	newer, err := buildVersion2()
	if err != nil {
		e.Fatal(err)
	}
	binaries := nodeBinaries{}
	e.start(setup{configure: func(cfg *local.Config) { cfg.Wrap = binaries.wrap }})
	// each restarts the nodes with a binary, one by one in random order. It calls between before the
	// last one.
	each := func(kind, binary string, between func(last *local.Node)) {
		e.Helper()
		nodes := slices.Clone(e.Nodes())
		e.rng.Shuffle(len(nodes), func(i, j int) { nodes[i], nodes[j] = nodes[j], nodes[i] })
		for i, n := range nodes {
			if i == len(nodes)-1 {
				between(n)
			}
			e.fault(kind, "%s", n.Name)
			if err := n.Stop(e.Context()); err != nil {
				e.Error(err)
			}
			binaries[n.Name] = binary
			e.startNode(n)
			e.awaitReady()
			e.load.AwaitAcks(200)
		}
	}
	each("upgrade", newer, func(last *local.Node) {
		for _, n := range harness.OtherNodes(e.Cluster, last) {
			e.wantPraise(n, last.Name+" runs an older version")
		}
		harness.WantAdminRefused(e.T, e.Nodes()[0], last.Name+" runs an older version", "admin", "upgrade")
	})
	e.wantPraise(e.follower(), "or after 'parley admin upgrade'")
	each("downgrade", harness.Binary, func(*local.Node) {})
	each("upgrade", newer, func(*local.Node) {})

	if out := harness.MustAdmin(e.T, e.follower(), "admin", "upgrade"); out != "version 2\n" {
		e.Errorf("admin upgrade: %q", out)
	}
	e.wantPraise(e.follower(), `{"praises":1}`)
	e.wantPraise(e.leader(), `{"praises":2}`)
	for _, n := range e.Nodes() { // after a restart, the count must come from the checkpoint
		if err := n.Stop(e.Context()); err != nil {
			e.Error(err)
		}
		e.startNode(n)
		e.awaitReady()
	}
	e.wantPraise(e.follower(), `{"praises":3}`)

	old := e.follower()
	e.allowExit(old, true)
	for _, data := range []string{"its data", "no data"} {
		e.fault("old binary", "%s with %s", old.Name, data)
		if err := old.Stop(e.Context()); err != nil {
			e.Error(err)
		}
		if data == "no data" {
			if err := old.Wipe(); err != nil {
				e.Fatal(err)
			}
		}
		binaries[old.Name] = harness.Binary
		e.startNode(old, "--join")
		said := e.awaitExit(old, wait.Timeout)
		for _, want := range []string{"this binary is too old", "the state has version 2", "install the binary that the other nodes run"} {
			if !strings.Contains(said, want) {
				e.Errorf("the old binary with %s said: %s; want %s", data, said, want)
			}
		}
		binaries[old.Name] = newer
		if data == "no data" {
			if err := old.Wipe(); err != nil { // it has an identity, but was never in the cluster
				e.Fatal(err)
			}
		}
		e.startNode(old, "--join")
		e.awaitReady()
	}
	e.wantPraise(old, `{"praises":4}`)
	e.healed()

	// A new cluster starts at the newest version, because it has no older binary to roll back to.
	c, err := local.New(local.Config{Binary: newer, Dir: filepath.Join(e.dir, "new"), Nodes: 1})
	if err != nil {
		e.Fatal(err)
	}
	defer c.Close()
	if err := c.Start(); err != nil {
		e.Fatal(err)
	}
	harness.WaitReady(e.T, c)
	e.wantPraise(c.Nodes()[0], `{"praises":1}`)
}

// wantPraise runs praise, the command that version 2 adds, until its result or refusal contains want.
func (e *env) wantPraise(n *local.Node, want string) {
	e.Helper()
	harness.Eventually(e.T, func() error {
		said := e.praise(n)
		switch {
		case strings.Contains(said, want):
			return nil
		case strings.Contains(said, "praises"): // it succeeded, so a retry would change the count
			e.Fatalf("praise at %s: %s, want %s", n.Name, said, want)
		}
		return fmt.Errorf("praise at %s: %s, want %s", n.Name, said, want)
	})
}

func (e *env) praise(n *local.Node) string {
	e.Helper()
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", harness.AdminSocket(n))
	}
	c := http.Client{Transport: &http.Transport{DisableKeepAlives: true, DialContext: dial}, Timeout: wait.Timeout}
	res, err := c.Post("http://node/v1/praise", "application/json", strings.NewReader("{}"))
	if err != nil {
		e.Fatal(err)
	}
	defer res.Body.Close()
	body, err := io.ReadAll(res.Body)
	if err != nil {
		e.Fatal(err)
	}
	return string(body)
}
