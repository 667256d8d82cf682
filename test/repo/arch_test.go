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

// levels says which package is on which level. A package imports only packages
// on lower levels, and none on its own. What is below node/internal counts as a
// part of node, and so on. docs/architecture.md describes the packages.
func levels() map[string]int {
	return map[string]int{
		"internal/name":        -1, // which names are valid, and which are the same
		"internal/fold":        -1, // which texts are the same for a search
		"internal/codec":       -1, // CBOR for frames and log entries
		"internal/pause":       -1, // context-aware waiting
		"internal/fair":        -1, // quotas, slots and CPU limits
		"internal/disk":        -1, // crash-safe files, for the log and the state
		"cmd/parley/cli/photo": -1, // strips the location from photographs
		"internal/trust":       -1, // the keys of nodes, and join tokens

		"web":               -1, // the web client
		"internal/progress": -1, // timeouts that measure the progress of a transfer

		"api/parley":       0, // the core types
		"cmd/parley/local": 0, // starts and stops node processes

		"wire":                  1, // encoding of the classic and the framed protocol
		"fsm":                   1, // deterministic state
		"internal/markup":       1, // markup in messages
		"internal/certs":        1, // the certificate that clients get
		"transport/auth/openid": 1, // the client of the company's OpenID Connect provider
		"api/helloworld":        1, // the exercise's gRPC service, generated
		"api/parley/v1":         1, // the typed gRPC service, generated

		"internal/transcript": 1, // a conversation as a document

		"cmd/parley/server/acme": 2, // orders the certificate for clients
		"transport/auth":         2, // who may do what
		"node/push":              2, // notifications to the devices of users
		"node/files":             2, // the bytes of files, on all nodes
		"fsm/watch":              2, // delivers new messages to their readers
		"wire/mux":               2, // both ends of a framed connection

		"node":              3, // one node of the cluster
		"client":            3, // the remote Service
		"transport":         3, // what all gateways share
		"transport/peer":    3, // mutual TLS between nodes
		"client/parleytest": 3, // the fake and the conformance suite

		"cmd/parley/cli/backupdir": 3, // a directory of backups

		"cmd/parley/cli/demo": 4, // the incident of 'parley dev --demo'

		"transport/classic": 4, // the gateway for classic clients
		"transport/framed":  4, // the gateway for framed clients
		"transport/rpc":     4, // the gateway for gRPC
		"transport/irc":     4, // the gateway for IRC

		"transport/web": 5, // the gateway for HTTP, with the calls of gRPC

		"cmd/parley/server": 6, // a running node

		"cmd/parley/cli": 7, // flags, output and connections, for all commands

		// Tests with real processes.
		"test":         7, // test/internal: their shared helpers
		"test/repo":    8, // these tests
		"test/e2e":     8, // end to end
		"test/browser": 8, // the web client in Chromium
		"test/matrix":  8, // faults under load
		"test/setup":   8, // the manual, with an ACME authority

		"cmd/parley/cli/chat":     8, // commands for users and bots
		"cmd/parley/cli/admin":    8, // commands for administrators
		"cmd/parley/cli/cluster":  8, // commands that run and inspect nodes
		"cmd/parley/cli/loadtest": 8, // the commands chaos and bench

		"cmd/parley/cli/root": 9,  // the command tree
		"cmd/parley":          10, // the binary

		"examples/go":  5, // how to use the gRPC services
		"examples/bot": 5, // a bot that uses the Go client

		// The test tools.
		"internal/wait":          -1, // how tests wait for events
		"test/lab/overlay":       -1, // builds variants of the binary
		"test/lab/pages":         -1, // bbolt files with wrong page numbers
		"test/lab/grep":          -1, // searches the files of nodes
		"test/lab/iflint":        -1, // a check of make lint
		"test/lab/pushservice":   -1, // checks and decrypts Web Push
		"test/lab/oidcprovider":  -1, // an OpenID Connect provider that can misbehave
		"test/lab/netns":         0,  // networks of namespaces, whose links can be cut or long
		"test/lab/proxy":         0,  // TCP connections with faults
		"test/lab/faultfs":       0,  // disks with faults
		"cmd/parley/chaos/check": 1,  // the checkers
		"test/lab/pebble":        1,  // an ACME certificate authority
		"cmd/parley/bench/load":  1,  // what load generators share
		"test/lab/testtls":       2,  // both ends of a TLS connection
		"cmd/parley/chaos":       2,  // load, failures and verdict
		"cmd/parley/bench":       2,  // the load generator
		"test/lab/sim":           4,  // simulated clusters with faults
		"test/lab/mutants":       5,  // mutation testing
	}
}

// usesLab says which packages may import the test tools: other test tools, the tests, and the binary for
// its commands chaos and bench.
func usesLab(name string) bool {
	return inLab(name) || owner(name) == "test"
}

func inLab(name string) bool { return strings.HasPrefix(name, "test/lab/") }

// gateways lists what each gateway may import: the root package, its own protocol, and
// never what is behind the Service.
func gateways() map[string][]string {
	return map[string][]string{
		"transport/classic": {"api/parley", "transport", "wire", "internal/fair", "internal/pause"},
		"transport/framed":  {"api/parley", "transport", "wire", "wire/mux"},
		"transport/rpc":     {"api/parley", "transport", "api/helloworld", "api/parley/v1", "internal/fair", "internal/pause", "internal/transcript"},
		"transport/irc":     {"api/parley", "internal/name", "transport", "wire", "internal/fair", "internal/markup", "internal/pause"},
		"transport/web":     {"api/parley", "internal/name", "transport", "transport/rpc", "api/parley/v1", "internal/fair", "internal/markup", "internal/progress", "web"},
	}
}

// TestImports checks the levels. Test files are exempt.
func TestImports(t *testing.T) {
	imports := listImports(t)
	if len(imports) < 5 {
		t.Fatalf("only %d packages found", len(imports))
	}
	for name := range imports {
		if _, ok := levels()[owner(name)]; !ok {
			t.Errorf("%s has no level: add it to levels in arch_test.go, and to docs/architecture.md", name)
		}
	}
	for _, complaint := range offences(imports) {
		t.Error(complaint)
	}
}

// TestImportsCanFail checks that forbidden imports are reported.
func TestImportsCanFail(t *testing.T) {
	for _, c := range []struct{ name, imported string }{
		{"api/parley", "example.org/x"},  // the root package imports no other module
		{"api/parley", module + "/wire"}, // upwards
		{"wire", module + "/fsm"},        // sideways
		{"client", module + "/node"},     // sideways
		{"node", module + "/test"},       // upwards
		{"wire/mux", module + "/client"}, // upwards
		{"wire", module + "/unknown"},    // nowhere
		{"wire", module + "/wire/mux"},   // upwards
		{"cmd/parley/server", module + "/test/lab/netns"},
		{"transport/classic", module + "/wire/mux"},
		{"transport/classic", module + "/node"},
		{"transport/rpc", module + "/wire"},
		{"node/internal/store", module + "/node"},
		{"node/internal/store", module + "/client"},
	} {
		if got := offences(map[string][]string{c.name: {c.imported}}); len(got) != 1 {
			t.Errorf("%s imports %s: %q", c.name, c.imported, got)
		}
	}
	fine := map[string][]string{
		"api/parley":              {"context", "log/slog"},
		"node":                    {module, module + "/fsm", module + "/node/internal/store", "github.com/hashicorp/raft"},
		"node/internal/store":     {module + "/fsm"},
		"node/internal/link":      {module + "/node/internal/store"},
		"transport/framed":        {module, module + "/wire/mux"},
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
			return "the root package uses the standard library only"
		}
		return ""
	}
	if imported != owner(imported) && owner(imported) == owner(name) {
		return "" // a private part of the same package
	}
	level, importedLevel := levels()[owner(name)], levels()[owner(imported)]
	if _, ok := levels()[owner(imported)]; !ok {
		return "that package is on no level"
	}
	if importedLevel >= level {
		return fmt.Sprintf("level %d must import lower levels only, that is level %d", level, importedLevel)
	}
	if inLab(imported) && !usesLab(name) {
		return "only tests and the commands chaos and bench use the test tools"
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

// inModule returns the import path without the module's path, "api/parley" for the root.
func inModule(path string) (name string, ours bool) {
	if path == module {
		return "api/parley", true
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
		"fsm/query_pattern.go":                  "patterns",
		"fsm/log_describe.go":                   "names of fields",
		"transport/irc/files.go":                "domain names",
		"transport/irc/history.go":              "commands",
		"transport/irc/login.go":                "SASL mechanisms",
		"transport/rpc/login.go":                "HTTP schemes",
		"transport/web/internal/post/fields.go": "names of JSON fields",
		"transport/web/internal/post/paging.go": "priorities and severities",
		"transport/web/guard.go":                "domain names",
		"cmd/parley/server/admincompany.go":     "domain names",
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
		if strings.HasSuffix(file, "_test.go") || strings.HasPrefix(file, "internal/name/") || inLab(file) || strings.HasPrefix(file, "cmd/parley/chaos/") || foldsText()[file] != "" {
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
