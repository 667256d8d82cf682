package fsm

import (
	"cmp"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/name"
)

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
