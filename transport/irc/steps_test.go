package irc_test

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ergochat/irc-go/ircmsg"

	"github.com/parley-chat/parley"
	framed "github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/parleytest"
	"github.com/parley-chat/parley/transport/irc"
)

// virtualScript returns a script for package synctest.
func virtualScript(t *testing.T) *script {
	fake := parleytest.NewFake()
	g := irc.New(irc.Config{
		Node: "n1", Service: func(string) parley.Service { return fake },
		Login: func(ctx context.Context, who parley.Credentials) (parley.Service, parley.Identity, error) {
			_, err := parley.Ask(ctx, fake, parley.Inbox{User: who.User, Limit: -1})
			return fake, parley.Identity{User: who.User}, err
		},
	})
	t.Cleanup(func() {
		time.Sleep(time.Minute) // the timers of the gateway end
		fake.Close()
	})
	return &script{t: t, cluster: fake, pipe: func() net.Conn {
		server, client := net.Pipe()
		go g.Protocol().Handle(t.Context(), server)
		return client
	}}
}

// program runs a step of a user without IRC. The words after the user's name are:
//
//	joins ROOM          the user is created, too
//	fills ROOM N        so many new users join; their names begin with that of the user
//	says ROOM TEXT…
//	counts ROOM N       the messages 1 to N, all at once
//	removes ROOM USER
//	deletes ROOM
//	opens, closes       a watch, as the page does
func (s *script) program(words []string) {
	if s.cluster == nil {
		c, err := framed.New(framed.Config{Servers: nodes.Ports["n1"][:1]})
		if err != nil {
			s.fatalf("%v", err)
		}
		s.t.Cleanup(func() { c.Close() })
		s.cluster = c
	}
	user, what, args := words[0], words[1], words[2:]
	session := parley.NewSession(s.cluster)
	var pending sync.WaitGroup
	defer pending.Wait()
	start := func(cmd parley.Command) {
		pending.Add(1)
		session.Start(s.t.Context(), cmd, func(r parley.Result, err error) {
			defer pending.Done()
			if err = cmp.Or(err, r.Err()); err != nil && r.Code != parley.CodeNameTaken {
				s.t.Errorf("%s: %v", s.at, err)
			}
		})
	}
	join := func(user string) {
		start(parley.CreateUser{Name: user})
		start(parley.SetRole{Room: args[0], By: user, Role: parley.RoomMember})
	}
	switch what {
	case "joins":
		join(user)
	case "fills":
		for i := range s.number(args[1]) {
			join(fmt.Sprint(user, i))
		}
	case "says":
		start(parley.Send{From: user, To: args[0], Body: strings.Join(args[1:], " ")})
	case "counts":
		for i := range s.number(args[1]) {
			start(parley.Send{From: user, To: args[0], Body: fmt.Sprint(i + 1)})
		}
	case "removes":
		start(parley.SetRole{Room: args[0], By: user, User: args[1]})
	case "deletes":
		start(parley.DeleteRoom{Name: args[0], By: user})
	case "opens":
		var ctx context.Context
		ctx, s.watches[user] = context.WithCancel(s.t.Context())
		go func() {
			for range s.cluster.Watch(ctx, user, 0) {
			}
		}()
	case "closes":
		s.watches[user]()
	default:
		s.fatalf("unknown step")
	}
}

// pages reads a room in pages of two messages. Each page begins at the time of a message in the previous one.
func (c *client) pages(words []string) {
	sub, room, all := words[0], words[1], c.s.number(words[2])
	request := map[string]string{"BEFORE": "LATEST " + room + " *", "AFTER": "AFTER " + room + " timestamp=2000-01-01T00:00:00.000Z"}[sub]
	for seen := make(map[string]bool); len(seen) < all; {
		c.send("CHATHISTORY " + request + " 2")
		edge := ""
		for l := c.next(); !strings.Contains(l, " BATCH -"); l = c.next() {
			if m, _ := ircmsg.ParseLine(l); m.Command == "PRIVMSG" {
				if seen[m.Params[1]] {
					c.s.fatalf("got %s twice", l)
				}
				if seen[m.Params[1]] = true; edge == "" || sub == "AFTER" {
					_, edge = m.GetTag("time")
				}
			}
		}
		if edge == "" {
			c.s.fatalf("got only %d messages", len(seen))
		}
		request = sub + " " + room + " timestamp=" + edge
	}
}

func (s *script) number(text string) int {
	n, err := strconv.Atoi(text)
	if err != nil {
		s.fatalf("%v", err)
	}
	return n
}

func (s *script) duration(text string) time.Duration {
	d, err := time.ParseDuration(text)
	if err != nil {
		s.fatalf("%v", err)
	}
	return d
}

// TestCrowdComesBack: after a crash, many members of a large room connect at once. The cluster lists none of them
// unless it is asked, and each must be in the room again.
func TestCrowdComesBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := virtualScript(t)
		s.clients = make(map[string]*client)
		for _, s.at = range []string{"connect ann", "ann > JOIN #a", "ann << * 366 *", "program b fills #a 1100", "program c fills #a 30"} {
			s.step(s.at)
		}
		for _, step := range []string{"open NAME", "NAME > NICK NAME", "NAME > USER u 0 * u", "NAME << :NAME!* JOIN #a"} {
			for i := range 30 {
				s.at = strings.ReplaceAll(step, "NAME", fmt.Sprint("c", i))
				s.step(s.at)
			}
		}
	})
}
