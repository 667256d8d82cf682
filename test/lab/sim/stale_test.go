package sim

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/node"
	"github.com/parley-chat/parley/transport/auth"
)

// lastNode is a cluster of three nodes in virtual time, of which the follower last will be left alone. The
// user ann has a password and one message.
type lastNode struct {
	*Cluster
	t    *testing.T
	last string
}

var annsLogin = parley.Credentials{User: "ann", Password: "a long password"}

func runLastNode(t *testing.T, test func(t *testing.T, c *lastNode)) {
	t.Helper()
	dir, err := os.MkdirTemp(place(), "parley-last-")
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)
	synctest.Test(t, func(t *testing.T) {
		c := &lastNode{Cluster: NewCluster(23, dir, 3, LAN, slog.New(slog.DiscardHandler)), t: t}
		defer func() {
			c.Close()
			c.net.KillAll()
			time.Sleep(drains)
			if p := c.Problems(); len(p) > 0 {
				t.Error(p)
			}
		}()
		c.start(c.names...)
		c.last = c.others(c.leader())[0]
		c.must(parley.CreateUser{Name: annsLogin.User, Password: annsLogin.Password})
		c.must(parley.Send{To: "ann", Body: "the runbook"})
		test(t, c)
	})
}

// start starts nodes, and gives them time to elect a leader, if they can.
func (c *lastNode) start(names ...string) {
	c.t.Helper()
	for _, name := range names {
		if err := c.Start(name); err != nil {
			c.t.Fatal(err)
		}
	}
	time.Sleep(5 * time.Second)
}

func (c *lastNode) others(but string) []string {
	return slices.DeleteFunc(slices.Clone(c.names), func(name string) bool { return name == but })
}

func (c *lastNode) crash(names ...string) {
	for _, name := range names {
		c.Crash(name, false)
	}
}

// restartAlone kills all nodes, the last one first, and starts only that one again.
func (c *lastNode) restartAlone() {
	c.t.Helper()
	c.crash(c.last)
	c.crash(c.others(c.last)...)
	c.start(c.last)
}

func (c *lastNode) auth() *auth.Authorizer {
	return auth.New(auth.Config{Cluster: c.node(c.last), Params: auth.Params{Memory: 8, Passes: 1}})
}

// must runs a command, and returns as soon as the last node has applied it.
func (c *lastNode) must(command parley.Command) parley.Result {
	c.t.Helper()
	var s parley.Service = c.auth().Root()
	if _, ok := command.(parley.Send); ok { // administrators cannot send
		s = c.node(c.last)
	}
	r, err := parley.NewSession(s).Do(c.t.Context(), command)
	if err != nil || r.Code != parley.CodeOK {
		c.t.Fatalf("%T: %v %v", command, r.Err(), err)
	}
	if _, err := c.node(c.last).Get(c.t.Context(), parley.GetPolicy{}); err != nil {
		c.t.Fatal(err)
	}
	return r
}

func (c *lastNode) addToken(token parley.Token) (parley.Credentials, parley.TokenID) {
	c.t.Helper()
	text := token.Issue("ann")
	c.must(parley.AddToken{User: "ann", Token: token})
	return parley.Credentials{Token: text}, token.Hash.ID()
}

// readStale returns ann's messages at the last node, and the time of that answer if it is stale.
func (c *lastNode) readStale() (bodies string, asOf time.Time, err error) {
	ctx, reads := parley.WithStale(c.t.Context())
	r, err := parley.Ask(ctx, c.node(c.last), parley.Inbox{User: "ann"})
	for _, m := range r.Messages {
		bodies += m.Body
	}
	return bodies, reads.AsOf(), err
}

func (c *lastNode) wantRefusal(when string, want parley.Reason) {
	c.t.Helper()
	if bodies, _, err := c.readStale(); parley.ReasonOf(err) != want {
		c.t.Errorf("%s: read %q, %v; want %s", when, bodies, err, want)
	}
}

// accepts reports whether the last node accepts a login, with or without stale reads.
func (c *lastNode) accepts(who parley.Credentials) bool {
	stale, _ := parley.WithStale(c.t.Context())
	return slices.ContainsFunc([]context.Context{c.t.Context(), stale}, func(ctx context.Context) bool {
		_, _, err := c.auth().Login(ctx, who)
		return err == nil
	})
}

func TestReadsAreStaleOnlyOnRequestAndWithoutMajority(t *testing.T) {
	runLastNode(t, func(t *testing.T, c *lastNode) {
		if bodies, asOf, err := c.readStale(); bodies != "the runbook" || !asOf.IsZero() {
			t.Errorf("with a majority: %q as of %v, %v", bodies, asOf, err)
		}
		c.crash(c.others(c.last)...)
		crashed := time.Now()
		for _, when := range []string{"while the node still believes in its leader", "without a leader"} {
			if bodies, asOf, err := c.readStale(); bodies != "the runbook" || asOf.IsZero() || asOf.After(crashed) {
				t.Errorf("%s: %q as of %v, %v", when, bodies, asOf, err)
			}
			if r, err := c.node(c.last).Get(t.Context(), parley.Inbox{User: "ann"}); err == nil {
				t.Errorf("%s, a client that has not asked has read %v", when, r.Messages)
			}
			time.Sleep(5 * time.Second)
		}
		ctx, _ := parley.WithStale(t.Context())
		for _, q := range []parley.Query{parley.Presence{By: "ann"}, parley.MaySend{To: "ann"}} {
			if _, err := c.node(c.last).Get(ctx, q); parley.CodeOf(err) != parley.CodeNoQuorum {
				t.Errorf("%T: %v", q, err)
			}
		}
		for m, err := range c.node(c.last).Watch(ctx, "ann", 0) {
			if parley.CodeOf(err) != parley.CodeNoQuorum {
				t.Errorf("a watch: %v, %v", m, err)
			}
			break
		}
		c.start(c.others(c.last)[0])
		if bodies, asOf, err := c.readStale(); bodies != "the runbook" || !asOf.IsZero() {
			t.Errorf("when the majority is back: %q as of %v, %v", bodies, asOf, err)
		}
	})
}

// In each case, the node is killed as soon as it has applied the command, long before its next checkpoint.
func TestNodeRestartedAloneRefusesLoginsThatHaveEnded(t *testing.T) {
	for name, end := range map[string]func(c *lastNode) (parley.Credentials, parley.Command){
		"revoked token": func(c *lastNode) (parley.Credentials, parley.Command) {
			who, id := c.addToken(parley.Token{})
			return who, parley.RevokeToken{User: "ann", ID: id}
		},
		"old password": func(*lastNode) (parley.Credentials, parley.Command) {
			return annsLogin, parley.SetPassword{User: "ann", New: "another password"}
		},
		"disabled user": func(*lastNode) (parley.Credentials, parley.Command) {
			return annsLogin, parley.SetDisabled{User: "ann", Disabled: true}
		},
		"deleted user": func(*lastNode) (parley.Credentials, parley.Command) {
			return annsLogin, parley.DeleteUser{Name: "ann"}
		},
	} {
		t.Run(name, func(t *testing.T) {
			runLastNode(t, func(t *testing.T, c *lastNode) {
				who, command := end(c)
				if _, _, err := c.node(c.last).Digest(); err != nil { // it writes a checkpoint that has the login
					t.Fatal(err)
				}
				if !c.accepts(who) {
					t.Fatal("the login is refused too early")
				}
				c.must(command)
				c.restartAlone()
				if c.accepts(who) {
					t.Error("the login is accepted again")
				}
			})
		})
	}
}

func TestNodeRestartedAloneShowsNothingUncommitted(t *testing.T) {
	runLastNode(t, func(t *testing.T, c *lastNode) {
		c.last = c.leader()
		for _, other := range c.others(c.last) {
			defer c.net.Cut(c.last, other)()
		}
		if r, err := parley.Do(t.Context(), c.node(c.last), parley.Request{Command: parley.Send{To: "ann", Body: "!"}}); err == nil {
			t.Fatal("a leader that is cut off has answered:", r)
		}
		c.restartAlone()
		if bodies, _, err := c.readStale(); bodies != "the runbook" {
			t.Errorf("read %q, %v", bodies, err)
		}
	})
}

func TestTokensAndTicketsExpireAtNodeRestartedAlone(t *testing.T) {
	runLastNode(t, func(t *testing.T, c *lastNode) {
		token, _ := c.addToken(parley.Token{Expires: time.Now().Add(time.Hour)})
		_, id, err := c.auth().Login(t.Context(), annsLogin)
		if err != nil {
			t.Fatal(err)
		}
		ticket := parley.Credentials{Token: id.Ticket}
		c.restartAlone()
		if !c.accepts(token) || !c.accepts(ticket) {
			t.Errorf("within their hour: token %t, ticket %t", c.accepts(token), c.accepts(ticket))
		}
		c.crash(c.last)
		time.Sleep(time.Hour)
		c.start(c.last)
		if c.accepts(token) || c.accepts(ticket) {
			t.Errorf("after their hour: token %t, ticket %t", c.accepts(token), c.accepts(ticket))
		}
		if _, id, err = c.auth().Login(t.Context(), annsLogin); err != nil || id.Ticket != "" {
			t.Errorf("a full ticket by one node's clock: %v, %v", id.Ticket, err)
		}
		ctx, _ := parley.WithStale(t.Context())
		if _, id, err = c.auth().Login(ctx, annsLogin); err != nil || !c.accepts(parley.Credentials{Token: id.Ticket}) {
			t.Errorf("a new ticket for reading is refused: %v", err)
		}
	})
}

func TestPolicyLimitsStaleReads(t *testing.T) {
	runLastNode(t, func(t *testing.T, c *lastNode) {
		c.crash(c.names...)
		time.Sleep(parley.DefaultStaleAge - time.Minute)
		c.start(c.last)
		c.wantRefusal("just within the age", "")
		time.Sleep(time.Minute)
		c.wantRefusal("beyond the age", parley.ReasonStateTooOld)

		c.start(c.others(c.last)...)
		c.must(parley.SetPolicy{Change: parley.Policy{StaleAge: parley.NoStaleReads}.AsChange()})
		c.wantRefusal("turned off, with a majority", "")
		c.restartAlone()
		c.wantRefusal("turned off", parley.ReasonStaleReadsDisabled)
	})
}

// The last entry of a quiet cluster is old, but its nodes are not out of date.
func TestStaleAnswerIsAsOfTheLastContact(t *testing.T) {
	runLastNode(t, func(t *testing.T, c *lastNode) {
		want := func(when string, lost time.Time, slack time.Duration) {
			t.Helper()
			if _, asOf, err := c.readStale(); asOf.After(lost) || asOf.Before(lost.Add(-slack)) {
				t.Errorf("%s: as of %v, %v; want at most %v before %v", when, asOf, err, slack, lost)
			}
		}
		time.Sleep(6 * time.Minute)
		lost := time.Now()
		c.restartAlone()
		want("killed together with the others", lost, 5*time.Minute)

		c.start(c.others(c.last)...)
		time.Sleep(time.Minute)
		lost = time.Now()
		c.crash(c.others(c.last)...)
		time.Sleep(time.Minute)
		want("alone", lost, 15*time.Second)
		c.restartAlone()
		want("killed later than the others", lost, 15*time.Second)
	})
}

func TestRemovedNodeServesNoStaleReads(t *testing.T) {
	runLastNode(t, func(t *testing.T, c *lastNode) {
		c.crash(c.last)
		if _, err := c.node(c.leader()).Remove(t.Context(), c.last); err != nil {
			t.Fatal(err)
		}
		c.start(c.last)
		c.wantRefusal("while the others say so", parley.ReasonNodeRemoved)
		c.restartAlone()
		c.wantRefusal("when they are gone", parley.ReasonNodeRemoved)
	})
}

func TestStaleDownloadSaysThatTheNodeLacksTheFile(t *testing.T) {
	runLastNode(t, func(t *testing.T, c *lastNode) {
		c.must(parley.CreateUser{Name: "bob"})
		f, err := c.node(c.last).Upload(t.Context(), parley.Upload{By: "bob", Body: strings.NewReader("graph")})
		if err != nil {
			t.Fatal(err)
		}
		attributes := parley.MakeAttributes(map[string]string{parley.AttrFile: f.ID.String()})
		sent := c.must(parley.Send{From: "bob", To: "ann", Attributes: attributes})
		download := func(n *node.Node) error {
			ctx, _ := parley.WithStale(t.Context())
			_, _, err := n.Download(ctx, parley.Download{Of: "bob", By: "ann", Message: sent.Message})
			return err
		}
		c.restartAlone()
		if err := download(c.node(c.last)); err != nil {
			t.Error(err)
		}
		c.crash(c.last)
		if err := os.RemoveAll(filepath.Join(c.dirOf(c.last), "group-0", "files")); err != nil {
			t.Fatal(err)
		}
		c.start(c.last)
		if err := download(c.node(c.last)); parley.ReasonOf(err) != parley.ReasonFileNotOnNode {
			t.Error("without the file:", err)
		}
	})
}

func TestUnappliedNamesTheNodesThatLackACommand(t *testing.T) {
	runLastNode(t, func(t *testing.T, c *lastNode) {
		if names, err := c.node(c.last).Unapplied(t.Context()); len(names) > 0 || err != nil {
			t.Errorf("with all nodes: %q, %v", names, err)
		}
		down := slices.DeleteFunc(c.others(c.last), func(name string) bool { return name == c.leader() })
		c.crash(down...)
		c.must(parley.SetDisabled{User: "ann", Disabled: true})
		if names, err := c.node(c.last).Unapplied(t.Context()); !slices.Equal(names, down) {
			t.Errorf("got %q, %v; want %q", names, err, down)
		}
	})
}
