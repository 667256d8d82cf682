package root

import (
	"context"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/cmd/parley/adminapi"
	"github.com/parley-chat/parley/cmd/parley/cli/demo"
	"github.com/parley-chat/parley/internal/wait"
)

// TestDemoPlaysForEachVisitor has two visitors, who are on call in turn. Only the first confirms. Then the demo
// is restarted.
func TestDemoPlaysForEachVisitor(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("starts a cluster")
	}
	duringScene := []parley.AlertStatus{parley.AlertStatusPaging, parley.AlertStatusConfirmed}
	dir := t.TempDir()
	d := startDev(t, dir, "--demo", "--nodes", "1")
	ann := visitDemo(t, d, "Ann")
	page := ann.awaitPage()
	ben := visitDemo(t, d, "Ben")
	ann.wantAlerts(duringScene...)
	ann.do(page.Confirmation("Ann"))
	wait.Until(t, "the last hint", func() bool {
		return slices.ContainsFunc(ann.history(), func(m parley.Message) bool { return strings.Contains(m.Body, "*Kill*") })
	})
	ben.awaitPage()
	if found := ann.ask(parley.Search{Words: []string{"pool", "exhausted"}}).Messages; len(found) < 2 {
		t.Errorf("the search finds only its hint: %v", found)
	}
	if _, _, status := runParley(t, "", "send", demo.Room, "forged", "--user", "Priya", "--servers", d.servers()); status == 0 {
		t.Error("anybody can write as Priya")
	}
	before := len(ann.history())
	d.stop()

	d = startDev(t, dir, "--demo", "--nodes", "1")
	ann = logInToDemo(t, d, "Ann")
	if after := len(ann.history()); after != before {
		t.Errorf("the room had %d messages, and has %d after a restart", before, after)
	}
	ann.wantAlerts()
	visitDemo(t, d, "Cleo").awaitPage()
	ann.wantAlerts(duringScene...)

	socket := filepath.Join(dir, "n1", adminapi.SocketName)
	if _, errs, status := runParley(t, "", "admin", "policy", "auth", "required", "--admin-socket", socket); status != 0 {
		t.Fatal(errs)
	}
	d.stop()
	wantDemoRefused(t, dir, "requires logins")
}

func TestDemoRefusesRealData(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("starts a cluster")
	}
	dir := t.TempDir()
	startDev(t, dir, "--nodes", "1").stop()
	wantDemoRefused(t, dir, "is not a demo")
}

func wantDemoRefused(t *testing.T, dir, why string) {
	t.Helper()
	_, errs, status := runParley(t, "", "dev", "--demo", "--dir", dir, "--nodes", "1",
		"--client-port", "0", "--peer-port", "0", "--ops-port", "0", "--irc-port", "0")
	if status == 0 || !strings.Contains(errs, why) {
		t.Errorf("status %d: %s", status, errs)
	}
}

// demoVisitor is a user with a login.
type demoVisitor struct {
	t      *testing.T
	name   string
	client *client.Client
}

const visitorPassword = "correct horse battery"

// visitDemo creates a user who joins the room of the demo.
func visitDemo(t *testing.T, d *devProcess, name string) demoVisitor {
	t.Helper()
	anonymous := demoVisitor{t: t, client: connectToDemo(t, d, parley.Credentials{})}
	anonymous.do(parley.CreateUser{Name: name, Password: visitorPassword})
	v := logInToDemo(t, d, name)
	v.do(parley.SetRole{Room: demo.Room, Role: parley.RoomMember})
	return v
}

func logInToDemo(t *testing.T, d *devProcess, name string) demoVisitor {
	t.Helper()
	return demoVisitor{t, name, connectToDemo(t, d, parley.Credentials{User: name, Password: visitorPassword})}
}

func connectToDemo(t *testing.T, d *devProcess, who parley.Credentials) *client.Client {
	t.Helper()
	c, err := client.New(client.Config{Servers: d.clients, Credentials: client.Static(who)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

func (v demoVisitor) do(c parley.Command) {
	v.t.Helper()
	ctx, cancel := context.WithTimeout(v.t.Context(), wait.Timeout)
	defer cancel()
	if r, err := v.client.Session().Do(ctx, c); err != nil || r.Err() != nil {
		v.t.Fatalf("%T: %v, %v", c, r.Err(), err)
	}
}

func (v demoVisitor) ask(q parley.Query) parley.Result {
	v.t.Helper()
	ctx, cancel := context.WithTimeout(v.t.Context(), wait.Timeout)
	defer cancel()
	r, err := parley.Ask(ctx, v.client, q)
	if err != nil {
		v.t.Fatalf("%T: %v", q, err)
	}
	return r
}

func (v demoVisitor) history() []parley.Message {
	v.t.Helper()
	return v.ask(parley.History{Of: demo.Room}).Messages
}

// awaitPage waits until the visitor is on call and paged, and returns the alarm of that alert.
func (v demoVisitor) awaitPage() parley.Alarm {
	v.t.Helper()
	var alarms []parley.Alarm
	wait.Until(v.t, "an alert for "+v.name, func() bool {
		onCall := v.ask(parley.ListAlerts{Room: demo.Room}).Alerts.OnCall
		alarms = v.ask(parley.ListUrgent{User: v.name}).Alarms
		return onCall == v.name && len(alarms) == 1
	})
	return alarms[0]
}

// wantAlerts checks the statuses of the room's alerts that fire.
func (v demoVisitor) wantAlerts(want ...parley.AlertStatus) {
	v.t.Helper()
	var got []parley.AlertStatus
	for _, a := range v.ask(parley.ListAlerts{Room: demo.Room}).Alerts.Alerts {
		if a.Status != parley.AlertStatusResolved {
			got = append(got, a.Status)
		}
	}
	if !slices.Equal(got, want) {
		v.t.Errorf("the alerts are %q, want %q", got, want)
	}
}
