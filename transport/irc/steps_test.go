package irc_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ergochat/irc-go/ircmsg"

	"github.com/parley-chat/parley/api/parley"
	framed "github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/client/parleytest"
	"github.com/parley-chat/parley/transport/irc"
	"github.com/parley-chat/parley/wire"
)

// virtual is the cluster of a script in virtual time.
type virtual struct {
	*parleytest.Fake
	gateways map[string]*irc.Gateway
	cut      atomic.Bool  // calls between the gateways fail
	pause    atomic.Int64 // the next heartbeat of n1 is late by this time
	from     net.TCPAddr  // of the next clients

	// overtaking takes effect just before the next command of a gateway.
	overtaking atomic.Pointer[parley.Request]
}

func (v *virtual) Start(ctx context.Context, r parley.Request, done func(parley.Result, error)) {
	if first := v.overtaking.Swap(nil); first != nil {
		v.Fake.Start(ctx, *first, func(parley.Result, error) {})
	}
	v.Fake.Start(ctx, r, done)
}

// virtualScript returns a script for package synctest.
func virtualScript(t *testing.T) *script {
	v := &virtual{Fake: parleytest.NewFake(), gateways: make(map[string]*irc.Gateway)}
	names := []string{"n1", "n2"}
	for _, node := range names {
		v.gateways[node] = irc.New(irc.Config{
			Node: node, Service: func(string) parley.Service { return v },
			Login: func(ctx context.Context, who parley.Credentials) (parley.Service, parley.Identity, error) {
				_, err := parley.Ask(ctx, v.Fake, parley.Inbox{User: who.User, Limit: -1})
				return v, parley.Identity{User: who.User}, err
			},
			Nodes: func() []string {
				if node == "n1" {
					time.Sleep(time.Duration(v.pause.Swap(0)))
				}
				return names
			},
			Call: func(_ context.Context, to string, body []byte) ([]byte, error) {
				if v.cut.Load() || len(body) > wire.DefaultMaxFrame {
					return nil, errors.New("the call was not sent")
				}
				return v.gateways[to].HandleCall(node, body)
			},
		})
	}
	t.Cleanup(func() {
		time.Sleep(time.Minute) // the timers of the gateways end
		v.Close()
	})
	s := newScript(t)
	s.cluster, s.virtual = v.Fake, v
	return s
}

func (v *virtual) dial(ctx context.Context, node string) net.Conn {
	server, client := net.Pipe()
	go v.gateways[node].Protocol().Handle(ctx, addressed{server, v.from})
	return client
}

type addressed struct {
	net.Conn
	from net.TCPAddr
}

func (a addressed) RemoteAddr() net.Addr { return &a.from }

// steps runs lines of a script.
func (s *script) steps(lines ...string) {
	s.t.Helper()
	for _, s.at = range lines {
		s.step(s.expand(s.at))
		if s.virtual != nil {
			synctest.Wait()
		}
	}
}

// apiStep runs a step of a user who does not use IRC. The words after the user's name are:
//
//	joins ROOM          the user is created, too
//	fills ROOM N        so many new users join; their names begin with that of the user
//	creates ROOM N      so many rooms, whose names begin with ROOM
//	says ROOM TEXT…
//	pages TO TEXT…      an urgent message; the user, who has a password, and a room are created, too
//	alerts ROOM S T…    the alerts with these titles have the status S, at a webhook of such a user
//	counts ROOM N       the messages 1 to N, all at once
//	removes ROOM USER
//	invites ROOM USER
//	hides ROOM TOPIC…   the room is hidden, and has this topic
//	deletes ROOM
//	opens, closes       a watch, as the web client does
func (s *script) apiStep(words []string) {
	if s.cluster == nil {
		c, err := framed.New(framed.Config{Servers: s.nodes.Ports["n1"][:1]})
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
	case "creates":
		for i := range s.number(args[1]) {
			start(parley.CreateRoom{Name: fmt.Sprint(args[0], i), By: user})
		}
	case "says":
		start(parley.Send{From: user, To: args[0], Body: strings.Join(args[1:], " ")})
	case "pages":
		s.page(user, args[0], strings.Join(args[1:], " "))
	case "alerts":
		s.alert(user, args[0], args[1], args[2:])
	case "counts":
		for i := range s.number(args[1]) {
			start(parley.Send{From: user, To: args[0], Body: fmt.Sprint(i + 1)})
		}
	case "removes":
		start(parley.SetRole{Room: args[0], By: user, User: args[1]})
	case "invites":
		start(parley.SetRole{Room: args[0], By: user, User: args[1], Role: parley.RoomInvited})
	case "hides":
		start(parley.SetRoom{Name: args[0], By: user, Change: parley.RoomChange{Hidden: new(true), Topic: new(strings.Join(args[1:], " "))}})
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

// page sends an urgent message as a user with a password. It creates the user, and the room if to is one.
func (s *script) page(user, to, text string) {
	s.doAs(s.prepareToPage(user, to), parley.Send{To: to, Body: text, Attributes: "urgent=true\n"})
}

// alert makes a user's webhook post that some alerts are "firing" or "resolved".
func (s *script) alert(user, room, status string, titles []string) {
	if s.webhook == "" {
		token := parley.Token{Scope: parley.ScopeSend, Room: room, Urgent: true}
		s.webhook = token.Issue(user)
		s.doAs(s.prepareToPage(user, room), parley.AddToken{User: user, Token: token})
	}
	attributes := parley.MakeAttributes(map[string]string{parley.AttrKind: parley.KindNotice, parley.AttrAlert: status})
	post := parley.Post{Message: parley.Send{To: room, Attributes: attributes}}
	state := parley.AlertStateResolved
	if status == parley.AlertFiring {
		state, post.Message.Body = parley.AlertStateUrgent, strings.Join(titles, " ")
	}
	for _, title := range titles {
		post.Alerts = append(post.Alerts, parley.Alert{Fingerprint: parley.Fingerprint(title), State: state, Title: title})
	}
	s.doAs(parley.Credentials{Token: s.webhook}, post)
}

// prepareToPage creates a user with a password, and the room that it pages, unless they exist.
func (s *script) prepareToPage(user, to string) parley.Credentials {
	who := parley.Credentials{User: user, Password: "a long password"}
	s.doAs(parley.Credentials{}, parley.CreateUser{Name: user, Password: who.Password})
	if strings.HasPrefix(to, "#") {
		s.doAs(who, parley.CreateRoom{Name: to})
	}
	return who
}

// doAs runs a command with a login of its own. A name that is taken is not an error.
func (s *script) doAs(who parley.Credentials, cmd parley.Command) {
	c, err := framed.New(framed.Config{Servers: s.nodes.Ports["n1"][:1], Credentials: framed.Static(who)})
	if err != nil {
		s.fatalf("%v", err)
	}
	defer c.Close()
	r, err := c.Session().Do(s.t.Context(), cmd)
	if err = cmp.Or(err, r.Err()); err != nil && r.Code != parley.CodeNameTaken {
		s.fatalf("%v", err)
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
				seen[m.Params[1]] = true
				if edge == "" || sub == "AFTER" {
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

// TestLargeRoomRejoinsAfterCrash: many members of a large room reconnect at once. The truncated member
// list includes them only on request, and each must be admitted again.
func TestLargeRoomRejoinsAfterCrash(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := virtualScript(t)
		s.steps("connect ann", "ann > JOIN #a", "ann << * 366 *", "api b fills #a 1100", "api c fills #a 30")
		for _, step := range []string{"open NAME", "NAME > NICK NAME", "NAME > USER u 0 * u", "NAME << :NAME!* JOIN #a"} {
			for i := range 30 {
				s.at = strings.ReplaceAll(step, "NAME", fmt.Sprint("c", i))
				s.step(s.at)
			}
		}
	})
}
