// Package e2e has the end-to-end tests: they run the parley binary as real processes, and use it
// through its command line, its protocols and third-party clients.
package e2e

import (
	"testing"

	"github.com/parley-chat/parley/test/internal/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }
