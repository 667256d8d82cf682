package server

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/parley-chat/parley/fsm"
)

// staffOf returns n linked users and their addresses.
func staffOf(n int) (identities []fsm.SSOIdentity, addresses []string) {
	for i := range n {
		identities = append(identities, fsm.SSOIdentity{User: fmt.Sprint("u", i), Subject: fmt.Sprint("sub", i), Address: fmt.Sprintf("u%d@example.org", i)})
		addresses = append(addresses, identities[i].Address)
	}
	return identities, addresses
}

func TestSyncNeedsYesForManyLeavers(t *testing.T) {
	for _, c := range []struct {
		users, missing int
		needsYes       bool
	}{{2, 1, false}, {3, 2, true}, {4, 3, true}, {6, 3, false}, {5, 4, true}, {39, 4, true}, {40, 4, false}, {100, 10, false}, {100, 11, true}} {
		identities, addresses := staffOf(c.users)
		for _, yes := range []bool{false, true} {
			plan, err := planSync(identities, nil, addresses[c.missing:], yes)
			if (err != nil) != (c.needsYes && !yes) || len(plan.Disabled) != c.missing {
				t.Errorf("%+v, yes %v: %d to disable, %v", c, yes, len(plan.Disabled), err)
			}
		}
	}
}

func TestSyncNeedsYesForAListThatMatchesNobody(t *testing.T) {
	identities, _ := staffOf(3)
	for _, yes := range []bool{false, true} {
		if _, err := planSync(identities, nil, []string{"u0@example.com"}, yes); (err == nil) != yes {
			t.Errorf("yes %v: %v", yes, err)
		}
	}
}

func TestSyncNeedsYesForTheLastAdministrator(t *testing.T) {
	identities, addresses := staffOf(10)
	for administrators, needsYes := range map[string]bool{"": false, "u0": true, "u0 u1": true, "u0 u2": false, "u0 unlinked": false} {
		for _, yes := range []bool{false, true} {
			if _, err := planSync(identities, strings.Fields(administrators), addresses[2:], yes); (err != nil) != (needsYes && !yes) {
				t.Errorf("administrators %q, yes %v: %v", administrators, yes, err)
			}
		}
	}
}

func TestSyncRefusesTheOutputOfAFailedScript(t *testing.T) {
	identities, _ := staffOf(2)
	for _, staff := range [][]string{
		nil, {""}, {"Unauthorized"}, {"u0", "u1"}, {"u0@example.org", "ldap_bind: Can't contact LDAP server"},
		{"u0@example.org,u1@example.org"}, {"u0@example.org", `"u1@example.org"`}, {"Ann <u0@example.org>"},
	} {
		if _, err := planSync(identities, nil, staff, true); err == nil || !strings.Contains(err.Error(), "nobody was disabled") {
			t.Errorf("%q: %v", staff, err)
		}
	}
}

func TestSyncGoesByAddressOrSubject(t *testing.T) {
	plan, err := planSync([]fsm.SSOIdentity{
		{User: "ann", Subject: "1", Address: "ann@example.org"},
		{User: "ann2", Subject: "2", Address: "ann@example.org"},
		{User: "bob", Subject: "3"},
		{User: "carl", Subject: "4"}, // an unverified address must not keep him in
		{User: "dora", Address: "dora@example.org"},
		{User: "emil", Subject: "5", Disabled: true},
	}, nil, []string{"ANN@example.org", "3", "carl", "carl@example.org"}, false)
	if err != nil || nameSome(plan.Disabled) != "carl, dora" || plan.Staying != 3 || !slices.Equal(plan.Shared, []string{"ann@example.org"}) {
		t.Errorf("%+v, %v", plan, err)
	}
}
