package fsm

import (
	"strings"

	"go.etcd.io/bbolt"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/internal/codec"
)

// setPolicyCmd replaces the policy of the cluster.
type setPolicyCmd struct{ parley.SetPolicy }

func (c *setPolicyCmd) check(actor) reply {
	switch p := c.Policy; {
	case p.Auth > parley.AuthRequired || p.Registration > parley.RegistrationInvite || p.Tokens > maxTokens:
		return reply{code: parley.CodeBadRequest, reason: reasonPolicy}
	case !p.PushHosts.Valid():
		return reply{code: parley.CodeBadRequest, reason: reasonPushHosts}
	case p.FileSize > parley.MaxFileSize:
		return reply{code: parley.CodeBadRequest, reason: reasonFilePolicy}
	}
	return reply{}
}

func (c *setPolicyCmd) apply(st *state, _ origin) reply {
	wereOn := st.notificationsOn()
	st.policy = c.Policy
	if st.notificationsOn() != wereOn {
		st.resetNotifications()
	}
	st.revision.Add(1)
	return reply{}
}

// AddStartClosed appends a command that makes a new cluster require logins and invitations. It has
// an effect only in the cluster's first entry. So a leader can add it whenever its own state is new
// (see [FSM.IsNew]), although that state may merely lag behind the log.
func (b *Batch) AddStartClosed() { b.addLeaderCommand(&startClosedCmd{}) }

type startClosedCmd struct{}

func (c *startClosedCmd) apply(st *state, _ origin) reply {
	if st.inFirstEntry {
		st.policy.Auth, st.policy.Registration = parley.AuthRequired, parley.RegistrationInvite
		st.revision.Add(1)
	}
	return reply{}
}

// addInviteCmd stores the hash of an invitation code, with its number of uses and its expiry.
type addInviteCmd struct{ parley.AddInvite }

func (c *addInviteCmd) check(actor) reply {
	c.Invite.Uses = max(c.Invite.Uses, 1)
	c.Invite.Expires = codec.ClampTime(c.Invite.Expires)
	return reply{}
}

func (c *addInviteCmd) apply(st *state, _ origin) reply {
	key := inviteKey(c.Invite.Hash)
	if st.record(key) == "" {
		if limit := uint64(st.policy.WithDefaults().Invites); st.invites >= limit {
			return reply{code: parley.CodeTooManyInvites, reason: reasonInvites, value: limit}
		}
		st.invites++
	}
	stored := invite{uses: c.Invite.Uses, expires: stampOf(c.Invite.Expires)}
	st.setAccountRecord(key, string(stored.append(nil)))
	return reply{}
}

// revokeInviteCmd deletes the invitations with an ID. The ID is a prefix of the hash, so there is
// hardly ever more than one.
type revokeInviteCmd struct{ parley.RevokeInvite }

func (c *revokeInviteCmd) check(actor) reply { return reply{} }

func (c *revokeInviteCmd) apply(st *state, _ origin) reply {
	rep := reply{code: parley.CodeNoSuchToken}
	for key := range st.recordKeysWithPrefix(invitePrefix(c.ID)) { // map order is safe here: the outcome is the same
		if st.record(key) != "" {
			st.invites--
			st.setAccountRecord(key, "")
			rep = reply{}
		}
	}
	return rep
}

// recordKeysWithPrefix returns the keys with this prefix of all records, whether they are in the
// checkpoint or still in memory. It may include the keys of records that have been deleted.
func (st *state) recordKeysWithPrefix(prefix string) map[string]bool {
	keys := make(map[string]bool)
	for _, changes := range [...]*delta{st.older, st.active} {
		for key := range changes.records {
			if strings.HasPrefix(key, prefix) {
				keys[key] = true
			}
		}
	}
	err := st.readCheckpoint(func(tx *bbolt.Tx) error {
		c := tx.Bucket(bucketRecords.name).Cursor()
		for key, _ := c.Seek([]byte(prefix)); strings.HasPrefix(string(key), prefix); key, _ = c.Next() {
			keys[string(key)] = true
		}
		return nil
	})
	if err != nil {
		st.err = err
	}
	return keys
}
