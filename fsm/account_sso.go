package fsm

import (
	"cmp"
	"encoding/binary"
	"maps"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/name"
)

// company is the state of company login; see ADR 128. The settings and each link are also records in
// bucketRecords. A user has at most one link, so the limit of users bounds them.
type company struct {
	settings parley.CompanySettings
	links    map[string]companyLink // by the folded name of the user

	// These indexes of links hold folded names.
	byPerson map[person]string
	reserved map[string]string // by address, for the links without a person
}

func newCompany() company {
	return company{links: make(map[string]companyLink), byPerson: make(map[person]string), reserved: make(map[string]string)}
}

// person identifies somebody for ever; see OpenID Connect Core 1.0, section 5.7.
type person struct{ issuer, subject string }

// companyLink connects a user with a person.
type companyLink struct {
	person  person // zero while the user is only reserved for the address
	address string // for 'parley admin sync'; "" if the provider has verified none
	pos     uint64 // position of the command that set the person
	created int64  // time of that command, in Unix nanoseconds
}

func (l companyLink) isReservation() bool { return l.person == person{} }

func (l companyLink) append(dst []byte) []byte {
	dst = appendString(dst, l.person.issuer)
	dst = appendString(dst, l.person.subject)
	dst = appendString(dst, l.address)
	dst = binary.AppendUvarint(dst, l.pos)
	return binary.BigEndian.AppendUint64(dst, uint64(l.created))
}

// companyLinkRecord loads a link from a checkpoint, and reports whether it is well-formed.
func (c *contents) companyLinkRecord(key, payload string) bool {
	r := reader{s: payload}
	user := strings.TrimPrefix(key, prefixCompanyLink)
	l := companyLink{
		person:  person{issuer: r.string(parley.MaxProviderText), subject: r.string(parley.MaxSubject)},
		address: r.string(parley.MaxAddress),
		pos:     r.uvarint(),
		created: r.int64(),
	}
	isUnique := c.company.byPerson[l.person] == "" && (!l.isReservation() || c.company.reserved[l.address] == "")
	c.company.set(user, l)
	return r.done() && isUnique && c.directory.get(user) != nil
}

// keyCompany is the key in bucketRecords of the encoded [parley.CompanySettings].
const keyCompany = "company"

func appendCompanySettings(dst []byte, s parley.CompanySettings) []byte {
	for _, text := range providerTexts(s.Provider) {
		dst = appendString(dst, text)
	}
	dst = binary.AppendUvarint(dst, s.Setup)
	return binary.BigEndian.AppendUint64(dst, uint64(stampOf(s.Synced)))
}

func providerTexts(p parley.CompanyProvider) []string {
	return []string{p.Name, p.Issuer, p.ClientID, string(p.ClientSecret), p.Group}
}

// companyRecord loads the record keyCompany, and reports whether it is well-formed.
func (c *contents) companyRecord(payload string) bool {
	r := reader{s: payload}
	c.company.settings = parley.CompanySettings{
		Provider: parley.CompanyProvider{
			Name:         r.string(parley.MaxProviderText),
			Issuer:       r.string(parley.MaxProviderText),
			ClientID:     r.string(parley.MaxProviderText),
			ClientSecret: parley.Secret(r.string(parley.MaxProviderText)),
			Group:        r.string(parley.MaxProviderText),
		},
		Setup:  r.uvarint(),
		Synced: timeOf(r.int64()),
	}
	return r.done()
}

// turnedOff returns the settings with company login off, and without the secret. The rest stays, so
// that root can look up the issuer to which the links belong.
func turnedOff(s parley.CompanySettings) parley.CompanySettings {
	s.Setup, s.Provider.ClientSecret = 0, ""
	return s
}

func (st *state) putCompanySettings(s parley.CompanySettings) {
	st.company.settings = s
	st.setAccountRecord(keyCompany, string(appendCompanySettings(nil, s)))
}

// set stores a user's link in memory. It retains the strings.
func (c *company) set(user string, l companyLink) {
	c.remove(user)
	c.links[user] = l
	if l.isReservation() {
		c.reserved[l.address] = user
	} else {
		c.byPerson[l.person] = user
	}
}

// remove deletes a user's link from memory, and reports whether there was one.
func (c *company) remove(user string) bool {
	l, ok := c.links[user]
	if ok && l.isReservation() {
		delete(c.reserved, l.address)
	}
	delete(c.byPerson, l.person)
	delete(c.links, user)
	return ok
}

func (st *state) putCompanyLink(user string, l companyLink) {
	if st.company.links[user] != l {
		st.company.set(strings.Clone(user), l)
		st.setAccountRecord(prefixCompanyLink+user, string(l.append(nil)))
	}
}

// dropCompanyLink deletes a user's link, and reports whether there was one.
func (st *state) dropCompanyLink(user string) bool {
	ok := st.company.remove(user)
	if ok {
		st.setAccountRecord(prefixCompanyLink+user, "")
	}
	return ok
}

// identify returns the identity of somebody for whom the current provider has vouched.
func (c *company) identify(p parley.CompanyPerson) person {
	return person{issuer: c.settings.Provider.Issuer, subject: p.Subject}
}

// userOf returns the folded name of the user that is linked to a person, or else of the one that is
// reserved for the person's address, or "".
func (c *company) userOf(p parley.CompanyPerson) string {
	if user, ok := c.byPerson[c.identify(p)]; ok {
		return user
	}
	return c.reserved[p.Address]
}

// isLinked reports whether a user is linked to a person at the current issuer.
func (c *company) isLinked(user string) bool {
	l := c.links[user]
	return !l.isReservation() && l.person.issuer == c.settings.Provider.Issuer
}

// credential returns the [parley.Actor].Credential of a user's company logins, or 0 if there can be none.
// It changes with the provider's settings and with the link.
func (c *company) credential(user string) uint64 {
	if !c.settings.On() || !c.isLinked(user) {
		return 0
	}
	return max(c.settings.Setup, c.links[user].pos)
}

var (
	refusedCompanyPolicy = reply{code: parley.CodeBadRequest, reason: reasonCompanyPolicy}
	refusedCompanyProof  = reply{code: parley.CodePermissionDenied, reason: reasonCompanyProof}
)

// isClosed reports whether a policy lets in only those who were asked to come.
func isClosed(p parley.Policy) bool {
	return p.Auth == parley.AuthRequired && p.Registration == parley.RegistrationInvite
}

// setCompanyLoginCmd replaces the provider, or turns company login off.
type setCompanyLoginCmd struct{ parley.SetCompanyLogin }

func (c *setCompanyLoginCmd) turnsOff() bool { return c.Provider == parley.CompanyProvider{} }

func (c *setCompanyLoginCmd) check(actor) reply {
	p := c.Provider
	isMalformed := func(text string) bool {
		return len(text) > parley.MaxProviderText || !utf8.ValidString(text) || strings.ContainsFunc(text, unicode.IsControl)
	}
	isComplete := p.Name != "" && p.Issuer != "" && p.ClientID != ""
	if !c.turnsOff() && (!isComplete || slices.ContainsFunc(providerTexts(p), isMalformed)) {
		return reply{code: parley.CodeBadRequest, reason: reasonProvider}
	}
	return reply{}
}

func (c *setCompanyLoginCmd) apply(st *state, from origin) reply {
	s := st.company.settings
	switch {
	case c.turnsOff():
		s = turnedOff(s)
	case !isClosed(st.policy):
		return refusedCompanyPolicy
	default:
		s.Provider, s.Setup = c.Provider, from.pos
	}
	st.putCompanySettings(s)
	return reply{}
}

func checkPerson(p parley.CompanyPerson) reply {
	if p.Subject == "" || len(p.Subject) > parley.MaxSubject || len(p.Address) > parley.MaxAddress {
		return refusedCompanyProof
	}
	return reply{}
}

// admitPerson refuses the word of a provider that has been turned off or replaced since it was given.
func (st *state) admitPerson(p parley.CompanyPerson) reply {
	switch s := st.company.settings; {
	case !s.On():
		return reply{code: parley.CodePermissionDenied, reason: reasonCompanyOff}
	case s.Setup != p.Setup:
		return refusedCompanyProof
	}
	return reply{}
}

// linkPerson links a user to a person, or updates the address in their link. A person without a verified
// address keeps the previous one.
func (st *state) linkPerson(user string, p parley.CompanyPerson, pos uint64) {
	l := st.company.links[user]
	l.address = cmp.Or(p.Address, l.address)
	if who := st.company.identify(p); l.person != who {
		l.person, l.pos, l.created = who, pos, st.now
		st.tellProfileChanged(user)
	}
	st.putCompanyLink(user, l)
	if st.login(user) == nil {
		st.changePassword(user, parley.NoPassword, pos)
	}
}

// announceLink tells a user who else can log in. A link outlasts a new password, so the thief of a password
// could otherwise keep the account unnoticed. verb is "is now" or "stays".
func (st *state) announceLink(user, verb, address string) {
	st.postNotice(notice{to: user, text: "Your account " + verb + " linked to the company login of " +
		cmp.Or(address, "a person without a verified address") + ". If that is not you, tell an administrator."})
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
	user := st.company.userOf(c.Person)
	switch {
	case user == "":
		return c.createUser(st, from.pos)
	case st.disabled[user]:
		return reply{code: parley.CodeUnauthenticated, reason: reasonUserDisabled}
	case !st.company.isLinked(user):
		st.announceLink(user, "is now", c.Person.Address)
	}
	st.linkPerson(user, c.Person, from.pos)
	return reply{}
}

// createUser creates the user of a person. The provider's word replaces an invitation.
func (c *vouchCmd) createUser(st *state, pos uint64) reply {
	if c.NewUser == "" {
		return reply{code: parley.CodePermissionDenied, reason: reasonCompanyName}
	}
	if rep := st.admitName(c.NewUser, actor{}); rep.refused() {
		return rep
	}
	st.addMailbox(c.NewUser, c.DisplayName, parley.Incarnation(pos))
	st.linkPerson(c.NewUser, c.Person, pos)
	return reply{}
}

// storeCompanyLinkCmd links the user who issues it to a person.
type storeCompanyLinkCmd struct{ parley.StoreCompanyLink }

func (c *storeCompanyLinkCmd) check(actor) reply {
	return cmp.Or(checkPerson(c.Person), foldUserName(&c.User))
}

func (c *storeCompanyLinkCmd) apply(st *state, from origin) reply {
	if rep := st.admitPerson(c.Person); rep.refused() {
		return rep
	}
	switch owner := st.company.byPerson[st.company.identify(c.Person)]; {
	case owner == c.User:
	case owner != "":
		return reply{code: parley.CodePermissionDenied, reason: reasonPersonLinked}
	case st.company.isLinked(c.User): // or who is about to leave could switch to the login of a colleague
		return reply{code: parley.CodePermissionDenied, reason: reasonUserLinked}
	default:
		st.announceLink(c.User, "is now", c.Person.Address)
	}
	st.linkPerson(c.User, c.Person, from.pos)
	return reply{}
}

// setCompanyAddressCmd reserves a user for an address, or changes the address in the user's link.
type setCompanyAddressCmd struct{ parley.SetCompanyAddress }

func (c *setCompanyAddressCmd) check(actor) reply {
	address, ok := parley.FoldAddress(c.Address)
	if !ok {
		return reply{code: parley.CodeBadRequest, reason: reasonCompanyAddress}
	}
	c.Address = address
	return foldUserName(&c.User)
}

func (c *setCompanyAddressCmd) apply(st *state, _ origin) reply {
	if st.directory.get(c.User) == nil {
		return reply{code: parley.CodeNoSuchUser}
	}
	for user, l := range st.company.links { // map order is safe here: any match has the same outcome
		if l.address == c.Address && user != c.User {
			return reply{code: parley.CodePermissionDenied, reason: reasonAddressLinked}
		}
	}
	var l companyLink
	if st.company.isLinked(c.User) {
		l = st.company.links[c.User]
	}
	l.address = c.Address
	st.putCompanyLink(c.User, l)
	return reply{}
}

// unlinkCompanyLoginCmd deletes a user's link.
type unlinkCompanyLoginCmd struct{ parley.UnlinkCompanyLogin }

func (c *unlinkCompanyLoginCmd) check(actor) reply { return foldUserName(&c.User) }

func (c *unlinkCompanyLoginCmd) apply(st *state, _ origin) reply {
	if st.directory.get(c.User) == nil {
		return reply{code: parley.CodeNoSuchUser}
	}
	if !st.dropCompanyLink(c.User) {
		return reply{code: parley.CodeBadRequest, reason: reasonNotLinked}
	}
	st.tellProfileChanged(c.User)
	return reply{}
}

// recordSyncCmd stores the time of a 'parley admin sync'.
type recordSyncCmd struct{ parley.RecordSync }

func (c *recordSyncCmd) check(actor) reply { return reply{} }

func (c *recordSyncCmd) apply(st *state, _ origin) reply {
	s := st.company.settings
	s.Synced = timeOf(st.now)
	st.putCompanySettings(s)
	return reply{}
}

// CompanySettings returns the settings of company login. They have the client's secret, so they must
// never be sent to a client.
func (f *FSM) CompanySettings() parley.CompanySettings {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return f.st.company.settings
}

// CompanyUser returns the display name of the user that a [parley.Vouch] for this person would find, or "".
func (f *FSM) CompanyUser(p parley.CompanyPerson) string {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return f.st.displayName("", f.st.company.userOf(p))
}

// CompanyLink describes a user who is linked to a person, or reserved for an address.
type CompanyLink struct {
	User     string    // the display name
	Subject  string    // the person's "sub"; "" if the user is only reserved
	Address  string    // from [parley.FoldAddress]; "" if there is none
	Created  time.Time // when the person was linked; zero if the user is only reserved
	Disabled bool
}

// CompanyLinks returns all links, sorted by user without regard to case.
func (f *FSM) CompanyLinks() []CompanyLink {
	f.mu.RLock()
	defer f.mu.RUnlock()
	var all []CompanyLink
	for _, user := range slices.Sorted(maps.Keys(f.st.company.links)) {
		l := f.st.company.links[user]
		all = append(all, CompanyLink{
			User: f.st.displayName(user, user), Subject: l.person.subject, Address: l.address,
			Created: timeOf(l.created), Disabled: f.st.disabled[user],
		})
	}
	return all
}
