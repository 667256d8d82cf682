package fsm

import (
	"cmp"
	"fmt"
	"reflect"
	"strings"
	"testing"
	"time"
	"unsafe"

	"github.com/parley-chat/parley/api/parley"
)

// account parses a script line that is a command about accounts, or returns nil if it is not one.
// A hash is written as a single letter, which fills all its bytes.
func (s *script) account(w []string) parley.Command {
	hash := func(w string) (h parley.Hash) {
		for i := range h {
			h[i] = w[0]
		}
		return h
	}
	duration := func(w string) time.Duration {
		d, err := time.ParseDuration(cmp.Or(w, "0"))
		if err != nil {
			s.t.Fatal(err)
		}
		return d
	}
	until := func(w string) time.Time {
		if w == "" {
			return time.Time{}
		}
		return epoch.Add(duration(w))
	}
	switch w[0] {
	case "register": // arguments: NAME VERIFIER [INVITE]
		c := parley.StoreUser{Name: w[1], Verifier: w[2]}
		if len(w) > 3 {
			c.Invite = hash(w[3])
		}
		return c
	case "password": // arguments: USER VERIFIER WAS [rehash]
		return parley.StorePassword{User: w[1], Verifier: w[2], Was: s.credential(w[3]), Rehash: len(w) > 4}
	case "lockout": // arguments: USER VERIFIER
		return parley.StorePassword{User: w[1], Verifier: w[2], LockOut: true}
	case "token", "urgenttoken": // arguments: USER HASH SCOPE UNTIL [ROOM]
		return parley.AddToken{User: w[1], Token: parley.Token{
			Hash:    hash(w[2]),
			Scope:   parley.Scope(s.num(w[3])),
			Label:   "of " + w[1],
			Expires: until(w[4]),
			Room:    strings.Join(w[5:], ""),
			Urgent:  w[0] == "urgenttoken",
		}}
	case "revoke": // arguments: USER HASH [ROOM]; the hash "_" revokes all tokens
		if w[2] == "" {
			return parley.RevokeToken{User: w[1]}
		}
		return parley.RevokeToken{User: w[1], ID: hash(w[2]).ID(), Room: strings.Join(w[3:], "")}
	case "disable", "enable": // argument: USER
		return parley.SetDisabled{User: w[1], Disabled: w[0] == "disable"}
	case "policy": // arguments: AUTH REGISTRATION TOKENS INVITES
		return parley.SetPolicy{Change: parley.Policy{
			Auth: parley.AuthMode(s.num(w[1])), Registration: parley.RegistrationMode(s.num(w[2])),
			Tokens: uint32(s.num(w[3])), Invites: uint32(s.num(w[4])),
		}.AsChange()}
	case "invite": // arguments: HASH USES LIFETIME [administrator]
		return parley.AddInvite{Hash: hash(w[1]), Uses: uint32(s.num(w[2])), Lifetime: duration(w[3]), Administrator: len(w) > 4}
	case "promote", "demote": // argument: USER
		return parley.SetAdministrator{User: w[1], Administrator: w[0] == "promote"}
	case "browserpush":
		return parley.EnableBrowserPush{}
	case "allowhost": // argument: HOST
		return parley.AllowPushHost{Host: w[1]}
	case "adopt": // arguments: #ROOM HASH
		return parley.AdoptWebhook{Room: w[1], ID: hash(w[2]).ID()}
	case "resetlink": // arguments: USER HASH LIFETIME
		return parley.AddReset{User: w[1], Hash: hash(w[2]), Lifetime: duration(w[3])}
	case "beginreset": // arguments: USER HASH
		return parley.BeginReset{User: w[1], Hash: hash(w[2])}
	case "finishreset": // arguments: USER HASH VERIFIER
		return parley.FinishReset{User: w[1], Hash: hash(w[2]), Verifier: w[3]}
	case "uninvite": // argument: HASH
		return parley.RevokeInvite{ID: hash(w[1]).ID()}
	}
	return nil
}

// credential parses a credential in a script: the INDEX.POSITION at which a password was set, the
// letter of a token's hash, or the empty string.
func (s *script) credential(w string) uint64 {
	switch {
	case w == "":
		return 0
	case strings.Contains(w, "."):
		return s.pos(w)
	}
	return uint64(parley.Hash([]byte(strings.Repeat(w, 32))).ID())
}

func (s *script) tokens(user string) string {
	a, err := s.f.Account(user)
	if err != nil {
		s.t.Fatal(err)
	}
	var b strings.Builder
	fmt.Fprintf(&b, "%s of %d.%d changed=%d.%d verifier=%s",
		a.Name, a.Incarnation>>16, a.Incarnation&0xffff, a.Changed>>16, a.Changed&0xffff, a.Verifier)
	if a.Disabled {
		b.WriteString(" disabled")
	}
	b.WriteByte('\n')
	for _, t := range a.Tokens {
		fmt.Fprintf(&b, "  %c %v %q until %v", t.Hash[0], t.Scope, t.Label, t.Expires)
		if t.Urgent {
			b.WriteString(" urgent")
		}
		b.WriteByte('\n')
	}
	return b.String()
}

func (s *script) invites() string {
	var b strings.Builder
	for _, i := range s.f.listInvites(parley.Invites{}).Invites {
		fmt.Fprintf(&b, "  %c uses=%d until %v", byte(i.ID), i.Uses, i.Expires)
		if i.Creator != "" {
			b.WriteString(" by " + i.Creator)
		}
		if i.Administrator {
			b.WriteString(" administrator")
		}
		b.WriteByte('\n')
	}
	return b.String()
}

func (s *script) accounts() string {
	var b strings.Builder
	for _, a := range s.f.listAccounts(parley.Accounts{}).Accounts {
		b.WriteString(strings.TrimSpace(describeFields(reflect.ValueOf(a))) + "\n")
	}
	fmt.Fprintf(&b, "administrators: %s; push hosts: %q", s.f.Administrators(), s.f.Policy().PushHosts)
	return b.String()
}

// announce lists the pending announcements, and reports, as a leader does, that they have been delivered.
func (s *script) announce() string {
	var out strings.Builder
	var progress NotificationProgress
	for _, a := range s.f.Announcements() {
		fmt.Fprintf(&out, "%s of %s: %s\n", a.Device.Key, a.User, a.Text)
		progress.Announced = append(progress.Announced, a.Done())
	}
	if len(progress.Announced) == 0 {
		return ""
	}
	var b Batch
	b.AddProgress(progress)
	return out.String() + s.apply(&b)
}

// TestRevisionChanges checks that every command which can invalidate a login changes FSM.Revision.
func TestRevisionChanges(t *testing.T) {
	f := start(t, Config{})
	l := newTestLog(t, f)
	admin := &parley.Actor{Root: true}
	for _, r := range []parley.Request{
		{Command: parley.StoreUser{Name: "ann", Verifier: "v"}},
		{As: admin, Command: parley.StorePassword{User: "ann", Verifier: "w", Was: 1 << 16}},
		{As: admin, Command: parley.AddToken{User: "ann", Token: parley.Token{Hash: parley.Hash{1}}}},
		{As: admin, Command: parley.RevokeToken{User: "ann"}},
		{As: admin, Command: parley.SetDisabled{User: "ann", Disabled: true}},
		{As: admin, Command: parley.SetDisabled{User: "ann"}},
		{As: admin, Command: parley.SetPolicy{Change: parley.Policy{Auth: parley.AuthRequired}.AsChange()}},
		{As: admin, Command: parley.DeleteUser{Name: "ann"}},
	} {
		before := f.Revision()
		if res := l.do(r)[0]; res.Code != parley.CodeOK || f.Revision() == before {
			t.Errorf("%+v: %+v, revision %d as before", r, res, before)
		}
	}
	before := f.Revision()
	l.do(parley.Request{As: admin, Command: parley.CreateUser{Name: "bob"}})
	if f.Revision() != before {
		t.Error("what has nothing to do with accounts changes the revision")
	}
}

// TestLoginClone checks that a cloned login shares no memory with the data it was decoded from.
func TestLoginClone(t *testing.T) {
	l := &login{
		incarnation: 3, verifier: "verifier", passwordChanged: 5, firstPassword: 4, disabled: true,
		tokens: []token{{label: "label", expires: 7}},
	}
	entry := string(l.append(nil))
	read, ok := readLogin(entry)
	if !ok || !reflect.DeepEqual(read, l) {
		t.Fatalf("%+v", read)
	}
	kept := read.clone()
	if !reflect.DeepEqual(kept, l) {
		t.Errorf("%+v", kept)
	}
	for _, s := range [][2]string{{kept.verifier, read.verifier}, {kept.tokens[0].label, read.tokens[0].label}} {
		if unsafe.StringData(s[0]) == unsafe.StringData(s[1]) {
			t.Errorf("%q keeps the entry in memory", s[0])
		}
	}
}
