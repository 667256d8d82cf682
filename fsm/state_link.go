package fsm

import (
	"encoding/binary"
	"math"
	"strings"

	"github.com/parley-chat/parley/api/parley"
)

// maxLinksOfAdministrator is the quota of one administrator for invitations, and again for reset links.
const maxLinksOfAdministrator = 100

// maxInviteUses is how many users an administrator's invitation can create.
const maxInviteUses = 1000

// links holds the invitations and the reset links. Each is also a record in bucketRecords. A link's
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
	hash    parley.Hash
	expires int64  // Unix nanoseconds, compared with state.now; 0 means never
	creator string // the folded name of an administrator; "" for root
}

// invite is a stored invitation to register a user.
type invite struct {
	link
	uses          uint32 // how many more users can register with it
	administrator bool   // its user becomes an administrator
}

// reset is a stored link that sets a user's password. The flags are those of [parley.Reset].
type reset struct {
	link
	begun, announced bool
}

// inviteKey returns the key in bucketRecords of an invitation.
func inviteKey(id parley.TokenID) string {
	return string(binary.BigEndian.AppendUint64([]byte(prefixInvite), uint64(id)))
}

func (l link) append(dst []byte) []byte {
	dst = append(dst, l.hash[:]...)
	dst = binary.BigEndian.AppendUint64(dst, uint64(l.expires))
	return appendString(dst, l.creator)
}

func readLink(r *reader) (l link) {
	copy(l.hash[:], r.bytes(uint64(len(l.hash))))
	l.expires = r.int64()
	l.creator = r.string(maxName)
	if l.expires < 0 {
		r.fail()
	}
	return l
}

// inviteRecord loads an invitation from a checkpoint, and reports whether it is well-formed.
func (c *contents) inviteRecord(key, payload string) bool {
	r := reader{s: payload}
	v := invite{link: readLink(&r), uses: uint32(r.uvarintAtMost(math.MaxUint32)), administrator: r.bool()}
	c.invitations[v.hash.ID()] = v
	return r.done() && v.uses > 0 && key == inviteKey(v.hash.ID())
}

// resetRecord loads a reset link from a checkpoint, and reports whether it is well-formed.
func (c *contents) resetRecord(key, payload string) bool {
	r := reader{s: payload}
	user := strings.TrimPrefix(key, prefixReset)
	c.resets[user] = reset{link: readLink(&r), begun: r.bool(), announced: r.bool()}
	return r.done() && c.directory.get(user) != nil
}

// newLink returns a link that expires after lifetime nanoseconds, or never if that is 0.
func (st *state) newLink(hash parley.Hash, lifetime int64, creator actor) link {
	l := link{hash: hash, creator: strings.Clone(creator.name)}
	if lifetime > 0 {
		l.expires = st.now + min(lifetime, math.MaxInt64-st.now)
	}
	return l
}

// opensWith reports whether a code with this hash can use the link now. The zero hash stands for no code.
func (l link) opensWith(hash parley.Hash, now int64) bool {
	return hash != parley.Hash{} && l.hash == hash && !expired(l.expires, now)
}

// putInvite stores an invitation, or deletes it if it has no uses left.
func (st *state) putInvite(v invite) {
	id, payload := v.hash.ID(), ""
	delete(st.invitations, id)
	if v.uses > 0 {
		st.invitations[id] = v
		payload = string(appendBool(binary.AppendUvarint(v.append(nil), uint64(v.uses)), v.administrator))
	}
	st.invites = uint64(len(st.invitations))
	st.setRecord(inviteKey(id), payload)
}

// dropInvites deletes the invitations that match. Map order is safe here: the outcome is the same.
func (st *state) dropInvites(match func(invite) bool) {
	for _, v := range st.invitations {
		if match(v) {
			v.uses = 0
			st.putInvite(v)
		}
	}
}

func (st *state) putReset(user string, r reset) {
	st.resets[strings.Clone(user)] = r
	st.setRecord(prefixReset+user, string(appendBool(appendBool(r.append(nil), r.begun), r.announced)))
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

// dropLinksOf deletes the invitations and reset links that a user has made. Call it before the user
// loses the role.
func (st *state) dropLinksOf(user string) {
	if st.administrators[user] {
		st.dropInvites(func(v invite) bool { return v.creator == user })
		st.dropResets(func(r reset) bool { return r.creator == user })
	}
}

// dropTakeoverLinks deletes all links that give an existing account or the role to their holder. After
// a restore, those that were used since the backup would work a second time.
func (st *state) dropTakeoverLinks() {
	st.dropInvites(func(v invite) bool { return v.administrator })
	st.dropResets(func(reset) bool { return true })
}
