package fsm

import (
	"maps"
	"slices"
	"time"

	"github.com/parley-chat/parley/api/parley"
)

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
