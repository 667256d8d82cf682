package node

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/parley-chat/parley/api/parley"
)

// webhookPost creates the room #ops with a webhook, and returns the first command of a session of that webhook.
func webhookPost(t *testing.T, leader *Node) parley.Request {
	t.Helper()
	token := parley.Token{Scope: parley.ScopeSend, Room: "#ops"}
	token.Issue("ann")
	for _, command := range []parley.Command{
		parley.StoreUser{Name: "ann", Verifier: "a hash"},
		parley.CreateRoom{Name: "#ops", By: "ann"},
		parley.AddToken{User: "ann", Token: token},
	} {
		mustRun(t, leader, parley.Request{Command: command, As: &parley.Actor{Root: true}})
	}
	room, err := leader.Account("#ops")
	if err != nil {
		t.Fatal(err)
	}
	return parley.Request{
		Session: parley.NewSessionID(leader.fsm.Applied()), Seq: 1,
		Command: parley.Send{From: "#ops", To: "#ops", Body: "disk full"},
		As:      &parley.Actor{User: "#ops", Incarnation: room.Incarnation, Credential: uint64(token.Hash.ID()), ByToken: true},
	}
}

// mustRun makes one attempt at a command, which must succeed.
func mustRun(t *testing.T, n *Node, request parley.Request) parley.Result {
	t.Helper()
	r, err := parley.Do(deadline(t, patience), n, request)
	if err != nil || r.Code != parley.CodeOK {
		t.Fatalf("%T at %s: %v %v", request.Command, n.cfg.Name, r.Err(), err)
	}
	return r
}

func TestAnyPeerRelaysAPostExactlyOnce(t *testing.T) {
	for _, size := range []int{3, 5} {
		t.Run(fmt.Sprint(size, " nodes"), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, size, hasty)
				c.announced()
				leader, sick := c.leader(), c.follower()
				post := webhookPost(t, leader)
				c.f.isolate(sick.cfg.Name, true)
				eventually(t, "the node to be cut off", sick.CutOff)

				messages := make(map[parley.MessageID]bool)
				for _, relay := range c.all() {
					if relay == leader || relay == sick {
						continue
					}
					c.f.isolate(sick.cfg.Name, true)
					c.f.heal(sick.cfg.Name, relay.cfg.Name)
					eventually(t, "the new relay", func() bool { return sick.currentRelay() == relay.cfg.Name })
					messages[mustRun(t, sick, post).Message] = true
					if sick.CutOff() {
						t.Error("a node with a relay says that it is cut off")
					}
				}
				messages[mustRun(t, leader, post).Message] = true
				if len(messages) != 1 {
					t.Errorf("the retries of one post have made the messages %v", messages)
				}

				revoke := parley.RevokeToken{User: "ann"}
				mustRun(t, leader, parley.Request{Command: revoke, As: &parley.Actor{Root: true}})
				post.Seq++
				if r, err := parley.Do(deadline(t, patience), sick, post); err != nil || r.Code != parley.CodeUnauthenticated {
					t.Errorf("a post with a token that was revoked since the cut: %v %v", r.Code, err)
				}

				c.f.isolate(sick.cfg.Name, false)
				eventually(t, "the end of the relay", func() bool { return sick.relay.Load() == nil })
			})
		})
	}
}

func TestOnlyMembersRedirectAndOnlyToMembers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, hasty)
		c.announced()
		leader, gone := c.leader(), c.follower()
		if got := leader.RedirectTargets(); len(got) != 2 || slices.Contains(got, leader.cfg.ClientAddr) {
			t.Errorf("%s redirects to %v, want the two others", leader.cfg.Name, got)
		}
		if _, err := leader.Remove(deadline(t, patience), gone.cfg.Name); err != nil {
			t.Fatal(err)
		}
		if got := leader.RedirectTargets(); len(got) != 1 || got[0] == gone.cfg.ClientAddr {
			t.Errorf("after the removal of %s, the leader redirects to %v", gone.cfg.Name, got)
		}
		eventually(t, "the node to learn of its removal", gone.removed)
		if got := gone.RedirectTargets(); len(got) != 0 {
			t.Errorf("a removed node redirects to %v", got)
		}
	})
}
