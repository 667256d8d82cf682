package matrix

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/cmd/parley/chaos/check"
	"github.com/parley-chat/parley/cmd/parley/cli/backupdir"
	"github.com/parley-chat/parley/internal/pause"
	"github.com/parley-chat/parley/test/internal/harness"
)

// chatFeatures returns what the team does besides connecting and leaving. Names of users, rooms and alerts
// are never used twice, so that a map that forgets to delete them grows.
func (t *team) chatFeatures() []feature {
	return []feature{
		{"room messages", 250 * time.Millisecond, t.postInRoom},
		{"direct messages, read markers", time.Second, t.sendAndMark},
		{"edits, reactions, deletions", time.Second, t.editAndDelete},
		{"search", 2 * time.Second, t.search},
		{"presence", time.Second, t.showPresence},
		{"files", 8 * time.Second, t.shareFile}, // a user has a quota of 1,000 deleted uploads in two hours
		{"Slack webhook", time.Second, t.postAsSlack},
		{"Alertmanager webhook", 2 * time.Second, t.fireAndResolve},
		{"urgent messages, push", 2 * time.Second, t.pageAndConfirm},
		{"logins, tokens", 2 * time.Second, t.issueAndRevoke},
		{"invitations, users, rooms", 2 * time.Second, t.hostGuest},
		{"passwords, erasure", 15 * time.Second, t.eraseGuest},
		{"backups, pruning", 20 * time.Second, t.backUp},
		{"status, metrics", 2 * time.Second, t.monitor},
	}
}

// allMessages as Ack.UpTo empties a mailbox.
const allMessages = parley.MessageID(math.MaxInt64)

var urgent = parley.MakeAttributes(map[string]string{parley.AttrUrgent: "true"})

// referTo returns the attributes of an edit, a reaction or the like.
func referTo(id parley.MessageID, kind string) parley.Attributes {
	return parley.MakeAttributes(map[string]string{parley.AttrKind: kind, parley.AttrRe: id.String()})
}

var errNoMessage = errors.New("no message")

// findMessage returns the newest message of Ben's conversation that has text in its body, or errNoMessage.
func (t *team) findMessage(ctx context.Context, conversation, text string) (parley.Message, error) {
	r, err := parley.Ask(ctx, t.ben, parley.History{Of: conversation, Limit: 50})
	if err != nil {
		return parley.Message{}, err
	}
	for _, m := range slices.Backward(r.Messages) {
		if strings.Contains(m.Body, text) {
			return m, nil
		}
	}
	return parley.Message{}, fmt.Errorf("%w with %q in %s", errNoMessage, text, conversation)
}

// postInRoom sends a message or an edit whose delivery is checked.
func (t *team) postInRoom(ctx context.Context, _ int) error {
	done := make(chan error, 1)
	t.e.load.Log.Start(ctx, t.ann.session, check.Stream{From: "ann", To: "#checked"}, func(err error) { done <- err })
	return <-done
}

func (t *team) sendAndMark(ctx context.Context, n int) error {
	sent, err := t.ann.run(ctx, parley.Send{To: "ben", Body: fmt.Sprint("lunch at ", n, "?")})
	if err != nil {
		return err
	}
	if err := t.ben.do(ctx, parley.Mark{User: "ben", Conversation: "ann", UpTo: sent.Message}, parley.Send{To: "ann", Body: "yes"}); err != nil {
		return err
	}
	r, err := parley.Ask(ctx, t.ben, parley.Conversations{User: "ben"})
	if err == nil && !slices.ContainsFunc(r.Conversations, func(c parley.Conversation) bool { return c.ReadUpTo == sent.Message }) {
		return fmt.Errorf("no conversation is read up to %v", sent.Message)
	}
	return err
}

func (t *team) editAndDelete(ctx context.Context, n int) error {
	sent, err := t.ann.run(ctx, parley.Send{To: "#ops", Body: "@ben a typo"})
	if err != nil {
		return err
	}
	text := fmt.Sprint("@ben correction ", n, ".")
	if err := t.ann.do(ctx, parley.Send{To: "#ops", Body: text, Attributes: referTo(sent.Message, parley.KindEdit)}); err != nil {
		return err
	}
	if err := t.ben.do(ctx, parley.Send{To: "#ops", Body: "👍", Attributes: referTo(sent.Message, parley.KindReaction)}); err != nil {
		return err
	}
	if _, err := t.findMessage(ctx, "#ops", text); err != nil || n%2 == 0 { // retention deletes every other one
		return err
	}
	return t.ann.do(ctx, parley.Send{To: "#ops", Attributes: referTo(sent.Message, parley.KindRedaction)})
}

func (t *team) search(ctx context.Context, n int) error {
	word := fmt.Sprint("needle", n, "x")
	if err := t.ann.do(ctx, parley.Send{To: "#ops", Body: "a " + word + " in the haystack"}); err != nil {
		return err
	}
	for q := (parley.Search{Words: []string{word}}); ; {
		r, err := parley.Ask(ctx, t.ben, q)
		if err != nil || len(r.Messages) > 0 {
			return err
		}
		if !r.More {
			return fmt.Errorf("%q is not found", word)
		}
		q.Before = r.Last
	}
}

func (t *team) showPresence(ctx context.Context, _ int) error {
	r, err := parley.Ask(ctx, t.ann, parley.Presence{Conversation: "#ops", Typing: true})
	if err == nil && !slices.Contains(r.Names, "ben") {
		return fmt.Errorf("only %q are online", r.Names)
	}
	return err
}

func (t *team) shareFile(ctx context.Context, _ int) error {
	var file check.Files
	t.unattachedUploads.Add(1)
	err := file.Send(ctx, t.ann.session, parley.Send{To: "#files"}, 1+rand.IntN(100_000), func(content []byte) (parley.File, error) {
		return t.ann.Upload(ctx, "graph.png", content)
	})
	if err != nil {
		return err
	}
	t.unattachedUploads.Add(-1)
	return file.Check(func(id parley.MessageID) ([]byte, error) {
		var content bytes.Buffer
		err := t.ben.Download(ctx, "#files", id, &content)
		return content.Bytes(), err
	})
}

// postToWebhook posts as monitoring does: to one node after the other, until one accepts.
func (t *team) postToWebhook(ctx context.Context, query, body string) error {
	for {
		_, err := t.post(ctx, t.randomNode(), "/hooks/"+string(t.webhook)+query, body)
		if err == nil || !pause.For(ctx, time.Second) {
			return err
		}
	}
}

func (t *team) postAsSlack(ctx context.Context, n int) error {
	text := fmt.Sprint("build ", n, " has passed")
	if err := t.postToWebhook(ctx, "", fmt.Sprintf(`{"attachments": [{"color": "good", "text": %q}]}`, text)); err != nil {
		return err
	}
	_, err := t.findMessage(ctx, "#alerts", text)
	return err
}

func (t *team) fireAndResolve(ctx context.Context, n int) error {
	const format = `{"version": "4", "status": %[1]q, "groupKey": "{}:{alertname=\"%[2]s\"}", "groupLabels": {"alertname": %[2]q},
		"alerts": [{"status": %[1]q, "labels": {"alertname": %[2]q, "severity": "critical"}, "startsAt": %[3]q, "fingerprint": "%016[4]x"}]}`
	name, began := fmt.Sprint("Disk", n, "Full"), time.Now().Format(time.RFC3339)
	var errs error
	for _, status := range []string{parley.AlertFiring, parley.AlertResolved} {
		if err := t.postToWebhook(ctx, "?urgent=critical", fmt.Sprintf(format, status, name, began, n)); err != nil {
			return err
		}
		m, err := t.findMessage(ctx, "#alerts", name)
		if got := m.Attributes.Get(parley.AttrAlert); err == nil && got != status {
			err = fmt.Errorf("%s is %q, want %q", name, got, status)
		}
		errs = errors.Join(errs, err)
	}
	return errs
}

func (t *team) pageAndConfirm(ctx context.Context, n int) error {
	sent, err := t.ann.run(ctx, parley.Send{To: "#pager", Body: fmt.Sprint("@ben db-", n, " is down"), Attributes: urgent})
	if err != nil {
		return err
	}
	awaitReport := func(what string, ok func(parley.Report) bool) error {
		for {
			r, err := parley.Ask(ctx, t.ann, parley.GetReport{Conversation: "#pager", ID: sent.Message})
			if err == nil && ok(r.Reports[0]) {
				return nil
			}
			if !pause.For(ctx, 20*time.Millisecond) {
				return fmt.Errorf("the report does not say %q: %+v, %v", what, r.Reports, err)
			}
		}
	}
	if err := awaitReport("sent", func(r parley.Report) bool { return r.Counts[parley.RecipientSent] > 0 }); err != nil {
		return err
	}
	if err := t.ben.do(ctx, parley.Confirmation("ben", "#pager", sent.Message)); err != nil {
		return err
	}
	t.push.Notifications() // verifies and decrypts the new ones
	return awaitReport("confirmed", func(r parley.Report) bool { return r.State == parley.UrgentConfirmed })
}

// withLogin calls do with a new client, and closes it.
func (t *team) withLogin(who parley.Credentials, do func(person) error) error {
	cfg := t.clientConfig(who)
	cfg.Servers, cfg.Any, cfg.Dial = []string{t.randomNode().Client, t.veteran.Client}, true, t.dial
	c, err := client.New(cfg)
	if err != nil {
		return err
	}
	defer c.Close()
	return do(newPerson(c))
}

func (t *team) issueAndRevoke(ctx context.Context, _ int) error {
	token := parley.Token{Scope: parley.ScopeFull}
	login := parley.Credentials{Token: token.Issue("ben")}
	// Ben's own client has logged in with a ticket since its first failover, and a ticket cannot add tokens.
	err := t.withLogin(parley.Credentials{User: "ben", Password: harness.Password}, func(ben person) error {
		return ben.do(ctx, parley.AddToken{User: "ben", Token: token})
	})
	if err == nil {
		err = t.withLogin(login, func(bot person) error { return bot.do(ctx, parley.Send{To: "#ops", Body: "deployed"}) })
	}
	if err := errors.Join(err, t.ben.do(ctx, parley.RevokeToken{User: "ben", ID: token.Hash.ID()})); err != nil {
		return err
	}
	return t.withLogin(login, func(bot person) error {
		_, err := parley.Ask(ctx, bot, parley.Conversations{User: "ben"})
		if err == nil {
			t.e.Errorf("the revoked token %v still works", token.Hash.ID())
		}
		if parley.CodeOf(err) != parley.CodeUnauthenticated {
			return fmt.Errorf("login with a revoked token: %v", err)
		}
		return nil
	})
}

// withGuest invites a new user, calls do with a client of that user, and deletes the user.
func (t *team) withGuest(ctx context.Context, who parley.Credentials, do func(person) error) error {
	code, hash := parley.NewInvite()
	if err := t.ann.do(ctx, parley.AddInvite{Hash: hash, Lifetime: time.Hour}); err != nil {
		return err
	}
	if err := t.anonymous.do(ctx, parley.CreateUser{Name: who.User, Password: who.Password, Invite: code}); err != nil {
		return err
	}
	// After a failover, the first client has logged in with a ticket, which cannot delete the user.
	leave := func(guest person) error { return guest.do(ctx, parley.DeleteUser{Name: who.User}) }
	return errors.Join(t.withLogin(who, do), t.withLogin(who, leave))
}

func (t *team) hostGuest(ctx context.Context, n int) error {
	name, room := fmt.Sprint("guest", n), fmt.Sprint("#incident", n)
	return t.withGuest(ctx, parley.Credentials{User: name}, func(guest person) error {
		err := guest.do(ctx,
			parley.SetProfile{User: name, Item: "favourite:#ops", Value: "yes"},
			parley.SetRole{Room: "#ops", By: name, Role: parley.RoomMember},
			parley.SetRole{Room: "#ops", By: name, Role: parley.RoomNobody},
			parley.Send{From: name, To: "ben", Body: "join " + room},
			parley.CreateRoom{Name: room, By: name},
			parley.Send{From: name, To: room, Body: "hello"},
		)
		if err != nil {
			return err
		}
		err = t.ben.do(ctx, parley.SetRole{Room: room, Role: parley.RoomMember}, parley.Send{To: room, Body: "@" + name + " here"})
		return errors.Join(err, guest.do(ctx, parley.DeleteRoom{Name: room, By: name}))
	})
}

// administer runs a subcommand of parley admin at the veteran, and returns its output. It retries until
// ctx ends, because these commands do not wait for a majority to return.
func (t *team) administer(ctx context.Context, args ...string) (string, error) {
	for {
		out, err := tryAdmin(t.e.T, t.veteran, args...)
		if err == nil || !pause.For(ctx, time.Second) {
			return out, err
		}
	}
}

func (t *team) eraseGuest(ctx context.Context, n int) error {
	name := fmt.Sprint("leaver", n)
	text := "a secret of " + name + "."
	return t.withGuest(ctx, parley.Credentials{User: name, Password: harness.Password}, func(guest person) error {
		if err := guest.do(ctx, parley.SetRole{Room: "#ops", Role: parley.RoomMember}); err != nil {
			return err
		}
		if err := t.ann.do(ctx, appointModerator("#ops", name)); err != nil {
			return err
		}
		if err := guest.do(ctx, parley.Send{To: "#ops", Body: text}); err != nil {
			return err
		}
		if _, err := t.administer(ctx, "erase", name); err != nil {
			return err
		}
		m, err := t.findMessage(ctx, "#ops", text)
		if errors.Is(err, errNoMessage) {
			return nil
		}
		if err == nil {
			t.e.Errorf("%q is still there after its erasure", m.Body)
		}
		return err
	})
}

// backUp makes a full backup, which must prune the earlier ones, and an incremental one.
func (t *team) backUp(ctx context.Context, n int) error {
	var full, incremental backupdir.Result
	run := func(keep string, result *backupdir.Result) error {
		out, err := t.administer(ctx, "backup", "--dir", filepath.Join(t.e.dir, "backups"), "--keep", keep, "--json")
		if err != nil {
			return err
		}
		return json.Unmarshal([]byte(out), result)
	}
	if err := errors.Join(run("0", &full), run("1h", &incremental)); err != nil {
		return err
	}
	if !full.Full || full.Deleted == 0 && n > 0 || incremental.Full {
		return fmt.Errorf("want a full backup that prunes, and an incremental one: %+v, %+v", full, incremental)
	}
	return nil
}

func (t *team) monitor(ctx context.Context, _ int) error {
	_, statusErr := parley.Ask(ctx, t.ann, parley.Status{Activity: true})
	_, metricsErr := t.veteran.Get(ctx, "/metrics")
	return errors.Join(statusErr, metricsErr)
}
