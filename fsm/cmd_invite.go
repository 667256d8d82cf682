package fsm

import (
	"time"

	"github.com/parley-chat/parley/api/parley"
)

// addInviteCmd stores the hash of an invitation code, with its number of uses and its expiry.
type addInviteCmd struct{ parley.AddInvite }

func (c *addInviteCmd) check(actor) reply {
	c.Uses = max(c.Uses, 1)
	if c.Lifetime < 0 || c.Administrator && c.Uses > 1 {
		return reply{code: parley.CodeBadRequest, reason: reasonInviteLimits}
	}
	return reply{}
}

func (c *addInviteCmd) apply(st *state, from origin) reply {
	st.dropInvites(func(v invite) bool { return expired(v.expires, st.now) })
	if from.as.kind != asRoot {
		if rep := c.admitFromAdministrator(st, from.as.name); rep.refused() {
			return rep
		}
	}
	if c.Administrator { // there is only one, so it needs no quota
		st.dropInvites(func(v invite) bool { return v.administrator })
	} else if limit := uint64(st.policy.WithDefaults().Invites); st.invites >= limit {
		return reply{code: parley.CodeTooManyInvites, reason: reasonInvites, value: limit}
	}
	v := invite{link: st.newLink(c.Hash, int64(c.Lifetime), from.as), uses: c.Uses, administrator: c.Administrator}
	st.putInvite(v)
	return reply{reason: reasonExpires, value: uint64(v.expires)}
}

// admitFromAdministrator enforces the limits that root does not have.
func (c *addInviteCmd) admitFromAdministrator(st *state, creator string) reply {
	made := 0
	for _, v := range st.invitations {
		if v.creator == creator {
			made++
		}
	}
	_, taken := st.invitations[c.Hash.ID()]
	switch {
	case c.Administrator:
		return refusedNotRoot
	case c.Lifetime == 0 || c.Lifetime > parley.MaxInviteLifetime || c.Uses > maxInviteUses:
		return reply{code: parley.CodeBadRequest, reason: reasonInviteLimits}
	case taken: // clients choose the hash, and must not replace the invitations of others
		return reply{code: parley.CodeBadRequest, reason: reasonTokenTaken}
	case made >= maxLinksOfAdministrator:
		return reply{code: parley.CodeTooManyInvites, reason: reasonOwnInvites, value: maxLinksOfAdministrator}
	}
	return reply{}
}

// inDays converts a lifetime for the text of a refusal.
func inDays(d time.Duration) int { return int(d / (24 * time.Hour)) }

// revokeInviteCmd deletes an invitation.
type revokeInviteCmd struct{ parley.RevokeInvite }

func (c *revokeInviteCmd) check(actor) reply { return reply{} }

func (c *revokeInviteCmd) apply(st *state, from origin) reply {
	v, ok := st.invitations[c.ID]
	switch {
	case !ok:
		return reply{code: parley.CodeNoSuchToken}
	case v.administrator && from.as.kind != asRoot:
		return refusedNotRoot
	}
	v.uses = 0
	st.putInvite(v)
	return reply{}
}
