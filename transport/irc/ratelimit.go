package irc

import (
	"time"

	"github.com/ergochat/irc-go/ircmsg"

	"github.com/parley-chat/parley/internal/fair"
)

// Each connection has a rate limit for its commands (flood protection). It is a token bucket that
// people never exhaust. A client that does is slowed down, not disconnected.
var commandRate = fair.Rate{Burst: 100, Every: 50 * time.Millisecond}

// An ordinary command takes one token.
const (
	expensiveCost = 4           // extra tokens for a command for which isExpensive is true
	bytesPerToken = 2 * maxBody // a long message takes extra tokens, because readers get many lines
)

// isExpensive reports whether a command is announced to many clients, or has a large response.
func isExpensive(m *ircmsg.Message) bool {
	switch m.Command {
	case "JOIN", "PART", "TOPIC", "KICK", "AWAY", "SETNAME", "NICK", "LIST", "NAMES":
		return true
	case "MODE":
		return len(m.Params) > 2
	}
	return false
}
