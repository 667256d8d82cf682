package e2e

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/parley-chat/parley/test/internal/harness"
)

// TestPrometheusAlerts checks that a running cluster exports each metric that the alert rules, the
// dashboard and the docs name, and that each alert links to an existing heading. With promtool
// (Debian: prometheus), it also runs the rules' unit tests and parses the dashboard's queries.
func TestPrometheusAlerts(t *testing.T) {
	t.Parallel()
	const dir = "../../deploy/prometheus"
	alerts, err := os.ReadFile(dir + "/alerts.yml")
	if err != nil {
		t.Fatal(err)
	}
	docs, err := os.ReadFile("../../docs/operations.md") // no other page names metrics
	if err != nil {
		t.Fatal(err)
	}
	dashboard, err := os.ReadFile(dir + "/dashboard.json")
	if err != nil {
		t.Fatal(err)
	}
	c := harness.StartCluster(t, 3, "--irc-tls-listen", "127.0.0.1:0") // without TLS there is no certificate
	harness.MustAdmin(t, c.Nodes()[0], "admin", "backup", t.TempDir()+"/backup")
	named := regexp.MustCompile(`parley_[a-z_]+[a-z]`).FindAllString(string(alerts)+string(dashboard)+string(docs), -1)
	if len(named) < 10 {
		t.Errorf("only %d metrics are named", len(named))
	}
	harness.Eventually(t, func() error { // some metrics appear only after a second
		metrics := ""
		for _, n := range c.Nodes() {
			res, err := http.Get("http://" + n.Ops + "/metrics")
			if err != nil {
				return err
			}
			defer res.Body.Close()
			b, err := io.ReadAll(res.Body)
			if err != nil {
				return err
			}
			metrics += string(b)
		}
		for _, name := range named {
			if !strings.Contains(metrics, "\n"+name+"{") && !strings.Contains(metrics, "\n"+name+" ") {
				return fmt.Errorf("there is no metric %s", name)
			}
		}
		return nil
	})
	links := regexp.MustCompile(`operations\.md#([a-z-]+)`).FindAllStringSubmatch(string(alerts), -1)
	for _, link := range links {
		heading := "(?im)^##+ " + strings.ReplaceAll(link[1], "-", " ") + "$"
		if !regexp.MustCompile(heading).Match(docs) {
			t.Errorf("no heading for #%s", link[1])
		}
	}
	if n := strings.Count(string(alerts), "- alert:"); n != len(links) || n > 12 {
		t.Errorf("%d alerts with %d links; there should be at most 12", n, len(links))
	}
	promtool, err := exec.LookPath("promtool")
	if err != nil {
		t.Skip("promtool is not installed: apt-get install prometheus")
	}
	cmd := exec.Command(promtool, "test", "rules", "alerts_test.yml", "alerts_days_test.yml")
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
	cmd = exec.Command(promtool, "check", "rules", dashboardRules(t, dashboard))
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("dashboard: %v\n%s", err, out)
	}
}

// dashboardRules writes the expressions of a dashboard into a file of rules, which promtool can check.
func dashboardRules(t *testing.T, dashboard []byte) string {
	var d struct {
		Panels []struct{ Targets []struct{ Expr string } }
	}
	if err := json.Unmarshal(dashboard, &d); err != nil {
		t.Fatal(err)
	}
	rules := "groups:\n- name: dashboard\n  rules:\n"
	for i, p := range d.Panels {
		if len(p.Targets) == 0 {
			t.Errorf("panel %d shows nothing", i+1)
		}
		for _, target := range p.Targets {
			expr := strings.ReplaceAll(target.Expr, "$__rate_interval", "1m") // Grafana does this
			rules += fmt.Sprintf("  - {record: panel_%d, expr: %q}\n", i+1, expr)
		}
	}
	file := filepath.Join(t.TempDir(), "rules.yml")
	if err := os.WriteFile(file, []byte(rules), 0o600); err != nil {
		t.Fatal(err)
	}
	return file
}
