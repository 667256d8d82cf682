package irc_test

import (
	"fmt"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client/parleytest"
)

// withAttackers runs a test in which ann and bob are in #a. The attackers s0 to s2 share one address.
func withAttackers(t *testing.T, test func(*script)) {
	synctest.Test(t, func(t *testing.T) {
		s := virtualScript(t)
		s.virtual.from.IP = net.IPv4(192, 0, 2, 1)
		s.steps("connect s0", "connect s1", "connect s2")
		s.virtual.from.IP = net.IPv4(192, 0, 2, 2)
		s.steps("connect ann", "ann > JOIN #a", "ann << * 366 *", "connect bob", "bob > JOIN #a", "bob << * 366 *", "ann < :bob* JOIN #a")
		test(s)
	})
}

// stallAttackers stalls the attackers' room queries and role changes, as if their quota were exhausted.
func (v *virtual) stallAttackers() {
	stall := func(by string) error {
		if strings.HasPrefix(by, "s") {
			return parley.Errorf(parley.CodeOverloaded, "injected")
		}
		return nil
	}
	v.OnGet(func(q parley.Query) error {
		show, _ := q.(parley.ShowRoom)
		return stall(show.By)
	})
	v.OnStart(func(r parley.Request) parleytest.Fault {
		set, _ := r.Command.(parley.SetRole)
		return parleytest.Fault{Err: stall(set.By)}
	})
}

func (s *script) within(limit time.Duration, lines ...string) {
	s.t.Helper()
	began := time.Now()
	s.steps(lines...)
	if time.Since(began) > limit {
		s.fatalf("it took %v", time.Since(began))
	}
}

func TestAttackersDelayNoCommand(t *testing.T) {
	withAttackers(t, func(s *script) {
		s.virtual.stallAttackers()
		s.steps("s0 > JOIN #a", "s1 > JOIN #a", "s2 > TOPIC #a")
		s.within(time.Second, "ann > KICK #a bob", "bob < :ann* KICK #a bob ann")
	})
}

func TestAttackersDelayNoChange(t *testing.T) {
	withAttackers(t, func(s *script) {
		for i := range 80 {
			s.steps(fmt.Sprint("s0 > JOIN #s", i), "s0 << * 366 *")
		}
		s.virtual.stallAttackers()
		s.steps("wait 20s", "api ann removes #a bob")
		s.within(time.Second, "bob < :ann* KICK #a bob removed")
	})
}

// A poll puts its room into the roster whatever the result is. That must not reveal a hidden room.
func TestPollRevealsNoHiddenRoom(t *testing.T) {
	withAttackers(t, func(s *script) {
		s.steps("connect cy@n2", "cy > JOIN #b", "cy << * 366 *", "api cy hides #b", "connect dee@n2")
		s.virtual.stallAttackers()
		s.steps("s0 > NAMES #b", "dee > JOIN #b", "dee << * 366 *", "s1 > WHOIS dee", "s1 < * 311 *", "s1 < * 312 *")
	})
}

func TestPollShadowsNoUser(t *testing.T) {
	withAttackers(t, func(s *script) {
		s.virtual.stallAttackers()
		s.steps("s0 > NAMES bob", "ann > PRIVMSG bob :\x01VERSION\x01", "bob < :ann* PRIVMSG bob :\x01VERSION\x01")
	})
}

// TestLatePollAdmitsClient: in a large room, a later poll can overtake a client's own, and omit that
// client from its truncated list. The client must still be admitted.
func TestLatePollAdmitsClient(t *testing.T) {
	withAttackers(t, func(s *script) {
		s.steps("api b fills #a 1010", "api s0 joins #a")
		s.virtual.stallAttackers()
		s.steps("s0 > JOIN #a", "wait 1ms", "ann > TOPIC #a", "ann << * 331 *")
		s.virtual.OnGet(nil)
		s.within(time.Second, "s0 < :s0* JOIN #a")
	})
}
