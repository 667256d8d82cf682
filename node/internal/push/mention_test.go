package push

import (
	"testing"

	"github.com/parley-chat/parley/api/parley"
)

func TestReplyNotifiesTheAuthor(t *testing.T) {
	inWorld(t, func(w *world) {
		w.send("Ann", "#ops", "yes", re(w.send("Bob", "#ops", "is it down?")))
		w.want(11, "Bob < Ann in #Ops: yes")
		w.wantIdle()
	})
}

func TestEditNotifiesOnlyThoseWhomItAdds(t *testing.T) {
	inWorld(t, func(w *world) {
		w.set("Cy", "notify-all:#Ops", "yes")
		id := w.send("Ann", "#ops", "@cy look")
		w.do("Bob", parley.Mark{User: "bob", Conversation: "#ops", UpTo: id})
		w.want(80, "Cy < Ann in #Ops: @cy look")
		w.send("Ann", "#ops", "@cy @bob lok", "kind=edit", re(id))
		w.send("Ann", "#ops", "@cy @bob look", "kind=edit", re(id))
		w.want(80, "Bob < Ann in #Ops: @cy @bob look")
		w.send("Ann", "#ops", "@cy @bob look!", "added-mentions=Bob", "kind=edit", re(id)) // forged
		w.wantIdle()
	})
}

func TestEditNotifiesWhoWantsEveryMessage(t *testing.T) {
	inWorld(t, func(w *world) {
		w.set("Bob", "notify-all:#Ops", "yes")
		id := w.send("Ann", "#ops", "look")
		w.want(80, "Bob < Ann in #Ops: look")
		w.send("Ann", "#ops", "@bob look", "kind=edit", re(id))
		w.want(80, "Bob < Ann in #Ops: @bob look")
	})
}

func TestEditsWithinTheGracePeriodNotifyOnce(t *testing.T) {
	for name, c := range map[string]struct {
		versions []string // "" deletes the message
		want     []string
	}{
		"added":             {[]string{"look", "@bob look"}, []string{"Bob < Ann in #Ops: @bob look"}},
		"narrowed":          {[]string{"@all", "@bob"}, []string{"Bob < Ann in #Ops: @bob"}},
		"widened":           {[]string{"@bob", "@all"}, []string{"Bob < Ann in #Ops: @all", "Cy < Ann in #Ops: @all"}},
		"added and removed": {[]string{"look", "@bob", "no"}, nil},
		"added and deleted": {[]string{"look", "@bob", ""}, nil},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				id := w.send("Ann", "#ops", c.versions[0])
				for _, text := range c.versions[1:] {
					kind := "kind=edit"
					if text == "" {
						kind = "kind=redaction"
					}
					w.send("Ann", "#ops", text, kind, re(id))
				}
				w.want(80, c.want...)
				w.wantIdle()
			})
		})
	}
}
