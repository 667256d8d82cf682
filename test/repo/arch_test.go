package repo

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const module = "github.com/parley-chat/parley"

// layers has the top-level folders in the order of their imports. A package may import from its own folder
// and from lower layers, but not from another folder in its layer. docs/architecture.md has the picture.
var layers = [][]string{
	{"test", "examples"},
	{"cmd"},
	{"node", "transport", "client"},
	{"fsm", "wire"},
	{"internal"},
	{"api", "web"},
}

// folderOf returns the top-level folder of a package or file.
func folderOf(name string) string {
	folder, _, _ := strings.Cut(name, "/")
	return folder
}

// depthOf returns the index in layers of a package's folder, or -1 if it is not there.
func depthOf(name string) int {
	return slices.IndexFunc(layers, func(layer []string) bool { return slices.Contains(layer, folderOf(name)) })
}

// gateways lists what each gateway may import: the core types, its own protocol, and
// never what is behind the Service.
func gateways() map[string][]string {
	return map[string][]string{
		"transport/classic": {"api/parley", "transport", "wire", "internal/evict", "internal/fair", "internal/pause"},
		"transport/framed":  {"api/parley", "transport", "wire", "wire/mux"},
		"transport/rpc":     {"api/parley", "transport", "api/helloworld", "api/parley/v1", "internal/evict", "internal/fair", "internal/pause", "internal/strutil", "internal/transcript"},
		"transport/irc":     {"api/parley", "internal/name", "transport", "wire", "internal/alarm", "internal/fair", "internal/markup", "internal/pause", "internal/strutil"},
		"transport/web":     {"api/parley", "internal/name", "transport", "transport/rpc", "api/parley/v1", "internal/fair", "internal/markup", "internal/post", "internal/progress", "internal/strutil", "web"},
	}
}

// TestImports checks the order of the folders, and that the root has no package. Test files are exempt.
func TestImports(t *testing.T) {
	imports := listImports(t)
	if len(imports) < 5 {
		t.Fatalf("only %d packages found", len(imports))
	}
	for name := range imports {
		if depthOf(name) < 0 {
			t.Errorf("package %q is in no layer: move it into one of the folders %v", name, layers)
		}
	}
	for _, complaint := range offences(imports) {
		t.Error(complaint)
	}
}

// TestImportsCanFail checks that forbidden imports are reported.
func TestImportsCanFail(t *testing.T) {
	for _, c := range []struct{ name, imported string }{
		{"api/parley", "example.org/x"},
		{"api/parley", module + "/internal/pause"},         // upwards
		{"internal/fair", module + "/fsm"},                 // upwards
		{"wire/mux", module + "/client"},                   // upwards
		{"node", module + "/cmd/parley/server"},            // upwards
		{"cmd/parley/server", module + "/test/lab/netns"},  // upwards
		{"wire", module + "/fsm"},                          // sideways
		{"client", module + "/node"},                       // sideways
		{"node/internal/push", module + "/transport/auth"}, // sideways
		{"wire", module + "/unknown"},                      // nowhere
		{"transport/classic", module + "/wire/mux"},
		{"transport/classic", module + "/node"},
		{"transport/rpc", module + "/wire"},
		{"node/internal/store", module + "/client"},
	} {
		if got := offences(map[string][]string{c.name: {c.imported}}); len(got) != 1 {
			t.Errorf("%s imports %s: %q", c.name, c.imported, got)
		}
	}
	fine := map[string][]string{
		"api/parley":              {"context", "log/slog"},
		"node":                    {module + "/api/parley", module + "/fsm", module + "/node/internal/store", "github.com/hashicorp/raft"},
		"node/internal/store":     {module + "/fsm"},
		"node/internal/link":      {module + "/node/internal/store"},
		"transport/framed":        {module + "/api/parley", module + "/wire/mux"},
		"cmd/parley/cli/loadtest": {module + "/cmd/parley/server", module + "/cmd/parley/chaos"},
	}
	if got := offences(fine); len(got) != 0 {
		t.Errorf("complaints about what is allowed: %q", got)
	}
}

// offences returns one complaint for each import that is not allowed. The keys
// are packages of this module without the module's path, the values import paths.
func offences(imports map[string][]string) []string {
	var complaints []string
	for name, paths := range imports {
		for _, path := range paths {
			if why := offence(name, path); why != "" {
				complaints = append(complaints, fmt.Sprintf("%s imports %s: %s", name, path, why))
			}
		}
	}
	slices.Sort(complaints)
	return complaints
}

func offence(name, path string) string {
	imported, ours := inModule(path)
	if !ours {
		if name == "api/parley" && strings.Contains(strings.Split(path, "/")[0], ".") {
			return "the core types use the standard library only"
		}
		return ""
	}
	if imported != owner(imported) && owner(imported) == owner(name) {
		return "" // a private part of the same package
	}
	if folderOf(imported) != folderOf(name) && depthOf(imported) <= depthOf(name) {
		return fmt.Sprintf("the folder %s is not below %s", folderOf(imported), folderOf(name))
	}
	if allowed, ok := gateways()[owner(name)]; ok && !slices.Contains(allowed, imported) {
		return "a gateway sees only " + strings.Join(allowed, ", ")
	}
	return ""
}

// owner is the package of which name is a private part, or name itself:
// node for node/internal/store.
func owner(name string) string {
	before, _, _ := strings.Cut(name, "/internal/")
	return before
}

// inModule returns the import path without the module's path, "." for the root.
func inModule(path string) (name string, ours bool) {
	if path == module {
		return ".", true
	}
	return strings.CutPrefix(path, module+"/")
}

// listImports asks the go command for all packages of the module.
func listImports(t *testing.T) map[string][]string {
	t.Helper()
	cmd := exec.Command("go", "list", "-e", "-json=ImportPath,Imports", "./...")
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	imports := make(map[string][]string)
	for dec := json.NewDecoder(out); ; {
		var p struct {
			ImportPath string
			Imports    []string
		}
		if err := dec.Decode(&p); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			t.Fatal(err)
		}
		name, _ := inModule(p.ImportPath)
		imports[name] = p.Imports
	}
	if err := cmd.Wait(); err != nil {
		t.Fatalf("go list: %v", err)
	}
	return imports
}

// foldsText lists the files that may case-fold strings, each with what it folds. User and room
// names are folded only by package name.
func foldsText() map[string]string {
	return map[string]string{
		"api/parley/attributes.go":              "truth values",
		"transport/irc/urgent.go":               "the word that confirms",
		"cmd/parley/server/acme/plan.go":        "domain names",
		"cmd/parley/cli/cluster/init.go":        "domain names",
		"cmd/parley/cli/cluster/machine_dns.go": "domain names",
		"cmd/parley/cli/terminal.go":            "yes and no",
		"cmd/parley/cli/chat/chatline.go":       "commands",
		"internal/fold/fold.go":                 "words to search for",
		"internal/transcript/search.go":         "filters",
		"fsm/internal/match/pattern.go":         "patterns",
		"fsm/log_describe.go":                   "names of fields",
		"transport/irc/files.go":                "domain names",
		"transport/irc/history.go":              "commands",
		"transport/irc/login.go":                "SASL mechanisms",
		"transport/rpc/login.go":                "HTTP schemes",
		"internal/post/fields.go":               "names of JSON fields",
		"internal/post/paging.go":               "priorities and severities",
		"transport/web/guard.go":                "domain names",
		"fsm/account_administrator.go":          "domain names",
		"cmd/parley/server/admin_sso.go":        "domain names",
		"transport/auth/password.go":            "passwords",
		"examples/bot/main.go":                  "its own name, because a copy of it cannot import package name",

		"internal/transcript/time.go": "weekdays",
	}
}

var folding = regexp.MustCompile(`strings\.(ToLower|EqualFold)\(|text/secure/precis|text/cases|SimpleFold`)

// TestOnlyPackageNameComparesNames: six places once decided which names are the same, and disagreed.
func TestOnlyPackageNameComparesNames(t *testing.T) {
	files, err := exec.Command("git", "ls-files", "*.go").Output()
	if err != nil {
		t.Skip("not a git checkout: ", err)
	}
	for file := range strings.Lines(string(files)) {
		file = strings.TrimSpace(file)
		if strings.HasSuffix(file, "_test.go") || strings.HasPrefix(file, "internal/name/") || folderOf(file) == "test" || foldsText()[file] != "" {
			continue
		}
		text, err := os.ReadFile(file)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if line := folding.Find(text); err != nil || line != nil {
			t.Errorf("%s uses %s: compare names with name.Same, or add the file to foldsText: %v", file, line, err)
		}
	}
}

// TestVerifyLeaderIsNeverUsed forbids Raft's own check of leadership. It counts answers to heartbeats,
// which can be old (ADR 10), or made up by package link (ADR 111).
func TestVerifyLeaderIsNeverUsed(t *testing.T) {
	err := fs.WalkDir(os.DirFS("."), "node", func(file string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(file, ".go") {
			return err
		}
		text, err := os.ReadFile(file)
		if strings.Contains(string(text), ".VerifyLeader") {
			t.Errorf("%s uses VerifyLeader, which does not prove leadership: use the check in node/leadercheck.go", file)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}
