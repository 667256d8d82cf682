package e2e

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/test/internal/harness"
)

// The post has the most alerts, and the longest titles, mentions and text. Nobody has a device.
func TestLargestPostPassesAFollowerAndCountsAsUnreachable(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, 3)
	ann := parley.Credentials{User: "ann", Password: harness.Password}
	harness.MustDo(t, harness.NewClient(t, c.Servers()...).Session(), parley.CreateUser{Name: ann.User, Password: ann.Password})
	member := harness.NewClientWith(t, client.Config{Servers: c.Servers(), Credentials: client.Static(ann)})
	token := parley.Token{Scope: parley.ScopeSend, Room: "#ops", Urgent: true}
	hook := "/hooks/" + string(token.Issue(ann.User))
	harness.MustDo(t, member.Session(), parley.CreateRoom{Name: "#ops"})
	harness.MustDo(t, member.Session(), parley.AddToken{User: ann.User, Token: token})

	var mentions, alerts []string
	for i := range parley.MaxAlertMentions / 10 {
		mentions = append(mentions, fmt.Sprintf("@word%04d", i))
	}
	for i := range parley.MaxAlerts {
		const format = `{"status":"firing","startsAt":"2026-03-01T09:00:00Z","labels":{"alertname":"%0*d"},"annotations":{"summary":%q}}`
		alerts = append(alerts, fmt.Sprintf(format, parley.MaxAlertTitle, i, strings.Join(mentions, " ")))
	}
	follower := harness.OtherNodes(c, harness.Leader(t, c))[0]
	sender := harness.NewFileClient(t, client.Config{}, follower, "")
	sender.Want(http.StatusOK, "Nobody can be reached", hook, `{"alerts":[`+strings.Join(alerts, ",")+`]}`)

	r, err := parley.Ask(t.Context(), member, parley.ListAlerts{Room: "#ops", CountsOnly: true})
	if err != nil || r.Alerts.Unconfirmed != parley.MaxAlerts {
		t.Errorf("the room has %+v, %v", r.Alerts, err)
	}
	response, err := http.Get("http://" + follower.Ops + "/metrics")
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	const want = "\nparley_webhook_posts_unreachable_total 1\n"
	if metrics, err := io.ReadAll(response.Body); !strings.Contains(string(metrics), want) {
		t.Errorf("the metrics lack %q: %v", want, err)
	}
}
