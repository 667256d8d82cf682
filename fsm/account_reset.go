package fsm

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/parley-chat/parley/api/parley"
)

// reset is a stored link that sets a user's password.
type reset struct {
	link
	Begun bool // as in parley.Reset
}

// resetRecord loads a reset link from a checkpoint, and reports whether it is well-formed.
func (c *contents) resetRecord(key, payload string) bool {
	var r reset
	if !decodeRecord(payload, &r) {
		return false
	}
	user := strings.TrimPrefix(key, prefixReset)
	c.resets[user] = r
	return r.isValid() && c.directory.get(user) != nil
}

func (st *state) putReset(user string, r reset) {
	st.resets[strings.Clone(user)] = r
	st.setRecord(prefixReset+user, encodeRecord(r))
}

// dropReset deletes the reset link for a user, if there is one.
func (st *state) dropReset(user string) {
	if _, ok := st.resets[user]; ok {
		delete(st.resets, user)
		st.setRecord(prefixReset+user, "")
	}
}

// dropResets deletes the reset links that match.
func (st *state) dropResets(match func(reset) bool) {
	for user, r := range st.resets {
		if match(r) {
			st.dropReset(user)
		}
	}
}

// A reset link is used in three steps, so that the user's devices hear of it while they still exist:
// beginResetCmd, the leader's Announced, and finishResetCmd. See ADR 120.

// begunResetLifetime is how long a link works once it has been presented. The devices are notified only then,
// so its holder must not be able to finish days later, when the user has other devices or has forgotten it.
const begunResetLifetime = 15 * time.Minute

// addResetCmd stores the hash of a reset link, in place of the user's previous one.
type addResetCmd struct{ parley.AddReset }

func (c *addResetCmd) check(actor) reply {
	if c.Lifetime <= 0 || c.Lifetime > parley.MaxResetLifetime {
		return refusedBadResetLifetime
	}
	return cmp.Or(checkNodeName(c.Node), foldUserName(&c.User))
}

func (c *addResetCmd) apply(st *state, from origin) reply {
	st.dropResets(func(r reset) bool { return expired(r.Expires, st.now) })
	made := 0
	for user, r := range st.resets {
		if r.Creator == from.as.name && user != c.User {
			made++
		}
	}
	switch {
	case st.directory.get(c.User) == nil:
		return reply{code: parley.CodeNoSuchUser}
	case st.isOutsider(c.Node):
		return refusedLinkOfRemovedNode
	case st.administrators[c.User]:
		return refusedTargetIsAdministrator
	case made >= maxLinksOfAdministrator && from.as.kind != asRoot:
		return refusedTooManyResetLinks.withValue(maxLinksOfAdministrator)
	}
	r := reset{link: st.newLink(c.Hash, int64(c.Lifetime), from.as, c.Node)}
	st.putReset(c.User, r)
	st.postNotice(notice{to: c.User, text: fmt.Sprintf("A link that resets your password was made by %s. "+
		"If you have not asked for it, change your password: that ends the link.", st.creatorOf(r.link))})
	return reply{reason: reasonExpires, value: uint64(r.Expires)}
}

// creatorOf names the creator of a link for people.
func (st *state) creatorOf(l link) string {
	return cmp.Or(st.displayName("", l.Creator), parley.Administrator)
}

// beginResetCmd records that somebody has presented a reset link.
type beginResetCmd struct{ parley.BeginReset }

func (c *beginResetCmd) check(actor) reply { return foldUserName(&c.User) }

func (c *beginResetCmd) apply(st *state, _ origin) reply {
	r := st.resets[c.User]
	if !r.opensWith(c.Hash, st.now) {
		return refusedBadResetLink
	}
	if !r.Begun {
		r.Begun, r.Expires = true, min(r.Expires, st.now+int64(begunResetLifetime))
		st.putReset(c.User, r)
		st.announce(c.User, AnnounceReset, fmt.Sprintf("Somebody uses a link from %s to set a new password for %s. "+
			"This device is about to be logged out.", st.creatorOf(r.link), st.displayName(c.User, c.User)))
	}
	return reply{}
}

// isResetAnnounced reports whether a user's reset link has been presented, and no device waits to hear of that.
func (st *state) isResetAnnounced(user string) bool {
	return st.resets[user].Begun && len(st.announcements.devicesAwaiting(user, AnnounceReset)) == 0
}

// finishResetCmd sets the new password, and ends all logins of the user.
type finishResetCmd struct{ parley.FinishReset }

func (c *finishResetCmd) check(actor) reply {
	return cmp.Or(checkVerifier(c.Verifier), foldUserName(&c.User))
}

func (c *finishResetCmd) apply(st *state, from origin) reply {
	r := st.resets[c.User]
	if !r.opensWith(c.Hash, st.now) || !st.isResetAnnounced(c.User) {
		return refusedBadResetLink
	}
	cause := "your password was reset with a link from " + st.creatorOf(r.link)
	return lockout{user: c.User, cause: cause, verifier: c.Verifier, keepsWebhooks: true}.apply(st, from)
}
