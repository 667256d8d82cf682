package matrix

import (
	"fmt"
	"strings"

	"github.com/parley-chat/parley/api/parley"
)

// Attacks on the stored messages of other users, and on what those users see.

const (
	victim      = "victim"   // a user whose mailbox the attackers fill
	victimsRoom = "#victims" // a room that everybody can join
	silentRoom  = "#silent"  // a room in which only moderators can speak

	// victimsMessages is the retention of victimsRoom. In a smaller room, the minimum quota of new members
	// would let them evict more than an eighth during a run that spans two clock hours.
	victimsMessages = 2000
)

// fillMailbox sends long messages to one user.
func fillMailbox(a *attacker) {
	flood(a.framed(parley.Credentials{}), "", func(int) string { return victim })
}

// pushOut joins a room as a new user and floods it, so that retention would evict the older messages.
func pushOut(a *attacker) {
	c := a.framed(parley.Credentials{})
	if c == nil {
		return
	}
	name := a.name()
	for _, cmd := range []parley.Command{parley.CreateUser{Name: name}, parley.SetRole{Room: victimsRoom, By: name, Role: parley.RoomMember}} {
		done := make(chan struct{})
		c.Do(parley.Request{Command: cmd}, func(parley.Result, error) { close(done) })
		<-done
	}
	flood(c, name, func(int) string { return victimsRoom })
}

// ctcp tries to get text into a moderated room, wrapped in CTCP requests and replies.
func ctcp(a *attacker) {
	fmt.Fprintf(a, "NICK %s\r\nUSER x 0 * :x\r\nJOIN %s\r\n", a.name(), silentRoom)
	block := []byte(strings.Repeat("PRIVMSG "+silentRoom+" :\x01VERSION harmful\x01\r\nNOTICE "+silentRoom+" :\x01PING harmful\x01\r\n", 8))
	a.repeat(func() []byte { return block })
}
