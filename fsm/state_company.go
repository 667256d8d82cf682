package fsm

import (
	"encoding/binary"
	"strings"

	"github.com/parley-chat/parley/api/parley"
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
