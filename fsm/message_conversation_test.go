package fsm

import (
	"strings"
	"testing"

	"github.com/parley-chat/parley/api/parley"
)

func TestListOfConversationsHasNoIRCTags(t *testing.T) {
	s, b := newScript(t), new(Batch)
	attributes := parley.MakeAttributes(map[string]string{parley.AttrKind: parley.KindNotice, parley.AttrTags: strings.Repeat("x", 4000)})
	b.Add(parley.Request{Command: parley.CreateUser{Name: "ann"}})
	b.Add(parley.Request{Command: parley.CreateUser{Name: "bob"}})
	b.Add(parley.Request{Command: parley.Send{From: "bob", To: "ann", Body: "hi", Attributes: attributes}})
	s.apply(b)
	r, err := s.f.Get(parley.Conversations{User: "ann"})
	if list := r.Conversations; err != nil || len(list) != 1 || list[0].Last.Attributes != "kind=notice\n" {
		t.Errorf("%.200v, %v", list, err)
	}
}

func TestAudienceNamesWhatIsMissing(t *testing.T) {
	s, b := newScript(t), new(Batch)
	b.Add(parley.Request{Command: parley.CreateUser{Name: "ann"}})
	b.Add(parley.Request{Command: parley.CreateRoom{Name: "#ops", By: "ann"}})
	s.apply(b)
	for _, c := range []struct {
		conversation, by string
		want             parley.Reason
	}{
		{"#nowhere", "ann", parley.ReasonNoSuchRoom},
		{"#ops", "nobody", parley.ReasonNoSuchUser},
		{"#nowhere", "nobody", parley.ReasonNoSuchUser},
	} {
		if _, _, r := s.f.Audience(c.conversation, c.by); parley.ReasonOf(r.Err()) != c.want {
			t.Errorf("%s by %s: %s, want %s", c.conversation, c.by, parley.ReasonOf(r.Err()), c.want)
		}
	}
}
