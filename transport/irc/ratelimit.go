package irc

import (
	"time"

	"github.com/ergochat/irc-go/ircmsg"
)

// Each connection has a rate limit for its commands (flood protection). It is a token bucket that
// people never exhaust. A client that does is slowed down, not disconnected.
const (
	commandBurst  = 100         // size of the bucket; an ordinary command takes one token
	commandRate   = 20          // tokens added per second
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

// tokenBucket is a token bucket rate limiter that can go into debt. The zero value is a full bucket.
type tokenBucket struct {
	tokens   float64   // negative while in debt
	refilled time.Time // when tokens was last brought up to date
}

// reserve takes one token, and returns how long the caller must wait before it acts. The bucket
// holds at most burst tokens, and gains rate tokens per second.
func (b *tokenBucket) reserve(burst, rate float64) time.Duration {
	now := time.Now()
	if b.refilled.IsZero() {
		b.tokens = burst
	} else {
		b.tokens = min(b.tokens+now.Sub(b.refilled).Seconds()*rate, burst)
	}
	b.refilled = now
	b.tokens--
	return time.Duration(max(-b.tokens, 0) * float64(time.Second) / rate)
}

// charge takes n more tokens without waiting. The next reserve pays off any debt.
func (b *tokenBucket) charge(n int) { b.tokens -= float64(n) }
