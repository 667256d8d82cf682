package root

import (
	"errors"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
)

// TestDefaultConfig runs commands in a mount namespace, whose /etc has only the config file.
func TestDefaultConfig(t *testing.T) {
	t.Parallel()
	const write = "mount -t tmpfs etc /etc; mkdir /etc/parley; echo 'admin-socket = \"/of/the/file\"' > /etc/parley/parley.toml\n"
	for _, c := range []struct{ script, want string }{
		{"parley admin status", "no node answers at /of/the/file"},
		{"parley status", "no node answers at /of/the/file"},
		{"parley status --servers a:b:c", "is not host:port"}, // so it would not have used the socket
		{"parley admin status --config /dev/null", "no node answers at parley-data"},
		{"rm /etc/parley/parley.toml; parley admin status", "no node answers at parley-data"},
		{"echo = >> /etc/parley/parley.toml; parley status", "parley: /etc/parley/parley.toml: toml: line 2"},
		{"echo = >> /etc/parley/parley.toml; parley dev --nodes -1", "--nodes"},
		{"echo = >> /etc/parley/parley.toml; parley chaos --nodes -1", "--nodes"},
		{"chmod 0 /etc/parley/parley.toml; setpriv --bounding-set -all parley status",
			"/etc/parley/parley.toml: permission denied: run the command with sudo"},
	} {
		cmd := exec.Command("sh", "-ec", write+c.script)
		cmd.Dir, cmd.Env, cmd.SysProcAttr = t.TempDir(), []string{"PATH=" + os.Getenv("PATH")}, onlyLoopback()
		cmd.SysProcAttr.Unshareflags = syscall.CLONE_NEWNS // Go also makes the mounts private
		out, err := cmd.CombinedOutput()
		if errors.Is(err, syscall.EPERM) || strings.HasPrefix(string(out), "mount:") {
			t.Skip("this machine cannot make mount namespaces")
		}
		if !strings.Contains(string(out), c.want) {
			t.Errorf("%s: got %q, want %q", c.script, out, c.want)
		}
	}
}
