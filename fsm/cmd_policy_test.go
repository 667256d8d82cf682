package fsm

import (
	"testing"

	"github.com/parley-chat/parley/api/parley"
)

// Single sign-on needs a closed cluster, which the resulting policy must be checked for, and not the change.
func TestSetPolicyKeepsTheOtherSettings(t *testing.T) {
	l, root, _ := newSSOLog(t, Config{Dir: t.TempDir()})
	want := l.f.Policy()
	want.Tokens, want.PushHosts = 5, ""
	l.must(root, parley.SetPolicy{Change: parley.PolicyChange{Tokens: &want.Tokens}})
	l.must(root, parley.SetPolicy{Change: parley.PolicyChange{PushHosts: &want.PushHosts}})
	if got := l.f.Policy(); got != want {
		t.Errorf("the policy is %+v, want %+v", got, want)
	}
}
