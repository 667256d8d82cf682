package e2e

import (
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/parley-chat/parley/cmd/parley/local"
	"github.com/parley-chat/parley/test/internal/harness"
)

// TestAlertmanager has the real Alertmanager post alerts into a room through its Slack receiver. No
// alert may be lost when the leader dies, or the node in the webhook's URL.
func TestAlertmanager(t *testing.T) {
	binary := findAlertmanager(t)
	c := harness.StartCluster(t, 3)
	first := harness.Leader(t, c)
	receiver := harness.OtherNodes(c, first)[0]
	t.Setenv("PARLEY_PASSWORD", "correct horse")
	parley := func(args ...string) string {
		status, out, errs := harness.RunParley(t, append(args, "--servers", strings.Join(c.Servers(), ","))...)
		if status != 0 {
			t.Fatalf("parley %v: %s%s", args, out, errs)
		}
		return out
	}
	parley("create", "robot")
	parley("room", "create", "#ops", "--user", "robot")
	token, _, _ := strings.Cut(parley("token", "issue", "--user", "robot", "--room", "#ops", "--scope", "send-only"), "\n")

	config := fmt.Sprintf(`
route: {receiver: parley, group_by: [alertname], group_wait: 0s, group_interval: 1s}
receivers:
  - name: parley
    slack_configs:
      - api_url: http://%s/hooks/%s
        channel: any
`, receiver.Client, token)
	raise := startAlertmanager(t, binary, config)
	arrives := func(alert string) {
		t.Helper()
		harness.Eventually(t, func() error {
			if out := parley("history", "#ops", "--user", "robot"); !strings.Contains(out, alert) {
				return fmt.Errorf("alert %s is not there: %s", alert, out)
			}
			return nil
		})
	}
	raise("DiskFull")
	arrives("DiskFull")
	first.Kill()
	raise("LeaderDied")
	arrives("LeaderDied")
	if err := first.Start(); err != nil {
		t.Fatal(err)
	}
	harness.WaitReady(t, c)
	receiver.Kill()
	raise("ReceiverDied")
	if err := receiver.Start(); err != nil {
		t.Fatal(err)
	}
	arrives("ReceiverDied")
}

// TestDebiansAlertmanagerAcceptsTheDocumentedSettings covers what make senders cannot, which builds the newest
// version: an older one refuses to start if it does not know a setting.
func TestDebiansAlertmanagerAcceptsTheDocumentedSettings(t *testing.T) {
	t.Parallel()
	binary := findAlertmanager(t)
	page, err := os.ReadFile("../../docs/integrations.md")
	if err != nil {
		t.Fatal(err)
	}
	_, config, _ := strings.Cut(string(page), "# alertmanager.yml\n")
	config, _, _ = strings.Cut(config, "```")
	raise := startAlertmanager(t, binary, strings.ReplaceAll(config, "//parley:3000/", "//127.0.0.1:1/"))
	raise("DiskFull")
}

// findAlertmanager returns the path of Debian's Alertmanager, or skips the test.
func findAlertmanager(t *testing.T) string {
	binary, err := exec.LookPath("prometheus-alertmanager")
	if err != nil {
		t.Skip("Alertmanager is not installed: apt-get install prometheus-alertmanager")
	}
	return binary
}

// startAlertmanager runs Alertmanager until the test ends. It returns a function that raises an alert there.
func startAlertmanager(t *testing.T, binary, config string) (raise func(alert string)) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "config.yml"), []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}
	port, err := local.FreePort("127.0.0.1", nil)
	if err != nil {
		t.Fatal(err)
	}
	address := fmt.Sprint("127.0.0.1:", port)
	log := &strings.Builder{}
	cmd := exec.Command(binary, "--config.file", "config.yml", "--storage.path", "data",
		"--web.listen-address", address, "--cluster.listen-address=")
	cmd.Dir, cmd.Stdout, cmd.Stderr = dir, log, log
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		cmd.Process.Kill()
		cmd.Wait()
		if t.Failed() {
			t.Log(log)
		}
	})
	return func(alert string) {
		t.Helper()
		harness.Eventually(t, func() error { // retry until Alertmanager has started
			body := `[{"labels":{"alertname":"` + alert + `"}}]`
			r, err := http.Post("http://"+address+"/api/v2/alerts", "application/json", strings.NewReader(body))
			if err == nil {
				r.Body.Close()
				if r.StatusCode != http.StatusOK {
					err = fmt.Errorf("alert %s: %s", alert, r.Status)
				}
			}
			return err
		})
	}
}
