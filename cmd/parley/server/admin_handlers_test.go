package server

import (
	"testing"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client/parleytest"
	"github.com/parley-chat/parley/transport/auth"
)

func TestStolenNodeCannotAnswerRootsNextCommandInAdvance(t *testing.T) {
	cluster := parleytest.NewFake()
	v := &server{auth: auth.New(auth.Config{Cluster: cluster})}
	var seen parley.Request // every node has it in its log
	cluster.OnStart(func(r parley.Request) (none parleytest.Fault) {
		seen = r
		return none
	})
	if _, err := v.do(t.Context(), parley.CreateUser{Name: "thief", Password: "the thief's password"}); err != nil {
		t.Fatal(err)
	}
	harmless := parley.Request{As: seen.As, Session: seen.Session, Seq: seen.Seq + 1, Command: parley.RecordSync{}}
	if r, err := parley.Do(t.Context(), cluster, harmless); err != nil || r.Code != parley.CodeOK {
		t.Fatal(r.Code, err)
	}
	if _, err := v.do(t.Context(), parley.RevokeSince{}); err != nil {
		t.Fatal(err)
	}
	if a, err := cluster.Account("thief"); err != nil || a.HasPassword() {
		t.Errorf("the revocation has reported success, but the thief keeps his password (%v)", err)
	}
}
