package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/parley-chat/parley/test/lab/overlay"
)

// The edits of every mutant must still match the source, and so must those that build the second
// binary of the scenario "upgrade". Checking that the mutants are caught takes longer: make mutants.
func TestMutantsApply(t *testing.T) {
	all, err := mutants()
	if err != nil {
		t.Fatal(err)
	}
	if len(all) < 20 {
		t.Errorf("only %d mutants", len(all))
	}
	root, err := moduleRoot()
	if err != nil {
		t.Fatal(err)
	}
	b, err := os.ReadFile(filepath.Join(root, "test/testdata/version2.edits"))
	if err != nil {
		t.Fatal(err)
	}
	_, edits, err := overlay.Parse(string(b))
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range append(all, mutant{name: "version2", edits: edits}) {
		if _, err := overlay.Apply(root, m.edits); err != nil {
			t.Errorf("%s: %v", m.name, err)
		}
	}
}

func TestParse(t *testing.T) {
	m, err := parse("x", "what: wrong\ntest: ./a -run X\nfile: f.go\n<<<\n\ta\n===\n\tb\n>>>\n")
	if err != nil || m.what != "wrong" || len(m.test) != 3 || m.edits[0] != (overlay.Edit{File: "f.go", From: "\ta\n", To: "\tb\n"}) {
		t.Errorf("%+v %v", m, err)
	}
	for _, bad := range []string{"", "what: x\n", "what: x\ntest: y\nfile: f\n<<<\na\n", "nonsense\n", "<<<\na\n===\nb\n>>>\n"} {
		if _, err := parse("x", bad); err == nil {
			t.Errorf("%q was taken", bad)
		}
	}
	if _, err := overlay.Apply(".", []overlay.Edit{{File: "main_test.go", From: "no such line\x00"}}); err == nil || !strings.Contains(err.Error(), "adapt") {
		t.Errorf("a mutant that does not fit: %v", err)
	}
}
