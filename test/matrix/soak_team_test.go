package matrix

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/cmd/parley/local"
	"github.com/parley-chat/parley/internal/pause"
	"github.com/parley-chat/parley/internal/wait"
	"github.com/parley-chat/parley/test/internal/harness"
	"github.com/parley-chat/parley/test/lab/pushservice"
)

// team is the people and bots of a soak. They use each feature again and again, and clean up after
// themselves, so that a cluster without leaks reaches a steady state.
type team struct {
	e         *env // only for what is safe for concurrent use: failing the test, dialing, and the nodes
	veteran   *local.Node
	ann, ben  person // Ann is an administrator, and owns the rooms. Ben has a phone
	anonymous person
	webhook   parley.Secret // posts to #alerts
	push      *pushservice.Service
	http      *http.Client

	unattachedUploads atomic.Int64 // uploads that no acknowledged message has attached

	features []feature
	working  sync.RWMutex // each use of a feature holds it for reading
	stop     func()       // stops the features and the resident clients, and waits for them

	mu     sync.Mutex
	counts tally
}

// A feature is something that the team does at intervals.
type feature struct {
	name  string
	every time.Duration // the pause between two uses
	// use does it for the nth time, and returns nil only if it has seen the effect.
	use func(ctx context.Context, n int) error
}

// tally counts the uses of each feature, in the order of team.features.
type tally []struct {
	succeeded, failed int
	lastErr           error
}

func (t tally) String() string {
	succeeded, failed := 0, 0
	for _, count := range t {
		succeeded += count.succeeded
		failed += count.failed
	}
	return fmt.Sprintf("%d uses of %d features (%d more failed)", succeeded, len(t), failed)
}

// person is a client with a session.
type person struct {
	*client.Client
	session *parley.Session
}

func newPerson(c *client.Client) person { return person{c, c.Session()} }

// do runs commands in order, until one fails or is refused.
func (p person) do(ctx context.Context, commands ...parley.Command) error {
	for _, c := range commands {
		if _, err := p.run(ctx, c); err != nil {
			return err
		}
	}
	return nil
}

// run runs a command, and returns a refusal as an error.
func (p person) run(ctx context.Context, c parley.Command) (parley.Result, error) {
	r, err := p.session.Do(ctx, c)
	if err == nil {
		err = r.Err()
	}
	if err != nil {
		return r, fmt.Errorf("%T: %w", c, err)
	}
	return r, nil
}

// retainedFiles is the retention of the room #files.
const retainedFiles = 10

// startTeam creates the users and rooms, and starts to use the features. It serves a push service on listener.
func startTeam(e *env, veteran *local.Node, listener net.Listener) *team {
	t := &team{e: e, veteran: veteran, push: pushservice.New(e.T)}
	t.http = &http.Client{Transport: &http.Transport{DialContext: t.dial, DisableKeepAlives: true}}
	server := &http.Server{Handler: t.push}
	go server.Serve(listener)
	e.Cleanup(func() { server.Close() })
	t.createUsersAndRooms()
	t.addPhone(listener.Addr().String())

	// Ben reads until the end of the test, because the checker waits for what he has not seen.
	var readers sync.WaitGroup
	readers.Go(func() { t.readMail(e.Context(), t.ann, "ann") })
	readers.Go(func() { t.readMail(e.Context(), t.ben, "ben") })
	e.Cleanup(readers.Wait)

	ctx, cancel := context.WithCancel(e.Context())
	var running sync.WaitGroup
	t.stop = func() {
		cancel()
		running.Wait()
	}
	e.Cleanup(t.stop)
	t.features = slices.Concat(t.chatFeatures(), t.visitorFeatures())
	t.counts = make(tally, len(t.features))
	for i := range t.features {
		running.Go(func() { t.repeatFeature(ctx, i) })
	}
	running.Go(func() { t.stayConnected(ctx, t.resideOnIRC) })
	running.Go(func() { t.stayConnected(ctx, t.resideOnWebSocket) })
	return t
}

func (t *team) clientConfig(who parley.Credentials) client.Config {
	return client.Config{Servers: t.e.Servers(), Dial: t.e.Dial, Credentials: client.Static(who)}
}

func (t *team) createUsersAndRooms() {
	e := t.e
	t.anonymous = newPerson(harness.NewClientWith(e.T, t.clientConfig(parley.Credentials{})))
	register := func(name string) person {
		harness.MustDo(e.T, t.anonymous.session, parley.CreateUser{Name: name, Password: harness.Password})
		return newPerson(harness.NewClientWith(e.T, t.clientConfig(parley.Credentials{User: name, Password: harness.Password})))
	}
	t.ann, t.ben = register("ann"), register("ben")
	for _, name := range []string{"framed", "classic", "grpc", "json", "websocket", "irc", "ircresident", "webresident"} {
		harness.MustDo(e.T, t.anonymous.session, parley.CreateUser{Name: name})
	}
	harness.MustAdmin(e.T, t.veteran, "admin", "promote", "ann")
	harness.MustAdmin(e.T, t.veteran, "admin", "policy", "registration", "invite")

	retention := map[string]uint32{"#checked": 500, "#ops": 200, "#alerts": 50, "#pager": 50, "#files": retainedFiles}
	for room, messages := range retention {
		harness.MustDo(e.T, t.ann.session, parley.CreateRoom{Name: room, Settings: parley.RoomSettings{RetentionMessages: messages}})
		harness.MustDo(e.T, t.ben.session, parley.SetRole{Room: room, Role: parley.RoomMember})
		harness.MustDo(e.T, t.ann.session, appointModerator(room, "ben"))
		for _, resident := range []string{"ircresident", "webresident"} {
			harness.MustDo(e.T, t.anonymous.session, parley.SetRole{Room: room, By: resident, Role: parley.RoomMember})
		}
	}
	webhook := parley.Token{Scope: parley.ScopeSend, Room: "#alerts", Urgent: true}
	t.webhook = webhook.Issue("ann")
	harness.MustDo(e.T, t.ann.session, parley.AddToken{User: "ann", Token: webhook})
}

// appointModerator returns the command that frees a member from the hourly limit on writing in a full room.
func appointModerator(room, user string) parley.Command {
	return parley.SetRole{Room: room, User: user, Role: parley.RoomModerator}
}

// addPhone gives Ben a device at the push service on host.
func (t *team) addPhone(host string) {
	e := t.e
	harness.MustAdmin(e.T, t.veteran, "admin", "policy", "push-hosts", host)
	var key string
	wait.Until(e.T, "the cluster has its keys", func() bool {
		if r, err := parley.Ask(e.Context(), t.ben, parley.GetProfile{User: "ben"}); err == nil {
			key = r.Profile.PushKey
		}
		return key != ""
	})
	phone := t.push.Subscribe("http://"+host, "ben", key)
	harness.MustDo(e.T, t.ben.session, parley.SetProfile{User: "ben", Item: parley.ItemDevice + "phone", Value: phone})
}

// fillTables fills the tables that are bounded, but would grow for hours at the team's pace. It does what
// the features do, so that later entries are as large as those that they replace.
func (t *team) fillTables() {
	// A webhook remembers about 5,000 alerts, and the cluster the reports of 4,096 urgent messages.
	t.useQuickly(5500, t.fireAndResolve, t.pageAndConfirm)
	// A node caches 4,096 logins with tokens. These also fill the table of sessions.
	t.useQuickly(4096, t.logInWithNewToken)
	// Ben keeps 1,000 conversations, and IRC remembers 1,000 users who have left.
	const passersBy = 1000
	code, hash := parley.NewInvite()
	harness.MustDo(t.e.T, t.ann.session, parley.AddInvite{Hash: hash, Lifetime: time.Hour, Uses: passersBy})
	t.useQuickly(passersBy, func(ctx context.Context, n int) error {
		name := fmt.Sprint("guest", n)
		return errors.Join(
			t.anonymous.do(ctx, parley.CreateUser{Name: name, Invite: code}, parley.Send{From: name, To: "ben", Body: "hello"}),
			t.visitIRC(ctx, t.veteran, name, "a note"),
			t.anonymous.do(ctx, parley.DeleteUser{Name: name}),
		)
	})
}

// logInWithNewToken is issueAndRevoke without its slow logins: those with a password, and those that fail.
func (t *team) logInWithNewToken(ctx context.Context, _ int) error {
	token := parley.Token{Scope: parley.ScopeFull}
	login := parley.Credentials{Token: token.Issue("ben")}
	return errors.Join(
		t.ben.do(ctx, parley.AddToken{User: "ben", Token: token}),
		t.withLogin(login, func(bot person) error { return bot.do(ctx, parley.Send{To: "#ops", Body: "deployed"}) }),
		t.ben.do(ctx, parley.RevokeToken{User: "ben", ID: token.Hash.ID()}),
	)
}

// useQuickly uses each of the features so many times, without pauses.
func (t *team) useQuickly(times int, features ...func(ctx context.Context, n int) error) {
	const first = 1_000_000 // the regular uses count from 0, and never get here
	all, ctx := errgroup.WithContext(t.e.Context())
	all.SetLimit(8) // a person may have 20 open urgent messages
	for n := range times {
		all.Go(func() error {
			ctx, cancel := context.WithTimeout(ctx, wait.Timeout)
			defer cancel()
			for _, use := range features {
				if err := use(ctx, first+n); err != nil {
					return err
				}
			}
			return nil
		})
	}
	if err := all.Wait(); err != nil {
		t.e.Fatal("filling the tables: ", err)
	}
}

// readMail reads and acknowledges a user's messages until ctx ends. Those of #checked go to the checker.
func (t *team) readMail(ctx context.Context, p person, user string) {
	checked := t.e.load.Log.Reader(user, "#checked")
	for m, err := range p.Receive(ctx, user, 0) {
		if err != nil && ctx.Err() == nil {
			t.e.Errorf("reading %s: %v", user, err)
		}
		if err == nil && m.To == "#checked" {
			checked.Deliver(m)
		}
	}
}

// repeatFeature uses feature i until ctx ends. That does not interrupt a use, which could then not clean up.
func (t *team) repeatFeature(ctx context.Context, i int) {
	f := t.features[i]
	for n := 0; pause.For(ctx, f.every); n++ {
		t.working.RLock()
		useCtx, cancel := context.WithTimeout(t.e.Context(), wait.Timeout)
		err := f.use(useCtx, n)
		cancel()
		t.working.RUnlock()

		t.mu.Lock()
		if err == nil {
			t.counts[i].succeeded++
		} else {
			t.counts[i].failed++
			t.counts[i].lastErr = err
			t.e.note("%s failed: %v", f.name, err)
		}
		t.mu.Unlock()
	}
}

// whileIdle waits until no feature is in use, and keeps it so while it calls do.
func (t *team) whileIdle(do func()) {
	t.working.Lock()
	defer t.working.Unlock()
	do()
}

// tally returns the counts so far.
func (t *team) tally() tally {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.Clone(t.counts)
}

// awaitStaleRead waits until a node without a majority answers from its own state.
func (t *team) awaitStaleRead(n *local.Node) {
	harness.Eventually(t.e.T, func() error {
		ctx, cancel := context.WithTimeout(t.e.Context(), 10*time.Second)
		defer cancel()
		header, err := t.post(ctx, n, "/parley.v1.ChatService/History?stale", `{"conversation": "#ops", "by": "webresident"}`)
		if err == nil && header.Get("Parley-As-Of") == "" {
			return fmt.Errorf("%s has no majority, but its answer is not marked as stale", n.Name)
		}
		return err
	})
}
