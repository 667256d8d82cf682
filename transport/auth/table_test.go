package auth

import (
	"context"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client/parleytest"
)

// A table says for each command and query, named as in package parley, what each
// actor is answered: + done, L log in, P permission denied, or another code's
// number. What concerns a user concerns ann. adm is root, at the admin socket.
const required = `
                 any ann bob snd rd  ful exp rev adm
CreateUser        +   +   +   P   P   +   L   L   +
DeleteUser        L   +   P   P   P   P   L   L   +
Send              L   +   +   +   P   +   L   L   P
MaySend           L   +   +   +   P   +   L   L   P
PreviewReport     L   +   P   P   P   +   L   L   P
Ack               L   +   P   P   +   +   L   L   P
Mark              L   +   P   P   +   +   L   L   P
SetProfile        L   +   P   P   P   +   L   L   P
GetProfile        L   +   P   P   P   +   L   L   P
TestDevice        L   +   P   P   P   +   L   L   P
ConfirmByLink     +   +   +   P   P   +   L   L   +
ResetPassword     +   +   +   P   P   +   +   +   +
OpenSession       +   +   +   +   +   +   +   +   +
SetPassword       L   +   P   P   P   +   L   L   +
AddToken          L   +   P   P   P   P   P   P   +
RevokeToken       L   +   P   P   P   +   L   L   +
SetDisabled       P   P   P   P   P   P   P   P   +
SetPolicy         P   P   P   P   P   P   P   P   +
SetSSO   P   P   P   P   P   P   P   P   +
SetSSOAddress P   P   P   P   P   P   P   P   +
UnlinkSSOIdentity P   P   P   P   P   P   P   P   +
RecordSync        P   P   P   P   P   P   P   P   +
RevokeSince       P   P   P   P   P   P   P   P   +
Vouch             P   P   P   P   P   P   P   P   P
LinkSSOIdentity  L   +   +   P   P   P   P   P   +
StoreSSOIdentity  P   P   P   P   P   P   P   P   P
AddReset          P   P   P   P   P   P   P   P   +
EnableBrowserPush P   P   P   P   P   P   P   P   +
AllowPushHost     P   P   P   P   P   P   P   P   +
SetAdministrator  P   P   P   P   P   P   P   P   +
AddInvite         P   P   P   P   P   P   P   P   +
RevokeInvite      P   P   P   P   P   P   P   P   18
StoreUser         P   P   P   P   P   P   P   P   P
BeginReset        P   P   P   P   P   P   P   P   P
FinishReset       P   P   P   P   P   P   P   P   P
StorePassword     P   P   P   P   P   P   P   P   P
Refuse            P   P   P   P   P   P   P   P   P
Users             L   +   +   P   +   +   L   L   +
Inbox             L   +   P   P   +   +   L   L   P
Conversations     L   +   P   P   +   +   L   L   P
ListUrgent        L   +   P   P   +   +   L   L   P
Status            L   +   +   +   +   +   L   L   +
GetPolicy         +   +   +   +   +   +   +   +   +
Tokens            L   +   P   P   P   +   L   L   +
Invites           P   P   P   P   P   P   L   L   +
Accounts          P   P   P   P   P   P   L   L   +
CreateRoom        L   +   +   P   P   +   L   L   +
SetRoom           L   +   P   P   P   +   L   L   +
DeleteRoom        L   +   P   P   P   +   L   L   +
SetRole           L   +   +   P   P   +   L   L   +
Rooms             L   +   +   P   +   +   L   L   +
ShowRoom          L   +   +   P   +   +   L   L   +
History           L   +   P   P   +   +   L   L   P
ListAlerts        L   +   P   P   +   +   L   L   P
Post              L   P   P   P   P   P   P   P   P
ConfirmAlerts     L   +   P   P   P   +   L   L   P
AdoptWebhook      L   +   P   P   P   +   L   L   P
GetReport         L   +   +   +   +   +   L   L   P
Search            L   +   P   P   +   +   L   L   P
Presence          L   +   P   P   +   +   L   L   P
Watch             L   +   P   P   +   +   L   L   P
`

// open is the same for a cluster that is open, about a user that has no password:
// nobody can have logged in as that user, and everybody may be that user.
const open = `
                 any bob adm
CreateUser        +   +   +
DeleteUser        +   +   +
Send              +   +   P
MaySend           +   +   P
PreviewReport     P   P   P
Ack               +   +   P
Mark              +   +   P
SetProfile        +   +   P
GetProfile        +   +   P
TestDevice        +   +   P
ConfirmByLink     +   +   +
ResetPassword     +   +   +
OpenSession       +   +   +
SetPassword       +   +   +
AddToken          14  P   14
RevokeToken       +   +   +
SetDisabled       P   P   +
SetPolicy         P   P   +
SetSSO   P   P   +
SetSSOAddress P   P   +
UnlinkSSOIdentity P   P   +
RecordSync        P   P   +
RevokeSince       P   P   +
Vouch             P   P   P
LinkSSOIdentity  +   +   +
StoreSSOIdentity  P   P   P
AddReset          P   P   +
EnableBrowserPush P   P   +
AllowPushHost     P   P   +
SetAdministrator  P   P   14
AddInvite         P   P   +
RevokeInvite      P   P   18
StoreUser         P   P   P
BeginReset        P   P   P
FinishReset       P   P   P
StorePassword     P   P   P
Refuse            P   P   P
Users             +   +   +
Inbox             +   +   P
Conversations     +   +   P
ListUrgent        +   +   P
Status            +   +   +
GetPolicy         +   +   +
Tokens            L   P   +
Invites           P   P   +
Accounts          P   P   +
CreateRoom        +   +   +
SetRoom           +   P   +
DeleteRoom        +   P   +
SetRole           +   +   +
Rooms             +   +   +
ShowRoom          +   +   +
History           +   P   P
ListAlerts        +   P   P
Post              P   P   P
ConfirmAlerts     P   P   P
AdoptWebhook      P   P   P
GetReport         +   +   P
Search            +   P   P
Presence          +   P   P
Watch             +   +   P
`

// openOwned is the same about ann, who has a password: as if it were required.
const openOwned = `
                 any ann bob snd rd  ful exp rev adm
CreateUser        +   +   +   P   P   +   L   L   +
DeleteUser        L   +   P   P   P   P   L   L   +
Send              +   +   +   +   P   +   L   L   P
MaySend           +   +   +   +   P   +   L   L   P
PreviewReport     P   +   P   P   P   +   L   L   P
Ack               L   +   P   P   +   +   L   L   P
Mark              L   +   P   P   +   +   L   L   P
SetProfile        L   +   P   P   P   +   L   L   P
GetProfile        L   +   P   P   P   +   L   L   P
TestDevice        L   +   P   P   P   +   L   L   P
ConfirmByLink     +   +   +   P   P   +   L   L   +
ResetPassword     +   +   +   P   P   +   +   +   +
OpenSession       +   +   +   +   +   +   +   +   +
SetPassword       L   +   P   P   P   +   L   L   +
AddToken          L   +   P   P   P   P   P   P   +
RevokeToken       L   +   P   P   P   +   L   L   +
SetDisabled       P   P   P   P   P   P   P   P   +
SetPolicy         P   P   P   P   P   P   P   P   +
SetSSO   P   P   P   P   P   P   P   P   +
SetSSOAddress P   P   P   P   P   P   P   P   +
UnlinkSSOIdentity P   P   P   P   P   P   P   P   +
RecordSync        P   P   P   P   P   P   P   P   +
RevokeSince       P   P   P   P   P   P   P   P   +
Vouch             P   P   P   P   P   P   P   P   P
LinkSSOIdentity  +   +   +   P   P   P   P   P   +
StoreSSOIdentity  P   P   P   P   P   P   P   P   P
AddReset          P   P   P   P   P   P   P   P   +
EnableBrowserPush P   P   P   P   P   P   P   P   +
AllowPushHost     P   P   P   P   P   P   P   P   +
SetAdministrator  P   P   P   P   P   P   P   P   +
AddInvite         P   P   P   P   P   P   P   P   +
RevokeInvite      P   P   P   P   P   P   P   P   18
StoreUser         P   P   P   P   P   P   P   P   P
BeginReset        P   P   P   P   P   P   P   P   P
FinishReset       P   P   P   P   P   P   P   P   P
StorePassword     P   P   P   P   P   P   P   P   P
Refuse            P   P   P   P   P   P   P   P   P
Users             +   +   +   P   +   +   L   L   +
Inbox             L   +   P   P   +   +   L   L   P
Conversations     L   +   P   P   +   +   L   L   P
ListUrgent        L   +   P   P   +   +   L   L   P
Status            +   +   +   +   +   +   L   L   +
GetPolicy         +   +   +   +   +   +   +   +   +
Tokens            L   +   P   P   P   +   L   L   +
Invites           P   P   P   P   P   P   L   L   +
Accounts          P   P   P   P   P   P   L   L   +
CreateRoom        L   +   +   P   P   +   L   L   +
SetRoom           L   +   P   P   P   +   L   L   +
DeleteRoom        L   +   P   P   P   +   L   L   +
SetRole           L   +   +   P   P   +   L   L   +
Rooms             +   +   +   P   +   +   L   L   +
ShowRoom          +   +   +   P   +   +   L   L   +
History           L   +   P   P   +   +   L   L   P
ListAlerts        L   +   P   P   +   +   L   L   P
Post              P   P   P   P   P   P   P   P   P
ConfirmAlerts     P   +   P   P   P   +   L   L   P
AdoptWebhook      P   +   P   P   P   +   L   L   P
GetReport         L   +   +   +   +   +   L   L   P
Search            L   +   P   P   +   +   L   L   P
Presence          L   +   P   P   +   +   L   L   P
Watch             L   +   P   P   +   +   L   L   P
`

// disabled is about ann after an administrator has disabled her. hk has her token for a webhook.
const disabled = `
                 any ann bob snd rd  ful exp rev hk  adm
CreateUser        +   L   +   P   P   L   L   L   P   +
DeleteUser        L   L   P   P   P   L   L   L   P   +
Send              +   L   +   L   P   L   L   L   P   P
MaySend           +   L   +   L   P   L   L   L   P   P
PreviewReport     P   L   P   P   P   L   L   L   P   P
Ack               L   L   P   P   L   L   L   L   P   P
Mark              L   L   P   P   L   L   L   L   P   P
SetProfile        L   L   P   P   P   L   L   L   P   P
GetProfile        L   L   P   P   P   L   L   L   P   P
TestDevice        L   L   P   P   P   L   L   L   P   P
ConfirmByLink     +   L   +   P   P   L   L   L   P   +
ResetPassword     +   +   +   P   P   +   +   +   P   +
OpenSession       +   +   +   +   +   +   +   +   +   +
SetPassword       L   L   P   P   P   L   L   L   P   +
AddToken          L   L   P   P   P   P   P   P   P   +
RevokeToken       L   L   P   P   P   L   L   L   P   +
SetDisabled       P   P   P   P   P   P   P   P   P   +
SetPolicy         P   P   P   P   P   P   P   P   P   +
SetSSO   P   P   P   P   P   P   P   P   P   +
SetSSOAddress P   P   P   P   P   P   P   P   P   +
UnlinkSSOIdentity P   P   P   P   P   P   P   P   P   +
RecordSync        P   P   P   P   P   P   P   P   P   +
RevokeSince       P   P   P   P   P   P   P   P   P   +
Vouch             P   P   P   P   P   P   P   P   P   P
LinkSSOIdentity  +   +   +   P   P   P   P   P   P   +
StoreSSOIdentity  P   P   P   P   P   P   P   P   P   P
AddReset          P   P   P   P   P   P   P   P   P   +
EnableBrowserPush P   P   P   P   P   P   P   P   P   +
AllowPushHost     P   P   P   P   P   P   P   P   P   +
SetAdministrator  P   P   P   P   P   P   P   P   P   +
AddInvite         P   P   P   P   P   P   P   P   P   +
RevokeInvite      P   P   P   P   P   P   P   P   P   18
StoreUser         P   P   P   P   P   P   P   P   P   P
BeginReset        P   P   P   P   P   P   P   P   P   P
FinishReset       P   P   P   P   P   P   P   P   P   P
StorePassword     P   P   P   P   P   P   P   P   P   P
Refuse            P   P   P   P   P   P   P   P   P   P
Users             +   L   +   P   L   L   L   L   P   +
Inbox             L   L   P   P   L   L   L   L   P   P
Conversations     L   L   P   P   L   L   L   L   P   P
ListUrgent        L   L   P   P   L   L   L   L   P   P
Status            +   L   +   L   L   L   L   L   +   +
GetPolicy         +   +   +   +   +   +   +   +   +   +
Tokens            L   L   P   P   P   L   L   L   P   +
Invites           P   L   P   P   P   L   L   L   P   +
Accounts          P   L   P   P   P   L   L   L   P   +
CreateRoom        L   L   +   P   P   L   L   L   P   +
SetRoom           L   L   P   P   P   L   L   L   P   +
DeleteRoom        L   L   P   P   P   L   L   L   P   +
SetRole           L   L   +   P   P   L   L   L   P   +
Rooms             +   L   +   P   L   L   L   L   P   +
ShowRoom          +   L   +   P   L   L   L   L   P   +
History           L   L   P   P   L   L   L   L   P   P
ListAlerts        L   L   P   P   L   L   L   L   P   P
Post              P   P   P   P   P   P   P   P   +   P
ConfirmAlerts     P   L   P   P   P   L   L   L   P   P
AdoptWebhook      P   L   P   P   P   L   L   L   P   P
GetReport         L   L   +   L   L   L   L   L   +   P
Search            L   L   P   P   L   L   L   L   P   P
Presence          L   L   P   P   L   L   L   L   P   P
Watch             L   L   P   P   L   L   L   L   P   P
`

// disabledGuest is the same in an open cluster, about a user without a password.
const disabledGuest = `
                 any bob adm
CreateUser        +   +   +
DeleteUser        L   P   +
Send              +   +   P
MaySend           +   +   P
PreviewReport     P   P   P
Ack               L   P   P
Mark              L   P   P
SetProfile        L   P   P
GetProfile        L   P   P
TestDevice        L   P   P
ConfirmByLink     +   +   +
ResetPassword     +   +   +
OpenSession       +   +   +
SetPassword       L   P   +
AddToken          L   P   14
RevokeToken       L   P   +
SetDisabled       P   P   +
SetPolicy         P   P   +
SetSSO   P   P   +
SetSSOAddress P   P   +
UnlinkSSOIdentity P   P   +
RecordSync        P   P   +
RevokeSince       P   P   +
Vouch             P   P   P
LinkSSOIdentity  +   +   +
StoreSSOIdentity  P   P   P
AddReset          P   P   +
EnableBrowserPush P   P   +
AllowPushHost     P   P   +
SetAdministrator  P   P   14
AddInvite         P   P   +
RevokeInvite      P   P   18
StoreUser         P   P   P
BeginReset        P   P   P
FinishReset       P   P   P
StorePassword     P   P   P
Refuse            P   P   P
Users             +   +   +
Inbox             L   P   P
Conversations     L   P   P
ListUrgent        L   P   P
Status            +   +   +
GetPolicy         +   +   +
Tokens            L   P   +
Invites           P   P   +
Accounts          P   P   +
CreateRoom        L   +   +
SetRoom           L   P   +
DeleteRoom        L   P   +
SetRole           L   +   +
Rooms             +   +   +
ShowRoom          +   +   +
History           L   P   P
ListAlerts        L   P   P
Post              P   P   P
ConfirmAlerts     P   P   P
AdoptWebhook      P   P   P
GetReport         L   +   P
Search            L   P   P
Presence          L   P   P
Watch             L   P   P
`

// administrator is about ann, for the logins of the administrator cy: with the password, a ticket, a full
// token, limited tokens and a webhook. old has a ticket, and oft a full token, of one who has lost the role.
const administrator = `
                 cy  tkt ful snd rd  hk  old oft
CreateUser        +   +   +   P   P   P   +   +
DeleteUser        P   P   P   P   P   P   P   P
Send              +   +   +   +   P   P   +   +
MaySend           +   +   +   +   P   P   +   +
PreviewReport     P   P   P   P   P   P   P   P
Ack               P   P   P   P   P   P   P   P
Mark              P   P   P   P   P   P   P   P
SetProfile        P   P   P   P   P   P   P   P
GetProfile        P   P   P   P   P   P   P   P
TestDevice        P   P   P   P   P   P   P   P
ConfirmByLink     +   +   +   P   P   P   +   +
ResetPassword     +   +   +   P   P   P   +   +
OpenSession       +   +   +   +   +   +   +   +
SetPassword       P   P   P   P   P   P   P   P
AddToken          P   P   P   P   P   P   P   P
RevokeToken       P   P   P   P   P   P   P   P
SetDisabled       +   +   +   P   P   P   P   P
SetPolicy         P   P   P   P   P   P   P   P
SetSSO   P   P   P   P   P   P   P   P
SetSSOAddress P   P   P   P   P   P   P   P
UnlinkSSOIdentity P   P   P   P   P   P   P   P
RecordSync        P   P   P   P   P   P   P   P
RevokeSince       P   P   P   P   P   P   P   P
Vouch             P   P   P   P   P   P   P   P
LinkSSOIdentity  +   P   P   P   P   P   P   P
StoreSSOIdentity  P   P   P   P   P   P   P   P
AddReset          +   +   +   P   P   P   P   P
EnableBrowserPush +   +   +   P   P   P   P   P
AllowPushHost     +   +   +   P   P   P   P   P
SetAdministrator  P   P   P   P   P   P   P   P
AddInvite         +   +   +   P   P   P   P   P
RevokeInvite      18  18  18  P   P   P   P   P
StoreUser         P   P   P   P   P   P   P   P
BeginReset        P   P   P   P   P   P   P   P
FinishReset       P   P   P   P   P   P   P   P
StorePassword     P   P   P   P   P   P   P   P
Refuse            P   P   P   P   P   P   P   P
Users             +   +   +   P   +   P   +   +
Inbox             P   P   P   P   P   P   P   P
Conversations     P   P   P   P   P   P   P   P
ListUrgent        P   P   P   P   P   P   P   P
Status            +   +   +   +   +   +   +   +
GetPolicy         +   +   +   +   +   +   +   +
Tokens            P   P   P   P   P   P   P   P
Invites           +   +   +   P   P   P   P   P
Accounts          +   +   +   P   P   P   P   P
CreateRoom        +   +   +   P   P   P   +   +
SetRoom           P   P   P   P   P   P   P   P
DeleteRoom        P   P   P   P   P   P   P   P
SetRole           +   +   +   P   P   P   +   +
Rooms             +   +   +   P   +   P   +   +
ShowRoom          +   +   +   P   +   P   +   +
History           P   P   P   P   P   P   P   P
ListAlerts        P   P   P   P   P   P   P   P
Post              P   P   P   P   P   P   P   P
ConfirmAlerts     P   P   P   P   P   P   P   P
AdoptWebhook      P   P   P   P   P   P   P   P
GetReport         +   +   +   +   +   P   +   +
Search            P   P   P   P   P   P   P   P
Presence          P   P   P   P   P   P   P   P
Watch             P   P   P   P   P   P   P   P
`

// vocabulary lists what package parley has of commands and queries.
func vocabulary(t *testing.T) []string {
	t.Helper()
	files, err := filepath.Glob("../../api/parley/*.go")
	if err != nil {
		t.Fatal(err)
	}
	var names []string
	for _, name := range files {
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, 0)
		if err != nil {
			t.Fatal(err)
		}
		for _, d := range file.Decls {
			f, ok := d.(*ast.FuncDecl)
			if ok && f.Recv != nil && (f.Name.Name == "command" || f.Name.Name == "query") {
				names = append(names, fmt.Sprint(f.Recv.List[0].Type))
			}
		}
	}
	if len(names) < 20 {
		t.Fatalf("only %d commands and queries found", len(names))
	}
	return append(names, "Watch")
}

// table reads a table.
func table(t *testing.T, text string) (columns []string, rows map[string][]string) {
	t.Helper()
	rows = make(map[string][]string)
	for i, line := range strings.Split(strings.TrimSpace(text), "\n") {
		f := strings.Fields(line)
		if i == 0 {
			columns = f
		} else {
			rows[f[0]] = f[1:]
			if len(f)-1 != len(columns) {
				t.Fatalf("%q has %d cells, want %d", line, len(f)-1, len(columns))
			}
		}
	}
	for _, name := range vocabulary(t) {
		if rows[name] == nil {
			t.Errorf("%s: who may do that? Say it in the tables", name)
		}
	}
	return columns, rows
}

// stage is a cluster with the actors of the tables. Each cell gets a new one.
type stage struct {
	t     *testing.T
	ctx   context.Context
	fake  *parleytest.Fake
	guard *Authorizer
	as    map[string]parley.Service
	creds map[string]parley.Credentials // what the columns have logged in with
	about string                        // whom commands concern
}

const annsPassword, bobsPassword = "ann's password", "bob's password"

func newStage(t *testing.T, policy parley.Policy, about string) *stage {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	fake := parleytest.NewFake()
	t.Cleanup(func() { cancel(); fake.Close() })
	s := &stage{t: t, ctx: ctx, fake: fake, guard: quick(Config{Cluster: fake}), about: about}
	admin := s.guard.Root()
	s.as = map[string]parley.Service{"any": s.guard.Anonymous("10.0.0.9"), "adm": admin}
	s.creds = make(map[string]parley.Credentials)
	for name, password := range map[string]parley.Secret{"ann": annsPassword, "bob": bobsPassword, "guest": ""} {
		s.must(admin, parley.CreateUser{Name: name, Password: password})
		if password != "" {
			s.creds[name] = parley.Credentials{User: name, Password: password}
			s.as[name] = s.login(s.creds[name])
		}
	}
	s.must(admin, parley.CreateRoom{Name: "#room", By: about})
	s.must(s.as["ann"], parley.SetRole{Room: "#room", Role: parley.RoomMember})
	for column, token := range map[string]parley.Token{
		"snd": {Scope: parley.ScopeSend}, "rd": {Scope: parley.ScopeRead}, "ful": {}, "rev": {},
		"exp": {Expires: time.Now().Add(time.Hour)}, "hk": {Scope: parley.ScopeSend, Room: "#room"},
	} {
		text := token.Issue("ann")
		s.must(s.as["ann"], parley.AddToken{User: "ann", Token: token})
		s.creds[column] = parley.Credentials{Token: text}
		s.as[column] = s.login(s.creds[column])
		if column == "rev" {
			s.must(admin, parley.RevokeToken{User: "ann", ID: token.Hash.ID()})
		}
	}
	if about != "ann" { // her webhook stays
		s.must(s.as["ann"], parley.SetRole{Room: "#room", Role: parley.RoomNobody})
	}
	later := time.Now().Add(time.Hour)
	fake.Clock = func() time.Time { return later }
	s.must(admin, parley.SetPolicy{Change: policy.AsChange()})
	return s
}

// castAdministrators adds the actors of the table administrator, in place of those with the same names.
func (s *stage) castAdministrators() {
	s.t.Helper()
	root := s.guard.Root()
	logins := func(user, ticketColumn string, tokens map[string]parley.Token) {
		s.must(root, parley.CreateUser{Name: user, Password: annsPassword})
		s.must(root, parley.SetAdministrator{User: user, Administrator: true})
		svc, id, err := s.guard.Login(s.ctx, parley.Credentials{User: user, Password: annsPassword})
		if err != nil {
			s.t.Fatal(err)
		}
		s.must(svc, parley.CreateRoom{Name: "#" + user})
		s.as[user], s.as[ticketColumn] = svc, s.login(parley.Credentials{Token: id.Ticket})
		for column, token := range tokens {
			text := token.Issue(user)
			s.must(svc, parley.AddToken{User: user, Token: token})
			s.as[column] = s.login(parley.Credentials{Token: text})
		}
	}
	logins("cy", "tkt", map[string]parley.Token{
		"ful": {}, "snd": {Scope: parley.ScopeSend}, "rd": {Scope: parley.ScopeRead}, "hk": {Scope: parley.ScopeSend, Room: "#cy"},
	})
	logins("dan", "old", map[string]parley.Token{"oft": {}})
	s.must(s.as["old"], parley.EnableBrowserPush{})
	s.must(root, parley.SetAdministrator{User: "dan"})
}

// quick is a guard that spends no more on passwords than it must.
func quick(cfg Config) *Authorizer {
	cfg.Sweep = 10 * time.Millisecond
	g := New(cfg)
	g.hasher.params = Params{Memory: 8, Passes: 1}
	g.cfg.Params = g.hasher.params
	return g
}

func (s *stage) login(c parley.Credentials) parley.Service {
	s.t.Helper()
	svc, _, err := s.guard.Login(s.ctx, c)
	if err != nil {
		s.t.Fatalf("login %q: %v", c.User, err)
	}
	return svc
}

func (s *stage) must(svc parley.Service, c parley.Command) parley.Result {
	s.t.Helper()
	r, err := parley.Do(s.ctx, svc, parley.Request{Command: c})
	if err != nil || r.Code != parley.CodeOK {
		s.t.Fatalf("%T: %+v, %v", c, r, err)
	}
	return r
}

// try does what a row is about, and returns the code that comes of it.
func (s *stage) try(svc parley.Service, row string) parley.Code {
	s.t.Helper()
	var r parley.Result
	var err error
	if c := s.command(svc, row); c != nil {
		r, err = parley.Do(s.ctx, svc, parley.Request{Command: c})
	} else if q := s.query(row); q != nil {
		r, err = svc.Get(s.ctx, q)
	} else {
		s.must(s.as["bob"], parley.Send{To: s.about, Body: "hello"})
		for _, err = range svc.Watch(s.ctx, s.about, 0) {
			break
		}
		return parley.CodeOf(err)
	}
	if parley.ReasonOf(err) == parley.ReasonUrgentMessageEnded { // the caller may confirm, but no alert pages
		return parley.CodeOK
	}
	if err != nil {
		s.t.Fatalf("%s: %v", row, err)
	}
	switch r.Reason {
	case parley.ReasonNoSuchDevice, parley.ReasonBadConfirmLink, parley.ReasonBadResetLink, parley.ReasonNoSuchReport,
		parley.ReasonBadSSOProof, parley.ReasonNoSuchWebhook:
		return parley.CodeOK // the caller may ask, but there is none
	}
	return r.Code
}

func (s *stage) command(svc parley.Service, row string) parley.Command {
	_, hash := parley.NewToken(s.about)
	switch row {
	case "CreateUser":
		return parley.CreateUser{Name: "new", Password: "a new password"}
	case "DeleteUser":
		return parley.DeleteUser{Name: s.about}
	case "Send":
		return parley.Send{To: "bob", Body: "hello"}
	case "Ack":
		return parley.Ack{User: s.about, UpTo: 1}
	case "ConfirmByLink":
		return parley.ConfirmByLink{Secret: "forged"}
	case "SetProfile":
		return parley.SetProfile{User: s.about, Item: "muted:bob", Value: "yes"}
	case "Mark":
		return parley.Mark{User: s.about, Conversation: "bob", UpTo: 1}
	case "CreateRoom":
		return parley.CreateRoom{Name: "#new", By: s.about}
	case "SetRoom":
		return parley.SetRoom{Name: "#room", By: s.about}
	case "DeleteRoom":
		return parley.DeleteRoom{Name: "#room", By: s.about}
	case "SetRole":
		return parley.SetRole{Room: "#room", By: s.about, Role: parley.RoomMember}
	case "SetPassword":
		return parley.SetPassword{User: s.about, Current: annsPassword, New: "a new password"}
	case "AddToken":
		return parley.AddToken{User: s.about, Token: parley.Token{Hash: hash}}
	case "RevokeToken":
		return parley.RevokeToken{User: s.about}
	case "SetDisabled":
		return parley.SetDisabled{User: s.about, Disabled: true}
	case "SetPolicy":
		return parley.SetPolicy{}
	case "AddInvite":
		return parley.AddInvite{Hash: hash, Lifetime: time.Hour}
	case "SetAdministrator":
		return parley.SetAdministrator{User: s.about, Administrator: true}
	case "EnableBrowserPush":
		return parley.EnableBrowserPush{}
	case "AllowPushHost":
		return parley.AllowPushHost{Host: "ntfy.example.org"}
	case "AdoptWebhook":
		return parley.AdoptWebhook{Room: "#room", ID: 7}
	case "Post":
		return parley.Post{Message: parley.Send{To: "#room", Body: "down"}, Alerts: []parley.Alert{parley.KeylessAlert("", "down")}}
	case "ConfirmAlerts":
		return parley.ConfirmAlerts{Room: "#room", Selection: s.selectAlerts()}
	case "AddReset":
		return parley.AddReset{User: s.about, Hash: hash, Lifetime: time.Hour}
	case "ResetPassword":
		return parley.ResetPassword{User: s.about, Code: "forged", New: "a new password"}
	case "BeginReset":
		return parley.BeginReset{User: s.about, Hash: hash}
	case "FinishReset":
		return parley.FinishReset{User: s.about, Hash: hash, Verifier: "x"}
	case "SetSSO":
		return parley.SetSSO{}
	case "SetSSOAddress":
		return parley.SetSSOAddress{User: s.about, Address: "ann@example.org"}
	case "UnlinkSSOIdentity":
		s.must(s.guard.Root(), parley.SetSSOAddress{User: s.about, Address: "ann@example.org"})
		return parley.UnlinkSSOIdentity{User: s.about}
	case "RecordSync":
		return parley.RecordSync{}
	case "RevokeSince":
		return parley.RevokeSince{}
	case "Vouch":
		return parley.Vouch{Person: parley.SSOPerson{Subject: "1"}, NewUser: "new"}
	case "LinkSSOIdentity":
		return parley.LinkSSOIdentity{User: s.about, Proof: "forged"}
	case "StoreSSOIdentity":
		return parley.StoreSSOIdentity{User: s.about, Person: parley.SSOPerson{Subject: "1"}}
	case "RevokeInvite":
		return parley.RevokeInvite{ID: 7}
	case "StoreUser":
		return parley.StoreUser{Name: "new", Verifier: "x"}
	case "StorePassword":
		return parley.StorePassword{User: s.about, Verifier: "x"}
	case "Refuse":
		return parley.Refuse{Code: parley.CodeNoSuchUser}
	}
	return nil
}

// selectAlerts returns the selection of all alerts in #room.
func (s *stage) selectAlerts() parley.AlertSelection {
	r, err := parley.Ask(s.ctx, s.fake, s.query("ListAlerts"))
	if err != nil {
		s.t.Fatal(err)
	}
	return r.Alerts.Selection
}

func (s *stage) query(row string) parley.Query {
	switch row {
	case "Users":
		return parley.Users{}
	case "Inbox":
		return parley.Inbox{User: s.about}
	case "TestDevice":
		return parley.TestDevice{User: s.about, ID: "phone"}
	case "GetProfile":
		return parley.GetProfile{User: s.about}
	case "Search":
		return parley.Search{In: "#room", By: s.about}
	case "MaySend":
		return parley.MaySend{To: "bob"}
	case "Presence":
		return parley.Presence{Conversation: "#room", By: s.about}
	case "Conversations":
		return parley.Conversations{User: s.about}
	case "Status":
		return parley.Status{}
	case "GetPolicy":
		return parley.GetPolicy{}
	case "Tokens":
		return parley.Tokens{User: s.about}
	case "Invites":
		return parley.Invites{}
	case "Accounts":
		return parley.Accounts{}
	case "OpenSession":
		return parley.OpenSession{}
	case "Rooms":
		return parley.Rooms{}
	case "ShowRoom":
		return parley.ShowRoom{Name: "#room"}
	case "GetReport":
		return parley.GetReport{Conversation: "#room", ID: 1, By: s.about}
	case "PreviewReport":
		return parley.PreviewReport{Conversation: "#room", Body: "down", By: s.about}
	case "ListAlerts":
		return parley.ListAlerts{Room: "#room", By: s.about}
	case "ListUrgent":
		return parley.ListUrgent{User: s.about}
	case "History":
		return parley.History{Of: "#room", By: s.about}
	}
	return nil
}

// TestWhoMayDoWhat goes through the tables, and needs a row for each command and
// query that there is.
func TestWhoMayDoWhat(t *testing.T) {
	known := vocabulary(t)
	for _, c := range []struct {
		name, text, about string
		policy            parley.Policy
		disabled          bool
	}{
		{"required", required, "ann", parley.Policy{Auth: parley.AuthRequired}, false},
		{"administrator", administrator, "ann", parley.Policy{Auth: parley.AuthRequired}, false},
		{"open", open, "guest", parley.Policy{}, false},
		{"open, a user with a password", openOwned, "ann", parley.Policy{}, false},
		{"open, a disabled user with a password", disabled, "ann", parley.Policy{}, true},
		{"open, a disabled user without a password", disabledGuest, "guest", parley.Policy{}, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			columns, rows := table(t, c.text)
			for row, cells := range rows {
				if !slices.Contains(known, row) {
					t.Errorf("there is no %s any more", row)
				}
				for i, want := range cells {
					s := newStage(t, c.policy, c.about)
					if c.text == administrator {
						s.castAdministrators()
					}
					if c.disabled {
						s.must(s.as["adm"], parley.SetDisabled{User: c.about, Disabled: true})
					}
					if got := cell(s.try(s.as[columns[i]], row)); got != want {
						t.Errorf("%s by %s: %s, want %s", row, columns[i], got, want)
					}
				}
			}
		})
	}
}

// cell is a code as the tables have it.
func cell(c parley.Code) string {
	switch c {
	case parley.CodeOK:
		return "+"
	case parley.CodeUnauthenticated:
		return "L"
	case parley.CodePermissionDenied:
		return "P"
	}
	return fmt.Sprint(uint16(c))
}

func TestSendOnlyTokenGetsOnlyItsOwnReports(t *testing.T) {
	s := newStage(t, parley.Policy{}, "ann")
	urgent := parley.Send{To: "#room", Body: "down", Attributes: "urgent=true\n"}
	for sender, want := range map[string]parley.Code{"snd": parley.CodeOK, "ann": parley.CodeNoSuchUser} {
		id := s.must(s.as[sender], urgent).Message
		if r, err := s.as["snd"].Get(s.ctx, parley.GetReport{Conversation: "#room", ID: id}); err != nil || r.Code != want {
			t.Errorf("the report of a message from %s: %v, %v; want %v", sender, r.Code, err, want)
		}
	}
}

// A search takes #zurich for #zürich, but a token for the one must not read the other.
func TestTokenSearchesNoSimilarRoom(t *testing.T) {
	s := newStage(t, parley.Policy{}, "ann")
	ann := s.as["ann"]
	s.must(ann, parley.CreateRoom{Name: "#zürich", By: "ann"})
	s.must(ann, parley.Send{To: "#zürich", Body: "secret"})
	s.must(ann, parley.CreateRoom{Name: "#zurich", By: "ann"})
	token := parley.Token{Scope: parley.ScopeRead, Room: "#zurich"}
	text := token.Issue("ann")
	s.must(ann, parley.AddToken{User: "ann", Token: token})
	s.must(ann, parley.DeleteRoom{Name: "#zurich", By: "ann"})
	bot := s.login(parley.Credentials{Token: text})
	for _, in := range []string{"", "zurich", "#zurich"} {
		if r, err := bot.Get(s.ctx, parley.Search{In: in}); err != nil || r.Code != parley.CodeNoSuchUser {
			t.Errorf("a search in %q finds %v: %v, %v", in, r.Messages, r.Code, err)
		}
	}
}

// TestTokenForOneRoom: such a token can be used for nothing else.
func TestTokenForOneRoom(t *testing.T) {
	s := newStage(t, parley.Policy{}, "ann")
	ann := s.as["ann"]
	s.must(ann, parley.CreateRoom{Name: "#other", By: "ann"})
	for scope, allowed := range map[parley.Scope]string{parley.ScopeSend: "send", parley.ScopeRead: "read"} {
		token := parley.Token{Scope: scope, Room: "#Room"}
		text := token.Issue("ann")
		s.must(ann, parley.AddToken{User: "ann", Token: token})
		bot := s.login(parley.Credentials{Token: text})
		for room, here := range map[string]bool{"#room": true, "#other": false, "bob": false} {
			sent, err := parley.Do(s.ctx, bot, parley.Request{Command: parley.Send{To: room}})
			if err != nil || sent.Code.String() != want(here && allowed == "send") {
				t.Errorf("%v token sends to %s: %v, %v", scope, room, sent.Code, err)
			}
			read, err := bot.Get(s.ctx, parley.History{Of: room, By: "ann"})
			if err != nil || read.Code.String() != want(here && allowed == "read") {
				t.Errorf("%v token reads %s: %v, %v", scope, room, read.Code, err)
			}
		}
		for in, here := range map[string]bool{"": true, "room": true, "#room": true, "other": false, "@room": false, "röom": false} {
			found, err := bot.Get(s.ctx, parley.Search{In: in})
			if err != nil || found.Code.String() != want(here && allowed == "read") {
				t.Errorf("%v token searches in %q: %v, %v", scope, in, found.Code, err)
			}
		}
		takeBack := parley.Send{To: "#room", Attributes: parley.MakeAttributes(map[string]string{parley.AttrKind: parley.KindRedaction})}
		if r, err := parley.Do(s.ctx, bot, parley.Request{Command: takeBack}); err != nil || r.Code != parley.CodePermissionDenied {
			t.Errorf("%v token deletes a message: %v, %v", scope, r.Code, err)
		}
		for _, q := range []parley.Query{parley.Inbox{User: "ann"}, parley.Users{}, parley.Rooms{}, parley.Conversations{User: "ann"}} {
			if r, err := bot.Get(s.ctx, q); err != nil || r.Code != parley.CodePermissionDenied {
				t.Errorf("%v token, %T: %v, %v", scope, q, r.Code, err)
			}
		}
		for _, err := range bot.Watch(s.ctx, "ann", 0) {
			if parley.CodeOf(err) != parley.CodePermissionDenied {
				t.Errorf("%v token watches: %v", scope, err)
			}
			break
		}
	}
	izmir := &service{room: "#izmir", scope: parley.ScopeSend}
	if r := izmir.permitRoom("#İzmir", parley.ScopeSend); r.Code != parley.CodePermissionDenied { // another room
		t.Errorf("a token for #izmir sends to #İzmir: %+v", r)
	}
}

// TestFullTokenCreatesOnlyWebhooks: all other tokens need the password, and the rights in the room apply.
func TestFullTokenCreatesOnlyWebhooks(t *testing.T) {
	s := newStage(t, parley.Policy{}, "ann")
	s.must(s.as["bob"], parley.CreateRoom{Name: "#bobs"})
	webhook := parley.Token{Scope: parley.ScopeSend, Room: "#room"}
	for _, c := range []struct {
		as, user string
		token    parley.Token
		want     parley.Reason
	}{
		{"ful", "ann", webhook, ""},
		{"ful", "ann", parley.Token{Scope: parley.ScopeSend, Room: "#bobs"}, parley.ReasonNotAMember},
		{"ful", "bob", webhook, parley.ReasonOtherUser},
		{"ful", "ann", parley.Token{Scope: parley.ScopeSend}, parley.ReasonPasswordLoginRequired},
		{"ful", "ann", parley.Token{Scope: parley.ScopeRead, Room: "#room"}, parley.ReasonPasswordLoginRequired},
		{"ful", "ann", parley.Token{Room: "#room"}, parley.ReasonPasswordLoginRequired},
		{"snd", "ann", webhook, parley.ReasonPasswordLoginRequired},
		{"rd", "ann", webhook, parley.ReasonPasswordLoginRequired},
		{"hk", "ann", webhook, parley.ReasonPasswordLoginRequired},
		{"any", "ann", webhook, parley.ReasonLoginRequired},
		{"any", "guest", webhook, parley.CodePasswordNeeded.Reason()},
	} {
		text := c.token.Issue(c.user)
		r, err := parley.Do(s.ctx, s.as[c.as], parley.Request{Command: parley.AddToken{User: c.user, Token: c.token}})
		if err != nil || r.Reason != c.want {
			t.Errorf("%s adds a %v token for %q to %s: %+v, %v; want %q", c.as, c.token.Scope, c.token.Room, c.user, r, err, c.want)
		}
		if c.want == "" {
			s.must(s.login(parley.Credentials{Token: text}), parley.Send{To: "#room", Body: "disk full"})
		}
	}
}

// TestWebhookKeepsNoLoginAlive: a thief could otherwise hide a stolen token behind a webhook with
// its ID, and go on reading.
func TestWebhookKeepsNoLoginAlive(t *testing.T) {
	s := newStage(t, parley.Policy{}, "ann")
	var stolen parley.Token
	text := stolen.Issue("ann")
	s.must(s.as["ann"], parley.AddToken{User: "ann", Token: stolen})
	thief := s.login(parley.Credentials{Token: text})
	s.must(thief, parley.AddToken{User: "ann", Token: parley.Token{Hash: stolen.Hash, Scope: parley.ScopeSend, Room: "#room"}})
	r, err := thief.Get(s.ctx, parley.Inbox{User: "ann"})
	if r.Code != parley.CodeUnauthenticated && parley.CodeOf(err) != parley.CodeUnauthenticated {
		t.Errorf("the replaced token reads the mailbox: %v, %v", r.Code, err)
	}
}

func want(allowed bool) string {
	if allowed {
		return parley.CodeOK.String()
	}
	return parley.CodePermissionDenied.String()
}
