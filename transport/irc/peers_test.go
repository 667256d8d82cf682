package irc_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// TestFullUpdateSpansCalls: what a node says about all its users can be more than one call takes.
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

// TestFullUpdateAfterPause: the others forget the users of a node that stands still, although none of its calls fails.
func TestFullUpdateAfterPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := virtualScript(t)
		s.steps("connect ann", "connect bob@n2", "bob finds ann")
		s.virtual.pause.Store(int64(20 * time.Second))
		s.steps("wait 40s", "bob > USERHOST ann", "bob < * 302 bob ann=*")
	})
}
