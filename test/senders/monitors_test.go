package senders

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/wait"
)

// followOutages checks that each of two outages pages once with this title, and ends with its recovery.
// report makes a monitor announce the start or the end of an outage. Each time, the leader is killed after
// it has stored the post, and the answer is lost, so that a monitor that retries posts twice.
func (r *room) followOutages(title string, report func(outage int, down bool)) {
	phone := r.addPhone()
	for outage := 1; outage <= 2; outage++ {
		for _, want := range []parley.AlertStatus{parley.AlertStatusPaging, parley.AlertStatusResolved} {
			before := len(phone)
			leader := r.leader()
			r.victim.Store(leader)
			report(outage, want == parley.AlertStatusPaging)
			wait.Until(r.t, "the monitor posts", func() bool { return r.victim.Load() == nil })
			<-leader.Exited()
			alerts, pages := r.alerts().Alerts, r.pages()
			if len(pages) != outage || len(alerts) == 0 || alerts[0].Status != want || alerts[0].Title != title {
				r.t.Fatalf("outage %d should be %s: the alerts are %+v, and the urgent messages %+v", outage, want, alerts, pages)
			}
			if want == parley.AlertStatusPaging {
				wait.Until(r.t, "the phone is notified", func() bool { return len(phone) > before })
			}
			r.t.Logf("outage %d is %s after kill -9 of the leader; %d urgent message(s)", outage, want, len(pages))
			r.restart(leader)
		}
	}
}

func (r *room) alerts() *parley.AlertList {
	result, err := parley.Ask(r.t.Context(), r.client, parley.ListAlerts{Room: "#ops"})
	check(r.t, err)
	return result.Alerts
}

// TestNetdataPagesOncePerOutage runs Netdata's script for notifications with the arguments that its daemon passes.
func TestNetdataPagesOncePerOutage(t *testing.T) {
	r := newRoom(t)
	dir := filepath.Dir(writeFile(t, "health_alarm_notify.conf", r.documentedFile("/etc/netdata/health_alarm_notify.conf")))
	previous := "CLEAR"
	change := func(status string) {
		cmd := exec.Command(built(t, "alarm-notify.sh"), "sysadmin", "db-1", "1", "1", "1", "1800000000", "disk_space_usage",
			"disk_space._", "/", status, previous, "99", "90", "1@disks.conf", "60", "60", "%", "space & inodes", "99%", "90%")
		cmd.Env = append(os.Environ(), "NETDATA_USER_CONFIG_DIR="+dir, "NETDATA_CACHE_DIR="+dir, "NETDATA_STOCK_CONFIG_DIR="+built(t, "."))
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%s: %v\n%s", status, err, out)
		}
		previous = status
	}
	change("WARNING")
	if alerts := r.alerts().Alerts; len(alerts) > 0 {
		t.Fatalf("a warning has made the alerts %+v", alerts)
	}
	r.followOutages("disk_space_usage on db-1: 99%", func(_ int, down bool) {
		if down {
			change("CRITICAL")
			return
		}
		change("WARNING")
		change("CLEAR")
	})
}

// TestZabbixPagesOncePerOutage runs the script of Zabbix's media type PagerDuty in Zabbix's own interpreter.
func TestZabbixPagesOncePerOutage(t *testing.T) {
	r := newRoom(t)
	script := writeFile(t, "parley.js", zabbixScript(t, r.hook()))
	notify := func(event int, value, update, acknowledged string) {
		parameters, err := json.Marshal(map[string]string{
			"token": "unused", "event_source": "0", "eventid": fmt.Sprint(event), "triggerid": "7", "severity": "4",
			"eventname": "Problem: Disk is full", "hostname": "db-1", "hostip": "192.0.2.1", "url": "https://zabbix.example.org",
			"eventvalue": value, "eventupdate": update, "eventack": acknowledged,
		})
		check(t, err)
		var out []byte
		for range 3 { // as many attempts as Zabbix's server makes
			if out, err = exec.Command(built(t, "zabbix_js"), "-s", script, "-p", string(parameters)).CombinedOutput(); err == nil {
				return
			}
		}
		t.Fatalf("%s: %v\n%s", parameters, err, out)
	}
	r.followOutages("Problem: Disk is full", func(outage int, down bool) {
		if down {
			notify(outage, "1", "0", "No")
			notify(outage, "1", "1", "Yes")
			return
		}
		notify(outage, "0", "0", "Yes")
	})
}

// zabbixScript returns the script of the media type PagerDuty from Zabbix's initial data, with another URL.
func zabbixScript(t *testing.T, url string) string {
	const original = "https://events.pagerduty.com/v2/enqueue"
	data, err := os.ReadFile(built(t, "zabbix.sql"))
	check(t, err)
	// SQL doubles a quote within a string. With those out of the way, the other quotes delimit the strings.
	for value := range strings.SplitSeq(strings.ReplaceAll(string(data), "''", "\x00"), "'") {
		if strings.Contains(value, original) {
			return strings.NewReplacer("\x00", "'", `\\`, `\`, original, url).Replace(value)
		}
	}
	t.Fatalf("Zabbix has no script with %s", original)
	return ""
}

func TestGatusPagesOncePerOutage(t *testing.T) {
	r := newRoom(t)
	isDown := startGatus(t, r.documentedFile("config.yaml of Gatus"))
	r.followOutages("shop is down", func(_ int, down bool) { isDown.Store(down) })
}

// TestNoRecoveryOfGatusPages covers its providers that take any URL, and send no key.
func TestNoRecoveryOfGatusPages(t *testing.T) {
	providers := map[string]string{
		"gitlab":        "webhook-url: %q, authorization-key: a",
		"gotify":        "server-url: %q, token: a",
		"homeassistant": "url: %q, token: a",
		"matrix":        "server-url: %q, access-token: a, internal-room-id: a",
		"ntfy":          "url: %q, topic: a, priority: 5",
		"signal":        "api-url: %q, number: a, recipients: [a]",
		"splunk":        "hec-url: %q, hec-token: a",
		"telegram":      "api-url: %q, token: a, id: a",
	}
	for name := range strings.FieldsSeq("discord googlechat mattermost n8n rocketchat slack squadcast teams teams-workflows webex zapier") {
		providers[name] = "webhook-url: %q"
	}
	const config = `
alerting: {%[1]s: {%[2]s}}
endpoints:
  - {name: shop-%[1]s, url: "https://shop.example.org", interval: 1m, conditions: ["[STATUS] == 200"],
     alerts: [{type: %[1]s, send-on-resolved: true}]}`
	r := newRoom(t)
	for name, settings := range providers {
		t.Run(name, func(t *testing.T) {
			isDown := startGatus(t, fmt.Sprintf(config, name, fmt.Sprintf(settings, r.hook())))
			for _, down := range []bool{true, false} {
				before := len(r.history(false))
				isDown.Store(down)
				wait.Until(t, "Gatus posts", func() bool { return len(r.history(false)) > before })
				if m := r.history(false)[before]; m.Attributes.Urgent() != down {
					t.Errorf("the shop is down: %t, but the message is %+v", down, m)
				}
			}
			t.Logf("the title is %q", r.alerts().Alerts[0].Title)
		})
	}
}

// startGatus lets Gatus watch a stand-in for https://shop.example.org, and returns the switch for its outages.
func startGatus(t *testing.T, config string) (isDown *atomic.Bool) {
	isDown = new(atomic.Bool)
	shop := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if isDown.Load() {
			w.WriteHeader(http.StatusBadGateway)
		}
	}))
	t.Cleanup(shop.Close)
	config = strings.NewReplacer("https://shop.example.org", shop.URL, "interval: 1m", "interval: 100ms").Replace(config)
	config += fmt.Sprintf("\nweb: {address: 127.0.0.1, port: %d}\n", freePort(t))
	cmd := exec.CommandContext(t.Context(), built(t, "gatus"))
	cmd.Env = append(os.Environ(), "GATUS_CONFIG_PATH="+writeFile(t, "config.yaml", config), "GATUS_LOG_LEVEL=ERROR")
	cmd.Stderr = os.Stderr
	check(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() }) // the end of the test has killed it
	return isDown
}
