package setup

import (
	"fmt"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/parley-chat/parley/test/internal/harness"
	"github.com/parley-chat/parley/test/lab/netns"
)

// alertmanagerConfig has a receiver for each way to the cluster. Its arguments are the domain and a webhook's path.
const alertmanagerConfig = `
route:
  receiver: domain
  group_by: [alertname]
  group_wait: 0s
  routes:
    - {receiver: http, matchers: [via=http]}
    - {receiver: tcp, matchers: [via=tcp]}
receivers:
  - name: domain
    webhook_configs: [{url: "https://%[1]s%[2]s"}]
  - name: http
    webhook_configs: [{url: "http://127.0.0.1:8080%[2]s"}]
  - name: tcp
    webhook_configs: [{url: "https://127.0.0.1:8443%[2]s", http_config: {tls_config: {server_name: %[1]s}}}]
`

// haproxyConfig balances requests on one port, and connections on another. Both begin with n3. Its argument is the domain.
const haproxyConfig = `
defaults
    timeout connect 1s
    timeout client 1h
    timeout server 1h
listen web
    mode http
    bind :8080
    option forwardfor
    default-server ssl verify required verifyhost %[1]s ca-file /etc/ssl/certs/ca-certificates.crt
    server n3 n3.%[1]s:443
    server n1 n1.%[1]s:443
listen clients
    bind :8443
    server n3 n3.%[1]s:443 send-proxy-v2
    server n1 n1.%[1]s:443
`

// TestAlertsGetPastACutOffNode has the real Alertmanager post to a node that reaches no other one: at
// the cluster's domain, and through HAProxy.
func TestAlertsGetPastACutOffNode(t *testing.T) {
	t.Parallel()
	s := newSite(t, 4, 0)
	nodes, monitor := s.machines[:3], s.machines[3]
	well, sick := nodes[0], nodes[2]
	for _, program := range []string{"prometheus-alertmanager", "haproxy", "curl"} {
		monitor.install(program)
	}
	s.setUp(s.initCommand(), nodes)
	s.awaitCertificate(nil, nodes, allNodes...)

	asRobot := fmt.Sprintf("export PARLEY_PASSWORD=%q PARLEY_SERVERS=n1.%s:443\n", harness.Password, domain)
	issued := well.run(asRobot + `parley admin policy registration open
		parley create robot
		parley room create '#ops' --user robot
		parley token issue --user robot --room '#ops' --scope send-only`)
	hook := regexp.MustCompile(`/hooks/[\w.~-]+`).FindString(issued)
	monitor.writeFile("etc/alertmanager.yml", fmt.Sprintf(alertmanagerConfig, domain, hook))
	monitor.writeFile("etc/haproxy.cfg", fmt.Sprintf(haproxyConfig, domain))
	monitor.run("haproxy -D -f /etc/haproxy.cfg")
	monitor.run("prometheus-alertmanager --config.file /etc/alertmanager.yml --storage.path /var/lib/alerts " +
		"--cluster.listen-address= >/var/lib/journal 2>&1 &")
	deliver := func(alert, via string) {
		t.Helper()
		harness.Eventually(t, func() error { // retry until Alertmanager has started
			const raise = `curl -fsS --json '[{"labels": {"alertname": %q, "via": %q}}]' http://127.0.0.1:9093/api/v2/alerts`
			_, err := monitor.try(fmt.Sprintf(raise, alert, via))
			return err
		})
		began := time.Now()
		harness.Eventually(t, func() error {
			history, err := well.try(asRobot + "parley history '#ops' --user robot --json | grep -c " + alert)
			if err == nil && strings.TrimSpace(history) != "1" {
				t.Fatalf("the alert %s has %s messages", alert, history)
			}
			return err
		})
		t.Logf("the alert %s has arrived after %v", alert, time.Since(began).Round(100*time.Millisecond))
	}

	s.setRecords(domain, sick.addr)
	deliver("BeforeTheCut", "domain")
	s.setFaults(netns.Split([]string{sick.name}, []string{nodes[0].name, nodes[1].name})...)
	deliver("AtTheCut", "domain")
	deliver("AfterTheCut", "domain")

	sick.run(fmt.Sprintf(`echo 'trusted-proxies = [%q]' >>/etc/parley/parley.toml`, monitor.addr))
	sick.powerOff()
	sick.boot()
	s.awaitCertificate(nil, []*machine{sick})
	for _, node := range allNodes { // HAProxy has resolved them, and a redirect must not be needed
		s.setRecords(node + "." + domain)
	}
	well.run(fmt.Sprintf("echo %s n1.%s >>/etc/hosts", well.addr, domain))
	deliver("BalancedRequests", "http")
	deliver("BalancedConnections", "tcp")
}

// install copies a program of this computer to the machine, or skips the test if it is missing.
func (m *machine) install(program string) {
	m.t.Helper()
	path, err := exec.LookPath(program)
	if err != nil {
		m.t.Skipf("%[1]s is not installed: apt-get install %[1]s", program)
	}
	m.writeFile("bin/"+program, readFile(m.t, path))
}
