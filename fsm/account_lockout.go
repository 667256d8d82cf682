package fsm

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/parley-chat/parley/api/parley"
)

// lockout is the one operation that locks a thief out of an account; see [parley.Lockout] and ADR 138. Whatever
// a login can create must end here, and needs a row in the table of SECURITY.md.
type lockout struct {
	user  string // the folded name of an existing user
	cause string // for people; it completes "because"

	// verifier is the hash of a new password, or "" to keep the password. An SSO identity that was linked with
	// the old one ends with it.
	verifier string
	// keepsWebhooks is for a password that was perhaps only forgotten, which must not stop any monitoring.
	keepsWebhooks bool
}

func (o lockout) apply(st *state, from origin) reply {
	before, identity := st.accessOf(o.user), st.sso.identities[o.user]
	webhooks := slices.DeleteFunc(st.copyTokens(o.user), func(t token) bool { return !t.isWebhook() })

	st.dropLinksOf(o.user)
	st.removeDevices(o.user, o.cause, anyDevice)
	revoked := st.removeTokens(o.user, func(t token) bool { return !t.isWebhook() || !o.keepsWebhooks })
	st.revokeWebhooks(revoked)
	st.tellRoomsOfRevokedWebhooks(o.user, revoked, from.as)
	if o.verifier != "" {
		st.changePassword(o.user, o.verifier, from.pos)
		if identity.ByPassword {
			st.unlinkSSOIdentity(o.user)
		}
	}
	st.endLogins(o.user, from.pos)

	report := parley.Lockout{Ended: before, Remain: st.accessOf(o.user), Administrator: st.administrators[o.user]}
	report.Ended.Password = before.Password && o.verifier != ""
	report.Ended.SSOIdentity = before.SSOIdentity && !report.Remain.SSOIdentity
	report.Ended.Webhooks -= report.Remain.Webhooks
	if st.login(o.user) != nil { // otherwise anybody could cause any number of notices
		st.postNotice(notice{to: o.user, text: o.describe(report, identity.Address, webhooks)})
	}
	return reply{reason: reasonLockout, value: packLockout(report)}
}

// endLogins ends a user's logins by password and by single sign-on, with their tickets and proofs. The password
// and the SSO identity can open new ones.
func (st *state) endLogins(user string, pos uint64) {
	l, _ := st.copyLogin(user)
	if l.verifier == "" {
		return
	}
	l.passwordChanged, l.lockedOut = pos, pos
	st.putLogin(user, &l)
	if identity := st.sso.identities[user]; !identity.isReservation() {
		identity.Pos = pos + 1 // no command has this position, so an SSO login cannot pass for one by password
		st.putSSOIdentity(user, identity)
	}
}

func (st *state) accessOf(user string) parley.AccountAccess {
	l, _ := st.copyLogin(user)
	access := parley.AccountAccess{
		Password:    l.hasPassword(),
		SSOIdentity: !st.sso.identities[user].isReservation(),
		Devices:     st.profiles.devices[user],
	}
	for _, t := range l.tokens {
		if t.isWebhook() {
			access.Webhooks++
		} else {
			access.Tokens++
		}
	}
	if l.administrator {
		access.Invitations, access.ResetLinks = st.countLinks(func(l link) bool { return l.Creator == user })
	}
	return access
}

// describe returns the notice for the user. address and webhooks are those from before the lockout.
func (o lockout) describe(report parley.Lockout, address string, webhooks []token) string {
	lines := []string{"You were logged out everywhere, because " + o.cause + ".", report.String()}
	if report.Ended.Devices > 0 {
		lines = append(lines, "Add your devices again, or you will miss urgent messages. After a theft, use new URLs for ntfy and Gotify.")
	}
	switch {
	case report.Ended.SSOIdentity:
		lines = append(lines, "Your account is no longer linked to "+describeSSOIdentity(address)+". If that is you, link it again.")
	case report.Remain.SSOIdentity:
		lines = append(lines, "Your account stays linked to "+describeSSOIdentity(address)+". If that is not you, tell an administrator.")
	}
	switch {
	case report.Ended.Webhooks > 0:
		lines = append(lines, "Replace these webhooks if you need them: "+listWebhooks(webhooks)+".")
	case report.Remain.Webhooks > 0:
		lines = append(lines, "These webhooks still work, so revoke any that you do not know: "+listWebhooks(webhooks)+".")
	}
	return strings.Join(lines, "\n")
}

// listWebhooks names webhooks in a notice: as many as a user can have under the default policy.
func listWebhooks(webhooks []token) string {
	const maxListed = 32
	var names []string
	for _, t := range webhooks[:min(len(webhooks), maxListed)] {
		names = append(names, fmt.Sprintf(`"%s" in %s (%v)`, t.label, t.room, t.hash.ID()))
	}
	if len(webhooks) > maxListed {
		names = append(names, fmt.Sprintf("and %d more", len(webhooks)-maxListed))
	}
	return strings.Join(names, ", ")
}

// maxNoticesByLockout is how many notices in a row a room must have before a user's own lockout adds no more.
// Notices have no flood limit, and a member can create and revoke webhooks again and again.
const maxNoticesByLockout = 10

// tellRoomsOfRevokedWebhooks posts a notice in each room that has lost webhooks among a user's tokens. It leaves out
// the labels, which the thief may have written, and urgent webhooks, whose end a room hears of whatever its cause.
func (st *state) tellRoomsOfRevokedWebhooks(user string, revoked []token, by actor) {
	counts := make(map[string]int)
	for _, t := range revoked {
		if t.isWebhook() && !t.urgent && !expired(t.expires, st.now) {
			counts[t.room]++
		}
	}
	for _, room := range slices.Sorted(maps.Keys(counts)) {
		box := st.directory.get(room)
		if box == nil || by.kind != asRoot && st.endsWithNotices(box, maxNoticesByLockout) {
			continue
		}
		st.postNotice(notice{to: room, text: fmt.Sprintf("All tokens of %s were revoked, including %d of this room's webhooks. "+
			"Whatever has posted through them needs a new webhook.", st.displayName(user, user), counts[room])})
	}
}

// A session stores a reply as numbers, and a retry must get the same report. So a parley.Lockout is packed into
// the reply's value, as bit fields.

// bitField is a count, and the number of bits that its quota needs.
type bitField struct {
	count *int
	bits  int
}

// lockoutFields returns the fields of a report that can be set, in the order in which they are packed.
func lockoutFields(l *parley.Lockout) (counts []bitField, flags []*bool) {
	counts = []bitField{
		{&l.Ended.Tokens, 11}, {&l.Ended.Webhooks, 11}, {&l.Remain.Webhooks, 11},
		{&l.Ended.Devices, 8}, {&l.Ended.Invitations, 8}, {&l.Ended.ResetLinks, 8},
	}
	flags = []*bool{&l.Ended.Password, &l.Remain.Password, &l.Ended.SSOIdentity, &l.Remain.SSOIdentity, &l.Administrator}
	return counts, flags
}

func packLockout(l parley.Lockout) (packed uint64) {
	counts, flags := lockoutFields(&l)
	for _, field := range counts {
		packed = packed<<field.bits | uint64(*field.count)
	}
	for _, flag := range flags {
		packed <<= 1
		if *flag {
			packed |= 1
		}
	}
	return packed
}

func unpackLockout(packed uint64) *parley.Lockout {
	l := new(parley.Lockout)
	counts, flags := lockoutFields(l)
	for _, flag := range slices.Backward(flags) {
		*flag = packed&1 == 1
		packed >>= 1
	}
	for _, field := range slices.Backward(counts) {
		*field.count = int(packed & (1<<field.bits - 1))
		packed >>= field.bits
	}
	return l
}
