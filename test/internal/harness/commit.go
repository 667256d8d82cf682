package harness

import (
	"fmt"
	"os/exec"
	"path/filepath"
)

// BuildCommit builds the parley binary of a commit in this repository's history, and returns its path,
// which is in the temporary directory of [Binary]. Call it only once for each commit.
func BuildCommit(commit string) (string, error) {
	dir := filepath.Join(filepath.Dir(Binary), commit)
	build := exec.Command("sh", "-ec", `
		git clone --quiet --shared --no-checkout ../.. "$1"
		cd "$1"
		git checkout --quiet --detach "$2"
		go build -o parley ./cmd/parley`, "sh", dir, commit)
	if out, err := build.CombinedOutput(); err != nil {
		return "", fmt.Errorf("build commit %s: %w\n%s", commit, err, out)
	}
	return filepath.Join(dir, "parley"), nil
}
