package fsm

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/name"
)

// sso is the state of single sign-on; see ADR 128. The settings and each identity are also records in
// checkpoint.Records. A user has at most one identity, so the limit of users bounds them.
type sso struct {
	settings   parley.SSOSettings
	identities map[string]ssoIdentity // by the folded name of the user

	// These indexes of identities hold folded names.
	byPerson map[person]string
	reserved map[string]string // by address, for the identities without a person
}

func newSSO() sso {
	return sso{identities: make(map[string]ssoIdentity), byPerson: make(map[person]string), reserved: make(map[string]string)}
}

// person identifies somebody for ever; see OpenID Connect Core 1.0, section 5.7.
type person struct{ Issuer, Subject string }

// ssoIdentity connects a user with a person.
type ssoIdentity struct {
	Person  person // zero while the user is only reserved for the address
	Address string // for 'parley admin sync'; "" if the provider has sent none that counts
	Pos     uint64 // position of the command that set the person; a lockout advances it
	Created int64  // when the person was set or the user was reserved, in Unix nanoseconds

	ByPassword bool // whoever knew the user's password has linked it
}

func (l ssoIdentity) isReservation() bool { return l.Person == person{} }

func (l ssoIdentity) isValid() bool {
	return len(l.Person.Issuer) <= parley.MaxProviderText && len(l.Person.Subject) <= parley.MaxSubject &&
		len(l.Address) <= parley.MaxAddress
}

// ssoIdentityRecord loads an SSO identity from a checkpoint, and reports whether it is well-formed.
func (c *contents) ssoIdentityRecord(key, payload string) bool {
	var l ssoIdentity
	if !decodeRecord(payload, &l) {
		return false
	}
	user := strings.TrimPrefix(key, prefixSSOIdentity)
	isUnique := c.sso.byPerson[l.Person] == "" && (!l.isReservation() || c.sso.reserved[l.Address] == "")
	c.sso.set(user, l)
	return l.isValid() && isUnique && c.directory.get(user) != nil
}

func providerTexts(p parley.SSOProvider) []string {
	texts := []string{p.Name, p.Issuer, p.ClientID, string(p.ClientSecret), p.Group}
	for _, claim := range p.Claims {
		texts = append(texts, claim.Name, claim.Value)
	}
	return texts
}

// ssoRecord loads the record keySSO, and reports whether it is well-formed.
func (c *contents) ssoRecord(payload string) bool {
	s := &c.sso.settings
	return decodeRecord(payload, s) && allFit(parley.MaxProviderText, providerTexts(s.Provider)...)
}

// turnedOff returns the settings with single sign-on off, and without the secret. The rest stays, so
// that root can look up the issuer to which the identities belong.
func turnedOff(s parley.SSOSettings) parley.SSOSettings {
	s.Setup, s.Provider.ClientSecret = 0, ""
	return s
}

func (st *state) putSSOSettings(s parley.SSOSettings) {
	st.sso.settings = s
	st.setAccountRecord(keySSO, encodeRecord(s))
}

// set stores a user's SSO identity in memory. It retains the strings.
func (c *sso) set(user string, l ssoIdentity) {
	c.remove(user)
	c.identities[user] = l
	if l.isReservation() {
		c.reserved[l.Address] = user
	} else {
		c.byPerson[l.Person] = user
	}
}

// remove deletes a user's SSO identity from memory, and reports whether there was one.
func (c *sso) remove(user string) bool {
	l, ok := c.identities[user]
	if ok && l.isReservation() {
		delete(c.reserved, l.Address)
	}
	delete(c.byPerson, l.Person)
	delete(c.identities, user)
	return ok
}

func (st *state) putSSOIdentity(user string, l ssoIdentity) {
	if st.sso.identities[user] != l {
		st.sso.set(strings.Clone(user), l)
		st.setAccountRecord(prefixSSOIdentity+user, encodeRecord(l))
	}
}

// dropSSOIdentity deletes a user's SSO identity, and reports whether there was one.
func (st *state) dropSSOIdentity(user string) bool {
	ok := st.sso.remove(user)
	if ok {
		st.setAccountRecord(prefixSSOIdentity+user, "")
	}
	return ok
}

// unlinkSSOIdentity is dropSSOIdentity for a user who stays, and whose clients must hear of it.
func (st *state) unlinkSSOIdentity(user string) bool {
	ok := st.dropSSOIdentity(user)
	if ok {
		st.tellProfileChanged(user)
	}
	return ok
}

// identify returns the identity of somebody for whom the current provider has vouched.
func (c *sso) identify(p parley.SSOPerson) person {
	return person{Issuer: c.settings.Provider.Issuer, Subject: p.Subject}
}

// userOf returns the folded name of the user that is linked to a person, or else of the one that is
// reserved for the person's address, or "".
func (c *sso) userOf(p parley.SSOPerson) string {
	if user, ok := c.byPerson[c.identify(p)]; ok {
		return user
	}
	if p.Unverified && !c.settings.Provider.TrustEmailForReserved {
		return ""
	}
	return c.reserved[p.Address]
}

// isLinked reports whether a user is linked to a person at the current issuer.
func (c *sso) isLinked(user string) bool {
	l := c.identities[user]
	return !l.isReservation() && l.Person.Issuer == c.settings.Provider.Issuer
}

// credential returns the [parley.Actor].Credential of a user's SSO logins, or 0 if there can be none.
// It changes with the provider's settings and with the user's SSO identity.
func (c *sso) credential(user string) uint64 {
	if !c.settings.On() || !c.isLinked(user) {
		return 0
	}
	return max(c.settings.Setup, c.identities[user].Pos)
}

// isClosed reports whether a policy lets in only those who were asked to come.
func isClosed(p parley.Policy) bool {
	return p.Auth == parley.AuthRequired && p.Registration == parley.RegistrationInvite
}

// setSSOCmd replaces the provider, or turns single sign-on off.
type setSSOCmd struct{ parley.SetSSO }

func (c *setSSOCmd) turnsOff() bool { return strings.Join(providerTexts(c.Provider), "") == "" }

func (c *setSSOCmd) check(actor) reply {
	p := c.Provider
	isMalformed := func(text string) bool {
		return len(text) > parley.MaxProviderText || !utf8.ValidString(text) || strings.ContainsFunc(text, unicode.IsControl)
	}
	isComplete := p.Name != "" && p.Issuer != "" && p.ClientID != ""
	if !c.turnsOff() && (!isComplete || slices.ContainsFunc(providerTexts(p), isMalformed)) {
		return refusedBadSSOProvider
	}
	lacksText := func(claim parley.SSOClaim) bool { return claim.Name == "" || claim.Value == "" }
	if len(p.Claims) > parley.MaxSSOClaims || slices.ContainsFunc(p.Claims, lacksText) {
		return refusedBadSSOClaims
	}
	if len(p.Claims) == 0 {
		c.Provider.Claims = nil // as the log returns it
	}
	return reply{}
}

func (c *setSSOCmd) apply(st *state, from origin) reply {
	s := st.sso.settings
	switch {
	case c.turnsOff():
		s = turnedOff(s)
	case !isClosed(st.policy):
		return refusedBadPolicyForSSO
	default:
		s.Provider, s.Setup = c.Provider, from.pos
	}
	st.putSSOSettings(s)
	return reply{}
}

func checkPerson(p parley.SSOPerson) reply {
	if p.Subject == "" || len(p.Subject) > parley.MaxSubject || len(p.Address) > parley.MaxAddress {
		return refusedBadSSOProof
	}
	return reply{}
}

// describeAddress returns a person's address for a notice, or "" if there is none. It marks an unverified
// one, because a thief may have chosen that of the reader.
func describeAddress(p parley.SSOPerson) string {
	if p.Unverified {
		return "a person with the unverified address " + p.Address
	}
	return p.Address
}

// admitPerson refuses the word of a provider that has been turned off or replaced since it was given.
func (st *state) admitPerson(p parley.SSOPerson) reply {
	switch s := st.sso.settings; {
	case !s.On():
		return refusedSSOOff
	case s.Setup != p.Setup:
		return refusedBadSSOProof
	}
	return reply{}
}

// linkPerson links a user to a person, or updates their identity's address. A person without a verified
// address keeps the previous one. from has an actor only if the user has logged in with the password.
func (st *state) linkPerson(user string, p parley.SSOPerson, from origin) {
	l := st.sso.identities[user]
	l.Address = cmp.Or(p.Address, l.Address)
	if who := st.sso.identify(p); l.Person != who {
		l.Person, l.Pos, l.Created = who, from.pos, st.now
		l.ByPassword = from.as.kind == asUser
		st.tellProfileChanged(user)
	}
	st.putSSOIdentity(user, l)
	if st.login(user) == nil {
		st.changePassword(user, parley.NoPassword, from.pos)
	}
}

// announceSSOIdentity tells a user of a new SSO identity. It outlasts a change of the password, so the thief
// of a password could otherwise keep the account unnoticed.
func (st *state) announceSSOIdentity(user, address string) {
	text := "Your account is now linked to " + describeSSOIdentity(address) + ". If that is not you, tell an administrator."
	st.postNotice(notice{to: user, text: text})
	st.announce(user, AnnounceSSOIdentity, text)
}

func describeSSOIdentity(address string) string {
	return "the SSO identity of " + cmp.Or(address, "a person without a verified address")
}

// vouchCmd finds or creates the user of a person.
type vouchCmd struct {
	parley.Vouch
	DisplayName string
}

func (c *vouchCmd) check(actor) (rep reply) {
	if c.NewUser != "" {
		c.NewUser, c.DisplayName, rep = foldWith(name.NewUser, c.NewUser, parley.CodeBadName)
	}
	return cmp.Or(rep, checkPerson(c.Person))
}

func (c *vouchCmd) apply(st *state, from origin) reply {
	if rep := st.admitPerson(c.Person); rep.refused() {
		return rep
	}
	user := st.sso.userOf(c.Person)
	switch {
	case user == "":
		return c.createUser(st, from.pos)
	case st.disabled[user]:
		return refusedUserDisabled
	case st.login(user) != nil && c.Person.Index < st.login(user).lockoutIndex():
		return refusedBadSSOProof
	case !st.sso.isLinked(user):
		st.announceSSOIdentity(user, describeAddress(c.Person))
	}
	st.linkPerson(user, c.Person, from)
	return reply{}
}

// createUser creates the user of a person. The provider's word replaces an invitation.
func (c *vouchCmd) createUser(st *state, pos uint64) reply {
	if c.NewUser == "" {
		return refusedSSONameNeeded
	}
	if rep := st.admitName(c.NewUser, actor{}); rep.refused() {
		return rep
	}
	st.addMailbox(c.NewUser, c.DisplayName, parley.Incarnation(pos))
	st.linkPerson(c.NewUser, c.Person, origin{pos: pos})
	return reply{}
}

// storeSSOIdentityCmd links the user who issues it to a person.
type storeSSOIdentityCmd struct{ parley.StoreSSOIdentity }

func (c *storeSSOIdentityCmd) check(actor) reply {
	return cmp.Or(checkPerson(c.Person), foldUserName(&c.User))
}

func (c *storeSSOIdentityCmd) apply(st *state, from origin) reply {
	if rep := st.admitPerson(c.Person); rep.refused() {
		return rep
	}
	switch owner := st.sso.byPerson[st.sso.identify(c.Person)]; {
	case owner == c.User:
	case owner != "":
		return refusedPersonAlreadyLinked
	case st.sso.isLinked(c.User): // or who is about to leave could switch to the login of a colleague
		return refusedUserAlreadyLinked
	default:
		st.announceSSOIdentity(c.User, describeAddress(c.Person))
	}
	st.linkPerson(c.User, c.Person, from)
	return reply{}
}

// setSSOAddressCmd reserves a user for an address, or changes the address of the user's SSO identity.
type setSSOAddressCmd struct{ parley.SetSSOAddress }

func (c *setSSOAddressCmd) check(actor) reply {
	address, ok := parley.FoldAddress(c.Address)
	if !ok {
		return refusedBadAddress
	}
	c.Address = address
	return foldUserName(&c.User)
}

func (c *setSSOAddressCmd) apply(st *state, _ origin) reply {
	if st.directory.get(c.User) == nil {
		return reply{code: parley.CodeNoSuchUser}
	}
	for user, l := range st.sso.identities { // map order is safe here: any match has the same outcome
		if l.Address == c.Address && user != c.User {
			return refusedAddressAlreadyLinked
		}
	}
	l := ssoIdentity{Created: st.now}
	if st.sso.isLinked(c.User) {
		l = st.sso.identities[c.User]
	}
	l.Address = c.Address
	st.putSSOIdentity(c.User, l)
	return reply{}
}

// unlinkSSOIdentityCmd deletes a user's SSO identity.
type unlinkSSOIdentityCmd struct{ parley.UnlinkSSOIdentity }

func (c *unlinkSSOIdentityCmd) check(actor) reply { return foldUserName(&c.User) }

func (c *unlinkSSOIdentityCmd) apply(st *state, _ origin) reply {
	if st.directory.get(c.User) == nil {
		return reply{code: parley.CodeNoSuchUser}
	}
	if !st.unlinkSSOIdentity(c.User) {
		return refusedNotLinked
	}
	return reply{}
}

// recordSyncCmd stores the time of a 'parley admin sync'.
type recordSyncCmd struct{ parley.RecordSync }

func (c *recordSyncCmd) check(actor) reply { return reply{} }

func (c *recordSyncCmd) apply(st *state, _ origin) reply {
	s := st.sso.settings
	s.Synced = timeOf(st.now)
	st.putSSOSettings(s)
	return reply{}
}

// SSOSettings returns the SSO settings. They have the client's secret, so they must
// never be sent to a client.
func (f *FSM) SSOSettings() parley.SSOSettings {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return f.st.sso.settings
}

// SSOUser returns the display name of the user that a [parley.Vouch] for this person would find, or "".
func (f *FSM) SSOUser(p parley.SSOPerson) string {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return f.st.displayName("", f.st.sso.userOf(p))
}

// SSOIdentity describes a user who is linked to a person, or reserved for an address.
type SSOIdentity struct {
	User     string    // the display name
	Subject  string    // the person's "sub"; "" if the user is only reserved
	Address  string    // from [parley.FoldAddress]; "" if there is none
	Created  time.Time // when the person was linked, or the user was reserved
	Disabled bool
}

// SSOIdentities returns all SSO identities, sorted by user without regard to case.
func (f *FSM) SSOIdentities() []SSOIdentity {
	f.mu.RLock()
	defer f.mu.RUnlock()
	var all []SSOIdentity
	for _, user := range slices.Sorted(maps.Keys(f.st.sso.identities)) {
		l := f.st.sso.identities[user]
		all = append(all, SSOIdentity{
			User: f.st.displayName(user, user), Subject: l.Person.Subject, Address: l.Address,
			Created: timeOf(l.Created), Disabled: f.st.disabled[user],
		})
	}
	return all
}
