// Package senders has real third-party tools post to a cluster's webhooks. It is a module of its own,
// because Alertmanager takes minutes to build, and Parley must not depend on these tools. Run it with
// make senders.
package senders

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/slack-go/slack"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/cmd/parley/local"
	"github.com/parley-chat/parley/internal/wait"
)

func TestSlackGo(t *testing.T) {
	r := newRoom(t)
	api := slack.New(r.token, slack.OptionAPIURL("http://"+r.Nodes()[0].Client+"/api/"))
	channel, ts, err := api.PostMessage("#ops", slack.MsgOptionText("deploying", false), slack.MsgOptionUsername("Argo"))
	check(t, err)
	block := slack.NewSectionBlock(slack.NewTextBlockObject("mrkdwn", "*deployed*", false, false), nil, nil)
	_, _, _, err = api.UpdateMessage(channel, ts, slack.MsgOptionBlocks(block))
	check(t, err)
	_, _, err = api.PostMessage(channel, slack.MsgOptionTS(ts), slack.MsgOptionAttachments(slack.Attachment{Text: "took 3 s"}))
	check(t, err)
	all := r.history(false)
	if len(all) != 2 || all[0].Body != "*deployed*" || all[0].Attributes.Get(parley.AttrName) != "Argo" ||
		all[1].Body != "took 3 s" || all[1].Attributes.Get(parley.AttrRe) != ts {
		t.Errorf("the room has %+v", all)
	}
	if _, _, err = api.PostMessage("#other", slack.MsgOptionText("x", false)); fmt.Sprint(err) != "channel_not_found" {
		t.Errorf("a post to another room: %v", err)
	}
}

// TestAlertChangesInPlace checks that updates of an alert edit one message, while each node and
// Alertmanager are killed in turn.
func TestAlertChangesInPlace(t *testing.T) {
	r := newRoom(t)
	am := r.startAlertmanager("webhook_configs: [{url: %q, timeout: 10s}]")
	var alerts []alert
	shows := func(state string) {
		t.Helper()
		am.post(alerts)
		wait.Until(t, state, func() bool {
			all := r.history(false)
			if len(all) > 1 {
				t.Fatalf("more than one message: %+v", all)
			}
			return len(all) == 1 && strings.Contains(all[0].Body, state)
		})
	}
	more := func() {
		alerts = append(alerts, alert{Labels: map[string]string{"alertname": "DiskFull", "instance": fmt.Sprint("db-", len(alerts))}, StartsAt: time.Now()})
		shows(fmt.Sprintf("[FIRING:%d]", len(alerts)))
	}
	more()
	for _, n := range r.Nodes() {
		n.Kill()
		more()
		r.restart(n)
	}
	am.kill()
	am.start()
	more()
	for i := range alerts {
		alerts[i].EndsAt = time.Now()
	}
	r.leader().Kill()
	shows("[RESOLVED]")
	t.Logf("1 message with %d edits", len(r.history(true))-1)
}

// TestAnOutagePagesOnce follows one outage from its first post to its end. The leader is killed after it
// has stored the first post, before Alertmanager has the answer, after the confirmation, and at the last recovery.
// Alertmanager repeats its post every two seconds, and is killed once, too. It runs with the
// configuration from the docs.
func TestAnOutagePagesOnce(t *testing.T) {
	r := newRoom(t)
	am := r.runAlertmanager(r.documentedConfig())
	outage := []alert{{Labels: map[string]string{"alertname": "Down", "severity": "critical"}, StartsAt: time.Now(), EndsAt: time.Now().Add(time.Hour)}}
	pagesAfterRepeats := func(when string, want int) []parley.Message {
		t.Helper()
		am.post(outage)
		before := am.answered("webhook")
		wait.Until(t, "Alertmanager repeats "+when, func() bool { return am.answered("webhook") >= before+3 })
		pages := r.pages()
		t.Logf("%s: %d posts answered, %d failed, %d urgent message(s)",
			when, am.answered("webhook"), am.count("notification_requests_failed_total", "webhook"), len(pages))
		if len(pages) != want {
			t.Fatalf("want %d urgent messages: %+v", want, pages)
		}
		return pages
	}

	leader := r.leader()
	r.victim.Store(leader)
	am.post(outage)
	<-leader.Exited()
	page := pagesAfterRepeats("after kill -9 of the leader", 1)[0]
	if am.count("notification_requests_failed_total", "webhook") == 0 {
		t.Error("Alertmanager has not retried the first post")
	}
	r.restart(leader)

	confirmation := parley.MakeAttributes(map[string]string{parley.AttrKind: parley.KindConfirm, parley.AttrRe: page.ID.String()})
	result, err := r.client.Session().Do(t.Context(), parley.Send{To: "#ops", Attributes: confirmation})
	check(t, errors.Join(err, result.Err()))
	pagesAfterRepeats("after the confirmation", 1)
	leader = r.leader()
	leader.Kill()
	pagesAfterRepeats("after kill -9 of the next leader", 1)
	r.restart(leader)
	am.kill()
	am.start()
	pagesAfterRepeats("after kill -9 of Alertmanager", 1)
	if got := r.outcome(page.ID); got != parley.UrgentConfirmed {
		t.Errorf("the first urgent message is %v", got)
	}

	outage[0].EndsAt = time.Now()
	am.post(outage)
	wait.Until(t, "the message is resolved", func() bool { return r.pages()[0].Attributes.Get(parley.AttrAlert) == parley.AlertResolved })
	am.post([]alert{{Labels: map[string]string{"alertname": "Slow", "severity": "warning"}}})
	wait.Until(t, "the warning arrives", func() bool {
		return slices.ContainsFunc(r.history(false), func(m parley.Message) bool { return strings.Contains(m.Body, "Slow") })
	})
	outage[0].StartsAt, outage[0].EndsAt = time.Now(), time.Now().Add(time.Hour)
	next := pagesAfterRepeats("after a warning and the next outage", 2)[1]
	outage[0].EndsAt = time.Now()
	r.victim.Store(r.leader())
	am.post(outage)
	wait.Until(t, "the end of the outage stops the paging", func() bool { return r.outcome(next.ID) == parley.UrgentResolved })
}

// documentedFile returns the block of docs/integrations.md whose first line is a comment with this name. It
// has the URL of the room's webhook.
func (r *room) documentedFile(name string) string {
	page, err := os.ReadFile("../../docs/integrations.md")
	check(r.t, err)
	_, block, found := strings.Cut(string(page), "# "+name+"\n")
	if !found {
		r.t.Fatalf("docs/integrations.md lacks %q", name)
	}
	block, _, _ = strings.Cut(block, "```")
	return strings.ReplaceAll(block, "http://parley:3000/hooks/TOKEN", r.hook())
}

// documentedConfig returns the configuration of Alertmanager in the docs, with seconds instead of minutes.
// It enables the setting that only newer versions have.
func (r *room) documentedConfig() string {
	return strings.NewReplacer(
		"# timeout:", "timeout:",
		"group_wait: 30s", "group_wait: 0s",
		"group_interval: 1m", "group_interval: 1s",
		"repeat_interval: 30m", "repeat_interval: 2s",
	).Replace(r.documentedFile("alertmanager.yml"))
}

// outcome returns the state of an urgent message, as its report has it.
func (r *room) outcome(id parley.MessageID) parley.UrgentState {
	result, err := parley.Ask(r.t.Context(), r.client, parley.GetReport{Conversation: "#ops", ID: id})
	check(r.t, err)
	return result.Reports[0].State
}

// pages returns the urgent messages of the room.
func (r *room) pages() []parley.Message {
	return slices.DeleteFunc(r.history(false), func(m parley.Message) bool { return !m.Attributes.Urgent() })
}

// TestNoAlertIsLostOrDoubled sends alerts through Alertmanager's Slack receiver, and kills the leader
// while they arrive.
func TestNoAlertIsLostOrDoubled(t *testing.T) {
	const kills, each = 8, 250
	r := newRoom(t)
	am := r.startAlertmanager("slack_configs: [{api_url: %q, channel: any, timeout: 10s}]")
	for round := range kills {
		var alerts []alert
		for i := range each {
			alerts = append(alerts, alert{Labels: map[string]string{"alertname": fmt.Sprint("A", round*each+i)}, EndsAt: time.Now().Add(time.Hour)})
		}
		leader := r.leader()
		r.victim.Store(leader)
		am.post(alerts)
		<-leader.Exited()
		r.restart(leader)
	}
	wait.Until(t, "Alertmanager has an answer to each alert", func() bool {
		return am.answered("slack") >= kills*each
	})
	all, texts := r.history(true), make(map[string]bool)
	for _, m := range all {
		texts[m.Body] = true
	}
	retries := am.count("notification_requests_failed_total", "slack")
	t.Logf("%d messages, %d different ones, %d kills, %d retries", len(all), len(texts), kills, retries)
	if len(all) != kills*each || len(texts) != len(all) || retries < kills {
		t.Fail()
	}
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func freePort(t *testing.T) int {
	port, err := local.FreePort("127.0.0.1", nil)
	check(t, err)
	return port
}

// writeFile writes a file into a new directory, and returns its path.
func writeFile(t *testing.T, name, content string) string {
	path := filepath.Join(t.TempDir(), name)
	check(t, os.WriteFile(path, []byte(content), 0o600))
	return path
}

// room is a cluster with the room #ops, and a webhook for it.
type room struct {
	*local.Cluster
	t      *testing.T
	client *client.Client
	token  string
	victim atomic.Pointer[local.Node] // killed after the next post is stored, before its sender gets the response
}

func newRoom(t *testing.T) *room {
	c, err := local.Run(t.Context(), local.Config{Binary: built(t, "parley"), Dir: t.TempDir()})
	check(t, err)
	t.Cleanup(c.Close)
	r := &room{Cluster: c, t: t}
	do := func(cfg client.Config, commands ...parley.Command) *client.Client {
		cfg.Servers = c.Servers()
		cl, err := client.New(cfg)
		check(t, err)
		t.Cleanup(func() { cl.Close() })
		for _, command := range commands {
			result, err := cl.Session().Do(t.Context(), command)
			check(t, errors.Join(err, result.Err()))
		}
		return cl
	}
	ann := parley.Credentials{User: "ann", Password: "correct horse"}
	token := parley.Token{Scope: parley.ScopeSend, Room: "#ops", Urgent: true}
	r.token = string(token.Issue(ann.User))
	do(client.Config{}, parley.CreateUser{Name: ann.User, Password: ann.Password})
	r.client = do(client.Config{Credentials: client.Static(ann)},
		parley.CreateRoom{Name: "#ops"}, parley.AddToken{User: ann.User, Token: token})
	return r
}

// built returns the path of a binary that build.sh has built.
func built(t *testing.T, name string) string {
	path, _ := filepath.Abs(filepath.Join("bin", name))
	if _, err := os.Stat(path); err != nil {
		t.Fatalf("%v: run make senders", err)
	}
	return path
}

// history returns the messages of the room, without the notices of the cluster.
func (r *room) history(asSent bool) (all []parley.Message) {
	for q := (parley.History{Of: "#ops", After: 1, AsSent: asSent}); ; q.After = all[len(all)-1].ID {
		page, err := parley.Ask(r.t.Context(), r.client, q)
		check(r.t, err)
		all = append(all, page.Messages...)
		if !page.More {
			return slices.DeleteFunc(all, func(m parley.Message) bool { return m.Attributes.IsSystem() })
		}
	}
}

func (r *room) leader() (n *local.Node) {
	wait.Until(r.t, "a leader", func() bool {
		status, _ := r.client.Get(r.t.Context(), parley.Status{})
		for _, m := range status.Nodes {
			if m.Role == parley.RoleLeader {
				n = r.Node(m.ID)
			}
		}
		return n != nil
	})
	return n
}

func (r *room) restart(n *local.Node) {
	check(r.t, n.Start())
	check(r.t, r.WaitReady(r.t.Context()))
}

// balance starts a round-robin TCP proxy for the nodes, and returns its address. It stands in for a
// DNS name with several addresses.
func (r *room) balance() string {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	check(r.t, err)
	r.t.Cleanup(func() { ln.Close() })
	go func() {
		for i := 0; ; i++ {
			nc, err := ln.Accept()
			if err != nil {
				return
			}
			go r.forward(nc, r.Servers()[i%3])
		}
	}()
	return ln.Addr().String()
}

func (r *room) forward(nc net.Conn, address string) {
	defer nc.Close()
	node, err := net.Dial("tcp", address)
	if err != nil {
		return
	}
	defer node.Close()
	go io.Copy(node, nc)
	for answer := make([]byte, 4096); ; {
		n, err := node.Read(answer)
		if err != nil {
			return
		}
		if victim := r.victim.Swap(nil); victim != nil {
			victim.SendKill()
			return
		}
		nc.Write(answer[:n])
	}
}

type alertmanager struct {
	t            *testing.T
	dir, address string
	cmd          *exec.Cmd
}

type alert struct {
	Labels   map[string]string `json:"labels"`
	StartsAt time.Time         `json:"startsAt,omitzero"`
	EndsAt   time.Time         `json:"endsAt,omitzero"`
}

// startAlertmanager starts Alertmanager with one receiver that does not page. In it, %q stands for the webhook's URL.
func (r *room) startAlertmanager(receiver string) *alertmanager {
	const route = "route: {receiver: ops, group_by: [alertname], group_wait: 0s, group_interval: 1s}\n"
	return r.runAlertmanager(route + fmt.Sprintf("receivers: [{name: ops, "+receiver+"}]", r.hook()+"?urgent=no"))
}

// hook returns a URL of the room's webhook that reaches all nodes.
func (r *room) hook() string { return "http://" + r.balance() + "/hooks/" + r.token }

// runAlertmanager starts Alertmanager with a whole configuration.
func (r *room) runAlertmanager(config string) *alertmanager {
	am := &alertmanager{t: r.t, dir: r.t.TempDir(), address: fmt.Sprint("127.0.0.1:", freePort(r.t))}
	check(r.t, os.WriteFile(filepath.Join(am.dir, "alertmanager.yml"), []byte(config), 0o600))
	am.start()
	r.t.Cleanup(am.kill)
	return am
}

func (am *alertmanager) start() {
	am.cmd = exec.Command(built(am.t, "alertmanager"), "--web.listen-address", am.address, "--cluster.listen-address=", "--log.level=error")
	am.cmd.Dir, am.cmd.Stderr = am.dir, os.Stderr
	check(am.t, am.cmd.Start())
}

func (am *alertmanager) kill() {
	am.cmd.Process.Kill()
	am.cmd.Wait()
}

func (am *alertmanager) post(alerts []alert) {
	body, _ := json.Marshal(alerts)
	wait.Until(am.t, "Alertmanager takes alerts", func() bool {
		r, err := http.Post("http://"+am.address+"/api/v2/alerts", "application/json", bytes.NewReader(body))
		return err == nil && r.Body.Close() == nil && r.StatusCode == http.StatusOK
	})
}

// answered returns how many posts of an integration, such as "slack", have succeeded.
func (am *alertmanager) answered(integration string) int {
	return am.count("notification_latency_seconds_count", integration) - am.count("notification_requests_failed_total", integration)
}

// count returns the value of one of Alertmanager's counters for an integration.
func (am *alertmanager) count(metric, integration string) (n int) {
	r, err := http.Get("http://" + am.address + "/metrics")
	check(am.t, err)
	defer r.Body.Close()
	page, _ := io.ReadAll(r.Body)
	_, value, _ := strings.Cut(string(page), "alertmanager_"+metric+`{integration="`+integration+`"} `)
	fmt.Sscan(value, &n)
	return n
}
