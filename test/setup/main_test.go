// Package setup follows docs/operations.md as an operator would: with 'parley init' and 'parley join' on
// machines in network namespaces, an ACME authority, a DNS server and Chromium. 'make setup-test' runs the
// tests, as root on Linux.
package setup

import (
	"testing"

	"github.com/parley-chat/parley/test/internal/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }
