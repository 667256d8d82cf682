package push

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm"
	"github.com/parley-chat/parley/test/lab/pushservice"
)

// world is a state machine, a leader and a push service, in virtual time. Ann, Bob and Cy have logins
// and are in #Ops. Bob and Cy have devices. Tests act halfway between two steps of the Sender.
type world struct {
	*testing.T
	clock   *clusterClock
	state   *fsm.FSM
	sender  *Sender
	service *pushservice.Service
	actors  map[string]*parley.Actor
	crash   func()
	seen    int // how many notifications the test has already checked

	announces bool // whether devices hear of changes to their account, which would distract from most tests

	mu     sync.Mutex
	other  http.HandlerFunc // answers for all hosts but push.test
	refuse func() bool      // reports whether the leader's next command should fail
}

func inWorld(t *testing.T, test func(*world)) {
	synctest.Test(t, func(t *testing.T) {
		clock := new(clusterClock)
		state, err := fsm.NewInMemory(fsm.Config{Now: clock.now})
		if err != nil {
			t.Fatal(err)
		}
		w := &world{T: t, clock: clock, state: state, service: pushservice.New(t), actors: map[string]*parley.Actor{"admin": {Root: true}}}
		w.sender = w.newSender("https://chat.test", w)
		w.policy("push.test other.test", true)
		w.do("admin", parley.CreateRoom{Name: "#Ops"})
		w.lead()
		defer func() { w.crash() }()
		time.Sleep(stepInterval / 2)
		w.join("Ann", "Bob", "Cy")
		w.subscribe("Bob", "push.test")
		w.subscribe("Cy", "push.test")
		test(w)
	})
}

func (w *world) newSender(webURL string, network http.RoundTripper) *Sender {
	return New(Config{
		State: w.state, Now: w.clock.now, WebURL: webURL, Peers: noPeers,
		Logger: slog.New(slog.DiscardHandler), Metrics: prometheus.NewRegistry(), transport: network,
	})
}

func noPeers() []string { return nil }

func (w *world) lead() {
	ctx, cancel := context.WithCancel(w.Context())
	var running sync.WaitGroup
	running.Go(func() {
		for ctx.Err() == nil {
			_ = w.sender.Run(ctx, w.store)
		}
	})
	running.Go(func() { w.sender.ProbeDetours(ctx) })
	w.crash = func() { cancel(); running.Wait() }
}

func (w *world) store(p fsm.NotificationProgress) error {
	w.mu.Lock()
	refused := w.refuse != nil && w.refuse()
	w.mu.Unlock()
	if refused {
		return errors.New("leadership lost")
	}
	var b fsm.Batch
	b.AddProgress(p)
	return w.apply(&b).Err()
}

func (w *world) apply(b *fsm.Batch) parley.Result {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.state.Apply(&raft.Log{Index: w.state.Applied() + 1, Data: b.Encode(w.clock.now())}).(fsm.Results).At(0)
}

func (w *world) RoundTrip(r *http.Request) (*http.Response, error) {
	w.mu.Lock()
	serve := w.other
	w.mu.Unlock()
	if r.URL.Host == "push.test" {
		serve = w.service.ServeHTTP
	}
	resp := httptest.NewRecorder()
	serve(resp, r)
	if err := r.Context().Err(); err != nil {
		return nil, err
	}
	return resp.Result(), nil
}

func (w *world) serveOther(h http.HandlerFunc) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.other = h
}

func (w *world) do(user string, c parley.Command) parley.Result {
	w.Helper()
	var b fsm.Batch
	r, answered := b.Add(parley.Request{As: w.actors[user], Command: c})
	if !answered {
		r = w.apply(&b)
	}
	if !w.announces {
		w.skipAnnouncements()
	}
	if r.Code != parley.CodeOK {
		w.Fatalf("%+v: %v", c, r.Err())
	}
	return r
}

func (w *world) policy(hosts parley.PushHosts, withText bool) {
	text := parley.PushTextOff
	if withText {
		text = parley.PushTextOn
	}
	w.do("admin", parley.SetPolicy{Change: parley.Policy{PushHosts: hosts, PushText: text}.AsChange()})
}

func (w *world) join(users ...string) {
	for _, user := range users {
		made := w.do("", parley.StoreUser{Name: user, Verifier: "hash"}).Incarnation
		w.actors[user] = &parley.Actor{User: user, Incarnation: made, Credential: uint64(made)}
		w.do(user, parley.SetRole{Room: "#ops", By: user, Role: parley.RoomMember})
	}
}

func (w *world) profile(user string) *parley.Profile {
	r, _ := w.state.Get(parley.GetProfile{User: user})
	return r.Profile
}

func (w *world) set(user, item, value string) {
	w.do(user, parley.SetProfile{User: user, Item: item, Value: value})
}

const phone = parley.ItemDevice + "phone"

func (w *world) subscribe(user, host string) {
	w.set(user, phone, w.service.Subscribe("https://"+host, user, w.profile(user).PushKey))
}

// send sends a message. The attributes must have the form key=value, and be sorted.
func (w *world) send(from, to, text string, attributes ...string) parley.MessageID {
	w.Helper()
	return w.do(from, parley.Send{From: from, To: to, Body: text, Attributes: parley.Attributes(strings.Join(append(attributes, ""), "\n"))}).Message
}

// addWebhook creates a webhook for #Ops that may page. It returns the label, which is also the name of its actor.
func (w *world) addWebhook(creator, label string) string {
	token := parley.Token{Scope: parley.ScopeSend, Room: "#ops", Label: label, Urgent: true}
	token.Issue(creator)
	w.do(creator, parley.AddToken{User: creator, Token: token})
	w.actors[label] = webhookActor(w.state, token)
	return label
}

func webhookActor(state *fsm.FSM, token parley.Token) *parley.Actor {
	room, _ := state.Account(token.Room)
	return &parley.Actor{User: token.Room, Incarnation: room.Incarnation, Credential: uint64(token.Hash.ID()), ByToken: true}
}

// post posts alerts without a start, whose titles are also their keys. The first is the text of the message.
func (w *world) post(webhook string, state parley.AlertState, titles ...string) {
	w.Helper()
	post := parley.Post{Message: parley.Send{To: "#ops", Body: titles[0], Attributes: "kind=notice\n"}}
	for _, title := range titles {
		post.Alerts = append(post.Alerts, parley.Alert{Fingerprint: parley.Fingerprint(title), State: state, Title: title})
	}
	w.do(webhook, post)
}

// pass advances the time, and returns the notifications that arrived meanwhile, without withdrawals.
func (w *world) pass(seconds int) []pushservice.Notification {
	time.Sleep(time.Duration(seconds) * time.Second)
	synctest.Wait()
	notifications := w.service.Notifications()[w.seen:]
	w.seen += len(notifications)
	return slices.DeleteFunc(slices.Clone(notifications), func(n pushservice.Notification) bool { return n.Silent })
}

// want advances the time, and checks that exactly these notifications arrive meanwhile.
func (w *world) want(seconds int, want ...string) []pushservice.Notification {
	w.Helper()
	notifications := w.pass(seconds)
	var got []string
	for _, a := range notifications {
		got = append(got, fmt.Sprintf("%s < %s: %s", a.Device, a.Title, a.Body))
	}
	slices.Sort(got)
	if !slices.Equal(got, want) {
		w.Fatalf("at %s: got %q, want %q", time.Now().UTC().Format(time.TimeOnly), got, want)
	}
	return notifications
}

// wantIdle checks that the leader has no pending records left, and writes nothing to the log.
func (w *world) wantIdle() {
	w.Helper()
	w.want(70)
	before := w.state.Applied()
	w.want(70)
	if w.state.Applied() != before || len(w.state.PendingDeliveries()) > 0 {
		w.Errorf("%d entries while idle; pending: %q", w.state.Applied()-before, w.state.PendingDeliveries())
	}
}
