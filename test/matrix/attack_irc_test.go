package matrix

import (
	"fmt"
	"io"
	"strings"
)

// Attacks over IRC.

// asIRC logs in as one of the attackers' users, and then sends lines.
func (a *attacker) asIRC(lines string) {
	fmt.Fprintf(a, "PASS %s:%s\r\nNICK %s\r\nUSER x 0 * :x\r\n%s", a.user(), attackerPassword, a.user(), lines)
}

// halfIRC stalls in the middle of a line of the registration.
func halfIRC(a *attacker) {
	fmt.Fprintf(a, "NICK %s\r\nCAP LS 302\r\nUSER %s", a.name(), strings.Repeat("x", a.n%400))
	a.idle()
}

// guessIRC guesses a password.
func guessIRC(a *attacker) {
	fmt.Fprintf(a, "PASS guessed:guess-%d-%d\r\nNICK guessed\r\nUSER x 0 * :x\r\n", a.n, a.try)
	io.Copy(io.Discard, a)
}

// registerIRC creates users.
func registerIRC(a *attacker) {
	fmt.Fprintf(a, "PASS %s\r\nNICK %s\r\nUSER x 0 * :x\r\nQUIT\r\n", attackerPassword, a.name())
	io.Copy(io.Discard, a)
}

// floodIRC sends to a room and to a user, as fast as the node reads.
func floodIRC(a *attacker) {
	a.asIRC("JOIN #attackers\r\n")
	block := []byte(strings.Repeat("PRIVMSG #attackers,guessed :"+strings.Repeat("x", 400)+"\r\n", 16))
	a.repeat(func() []byte { return block })
}

// comeAndGoIRC joins and leaves rooms that others are in.
func comeAndGoIRC(a *attacker) {
	a.asIRC("")
	block := []byte(strings.Repeat(fmt.Sprintf("JOIN #attackers,#s%d\r\nPART #attackers\r\nMODE #s%d +i\r\n", a.n, a.n), 8))
	a.repeat(func() []byte { return block })
}

// deafIRC sends commands with long responses, and reads none.
func deafIRC(a *attacker) {
	a.tcp.SetReadBuffer(4 << 10)
	a.asIRC("JOIN #attackers\r\n")
	block := []byte(strings.Repeat("LIST\r\nWHO *\r\nCHATHISTORY LATEST #attackers * 256\r\nNAMES #attackers\r\n", 8))
	for err := error(nil); err == nil; {
		_, err = a.Write(block)
	}
}
