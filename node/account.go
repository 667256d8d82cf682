package node

import (
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm"
)

// These methods read this node's own state, without asking the leader. That state is at least as
// new as the result of any earlier Get on this node.

// Policy returns the policy that is in force. Until this node has applied the cluster's first entry,
// that is the policy with which it would start a cluster.
func (n *Node) Policy() parley.Policy {
	if n.startsClosed() {
		return parley.Policy{Auth: parley.AuthRequired, Registration: parley.RegistrationInvite}.WithDefaults()
	}
	return n.fsm.Policy()
}

// startsClosed reports whether Config.StartClosed still matters, because the state is new.
func (n *Node) startsClosed() bool { return n.cfg.StartClosed && n.fsm.IsNew() }

// TicketKey returns the cluster's key for signing login tickets, or "" if this node has not
// received it yet.
func (n *Node) TicketKey() string { return n.fsm.TicketKey() }

// UsersWithoutPassword returns the number of users who have no password, and so cannot log in if
// the policy requires one.
func (n *Node) UsersWithoutPassword() uint64 { return n.fsm.UsersWithoutPassword() }

// CountCutOffDevices returns how many devices the policy allows now, but would not with these push hosts.
func (n *Node) CountCutOffDevices(hosts parley.PushHosts) int { return n.fsm.CountCutOffDevices(hosts) }

// Revision returns a number that changes whenever an account or the policy changes. Caches of
// logins use it to notice that they are stale.
func (n *Node) Revision() uint64 { return n.fsm.Revision() }

// HasSession reports whether the replicated state has a record of a client's session.
func (n *Node) HasSession(id parley.SessionID) bool { return n.fsm.HasSession(id) }

// CheckUser returns the refusal that the request to create a user would get now, or CodeOK. It
// changes nothing.
func (n *Node) CheckUser(r parley.Request) parley.Result { return n.fsm.CheckUser(r) }

// CheckConfirmLink returns a refusal unless this node's state knows the secret of a Confirm button as genuine.
func (n *Node) CheckConfirmLink(secret parley.Secret) parley.Result {
	return n.fsm.CheckConfirmLink(secret)
}

// Account returns the credentials of a user.
func (n *Node) Account(name string) (parley.Account, error) { return n.fsm.Account(name) }

// Administrators returns the display names of all administrators, sorted without regard to case.
func (n *Node) Administrators() []string { return n.fsm.Administrators() }

// SSOSettings returns the SSO settings, which have the client's secret.
func (n *Node) SSOSettings() parley.SSOSettings { return n.fsm.SSOSettings() }

// SSOUser returns the display name of a person's user, or "" if there is none.
func (n *Node) SSOUser(p parley.SSOPerson) string { return n.fsm.SSOUser(p) }

// SSOIdentities returns the users who are linked to a person, or reserved for an address.
func (n *Node) SSOIdentities() []fsm.SSOIdentity { return n.fsm.SSOIdentities() }

// CredentialsSince returns what a [parley.RevokeSince] would end now.
func (n *Node) CredentialsSince(since time.Time) ([]fsm.NewCredentials, error) {
	return n.fsm.CredentialsSince(since)
}

// SyncStatus returns the age of the last list of staff. It returns nil if single sign-on is
// off, and there has never been a list.
func (n *Node) SyncStatus() *parley.SyncStatus {
	switch s := n.fsm.SSOSettings(); {
	case !s.Synced.IsZero():
		return &parley.SyncStatus{Time: s.Synced, AgeSeconds: int64(max(0, n.ExpiryTime().Sub(s.Synced).Seconds()))}
	case s.On():
		return &parley.SyncStatus{}
	}
	return nil
}

// Applied returns the index of the last log entry that this node has applied.
func (n *Node) Applied() uint64 { return n.fsm.Applied() }
