package root

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

var (
	// typedLine matches a line of a transcript that has the prompt of 'parley chat', and what the user types there.
	typedLine = regexp.MustCompile(`^((?:\w+@)?n\d> )(.*)`)
	// varying matches what differs from run to run in a transcript: nodes, addresses, times and durations.
	varying = regexp.MustCompile(`\bn\d\b|\d+[.:][\d.:]+|\d+ ms`)
)

// TestReadmeSession replays the README's transcripts of 'parley chat' on terminals, and expects the output that they
// show. Where a transcript reports a node as down, the test kills the leader. It runs processes instead of
// containers; deploy/chaos-compose.sh runs the README's Compose commands.
func TestReadmeSession(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("starts a cluster")
	}
	d := startDev(t, t.TempDir(), "--restart-after", "0")
	terminals, kills := 0, 0
	for _, block := range docBlocks(t, "../../../../README.md") {
		command, transcript, _ := strings.Cut(strings.TrimSpace(block.text), "\n")
		if !strings.HasPrefix(command, "$ ./parley chat --servers ") {
			continue
		}
		terminals++
		p := onTerminal(t, "parley", "chat", "--servers", d.servers())
		for line := range strings.SplitSeq(transcript, "\n") {
			line, _, _ = strings.Cut(line, "  #") // a comment for the reader
			line = strings.TrimSpace(line)
			typed := typedLine.FindStringSubmatch(line)
			switch {
			case typed != nil:
				p.expect(transcriptPattern(typed[1]))
				p.send(typed[2] + "\r")
			case strings.Contains(line, " is down"):
				leader := p.expect(`@(n\d)> `)
				if err := exec.Command("kill", "-9", d.pids[leader[1]-'1']).Run(); err != nil {
					t.Fatal(err)
				}
				kills++
				p.expect(transcriptPattern(line) + "|" + afterSlowElection)
			default:
				p.expect(transcriptPattern(line))
			}
		}
	}
	if terminals != 2 || kills != 1 {
		t.Errorf("the README shows %d terminals and %d kills, want 2 and 1", terminals, kills)
	}
}

// transcriptPattern returns a regular expression for a line of a transcript, with wildcards for what varies.
func transcriptPattern(line string) string {
	parts := varying.Split(line, -1)
	for i, part := range parts {
		parts[i] = regexp.QuoteMeta(part)
	}
	return strings.Join(parts, `n?[\d.:]+(?: m?s)?`)
}

// TestReadyLineWorksAsPrinted runs the command that 'parley dev' suggests, in a shell without parley in its PATH.
func TestReadyLineWorksAsPrinted(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("starts a cluster")
	}
	program, err := exec.LookPath("parley")
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct{ path, want string }{
		{"./parley", "./parley chat "},
		{"./ann's tools/parley", `'./ann'\''s tools/parley' chat `},
		{"./go-build123/exe/parley", "go run ./cmd/parley chat "},
	} {
		dir := t.TempDir()
		for _, sub := range []string{"cmd/parley", filepath.Dir(c.path)} {
			if err := os.MkdirAll(filepath.Join(dir, sub), 0o700); err != nil {
				t.Fatal(err)
			}
		}
		if err := os.Symlink(program, filepath.Join(dir, c.path)); err != nil {
			t.Fatal(err)
		}
		const startDev = `cd "$1" && exec "$2" dev --nodes 1 --client-port 0 --peer-port 0 --ops-port 0 --irc-port 0`
		dev := onTerminal(t, "sh", "-c", startDev, "sh", dir, c.path)
		suggestion := dev.expect(`or try: (.*)\r\n`)
		if !strings.HasPrefix(suggestion, c.want) {
			t.Fatalf("%s suggests %q, want %q", c.path, suggestion, c.want)
		}
		const fakeGo = `go() { shift 2; "$program" "$@"; }` // there is no source in dir
		chat := onTerminal(t, "sh", "-c", `cd "$1"; program=$2; PATH=/none; `+fakeGo+"; "+suggestion, "sh", dir, program)
		chat.expect(`n1> `)
		chat.send("quit\r")
		dev.send("\x03") // Ctrl-C
		if err := dev.cmd.Wait(); err != nil {
			t.Errorf("parley dev ended with %v", err)
		}
	}
}
