package fsm

import "github.com/parley-chat/parley/api/parley"

// setPolicyCmd changes some settings of the policy of the cluster.
type setPolicyCmd struct{ parley.SetPolicy }

func (c *setPolicyCmd) check(actor) reply {
	switch p := c.Change.Apply(parley.Policy{}); {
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
	policy := c.Change.Apply(st.policy)
	if st.company.settings.On() && !isClosed(policy) {
		return refusedCompanyPolicy
	}
	st.putPolicy(policy)
	return reply{}
}

func (st *state) putPolicy(p parley.Policy) {
	wereOn := st.notificationsOn()
	st.policy = p
	if st.notificationsOn() != wereOn {
		st.resetNotifications()
	}
	st.revision.Add(1)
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
