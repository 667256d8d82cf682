package irc_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/parley-chat/parley/api/parley"
)

// wantUnread checks the number of unread messages in a user's only conversation, once nothing but
// timers is left to run.
func (s *script) wantUnread(user string, want int) {
	s.t.Helper()
	synctest.Wait()
	r, err := parley.Ask(s.t.Context(), s.cluster, parley.Conversations{User: user})
	if err != nil || len(r.Conversations) != 1 || r.Conversations[0].Unread != want {
		s.fatalf("want %d unread: %+v, %v", want, r.Conversations, err)
	}
}

func TestWritingMarksAsRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := virtualScript(t)
		s.steps("connect ann", "ann > JOIN #ops", "ann << * 366 *", "api bob joins #ops")
		answer := []string{"api bob says #ops @ann", "ann << * PRIVMSG #ops *", "ann > PRIVMSG #ops :yes"}
		s.steps(answer...)
		s.wantUnread("ann", 0)

		s.steps(answer...)
		s.wantUnread("ann", 1) // held back by the rate limit
		time.Sleep(5 * time.Second)
		s.wantUnread("ann", 0)

		s.steps(answer...)
		s.steps("ann > QUIT", "ann << ERROR *")
		s.wantUnread("ann", 0)
	})
}

func TestBotsDoNotMarkAsRead(t *testing.T) {
	token, _ := parley.NewToken("ann")
	for name, c := range map[string]struct {
		login   []string
		command string
	}{
		"notice": {[]string{"connect ann"}, "NOTICE"},
		"mode":   {[]string{"connect ann", "ann > MODE ann +B"}, "PRIVMSG"},
		"token":  {[]string{"open ann", "ann > PASS ann:" + string(token), "ann > NICK ann", "ann > USER ann 0 * :Ann"}, "PRIVMSG"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := virtualScript(t)
				s.steps("connect bob", "bob > JOIN #ops", "bob << * 366 *", "api ann joins #ops")
				s.steps(c.login...)
				s.steps("api bob says #ops @ann", "ann << * PRIVMSG #ops *", "ann > "+c.command+" #ops :automatic")
				s.wantUnread("ann", 1)
			})
		})
	}
}
