// Package matrix injects faults into clusters of real processes under load, and checks that they
// keep their guarantees. Each kind of fault is a scenario. make matrix runs all scenarios; go test
// runs a quick sample.
package matrix

import (
	"os"
	"testing"

	"github.com/parley-chat/parley/test/internal/harness"
)

func TestMain(m *testing.M) {
	if spec := os.Getenv(attackEnv); spec != "" {
		os.Exit(runAttack(spec))
	}
	harness.Main(m)
}
