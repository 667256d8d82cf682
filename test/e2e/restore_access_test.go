package e2e

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/parley-chat/parley/test/internal/harness"
)

func TestRestoreNamesUsersAndDevices(t *testing.T) {
	t.Parallel()
	c := startSSO(t, 1)
	n := c.cluster.Nodes()[0]
	c.admin("policy", "push-hosts", "127.0.0.1:1")
	token := c.finish(n, c.begin(n, "ann"))
	for _, user := range []string{"bob", "Carl", "dora", "eve"} {
		c.finish(n, c.begin(n, user))
	}
	addDevice := func(login, id string) {
		c.call(n, login, "SetProfile", object{"user": "ann", "key": "device:" + id, "value": `{"endpoint":"http://127.0.0.1:1/topic-` + id + `"}`}, "")
	}
	addDevice(token, "laptop")
	addDevice(passwordOf("ann"), "thief")
	c.admin("disable", "bob")
	backup := c.file(c.admin("backup", "-"))

	c.admin("disable", "carl")
	c.admin("delete", "dora")
	c.admin("delete", "eve")
	c.finish(n, c.begin(n, "eve")) // another user of the same name
	addDevice(passwordOf("ann"), "phone")
	c.call(n, token, "SetProfile", object{"user": "ann", "key": "device:thief", "value": ""}, "")
	n.Kill() // so that these changes are only in the log

	restore := func(dir string, flags ...string) string {
		t.Helper()
		status, _, report := harness.RunParley(t, append([]string{"restore", backup, "--data", dir}, flags...)...)
		if status != 0 || strings.Contains(report, "topic-") {
			t.Fatalf("status %d, or the URL of a device: %s", status, report)
		}
		return report
	}
	c.wantText(restore(n.Data), "enabled again: Carl, dora, eve\n",
		"add them again:\n  ann: phone at 127.0.0.1:1\nThese", "notified again:\n  ann: thief at")

	other := t.TempDir()
	c.wantText(restore(other, "--revoke-tokens"), "the data directory is empty", "enabled: ann, Carl, dora, eve\n", "add them again:\n  ann: laptop at")

	logs, _ := filepath.Glob(filepath.Join(other, "data-*", "raft.db"))
	if err := os.WriteFile(logs[0], []byte("damaged"), 0o600); err != nil {
		t.Fatal(err)
	}
	c.wantText(restore(other), "the data directory cannot be read")
}
