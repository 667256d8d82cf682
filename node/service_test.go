package node

import (
	"testing"

	"github.com/parley-chat/parley/api/parley"
)

func TestMemberWhoLeavesWhileWaitingSharesNoAnswer(t *testing.T) {
	t.Parallel()
	n := newCluster(t, 1, nil).leader()
	do := func(cmd parley.Command) {
		t.Helper()
		if r, err := parley.Do(t.Context(), n, parley.Request{Command: cmd}); err != nil || r.Code != parley.CodeOK {
			t.Fatalf("%T: %+v, %v", cmd, r, err)
		}
	}
	do(parley.CreateUser{Name: "ann"})
	do(parley.CreateUser{Name: "bob"})
	do(parley.CreateRoom{Name: "#ops", By: "ann"})
	want := map[string]parley.Code{"ann": parley.CodeOK, "bob": parley.CodePermissionDenied}
	for _, order := range [][]string{{"ann", "bob"}, {"bob", "ann"}} {
		do(parley.SetRole{Room: "#ops", By: "bob", Role: parley.RoomMember})
		batch := n.sharedQueries.Join(parley.ListAlerts{Room: "#ops"})
		do(parley.SetRole{Room: "#ops", By: "bob", Role: parley.RoomNobody})
		for _, user := range order {
			if r, err := n.getShared(parley.ListAlerts{Room: "#ops", By: user}, batch); err != nil || r.Code != want[user] {
				t.Errorf("in the order %v, %s gets %+v, %v", order, user, r, err)
			}
		}
	}

	batch := n.sharedQueries.Join(parley.ListAlerts{Room: "#ops"})
	r, err := n.Get(t.Context(), parley.ListAlerts{Room: "#ops", By: "ann"})
	if shared := batch.Do(func() *parley.Result { return nil }); err != nil || shared == nil || shared.Alerts != r.Alerts {
		t.Errorf("the answer %+v, %v was not shared with those who were waiting", r, err)
	}
}
