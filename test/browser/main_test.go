// Package browser tests the web client in Chromium, against clusters of real processes. The tests
// are skipped if Chromium is not installed.
package browser

import (
	"testing"

	"github.com/parley-chat/parley/test/internal/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }
