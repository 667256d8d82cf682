package harness

import (
	"context"
	"errors"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/parley-chat/parley/cmd/parley/local"
	"github.com/parley-chat/parley/internal/wait"
)

// RunParley runs the parley binary until it exits, and returns its exit status and output.
func RunParley(t *testing.T, args ...string) (status int, stdout, stderr string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*wait.Timeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, Binary, args...)
	var out, errs strings.Builder
	cmd.Stdout, cmd.Stderr = &out, &errs
	err := cmd.Run()
	var exit *exec.ExitError
	switch {
	case err == nil:
	case errors.As(err, &exit):
		status = exit.ExitCode()
	default:
		t.Fatalf("parley %v: %v", args, err)
	}
	return status, out.String(), errs.String()
}

// AdminSocket returns the path of a node's admin socket.
func AdminSocket(n *local.Node) string { return filepath.Join(n.Data, "admin.sock") }

// RunAdmin runs an administrative command against a node's socket.
func RunAdmin(t *testing.T, n *local.Node, args ...string) (status int, stdout, stderr string) {
	t.Helper()
	return RunParley(t, append(args, "--admin-socket", AdminSocket(n))...)
}

// MustAdmin is like RunAdmin, but fails the test unless the exit status is 0. It returns stdout.
func MustAdmin(t *testing.T, n *local.Node, args ...string) string {
	t.Helper()
	status, out, errs := RunAdmin(t, n, args...)
	if status != 0 {
		t.Fatalf("parley %v: status %d: %s%s", args, status, out, errs)
	}
	return out
}

// WantAdminRefused runs an administrative command, and expects exit status 1 and the text why on
// stderr.
func WantAdminRefused(t *testing.T, n *local.Node, why string, args ...string) {
	t.Helper()
	status, out, errs := RunAdmin(t, n, args...)
	if status != 1 || !strings.Contains(errs, why) {
		t.Errorf("parley %v: status %d, want 1 and %q: %s%s", args, status, why, out, errs)
	}
}
