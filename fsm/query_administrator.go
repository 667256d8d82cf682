package fsm

import (
	"cmp"
	"maps"
	"slices"

	"github.com/parley-chat/parley/api/parley"
)

// The maximum numbers of invitations and of accounts in one result, so that it fits into a frame.
const (
	pageInvites  = 256
	pageAccounts = 256
)

// Administrators returns the display names of all administrators, sorted without regard to case.
func (f *FSM) Administrators() []string {
	f.mu.RLock()
	defer f.mu.RUnlock()
	names := []string{}
	for _, user := range slices.Sorted(maps.Keys(f.st.administrators)) {
		names = append(names, f.st.displayName(user, user))
	}
	return names
}

func (f *FSM) listInvites(q parley.Invites) (r parley.Result) {
	now := f.cfg.Now().UnixNano()
	f.mu.RLock()
	defer f.mu.RUnlock()
	var ids []parley.TokenID
	for id, v := range f.st.invitations {
		if (q.After == 0 || id > q.After) && !expired(v.expires, now) {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	if len(ids) > pageInvites {
		ids, r.More = ids[:pageInvites], true
	}
	for _, id := range ids {
		v := f.st.invitations[id]
		r.Invites = append(r.Invites, parley.Invite{
			ID:            id,
			Uses:          v.uses,
			Expires:       timeOf(v.expires),
			Creator:       f.st.displayName("", v.creator),
			Administrator: v.administrator,
		})
	}
	return r
}

func (f *FSM) listAccounts(q parley.Accounts) parley.Result {
	r := f.listUsers(parley.Users{Pattern: q.Pattern, After: q.After, Limit: pageAccounts})
	now := f.cfg.Now()
	for _, name := range r.Names {
		a, err := f.Account(name)
		if err != nil {
			return parley.Refusal(err)
		}
		status := parley.AccountStatus{
			Name:           cmp.Or(a.Name, name), // a user that was just deleted stays, because it may be the cursor
			Administrator:  a.Administrator,
			Disabled:       a.Disabled,
			HasPassword:    a.HasPassword(),
			Tokens:         len(a.Tokens),
			CompanyLinked:  a.CompanyLinked,
			CompanyAddress: a.CompanyAddress,
		}
		if a.Reset.Expires.After(now) {
			status.ResetExpires = a.Reset.Expires
		}
		f.mu.RLock()
		status.Devices, status.HasWorkingDevice = f.st.profiles.devices[a.Key], f.st.hasWorkingDevice(a.Key)
		f.mu.RUnlock()
		r.Accounts = append(r.Accounts, status)
	}
	r.Names = nil
	return r
}

// BegunReset is a password reset that waits until the leader has notified the user's devices.
type BegunReset struct {
	AnnouncedReset        // the report that lets it go on
	Name           string // the user's display name
	Creator        string // who has made the link, for people
	Devices        []Item // the profile items that register the user's devices
}

// BegunResets returns the resets that wait for the leader, in no particular order.
func (f *FSM) BegunResets() (all []BegunReset) {
	f.mu.RLock()
	defer f.mu.RUnlock()
	for user, r := range f.st.resets {
		if r.begun && !r.announced {
			all = append(all, BegunReset{
				AnnouncedReset: AnnouncedReset{User: user, Link: r.hash.ID()},
				Name:           f.st.displayName(user, user),
				Creator:        f.st.creatorOf(r.link),
				Devices:        f.st.profiles.of[user].devices(),
			})
		}
	}
	return all
}
