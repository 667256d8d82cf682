// Package repo tests the repository itself: the order of its imports, the links in its documents, and
// that each threat in SECURITY.md has a test.
package repo

import (
	"log"
	"os"
	"testing"
)

// TestMain runs the tests in the root of the repository, to which all their paths are relative.
func TestMain(m *testing.M) {
	if err := os.Chdir("../.."); err != nil {
		log.Fatal(err)
	}
	m.Run()
}
