package server

import (
	"regexp"
	"testing"

	"github.com/parley-chat/parley/api/parley"
)

func TestSmallClusterSaysWhatItDoesNotSurvive(t *testing.T) {
	leader := parley.Node{ID: "n1", Role: parley.RoleLeader}
	for _, c := range []struct {
		members []parley.Node
		want    string
	}{
		{[]parley.Node{leader}, "one node: if it fails, the chat is down.*'parley member add n2'$"},
		{[]parley.Node{leader, {ID: "n2"}}, "two nodes: if either of them fails, nobody can write.*'parley member add n3'$"},
		{[]parley.Node{leader, {ID: "n3"}}, "'parley member add n2'$"},
		{[]parley.Node{leader, {ID: "n2"}, {ID: "n3"}}, "^$"},
		{[]parley.Node{{ID: "n1"}}, "^$"},
	} {
		if got := sizeWarning(c.members); !regexp.MustCompile(c.want).MatchString(got) {
			t.Errorf("%v: got %q, want %q", c.members, got, c.want)
		}
	}
}
