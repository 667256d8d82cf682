package classic_test

import (
	"testing"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client/parleytest"
	"github.com/parley-chat/parley/transport/auth"
	"github.com/parley-chat/parley/transport/classic"
)

// guarded is a world whose gateway checks logins and rights, as on a real node.
type guarded struct {
	*world
	guard *auth.Authorizer
}

func newGuarded(t *testing.T, policy parley.Policy) *guarded {
	t.Helper()
	fake := parleytest.NewFake()
	t.Cleanup(fake.Close)
	guard := auth.New(auth.Config{Cluster: fake})
	w := newWorld(t, classic.Config{Service: guard.Anonymous, Login: guard.Login})
	w.fake = fake
	g := &guarded{world: w, guard: guard}
	g.admin(parley.SetPolicy{Change: policy.AsChange()})
	return g
}

// admin runs an administrator's command.
func (g *guarded) admin(c parley.Command) {
	g.Helper()
	r, err := parley.Do(g.Context(), g.guard.Root(), parley.Request{Command: c})
	if err != nil || r.Code != parley.CodeOK {
		g.Fatalf("%T: %+v, %v", c, r, err)
	}
}

// TestClassicOpen: in an open cluster, clients need no password, but cannot act as a user who has one.
func TestClassicOpen(t *testing.T) {
	w := newGuarded(t, parley.Policy{})
	w.admin(parley.CreateUser{Name: "ann", Password: "ann's password"})
	c := w.dial()
	c.ask("create", "bob", "ok")
	c.ask("create", "bob,x", "notok") // a name has no comma
	c.ask("create", "cy,sesame sesame", "notok")
	c.ask("connect", "bob,x", "notok")
	c.ask("connect", "bob", "ok")
	c.ask("send", "ann,hello", "ok")
	c.ask("connect", "ann", "notok")
	c.ask("connect", "ann,wrong", "notok")
	w.dial().ask("send", "bob,still bob", "ok")
	c.expect("string still bob")
	c.ask("delete", "ann", "notok")
	c.ask("list", "", "list ann,bob")
	c.ask("connect", "ann,ann's password", "string hello", "ok")
	c.ask("send", "bob,from ann", "ok")
	w.eventually("bob has it", func() bool { return len(w.unread("bob")) > 0 })
	c.ask("delete", "bob", "ok")
	c.ask("list", "", "list ann")
	c.ask("delete", "ann", "ok")
	c.ask("list", "", "list")
}

// TestClassicRequired: nothing but creating a user works before connect.
func TestClassicRequired(t *testing.T) {
	t.Parallel()
	w := newGuarded(t, parley.Policy{Auth: parley.AuthRequired})
	c, d := w.dial(), w.dial()
	c.ask("create", "ann", "notok")
	c.ask("create", "ann,short", "notok")
	c.ask("create", "ann,a password, with commas", "ok")
	d.ask("create", "bob,bob's password", "ok")
	for _, cmd := range [][2]string{
		{"send", "bob,hello"}, {"list", ""},
		{"connect", "ann"}, {"connect", "ann,wrong"}, {"connect", "nobody,wrong"}, {"connect", "ann,"},
	} {
		c.ask(cmd[0], cmd[1], "notok")
	}
	c.ask("delete", "ann", "notok")
	c.ask("connect", "ann,a password, with commas", "ok")
	d.ask("connect", "bob,bob's password", "ok")
	c.ask("send", "bob,hello", "ok")
	d.expect("string hello")
	c.ask("delete", "bob", "notok")
	c.ask("list", "", "list ann,bob")

	// The end of a login is the end of the connection's user.
	w.admin(parley.SetPassword{User: "ann", New: "another password"})
	w.eventually("the watch of ann ends", func() bool { return w.fake.Watches() == 1 })
	d.ask("send", "ann,for ann only", "ok")
	c.ask("send", "bob,not any more", "notok")
	c.ask("list", "", "notok")
	c.ask("connect", "ann,a password, with commas", "notok")
	c.ask("connect", "ann,another password", "string for ann only", "ok")
	c.ask("delete", "ann", "ok")
	c.ask("list", "", "notok")
	w.allGone("ann")
}

// allGone waits until a user is gone.
func (g *guarded) allGone(user string) {
	g.Helper()
	g.eventually(user+" is gone", func() bool {
		a, err := g.fake.Account(user)
		return err == nil && a.Key == ""
	})
}

func TestClassicInvite(t *testing.T) {
	w := newGuarded(t, parley.Policy{Auth: parley.AuthRequired, Registration: parley.RegistrationInvite})
	code, hash := parley.NewInvite()
	w.admin(parley.AddInvite{Hash: hash, Uses: 1})
	c := w.dial()
	c.ask("create", "ann,a password", "notok")
	c.ask("create", "ann,a password,parleyinvite_x", "notok")
	c.ask("create", "ann,a password, with commas,"+string(code), "ok")
	c.ask("create", "bob,a password,"+string(code), "notok")
	c.ask("connect", "ann,a password, with commas", "ok")
}
