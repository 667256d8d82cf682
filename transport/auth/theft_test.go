package auth

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client"
)

// theft is a cluster in which the user vic has been robbed. Clients use the node n1, and n2 is the stolen one.
type theft struct {
	*ssoStage
	server     string         // the address of the gateways
	stolenRoot parley.Service // root at n2
	since      time.Time      // for 'admin revoke --since'
}

var victim = parley.Credentials{User: "vic", Password: "the stolen password"}

const newPassword = "a new password"

func newTheft(t *testing.T) *theft {
	s := &theft{ssoStage: newSSOStage(t)}
	s.fake.SetMembers("n1", "n2")
	s.guard = quick(Config{Cluster: s.fake, Node: "n1", MaxDelay: time.Nanosecond})
	s.root, s.stolenRoot = s.guard.Root(), quick(Config{Cluster: s.fake, Node: "n2"}).Root()
	s.since = s.fake.Now()
	s.server = s.serve()
	policy := s.fake.Policy()
	policy.PushHosts = "push.test"
	s.must(s.root, parley.SetPolicy{Change: policy.AsChange()})
	s.must(s.root, parley.CreateUser{Name: "vic", Password: victim.Password})
	s.must(s.login(victim), parley.SetRole{Room: "#room", Role: parley.RoomMember})
	return s
}

const revokeSinceStep = "and then `admin revoke --since`"

// theftSteps has the columns of the table in SECURITY.md.
var theftSteps = map[string]func(*theft){
	"a new password alone": func(s *theft) {
		s.must(s.login(victim), parley.SetPassword{User: "vic", Current: victim.Password, New: newPassword})
	},
	"`token revoke --all`": func(s *theft) { s.must(s.login(victim), parley.RevokeToken{User: "vic"}) },
	"`admin passwd --tokens`": func(s *theft) {
		s.must(s.root, parley.SetPassword{User: "vic", New: newPassword, LockOut: true})
	},
	"a reset link": func(s *theft) {
		if !s.resetLink(s.root, "vic")() {
			s.t.Fatal("the reset link does not work")
		}
	},
	"`member remove`": func(s *theft) { s.fake.SetMembers("n1") },
	revokeSinceStep: func(s *theft) {
		s.fake.SetMembers("n1")
		s.must(s.root, parley.RevokeSince{Since: s.since})
		s.turnOn() // as root does sooner or later
	},
}

// probe tries a credential once, and reports whether it works.
type probe func() bool

// theftRows has the rows of the table in SECURITY.md.
var theftRows = map[string]struct {
	sources string // the commands that make the credential, and the constants for its prefix and its kind
	make    func(*theft) probe
}{
	"password": {"CreateUser StoreUser SetPassword StorePassword", func(s *theft) probe { return s.logsIn(victim) }},
	"token":    {"AddToken tokenPrefix", func(s *theft) probe { return s.logsIn(s.token()) }},
	"webhook": {"AddToken", func(s *theft) probe {
		webhook := parley.Token{Scope: parley.ScopeSend, Room: "#room"}
		text := webhook.Issue("vic")
		s.must(s.login(victim), parley.AddToken{User: "vic", Token: webhook})
		return s.logsIn(parley.Credentials{Token: text})
	}},
	"ticket": {"ticketPrefix passwordTicket", func(s *theft) probe { return s.logsIn(s.forge("vic", passwordTicket)) }},
	"read-only ticket from a node without a majority": {"readOnlyTicket", func(s *theft) probe {
		return s.logsIn(s.forge("vic", readOnlyTicket))
	}},
	"SSO ticket": {"ssoTicket", func(s *theft) probe { return s.logsIn(s.linkByReservation()) }},
	"SSO proof": {"proofPrefix", func(s *theft) probe {
		s.linkByReservation()
		proof := s.prove("1", "")
		return func() bool { return s.opensAccount(proof) }
	}},

	"open connection, by password":   {"", func(s *theft) probe { return s.openConnections(victim) }},
	"open connection, by token":      {"", func(s *theft) probe { return s.openConnections(s.token()) }},
	"open connection, by ticket":     {"", func(s *theft) probe { return s.openConnections(s.forge("vic", passwordTicket)) }},
	"open connection, by SSO ticket": {"", func(s *theft) probe { return s.openConnections(s.linkByReservation()) }},

	"device": {"SetProfile", func(s *theft) probe {
		s.addDevice()
		return func() bool {
			r, err := parley.Ask(s.ctx, s.fake, parley.GetProfile{User: "vic"})
			s.check(err)
			return len(r.Profile.Devices) > 0
		}
	}},
	"Confirm button": {"ConfirmByLink", func(s *theft) probe {
		item := s.addDevice()
		page := s.must(s.as["bob"], parley.Send{To: "vic", Body: "db-1 is down", Attributes: "urgent=true\n"})
		return s.accepts(parley.ConfirmByLink{Secret: s.fake.ConfirmSecret("vic", item, page.Message)})
	}},

	"SSO identity that was linked with a password": {"LinkSSOIdentity StoreSSOIdentity", func(s *theft) probe {
		s.must(s.login(victim), parley.LinkSSOIdentity{User: "vic", Proof: s.prove("1", "").Text})
		s.enter(s.prove("1", "thief@example.org"), "", "vic") // this must not launder it
		return s.entersBySSO
	}},
	"any other SSO identity": {"Vouch SetSSO", func(s *theft) probe {
		s.linkByReservation()
		return s.entersBySSO
	}},
	"reservation for an SSO address": {"SetSSOAddress", func(s *theft) probe {
		s.must(s.root, parley.SetSSOAddress{User: "vic", Address: "vic@example.org"})
		return s.entersBySSO
	}},

	"reset link for the user, from root": {"AddReset resetPrefix", func(s *theft) probe { return s.resetLink(s.root, "vic") }},
	"reset link that the user has made":  {"AddReset", func(s *theft) probe { return s.resetLink(s.administrator(), "ann") }},
	"invitation that the user has made":  {"AddInvite", func(s *theft) probe { return s.invitation(s.administrator()) }},
	"account that was created or taken over with those": {"ResetPassword BeginReset FinishReset", func(s *theft) probe {
		s.invitation(s.administrator())()
		s.resetLink(s.administrator(), "ann")()
		return s.unanimous(map[string]probe{
			"created":    s.logsIn(parley.Credentials{User: "eve", Password: newPassword}),
			"taken over": s.logsIn(parley.Credentials{User: "ann", Password: newPassword}),
		})
	}},
	"invitation from root":                        {"AddInvite invitePrefix", func(s *theft) probe { return s.invitation(s.root) }},
	"reset link that was made at the stolen node": {"AddReset", func(s *theft) probe { return s.resetLink(s.stolenRoot, "ann") }},
	"invitation that was made at the stolen node": {"AddInvite", func(s *theft) probe { return s.invitation(s.stolenRoot) }},
}

// makeNoCredential names the commands that give nobody a way to log in, or to act or be notified as a user.
const makeNoCredential = `DeleteUser Send Ack RevokeToken SetPolicy RevokeInvite Refuse CreateRoom SetRoom DeleteRoom SetRole
	Mark SetDisabled SetAdministrator EnableBrowserPush UnlinkSSOIdentity RecordSync RevokeSince
	Post ConfirmAlerts AdoptWebhook AllowPushHost`

func TestEachStepEndsWhatTheTableSays(t *testing.T) {
	steps, rows := readTheftTable(t)
	for row, cells := range rows {
		t.Run(row, func(t *testing.T) {
			t.Parallel()
			if !theftRows[row].make(newTheft(t))() {
				t.Fatal("the credential does not work even before any step")
			}
			for i, step := range steps {
				t.Run(step, func(t *testing.T) { tryCell(t, row, step, cells[i]) })
			}
		})
	}
}

func tryCell(t *testing.T, row, step, cell string) {
	s := newTheft(t)
	works := theftRows[row].make(s)
	switch cell {
	case "–":
		s.wantRefused(s.root, parley.AddReset{User: "vic", Lifetime: time.Hour}, parley.ReasonTargetIsAdministrator)
		return
	case "stays", "ends", "ends if new":
	default:
		t.Fatalf("the cell %q has no meaning", cell)
	}
	theftSteps[step](s)
	if got := works(); got != (cell == "stays") {
		t.Errorf("works: %v, but the table says %q", got, cell)
	}
	if step != revokeSinceStep {
		return
	}
	s = newTheft(t)
	works = theftRows[row].make(s)
	s.since = s.fake.Now().Add(time.Second)
	theftSteps[step](s)
	if got := works(); got != (cell != "ends") {
		t.Errorf("one from before TIME works: %v, but the table says %q", got, cell)
	}
}

// readTheftTable returns the table of SECURITY.md. It fails unless the table has exactly the rows and columns of this file.
func readTheftTable(t *testing.T) (steps []string, rows map[string][]string) {
	text, err := os.ReadFile("../../SECURITY.md")
	if err != nil {
		t.Fatal(err)
	}
	_, table, _ := strings.Cut(string(text), "\n| credential ")
	table, _, _ = strings.Cut(table, "\n\n")
	rows = make(map[string][]string)
	for i, line := range strings.Split(table, "\n") {
		cells := strings.Split(strings.Trim(line, "| "), " | ")
		switch {
		case i == 0:
			steps = cells
		case i > 1:
			rows[cells[0]] = cells[1:]
		}
	}
	if got, want := slices.Sorted(slices.Values(steps)), slices.Sorted(maps.Keys(theftSteps)); !slices.Equal(got, want) {
		t.Fatalf("SECURITY.md has the steps %q, and the test has %q", got, want)
	}
	if got, want := slices.Sorted(maps.Keys(rows)), slices.Sorted(maps.Keys(theftRows)); !slices.Equal(got, want) {
		t.Fatalf("SECURITY.md has the credentials %q, and the test has %q", got, want)
	}
	return steps, rows
}

// A new kind of credential comes with a command, a prefix for its text, or a kind of ticket.
func TestEachKindOfCredentialHasARow(t *testing.T) {
	known := strings.Fields(makeNoCredential)
	for _, row := range theftRows {
		known = append(known, strings.Fields(row.sources)...)
	}
	var found []string
	for number := range 256 {
		if spec, ok := parley.SpecByNumber(uint8(number)); ok {
			found = append(found, strings.TrimPrefix(fmt.Sprintf("%T", spec.Command), "parley."))
		}
	}
	constant := regexp.MustCompile(`(\w+) +(?:= "parley[a-z]*_"|ticketKind =)`)
	for _, pattern := range []string{"../*/*.go", "../../api/parley/*.go", "../../fsm/*.go"} {
		files, _ := filepath.Glob(pattern) // the patterns are valid
		for _, file := range files {
			text, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			for _, match := range constant.FindAllSubmatch(text, -1) {
				found = append(found, string(match[1]))
			}
		}
	}
	for _, name := range found {
		if !slices.Contains(known, name) {
			t.Errorf("if %s makes a credential, give that a row in SECURITY.md and theftRows; otherwise add it to makeNoCredential", name)
		}
	}
	for _, name := range known {
		if !slices.Contains(found, name) {
			t.Errorf("%s no longer exists", name)
		}
	}
}

func TestTicketMustNameACredential(t *testing.T) {
	s := newTheft(t)
	s.enter(s.prove("3", ""), "carl", "carl")
	s.wantNoLogin(s.forge("vic", ssoTicket)) // not linked
	s.wantNoLogin(s.forge("vic", 99))
	for _, withoutPassword := range []string{"guest", "carl", "#room"} {
		s.wantNoLogin(s.forge(withoutPassword, passwordTicket))
	}
}

func TestRemovedNodeMakesNoMoreLinks(t *testing.T) {
	s := newTheft(t)
	s.fake.SetMembers("n1")
	s.wantRefused(s.stolenRoot, parley.AddInvite{Node: "n1"}, parley.ReasonNodesOnly)
	s.wantRefused(s.stolenRoot, parley.AddReset{User: "vic", Lifetime: time.Hour, Node: "n1"}, parley.ReasonNodesOnly)
}

func TestLockoutSaysWhatEndedAndWhatRemains(t *testing.T) {
	s := newTheft(t)
	for _, row := range []string{"token", "webhook", "device", "SSO identity that was linked with a password", "invitation that the user has made"} {
		theftRows[row].make(s)
	}
	s.wantRefused(s.login(victim), parley.SetPassword{User: "vic", Current: victim.Password, New: newPassword, LockOut: true},
		parley.ReasonRootRequired)
	got := s.must(s.login(victim), parley.RevokeToken{User: "vic"}).Lockout
	want := parley.Lockout{
		Ended:         parley.AccountAccess{Tokens: 2, Webhooks: 1, Devices: 1, Invitations: 1},
		Remain:        parley.AccountAccess{Password: true, SSOIdentity: true},
		Administrator: true,
	}
	if *got != want {
		t.Errorf("got %#v, want %#v", *got, want)
	}
	history, err := parley.Ask(s.ctx, s.as["ann"], parley.History{Of: "#room", By: "ann"})
	s.check(err)
	if len(history.Messages) != 1 || !strings.Contains(history.Messages[0].Body, "1 of this room's webhooks") {
		t.Errorf("the webhook's room was told %v", history.Messages)
	}
	// After a lockout, an SSO login must still end with the identity.
	bySSO := s.login(s.enter(s.prove("1", ""), "", "vic"))
	s.must(s.root, parley.UnlinkSSOIdentity{User: "vic"})
	s.wantRefused(bySSO, parley.AddToken{User: "vic"}, parley.ReasonLoginExpired)
}

// The client has logged in by ticket after a lost connection. Each kind of request can be the first to be refused.
func TestHonestClientLogsInAgainAfterARemoval(t *testing.T) {
	requests := map[string]func(*theft, *client.Client){
		"query": func(s *theft, c *client.Client) {
			_, err := parley.Ask(s.ctx, c, parley.Inbox{User: "vic"})
			s.check(err)
		},
		"watch": func(s *theft, c *client.Client) {
			before := s.must(s.as["bob"], parley.Send{To: "vic", Body: "first"}).Message
			s.must(s.as["bob"], parley.Send{To: "vic", Body: "second"})
			for _, err := range c.Watch(s.ctx, "vic", before) {
				s.check(err)
				break
			}
		},
		"commands": func(s *theft, c *client.Client) {
			want := strings.Fields("each arrives once and in order")
			session, outcomes := c.Session(), make(chan error, len(want))
			for _, word := range want {
				session.Start(s.ctx, parley.Send{To: "bob", Body: word}, func(r parley.Result, err error) { outcomes <- errors.Join(err, r.Err()) })
			}
			for range want {
				s.check(<-outcomes)
			}
			inbox, err := parley.Ask(s.ctx, s.fake, parley.Inbox{User: "bob"})
			s.check(err)
			if !slices.EqualFunc(inbox.Messages, want, func(m parley.Message, word string) bool { return m.Body == word }) {
				s.t.Errorf("bob has got %v", inbox.Messages)
			}
		},
	}
	for name, request := range requests {
		t.Run(name, func(t *testing.T) {
			s := newTheft(t)
			dialed := make(chan net.Conn, 100)
			c, err := client.New(client.Config{
				Servers: []string{s.server}, Credentials: client.Static(victim),
				Dial: func(ctx context.Context, network, addr string) (net.Conn, error) {
					nc, err := new(net.Dialer).DialContext(ctx, network, addr)
					if err == nil {
						dialed <- nc
					}
					return nc, err
				},
			})
			s.check(err)
			defer c.Close()
			requests["query"](s, c)
			(<-dialed).Close()
			requests["query"](s, c)
			s.fake.SetMembers("n1")
			request(s, c)
		})
	}
}

func (s *theft) check(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

// unanimous combines probes that must all have the same outcome.
func (s *theft) unanimous(probes map[string]probe) probe {
	return func() bool {
		outcomes := make(map[bool][]string)
		for _, name := range slices.Sorted(maps.Keys(probes)) {
			works := probes[name]()
			outcomes[works] = append(outcomes[works], name)
		}
		if len(outcomes) > 1 {
			s.t.Errorf("%q work, but %q do not", outcomes[true], outcomes[false])
		}
		return len(outcomes[true]) > 0
	}
}

// logsIn uses the credentials once beforehand, so that the node has them in its cache.
func (s *theft) logsIn(c parley.Credentials) probe {
	s.login(c)
	return func() bool {
		_, _, err := s.guard.Login(s.ctx, c)
		return err == nil
	}
}

// accepts returns a probe that sends a command without a login.
func (s *theft) accepts(c parley.Command) probe {
	return func() bool {
		r, err := parley.Do(s.ctx, s.guard.Anonymous(office), parley.Request{Command: c})
		s.check(err)
		return r.Code == parley.CodeOK
	}
}

// forge makes a ticket from what is on a node's disk.
func (s *theft) forge(user string, kind ticketKind) parley.Credentials {
	a, err := s.fake.Account(user)
	s.check(err)
	t := ticket{expires: s.fake.Now().Add(time.Hour), incarnation: a.Incarnation, version: a.Changed, kind: kind, user: user}
	if kind == ssoTicket {
		t.version = a.SSOCredential
	}
	return parley.Credentials{Token: t.sign(s.fake.TicketKey())}
}

func (s *theft) token() parley.Credentials { return s.issueToken(s.login(victim), "vic") }

// administrator gives vic that role, and logs in with a token.
func (s *theft) administrator() parley.Service {
	s.must(s.root, parley.SetAdministrator{User: "vic", Administrator: true})
	return s.login(s.token())
}

func (s *theft) addDevice() (item string) {
	item = parley.ItemDevice + "phone"
	s.must(s.login(victim), parley.SetProfile{User: "vic", Item: item, Value: `{"endpoint":"https://push.test/thief"}`})
	return item
}

// linkByReservation gives vic an SSO identity without the password, and returns an SSO ticket.
func (s *theft) linkByReservation() parley.Credentials {
	s.must(s.root, parley.SetSSOAddress{User: "vic", Address: "vic@example.org"})
	return s.enter(s.prove("1", "vic@example.org"), "", "vic")
}

func (s *theft) entersBySSO() bool { return s.opensAccount(s.prove("1", "vic@example.org")) }

func (s *theft) opensAccount(proof parley.SSOProof) bool {
	t, err := s.logins.LogIn(s.ctx, office, proof.Text, "")
	return err == nil && t.User == "vic" && s.logsIn(parley.Credentials{Token: t.Ticket})()
}

func (s *theft) resetLink(creator parley.Service, user string) probe {
	code, hash := parley.NewReset()
	s.must(creator, parley.AddReset{User: user, Hash: hash, Lifetime: time.Hour})
	return s.accepts(parley.ResetPassword{User: user, Code: code, New: newPassword})
}

func (s *theft) invitation(creator parley.Service) probe {
	code, hash := parley.NewInvite()
	s.must(creator, parley.AddInvite{Hash: hash, Lifetime: time.Hour})
	return s.accepts(parley.CreateUser{Name: "eve", Password: newPassword, Invite: code})
}
