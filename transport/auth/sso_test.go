package auth

import (
	"encoding/binary"
	"strings"
	"testing"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/test/lab/oidcprovider"
)

const redirectURI, office = "https://chat.example.org/", "192.0.2.1"

// ssoStage is a stage with single sign-on.
type ssoStage struct {
	*stage
	provider *oidcprovider.Provider
	logins   *SSOLogins
	root     parley.Service
}

func newSSOStage(t *testing.T) *ssoStage {
	s := &ssoStage{
		stage:    newStage(t, parley.Policy{Auth: parley.AuthRequired, Registration: parley.RegistrationInvite}, "ann"),
		provider: oidcprovider.Start(),
	}
	t.Cleanup(s.provider.Close)
	s.root = s.guard.Root()
	s.logins = s.guard.SSOLogins(func() []string { return []string{redirectURI} })
	s.turnOn()
	return s
}

func (s *ssoStage) turnOn() {
	s.must(s.root, parley.SetSSO{Provider: parley.SSOProvider{
		Name: "Acme", Issuer: s.provider.URL, ClientID: oidcprovider.ClientID, ClientSecret: oidcprovider.ClientSecret,
	}})
}

// prove logs a person with a verified address in at the provider.
func (s *ssoStage) prove(subject, address string) parley.SSOProof {
	s.t.Helper()
	return s.proveLogin(oidcprovider.Person(subject, address))
}

func (s *ssoStage) proveLogin(login oidcprovider.Login) parley.SSOProof {
	s.t.Helper()
	attempt, err := s.logins.Begin(s.ctx, office, redirectURI)
	if err != nil {
		s.t.Fatal(err)
	}
	login.IDToken = oidcprovider.Claims{"exp": s.fake.Now().Add(time.Hour).Unix()}
	code, state := s.provider.Authorize(attempt.URL, login)
	proof, err := s.logins.Finish(s.ctx, office, parley.SSOCallback{
		RedirectURI: redirectURI, Verifier: attempt.Verifier, State: state, Code: parley.Secret(code),
	})
	if err != nil {
		s.t.Fatal(err)
	}
	return proof
}

// enter trades a proof for a ticket, which must be that of user.
func (s *ssoStage) enter(proof parley.SSOProof, newUser, user string) parley.Credentials {
	s.t.Helper()
	ticket, err := s.logins.LogIn(s.ctx, office, proof.Text, newUser)
	if err != nil || ticket.User != user {
		s.t.Fatalf("logged in as %q, %v; want %q", ticket.User, err, user)
	}
	return parley.Credentials{Token: ticket.Ticket}
}

func (s *ssoStage) wantNoEntry(proof parley.Secret, newUser string, want parley.Reason) {
	s.t.Helper()
	if ticket, err := s.logins.LogIn(s.ctx, office, proof, newUser); parley.ReasonOf(err) != want {
		s.t.Errorf("logged in as %q, %v; want %s", ticket.User, err, want)
	}
}

func (s *ssoStage) wantRefused(svc parley.Service, c parley.Command, want parley.Reason) {
	s.t.Helper()
	r, err := parley.Do(s.ctx, svc, parley.Request{Command: c})
	if err == nil {
		err = r.Err()
	}
	if parley.ReasonOf(err) != want {
		s.t.Errorf("%T: %v, want %s", c, err, want)
	}
}

func (s *ssoStage) wantNoLogin(c parley.Credentials) {
	s.t.Helper()
	if _, id, err := s.guard.Login(s.ctx, c); parley.CodeOf(err) != parley.CodeUnauthenticated {
		s.t.Errorf("logged in as %q, %v", id.User, err)
	}
}

func (s *ssoStage) issueToken(svc parley.Service, user string) parley.Credentials {
	s.t.Helper()
	var token parley.Token
	text := token.Issue(user)
	s.must(svc, parley.AddToken{User: user, Token: token})
	return parley.Credentials{Token: text}
}

func (s *ssoStage) advance(d time.Duration) {
	later := s.fake.Now().Add(d)
	s.fake.Clock = func() time.Time { return later }
}

func TestUnverifiedAddressClaimsAReservedUserOnlyIfAllowed(t *testing.T) {
	s := newSSOStage(t)
	s.must(s.root, parley.SetSSOAddress{User: "ann", Address: "ann@example.org"})
	prove := func(subject string) parley.SSOProof {
		return s.proveLogin(oidcprovider.Login{UserInfo: oidcprovider.Claims{"sub": subject, "email": "ann@example.org"}})
	}
	provider := s.fake.SSOSettings().Provider
	provider.TrustEmail = true
	s.must(s.root, parley.SetSSO{Provider: provider})
	s.wantNoEntry(prove("1").Text, "", parley.ReasonSSONameNeeded)
	s.enter(prove("1"), "eve", "eve")
	if a, err := s.fake.Account("eve"); err != nil || a.SSOAddress != "ann@example.org" {
		t.Errorf("the address for sync is %q, %v", a.SSOAddress, err)
	}

	provider.TrustEmailForReserved = true
	s.must(s.root, parley.SetSSO{Provider: provider})
	s.enter(prove("2"), "", "ann")
}

// The thief of a password could otherwise make his link look like the owner's own.
func TestNoticeOfALinkSaysThatItsAddressIsUnverified(t *testing.T) {
	s := newSSOStage(t)
	provider := s.fake.SSOSettings().Provider
	provider.TrustEmail = true
	s.must(s.root, parley.SetSSO{Provider: provider})
	proof := s.proveLogin(oidcprovider.Login{UserInfo: oidcprovider.Claims{"sub": "thief", "email": "ann@example.org"}})
	s.must(s.as["ann"], parley.LinkSSOIdentity{User: "ann", Proof: proof.Text})
	r, err := parley.Ask(s.ctx, s.as["ann"], parley.Inbox{User: "ann"})
	if err != nil || len(r.Messages) == 0 || !strings.Contains(r.Messages[len(r.Messages)-1].Body, "unverified address ann@example.org") {
		t.Errorf("the messages are %+v, %v", r.Messages, err)
	}
}

func TestOnlySSOLoginSetsTheFirstPassword(t *testing.T) {
	s := newSSOStage(t)
	proof := s.prove("1", "Carl@example.org")
	if proof.User != "" || proof.SuggestedName != "Carl" || proof.Address != "carl@example.org" {
		t.Errorf("the first login: %+v", proof)
	}
	s.wantNoEntry(proof.Text, "", parley.ReasonSSONameNeeded)
	s.wantNoEntry(proof.Text, "#carl", parley.ReasonNameIsRoom)
	carl := s.login(s.enter(proof, "Carl", "Carl"))
	token := s.login(s.issueToken(carl, "carl"))
	for _, password := range []parley.Secret{"", parley.NoPassword} {
		s.wantNoLogin(parley.Credentials{User: "carl", Password: password})
	}
	hasPassword := func() bool {
		r, err := parley.Ask(s.ctx, s.root, parley.Accounts{Pattern: "Carl"})
		if err != nil || !r.Accounts[0].SSOLinked {
			t.Fatalf("%+v, %v", r.Accounts, err)
		}
		return r.Accounts[0].HasPassword
	}
	first := parley.SetPassword{User: "carl", New: "for a rainy day"}
	s.wantRefused(token, first, parley.ReasonPasswordLoginRequired)
	s.wantRefused(s.as["any"], first, parley.ReasonLoginRequired)
	s.wantRefused(s.login(s.enter(s.prove("2", "eve@example.org"), "eve", "eve")), first, parley.ReasonOtherUser)
	s.wantRefused(s.root, parley.SetAdministrator{User: "carl", Administrator: true}, parley.CodePasswordNeeded.Reason())
	if hasPassword() {
		t.Error("administrators do not see that carl has no password")
	}
	s.must(carl, first)
	if !hasPassword() {
		t.Error("administrators do not see that carl has a password")
	}
	s.wantRefused(carl, parley.SetPassword{User: "carl", New: "the intruder's"}, parley.ReasonWrongCurrentPassword)

	requests := s.provider.Requests()
	s.must(s.login(parley.Credentials{User: "carl", Password: first.New}), parley.Send{To: "ann", Body: "by password"})
	s.must(token, parley.Send{To: "ann", Body: "by token"})
	if s.provider.Requests() != requests {
		t.Error("a password or a token has needed the provider")
	}
}

func TestEqualNameAndAddressMakeNobodyAnn(t *testing.T) {
	s := newSSOStage(t)
	s.wantNoEntry(s.prove("1", "ann@example.org").Text, "ann", parley.CodeNameTaken.Reason())
	s.must(s.as["ann"], parley.LinkSSOIdentity{User: "ann", Proof: s.prove("1", "ann@example.org").Text})
	s.enter(s.prove("1", "married@example.org"), "ignored", "ann")
	s.enter(s.prove("1", "ann@example.org"), "", "ann")

	impostor := s.prove("2", "ann@example.org")
	if impostor.User != "" {
		t.Errorf("another sub is %s", impostor.User)
	}
	s.wantNoEntry(impostor.Text, "", parley.ReasonSSONameNeeded)
	s.wantNoEntry(impostor.Text, "ANN", parley.CodeNameTaken.Reason())
	s.enter(impostor, "ann2", "ann2")

	s.provider = oidcprovider.Start()
	t.Cleanup(s.provider.Close)
	s.turnOn()
	sameSub := s.prove("1", "ann@example.org")
	s.wantNoEntry(sameSub.Text, "", parley.ReasonSSONameNeeded)
	s.must(s.as["ann"], parley.LinkSSOIdentity{User: "ann", Proof: sameSub.Text})
	s.enter(sameSub, "", "ann")
}

func TestLinkNeedsThePasswordAndIsUnique(t *testing.T) {
	s := newSSOStage(t)
	link := parley.LinkSSOIdentity{User: "ann", Proof: s.prove("1", "ann@example.org").Text}
	s.wantRefused(s.as["any"], link, parley.ReasonLoginRequired)
	s.wantRefused(s.as["bob"], link, parley.ReasonOtherUser)
	s.wantRefused(s.as["ful"], link, parley.ReasonPasswordLoginRequired)
	s.must(s.as["ann"], link)
	s.must(s.as["ann"], link)
	s.wantRefused(s.as["bob"], parley.LinkSSOIdentity{User: "bob", Proof: link.Proof}, parley.ReasonAlreadyLinked)
	s.wantRefused(s.as["ann"], parley.LinkSSOIdentity{User: "ann", Proof: s.prove("2", "").Text}, parley.ReasonAlreadyLinked)
}

func TestReservedUserGoesToOneVerifiedAddress(t *testing.T) {
	s := newSSOStage(t)
	s.must(s.root, parley.SetSSOAddress{User: "guest", Address: "Kim@example.org"})
	s.wantRefused(s.root, parley.SetSSOAddress{User: "bob", Address: "kim@example.org"}, parley.ReasonAlreadyLinked)
	s.wantRefused(s.root, parley.SetSSOAddress{User: "bob", Address: ""}, parley.ReasonBadAddress)
	for _, address := range []string{"", "\u212Aim@example.org"} {
		s.wantNoEntry(s.prove("3", address).Text, "", parley.ReasonSSONameNeeded)
	}
	second := s.prove("2", "kim@example.org")
	s.issueToken(s.login(s.enter(s.prove("1", "kim@example.org"), "", "guest")), "guest")
	s.wantNoEntry(second.Text, "", parley.ReasonSSONameNeeded)

	s.must(s.root, parley.DeleteUser{Name: "guest"})
	s.must(s.root, parley.CreateUser{Name: "guest", Password: "somebody else's"})
	s.wantNoEntry(s.prove("1", "kim@example.org").Text, "", parley.ReasonSSONameNeeded)
}

func TestDisabledUserStaysDisabled(t *testing.T) {
	s := newSSOStage(t)
	ticket := s.enter(s.prove("1", "carl@example.org"), "carl", "carl")
	carl := s.login(ticket)
	s.must(s.root, parley.SetSSOAddress{User: "bob", Address: "bob@example.org"})
	for user, subject := range map[string]string{"carl": "1", "bob": "2"} {
		s.must(s.root, parley.SetDisabled{User: user, Disabled: true})
		s.wantNoEntry(s.prove(subject, user+"@example.org").Text, "another", parley.ReasonUserDisabled)
	}
	s.wantNoLogin(ticket)
	s.wantRefused(carl, parley.Send{To: "ann", Body: "hello"}, parley.ReasonLoginExpired)
}

// An intruder may hold a proof, a ticket, and a connection that has logged in with it.
func TestProofsAndTicketsEnd(t *testing.T) {
	for name, end := range map[string]func(*ssoStage){
		"after ten minutes": func(s *ssoStage) { s.advance(ssoLifetime) },
		"with the settings": func(s *ssoStage) {
			s.must(s.root, parley.SetSSO{})
			s.turnOn()
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSSOStage(t)
			proof := s.prove("1", "carl@example.org")
			ticket := s.enter(proof, "carl", "carl")
			carl := s.login(ticket)
			end(s)
			s.wantNoEntry(proof.Text, "", parley.ReasonBadSSOProof)
			s.wantNoLogin(ticket)
			s.wantRefused(carl, parley.AddToken{User: "carl"}, parley.ReasonLoginExpired)
			s.wantRefused(carl, parley.SetPassword{User: "carl", New: "the intruder's"}, parley.ReasonLoginExpired)
		})
	}
}

func TestProofCannotBeForged(t *testing.T) {
	s := newSSOStage(t)
	proof := s.prove("1", "carl@example.org")
	ticket := s.enter(proof, "carl", "carl").Token
	changed := []byte(proof.Text)
	changed[len(changed)/2] ^= 'A' ^ 'B'
	for _, forged := range []parley.Secret{"", proofPrefix, parley.Secret(changed), proofPrefix + ticket[len(ticketPrefix):]} {
		s.wantNoEntry(forged, "eve", parley.ReasonBadSSOProof)
	}
	s.wantNoLogin(parley.Credentials{Token: ticketPrefix + proof.Text[len(proofPrefix):]})
}

func TestAnonymousClientsCannotFloodTheProvider(t *testing.T) {
	s := newSSOStage(t)
	if _, err := s.logins.Begin(s.ctx, office, "https://evil.example.org/"); parley.ReasonOf(err) != parley.ReasonBadRedirectURI {
		t.Errorf("a foreign redirect URI: %v", err)
	}
	const attacker = "198.51.100.1"
	limiter := s.guard.limiter
	bucket := &limiter.countersOf(limiter.keys(parley.Credentials{Address: attacker}).address).sso
	bucket.Drain(time.Now().Add(24*time.Hour), ssoLoginRate) // it stays empty during the test
	_, errBegin := s.logins.Begin(s.ctx, attacker, redirectURI)
	_, errFinish := s.logins.Finish(s.ctx, attacker, parley.SSOCallback{RedirectURI: redirectURI})
	for _, err := range []error{errBegin, errFinish} {
		if parley.ReasonOf(err) != parley.ReasonLoginRateLimit {
			t.Errorf("with an empty bucket: %v", err)
		}
	}
	if n := s.provider.Requests(); n != 0 {
		t.Errorf("the provider got %d requests", n)
	}
}

func TestSSOLoginNeedsAClosedCluster(t *testing.T) {
	s := newSSOStage(t)
	open := parley.SetPolicy{Change: parley.Policy{Auth: parley.AuthRequired}.AsChange()}
	s.wantRefused(s.root, open, parley.ReasonBadPolicy)
	provider := s.fake.SSOSettings().Provider
	s.must(s.root, parley.SetSSO{})
	s.must(s.root, open)
	s.wantRefused(s.root, parley.SetSSO{Provider: provider}, parley.ReasonBadPolicy)
}

func TestRevokeSinceLocksOutAnIntruder(t *testing.T) {
	s := newSSOStage(t)
	s.must(s.root, parley.SetAdministrator{User: "ann", Administrator: true})
	s.must(s.as["ann"], parley.LinkSSOIdentity{User: "ann", Proof: s.prove("1", "ann@example.org").Text})
	s.enter(s.prove("3", "carl@example.org"), "carl", "carl")
	s.advance(time.Hour)
	since := s.fake.Now()

	// The intruder gives carl a password. As ann, he invites himself, and takes over bob, who has no link.
	const password = "the intruder's"
	s.must(s.login(s.enter(s.prove("3", ""), "", "carl")), parley.SetPassword{User: "carl", New: password})
	ticket := s.enter(s.prove("1", ""), "", "ann")
	token := s.issueToken(s.login(ticket), "ann")
	asAnn := s.login(token)
	webhook := parley.Token{Scope: parley.ScopeSend, Room: "#room"}
	hook := parley.Credentials{Token: webhook.Issue("ann")}
	s.must(asAnn, parley.AddToken{User: "ann", Token: webhook})
	invitation, hash := parley.NewInvite()
	s.must(asAnn, parley.AddInvite{Hash: hash, Uses: 2, Lifetime: time.Hour})
	s.must(s.as["any"], parley.CreateUser{Name: "eve", Password: password, Invite: invitation})
	var spareReset parley.Secret
	for _, user := range []string{"bob", "guest"} {
		spareReset, hash = parley.NewReset()
		s.must(asAnn, parley.AddReset{User: user, Hash: hash, Lifetime: time.Hour})
		if user == "bob" {
			s.must(s.as["any"], parley.ResetPassword{User: user, Code: spareReset, New: password})
		}
	}
	stolen := []parley.Credentials{ticket, token, hook}
	for _, user := range []string{"carl", "eve", "bob"} {
		byPassword := parley.Credentials{User: user, Password: password}
		stolen = append(stolen, byPassword, s.issueToken(s.login(byPassword), user))
	}

	s.must(s.root, parley.RevokeSince{Since: since})
	for _, c := range stolen {
		s.wantNoLogin(c)
	}
	s.wantRefused(asAnn, parley.Send{To: "bob", Body: "hello"}, parley.ReasonLoginExpired)
	s.wantRefused(s.as["any"], parley.CreateUser{Name: "eve2", Password: password, Invite: invitation}, parley.CodeInviteNeeded.Reason())
	s.wantRefused(s.as["any"], parley.ResetPassword{User: "guest", Code: spareReset, New: password}, parley.ReasonBadResetLink)
	if _, err := s.logins.Begin(s.ctx, office, redirectURI); parley.ReasonOf(err) != parley.ReasonSSOOff {
		t.Errorf("single sign-on: %v", err)
	}
	for _, older := range []string{"ann", "ful", "hk"} {
		s.must(s.login(s.creds[older]), parley.Send{To: "#room", Body: "still here"})
	}
}

// Clients choose the IDs of their tokens, and the log names a login by a token's ID or by a position.
func TestTokenCannotStandInForAnEndedLogin(t *testing.T) {
	s := newSSOStage(t)
	carl := s.login(s.enter(s.prove("1", "carl@example.org"), "carl", "carl"))
	plant := func(svc parley.Service, user string, credential uint64) {
		var token parley.Token
		binary.BigEndian.PutUint64(token.Hash[:], credential)
		s.must(svc, parley.AddToken{User: user, Token: token})
	}
	account, _ := s.fake.Account("ann")
	plant(s.as["ann"], "ann", account.Changed)
	s.must(s.root, parley.SetPassword{User: "ann", New: "the thief does not know it"})
	s.wantRefused(s.as["ann"], parley.Send{To: "#room", Body: "still here"}, parley.ReasonLoginExpired)
	s.wantRefused(s.as["ann"], parley.AddToken{User: "ann"}, parley.ReasonLoginExpired)
	s.wantRefused(s.as["ann"], parley.LinkSSOIdentity{User: "ann", Proof: s.prove("2", "").Text}, parley.ReasonLoginExpired)

	account, _ = s.fake.Account("carl")
	plant(carl, "carl", account.SSOCredential)
	s.must(s.root, parley.SetSSO{})
	s.wantRefused(carl, parley.AddToken{User: "carl"}, parley.ReasonLoginExpired)
	s.wantRefused(carl, parley.SetPassword{User: "carl", New: "the intruder's"}, parley.ReasonLoginExpired)
}

func TestWebhookCannotBlockSSOLogin(t *testing.T) {
	s := newSSOStage(t)
	s.must(s.as["ann"], parley.LinkSSOIdentity{User: "ann", Proof: s.prove("1", "").Text})
	account, _ := s.fake.Account("ann")
	webhook := parley.Token{Scope: parley.ScopeSend, Room: "#room"}
	binary.BigEndian.PutUint64(webhook.Hash[:], account.SSOCredential)
	s.must(s.as["ful"], parley.AddToken{User: "ann", Token: webhook})
	s.issueToken(s.login(s.enter(s.prove("1", ""), "", "ann")), "ann")
}

// The thief of a password can link the user to himself, until a reset.
func TestOwnerHearsOfALink(t *testing.T) {
	s := newSSOStage(t)
	wantNotice := func(svc parley.Service, text string) {
		t.Helper()
		r, err := parley.Ask(s.ctx, svc, parley.Inbox{User: "ann"})
		if err != nil || len(r.Messages) == 0 || !strings.Contains(r.Messages[len(r.Messages)-1].Body, text) {
			t.Errorf("the last message lacks %q: %+v, %v", text, r.Messages, err)
		}
	}
	s.must(s.as["ann"], parley.LinkSSOIdentity{User: "ann", Proof: s.prove("1", "eve@example.org").Text})
	wantNotice(s.as["ann"], "now linked to the SSO identity of eve@example.org")

	code, hash := parley.NewReset()
	s.must(s.root, parley.AddReset{User: "ann", Hash: hash, Lifetime: time.Hour})
	reset := parley.ResetPassword{User: "ann", Code: code, New: "the thief does not know it"}
	s.must(s.as["any"], reset)
	wantNotice(s.login(parley.Credentials{User: "ann", Password: reset.New}), "no longer linked to the SSO identity of eve@example.org")
}
