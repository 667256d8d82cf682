package fsm

import (
	"testing"

	"github.com/parley-chat/parley/api/parley"
)

func TestOnlyMembersShareAnswers(t *testing.T) {
	s := newOpsScript(t)
	s.must("register Cy v", "by ann role ann #ops cy invited", "by ann urgent Ann #ops @cy down", "by ann urgent Ann bob down",
		"by ann urgent Ann #ops over", "by bob say confirm last Bob #ops")
	open, direct, ended := s.f.st.urgent[0].ID, s.f.st.urgent[1].ID, s.f.st.endedUrgent[0].ID
	for q, want := range map[parley.Query]parley.Query{
		parley.ListAlerts{Room: "#ops", By: "Bob", Skip: 1}:         parley.ListAlerts{Room: "#ops", Skip: 1},
		parley.GetReport{Conversation: "#ops", By: "Bob", ID: open}: parley.GetReport{Conversation: "#ops", ID: open},

		parley.ListAlerts{Room: "#ops", By: "cy"}:                                nil,
		parley.GetReport{Conversation: "#ops", By: "cy", ID: open}:               nil,
		parley.GetReport{Conversation: "#ops", By: "bob", ID: open, SentWith: 1}: nil,
		parley.GetReport{Conversation: "#ops", By: "bob", ID: ended}:             nil,
		parley.GetReport{Conversation: "#ops", By: "bob"}:                        nil,
		parley.GetReport{Conversation: "ann", By: "bob", ID: direct}:             nil,
	} {
		if got := s.f.SharingKey(q); got != want {
			t.Errorf("the key of %+v is %+v, want %+v", q, got, want)
		}
	}
}
