package parley_test

import (
	"errors"
	"flag"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/parley-chat/parley/api/parley"
)

func TestReasonOfFallsBackToCode(t *testing.T) {
	full := parley.Errorf(parley.CodeMailboxFull, "no space")
	for _, c := range []struct {
		err  error
		want parley.Reason
	}{
		{nil, ""},
		{full.WithReason(parley.ReasonDiskFull), "DISK_FULL"},
		{fmt.Errorf("send: %w", full.WithReason(parley.ReasonTooManyEdits)), "TOO_MANY_EDITS"},
		{full, "MAILBOX_FULL"}, // WithReason has not changed it
		{parley.Refusal(parley.NeedsAdmin.Err()).Err(), "ADMIN_REQUIRED"},
		{errors.New("connection reset"), "INTERRUPTED"},
	} {
		if got := parley.ReasonOf(c.err); got != c.want {
			t.Errorf("%v: reason %q, want %q", c.err, got, c.want)
		}
	}
}

var update = flag.Bool("update", false, "rewrite the table in docs/reasons.md")

func TestReasonsPageIsCurrent(t *testing.T) {
	const path = "../../docs/reasons.md"
	const marker = "<!-- The rest is generated from api/parley/reason.go by: go generate ./api/parley -->\n\n"
	page, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	introduction, _, _ := strings.Cut(string(page), marker)
	want := introduction + marker + formatReasons(t)
	if *update {
		if err := os.WriteFile(path, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	} else if string(page) != want {
		t.Error("docs/reasons.md differs from reason.go: run 'go generate ./api/parley'")
	}
}

// formatReasons returns the constants of reason.go as a Markdown table. The class of a reason is the first
// code in the comment of its group.
func formatReasons(t *testing.T) string {
	codes := map[string]parley.Code{}
	for _, c := range parseConstants(t, "code.go") {
		if number, err := strconv.Atoi(c.value); err == nil {
			codes[c.name] = parley.Code(number)
		}
	}
	codeName := regexp.MustCompile(`Code[A-Z]\w+`)
	toMarkdown := strings.NewReplacer(`"`, "`", "*", "`*`", "\n", " ")
	var table strings.Builder
	table.WriteString("| class | reason | cause |\n|---|---|---|\n")
	for _, c := range parseConstants(t, "reason.go") {
		code, ok := codes[codeName.FindString(c.groupComment)]
		if !ok || c.comment == "" {
			t.Fatalf("%s needs a comment, and a group whose comment names its code", c.name)
		}
		if strings.ToUpper(c.name) != "REASON"+strings.ReplaceAll(c.value, "_", "") {
			t.Fatalf("%s does not spell its value %q", c.name, c.value)
		}
		fmt.Fprintf(&table, "| `%s` | `%s` | %s |\n", code.Reason(), c.value, toMarkdown.Replace(c.comment))
	}
	return table.String()
}

type constant struct{ name, value, comment, groupComment string }

// parseConstants returns the constants of a Go file. The value is empty unless it is a literal.
func parseConstants(t *testing.T, path string) []constant {
	file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.ParseComments)
	if err != nil {
		t.Fatal(err)
	}
	var constants []constant
	for _, decl := range file.Decls {
		group, ok := decl.(*ast.GenDecl)
		if !ok || group.Tok != token.CONST {
			continue
		}
		for _, spec := range group.Specs {
			spec := spec.(*ast.ValueSpec)
			c := constant{name: spec.Names[0].Name, comment: strings.TrimSpace(spec.Doc.Text()), groupComment: group.Doc.Text()}
			for _, value := range spec.Values {
				if literal, ok := value.(*ast.BasicLit); ok {
					c.value = strings.Trim(literal.Value, `"`)
				}
			}
			constants = append(constants, c)
		}
	}
	return constants
}
