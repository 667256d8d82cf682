package fsm

import (
	"encoding/binary"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/parley-chat/parley/api/parley"
)

// maxLinksOfAdministrator is the quota of one administrator for invitations, and again for reset links.
const maxLinksOfAdministrator = 100

// maxInviteUses is how many users an administrator's invitation can create.
const maxInviteUses = 1000

// links holds the invitations and the reset links. Each is also a record in checkpoint.Records. A link's
// creator is root or an enabled administrator, because dropLinksOf runs when that ends.
type links struct {
	invitations map[parley.TokenID]invite
	resets      map[string]reset // by the folded name of the user whose password they set
}

func newLinks() links {
	return links{invitations: make(map[parley.TokenID]invite), resets: make(map[string]reset)}
}

// link is what invitations and reset links have in common.
type link struct {
	Hash    parley.Hash
	Expires int64  // Unix nanoseconds, compared with state.now; 0 means never
	Creator string // the folded name of an administrator; "" for root
	Created int64  // Unix nanoseconds
	Node    string // the name of the node at which it was made, which has seen its code
}

// invite is a stored invitation to register a user.
type invite struct {
	link
	Uses          uint32 // how many more users can register with it
	Administrator bool   // its user becomes an administrator
}

// inviteKey returns the key in checkpoint.Records of an invitation.
func inviteKey(id parley.TokenID) string {
	return string(binary.BigEndian.AppendUint64([]byte(prefixInvite), uint64(id)))
}

func (l link) isValid() bool {
	return l.Expires >= 0 && len(l.Creator) <= maxName && len(l.Node) <= maxNodeText
}

// inviteRecord loads an invitation from a checkpoint, and reports whether it is well-formed.
func (v *verifier) inviteRecord(key, payload string) bool {
	v.found.invites++
	var stored invite
	if !decodeRecord(payload, &stored) {
		return false
	}
	v.invitations[stored.Hash.ID()] = stored
	return stored.isValid() && stored.Uses > 0 && key == inviteKey(stored.Hash.ID())
}

// newLink returns a link that expires after lifetime nanoseconds, or never if that is 0.
func (st *state) newLink(hash parley.Hash, lifetime int64, creator actor, node string) link {
	l := link{Hash: hash, Creator: strings.Clone(creator.name), Created: st.now, Node: node}
	if lifetime > 0 {
		l.Expires = st.now + min(lifetime, math.MaxInt64-st.now)
	}
	return l
}

// opensWith reports whether a code with this hash can use the link now. The zero hash stands for no code.
func (l link) opensWith(hash parley.Hash, now int64) bool {
	return hash != parley.Hash{} && l.Hash == hash && !expired(l.Expires, now)
}

// putInvite stores an invitation, or deletes it if it has no uses left.
func (st *state) putInvite(v invite) {
	id, payload := v.Hash.ID(), ""
	delete(st.invitations, id)
	if v.Uses > 0 {
		st.invitations[id] = v
		payload = encodeRecord(v)
	}
	st.invites = uint64(len(st.invitations))
	st.setRecord(inviteKey(id), payload)
}

// dropInvites deletes the invitations that match. Map order is safe here: the outcome is the same.
func (st *state) dropInvites(match func(invite) bool) {
	for _, v := range st.invitations {
		if match(v) {
			v.Uses = 0
			st.putInvite(v)
		}
	}
}

// dropLinks deletes the invitations and reset links that match.
func (st *state) dropLinks(match func(link) bool) {
	st.dropInvites(func(v invite) bool { return match(v.link) })
	st.dropResets(func(r reset) bool { return match(r.link) })
}

// countLinks counts the unexpired invitations and reset links that match.
func (st *state) countLinks(match func(link) bool) (invitations, resets int) {
	for _, v := range st.invitations {
		if match(v.link) && !expired(v.Expires, st.now) {
			invitations++
		}
	}
	for _, r := range st.resets {
		if match(r.link) && !expired(r.Expires, st.now) {
			resets++
		}
	}
	return invitations, resets
}

func checkNodeName(node string) reply {
	if len(node) > maxNodeText {
		return refusedLinkOfRemovedNode
	}
	return reply{}
}

// dropLinksOf deletes the invitations and reset links that a user has made. Call it before the user
// loses the role.
func (st *state) dropLinksOf(user string) {
	if st.administrators[user] {
		st.dropLinks(func(l link) bool { return l.Creator == user })
	}
}

// dropTakeoverLinks deletes all links that give an existing account or the role to their holder. After
// a restore, those that were used since the backup would work a second time.
func (st *state) dropTakeoverLinks() {
	st.dropInvites(func(v invite) bool { return v.Administrator })
	st.dropResets(func(reset) bool { return true })
}

// addInviteCmd stores the hash of an invitation code, with its number of uses and its expiry.
type addInviteCmd struct{ parley.AddInvite }

func (c *addInviteCmd) check(actor) reply {
	c.Uses = max(c.Uses, 1)
	if c.Lifetime < 0 || c.Administrator && c.Uses > 1 {
		return refusedBadInviteLimits
	}
	return checkNodeName(c.Node)
}

func (c *addInviteCmd) apply(st *state, from origin) reply {
	if st.isOutsider(c.Node) {
		return refusedLinkOfRemovedNode
	}
	st.dropInvites(func(v invite) bool { return expired(v.Expires, st.now) })
	if from.as.kind != asRoot {
		if rep := c.admitFromAdministrator(st, from.as.name); rep.refused() {
			return rep
		}
	}
	if c.Administrator { // there is only one, so it needs no quota
		st.dropInvites(func(v invite) bool { return v.Administrator })
	} else if limit := uint64(st.policy.WithDefaults().Invites); st.invites >= limit {
		return refusedTooManyInvites.withValue(limit)
	}
	v := invite{link: st.newLink(c.Hash, int64(c.Lifetime), from.as, c.Node), Uses: c.Uses, Administrator: c.Administrator}
	st.putInvite(v)
	return reply{reason: reasonExpires, value: uint64(v.Expires)}
}

// admitFromAdministrator enforces the limits that root does not have.
func (c *addInviteCmd) admitFromAdministrator(st *state, creator string) reply {
	made := 0
	for _, v := range st.invitations {
		if v.Creator == creator {
			made++
		}
	}
	_, taken := st.invitations[c.Hash.ID()]
	switch {
	case c.Administrator:
		return refusedRootRequired
	case c.Lifetime == 0 || c.Lifetime > parley.MaxInviteLifetime || c.Uses > maxInviteUses:
		return refusedBadInviteLimits
	case taken: // clients choose the hash, and must not replace the invitations of others
		return refusedTokenIDTaken
	case made >= maxLinksOfAdministrator:
		return refusedTooManyInviteLinks.withValue(maxLinksOfAdministrator)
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
	case v.Administrator && from.as.kind != asRoot:
		return refusedRootRequired
	}
	v.Uses = 0
	st.putInvite(v)
	return reply{}
}

func (f *FSM) listInvites(q parley.Invites) (r parley.Result) {
	now := f.cfg.Now().UnixNano()
	f.mu.RLock()
	defer f.mu.RUnlock()
	var ids []parley.TokenID
	for id, v := range f.st.invitations {
		if (q.After == 0 || id > q.After) && !expired(v.Expires, now) {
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
			Uses:          v.Uses,
			Expires:       timeOf(v.Expires),
			Creator:       f.st.displayName("", v.Creator),
			Administrator: v.Administrator,
		})
	}
	return r
}
