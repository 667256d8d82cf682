package parley

import (
	"fmt"
	"strings"
)

// Lockout says what the cluster has done to lock a thief out of an account. [RevokeToken] without an ID,
// [SetPassword] with LockOut, and [ResetPassword] do that, each in one step.
//
// A lockout always ends the user's logins with their open connections, including that of the caller. It also ends
// all tickets, SSO proofs, tokens and devices, and the invitations and reset links that the user has made.
// The user gets a notice with the details. SECURITY.md has a table of what each command ends.
type Lockout struct {
	Ended  AccountAccess `json:"ended"`
	Remain AccountAccess `json:"remain"`
	// Administrator says that the user is one. So the thief may have created or taken over other accounts,
	// which need a [RevokeSince].
	Administrator bool `json:"administrator"`
}

// AccountAccess counts what gives access to an account, or was made with its rights.
type AccountAccess struct {
	Password    bool `json:"password"`
	SSOIdentity bool `json:"sso_identity"`
	Tokens      int  `json:"tokens"` // without webhooks
	Webhooks    int  `json:"webhooks"`
	Devices     int  `json:"devices"`
	Invitations int  `json:"invitations"`
	ResetLinks  int  `json:"reset_links"` // for other users
}

// String returns two lines for people: what has ended, and what remains.
func (l Lockout) String() string {
	ended := append([]string{"all logins, tickets and open connections"}, l.Ended.list("the old password")...)
	remain := l.Remain.list("the password")
	if l.Ended.Password {
		remain = l.Remain.list("the new password")
	}
	if len(remain) == 0 {
		remain = []string{"nothing"}
	}
	return "What has ended: " + strings.Join(ended, "; ") + ".\nWhat remains: " + strings.Join(remain, "; ") + "."
}

// list names everything that is there. password is what to call the password.
func (a AccountAccess) list(password string) (names []string) {
	if a.Password {
		names = append(names, password)
	}
	if a.SSOIdentity {
		names = append(names, "the SSO identity")
	}
	count := func(n int, noun string) {
		if n == 1 {
			names = append(names, "1 "+noun)
		} else if n > 1 {
			names = append(names, fmt.Sprintf("%d %ss", n, noun))
		}
	}
	count(a.Tokens, "token")
	count(a.Webhooks, "webhook")
	count(a.Devices, "device")
	count(a.Invitations, "invitation")
	count(a.ResetLinks, "reset link")
	return names
}
