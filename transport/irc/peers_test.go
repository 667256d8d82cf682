package irc_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// TestFullUpdateSpansCalls: a full resync of a node's users can be too large for one call.
func TestFullUpdateSpansCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := virtualScript(t)
		s.virtual.cut.Store(true)
		for i := range 60 {
			name := fmt.Sprint("u", i)
			s.steps("connect "+name, name+" > AWAY "+strings.Repeat("<", 390), name+" < * 306 *")
		}
		s.virtual.cut.Store(false)
		s.steps("connect bob@n2", "wait 10s", "bob > USERHOST u0 u59", "bob < * 302 bob :u0=* u59=*")
	})
}

// TestFullUpdateAfterPause: the other nodes drop the users of a frozen node. It must send them again,
// although none of its calls has failed.
func TestFullUpdateAfterPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := virtualScript(t)
		s.steps("connect ann", "connect bob@n2", "bob finds ann")
		s.virtual.pause.Store(int64(20 * time.Second))
		s.steps("wait 40s", "bob > USERHOST ann", "bob < * 302 bob ann=*")
	})
}
