package irc_test

import (
	"bufio"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ergochat/irc-go/ircmsg"

	"github.com/parley-chat/parley/api/parley"
)

// channelView is what a client believes about a channel.
type channelView struct {
	prefixes map[string]string // "@", "+" or "", by nick; has all members
	topic    string
}

var prefixOfRole = map[parley.RoomRole]string{parley.RoomSpeaker: "+", parley.RoomModerator: "@", parley.RoomOwner: "@"}

// follower is an IRC client that keeps its channels up to date from the lines that it gets.
type follower struct {
	nick string
	nc   net.Conn
	done chan struct{}
	// writing is a lock. Virtual time would stand still while a goroutine waits for a mutex.
	writing chan struct{}

	mu           sync.Mutex
	stalledUntil time.Time
	channels     map[string]*channelView
	lastNumber   int // of the last message; the texts in rooms are increasing numbers
	log          []string
	problems     []string
}

func (f *follower) send(line string) {
	go func() {
		f.writing <- struct{}{}
		fmt.Fprint(f.nc, line, "\r\n")
		<-f.writing
	}()
}

func (f *follower) run() {
	defer close(f.done)
	for in := bufio.NewScanner(f.nc); in.Scan(); {
		m, _ := ircmsg.ParseLine(in.Text())
		f.mu.Lock()
		f.handle(m, in.Text())
		pause := time.Until(f.stalledUntil)
		f.mu.Unlock()
		time.Sleep(pause)
	}
}

func (f *follower) handle(m ircmsg.Message, text string) {
	if m.Command == "PING" {
		f.send("PONG " + m.Params[0])
		return
	}
	if m.Command != "PRIVMSG" {
		f.log = append(f.log, time.Now().Format("04:05.000 ")+text)
	}
	var name string
	if i := slices.IndexFunc(m.Params, func(p string) bool { return strings.HasPrefix(p, "#") }); i >= 0 {
		name = m.Params[i]
	}
	if m.Command == "JOIN" && m.Nick() == f.nick {
		f.channels[name] = &channelView{prefixes: make(map[string]string)}
	}
	if m.Command == "PRIVMSG" {
		n, _ := strconv.Atoi(m.Params[1]) // 0 for the texts that only fill the outbox
		if n != 0 && n <= f.lastNumber {
			f.problems = append(f.problems, fmt.Sprintf("message %d after %d", n, f.lastNumber))
		}
		f.lastNumber = max(n, f.lastNumber)
	}
	view := f.channels[name]
	if view == nil {
		return
	}
	leave := func(nick string) {
		delete(view.prefixes, nick)
		if nick == f.nick {
			delete(f.channels, name)
		}
	}
	last := m.Params[len(m.Params)-1]
	switch m.Command {
	case "JOIN":
		view.prefixes[m.Nick()] = ""
	case "PART":
		leave(m.Nick())
	case "KICK":
		leave(m.Params[1])
	case "TOPIC", "332":
		view.topic = last
	case "MODE":
		has, in := view.prefixes[last]
		prefix := map[string]string{"o": "@", "v": "+"}[m.Params[1][1:]]
		if in {
			has = strings.ReplaceAll(has, prefix, "")
			if m.Params[1][0] == '+' {
				has += prefix
			}
			view.prefixes[last] = has
		}
	case "353":
		for entry := range strings.FieldsSeq(last) {
			nick := strings.TrimLeft(entry, "@+")
			view.prefixes[nick] = strings.TrimSuffix(entry, nick)
		}
	}
}

// Rooms change at random, while clients stall, watches are interrupted and events are evicted. In the
// end, each client must have the right channels, with the right members, prefixes and topics.
func TestChannelsConverge(t *testing.T) {
	for seed := range uint64(12) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { converge(t, seed) })
		})
	}
}

func converge(t *testing.T, seed uint64) {
	v := virtualScript(t).virtual
	random := rand.New(rand.NewPCG(seed, 0))
	users, rooms := []string{"ann", "bob", "cy", "dee"}, []string{"#a", "#b"}
	var history []string
	do := func(cmd parley.Command) {
		r, err := parley.Do(t.Context(), v.Fake, parley.Request{Command: cmd})
		if _, isSend := cmd.(parley.Send); err == nil && r.Code == parley.CodeOK && !isSend {
			history = append(history, time.Now().Format("04:05.000 ")+fmt.Sprintf("%T%v", cmd, cmd))
		}
	}
	var followers []*follower
	for i, nick := range append(users, "ann") {
		f := &follower{nick: nick, done: make(chan struct{}), writing: make(chan struct{}, 1), channels: make(map[string]*channelView)}
		f.nc = v.dial(t.Context(), []string{"n1", "n1", "n1", "n2", "n1"}[i])
		f.send("NICK " + nick + "\r\nUSER u 0 * u")
		go f.run()
		time.Sleep(time.Second)
		defer func() { f.nc.Close(); <-f.done }()
		followers = append(followers, f)
	}
	number := 0
	for step := range 120 {
		user, other, room := users[random.IntN(4)], users[random.IntN(4)], rooms[random.IntN(2)]
		f := followers[random.IntN(len(followers))]
		switch n := random.IntN(100); {
		case n < 8:
			do(parley.CreateRoom{Name: room, By: user})
		case n < 28:
			do(parley.SetRole{Room: room, By: user, Role: parley.RoomMember})
		case n < 33:
			do(parley.SetRole{Room: room, By: user})
		case n < 53:
			do(parley.SetRole{Room: room, By: user, User: other, Role: parley.RoomRole(random.IntN(int(parley.RoomOwner) + 1))})
		case n < 63:
			do(parley.SetRoom{Name: room, By: user, Change: parley.RoomChange{Topic: new(fmt.Sprint(step)), Hidden: new(random.IntN(3) == 0)}})
		case n < 66:
			do(parley.DeleteRoom{Name: room, By: user})
		case n < 74:
			number++
			do(parley.Send{From: user, To: room, Body: fmt.Sprint(number)})
		case n < 78:
			f.mu.Lock()
			if time.Until(f.stalledUntil) < -10*time.Second {
				f.stalledUntil = time.Now().Add(3 * time.Second)
				history = append(history, time.Now().Format("04:05.000 ")+"stall "+f.nick)
			}
			f.mu.Unlock()
			for range 400 { // more than fits the outbox
				do(parley.Send{From: user, To: f.nick, Body: strings.Repeat(".", 400)})
			}
		case n < 80:
			history = append(history, "end watches")
			v.EndWatches(parley.Errorf(parley.CodeInterrupted, "injected"))
		case n < 82:
			for i := range 300 { // more events than a node remembers
				parley.Do(t.Context(), v.Fake, parley.Request{Command: parley.SetProfile{User: user, Item: "x", Value: fmt.Sprint(i)}})
			}
			history = append(history, "flood "+user)
		case n < 90:
			line := []string{"JOIN ", "JOIN ", "PART ", "NAMES ", "TOPIC "}[random.IntN(5)] + room
			history = append(history, time.Now().Format("04:05.000 ")+f.nick+" > "+line)
			f.send(line)
		default:
			time.Sleep(time.Duration(random.IntN(1500)) * time.Millisecond)
		}
		if random.IntN(2) == 0 {
			synctest.Wait()
		}
	}
	time.Sleep(time.Minute)
	for _, f := range followers {
		f.mu.Lock()
		for _, room := range rooms {
			r, _ := v.Get(t.Context(), parley.ShowRoom{Name: room, All: true})
			want := &channelView{prefixes: make(map[string]string)}
			if r.Room != nil {
				want.topic = r.Room.Settings.Topic
				for _, m := range r.Room.Members {
					if m.Role >= parley.RoomMember {
						want.prefixes[m.User] = prefixOfRole[m.Role]
					}
				}
			}
			_, in := want.prefixes[f.nick]
			got := f.channels[room]
			if in != (got != nil) || in && (got.topic != want.topic || !maps.Equal(got.prefixes, want.prefixes)) {
				f.problems = append(f.problems, fmt.Sprintf("%s is %+v, want %+v", room, got, want))
			}
		}
		if len(f.problems) > 0 {
			t.Errorf("%s: %q", f.nick, f.problems)
			t.Logf("what was done:\n%s\nwhat it got:\n%s", strings.Join(history, "\n"), strings.Join(f.log, "\n"))
		}
		f.mu.Unlock()
	}
}
