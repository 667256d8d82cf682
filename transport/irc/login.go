package irc

import (
	"bytes"
	"context"
	"encoding/base64"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/ergochat/irc-go/ircmsg"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/name"
	"github.com/parley-chat/parley/internal/strutil"
	"github.com/parley-chat/parley/transport"
)

// cap runs CAP.
func (c *conn) cap(m *ircmsg.Message) error {
	answer := func(params ...string) { c.reply(c.numeric("CAP", params...)) }
	switch sub := strings.ToUpper(m.Params[0]); sub {
	case "LS":
		c.negotiating = !c.registered
		version := 0
		if len(m.Params) > 1 {
			version, _ = strconv.Atoi(m.Params[1])
		}
		c.capVersion = max(c.capVersion, version)
		if c.capVersion >= 302 {
			c.caps.Store(c.caps.Load() | uint32(capCapNotify))
		}
		var names []string
		for _, name := range slices.Sorted(maps.Keys(capabilities)) {
			if version >= 302 {
				name += capValues[name]
			}
			names = append(names, name)
		}
		half := len(names) / 2 // the whole list does not fit into one line
		if version >= 302 {
			answer("LS", "*", strings.Join(names[:half], " "))
			answer("LS", strings.Join(names[half:], " "))
		} else {
			answer("LS", strings.Join(names, " "))
		}
	case "LIST":
		var names []string
		for _, name := range slices.Sorted(maps.Keys(capabilities)) {
			if c.has(capabilities[name]) {
				names = append(names, name)
			}
		}
		answer("LIST", strings.Join(names, " "))
	case "REQ":
		c.negotiating = !c.registered
		caps := c.caps.Load()
		request := strings.Join(m.Params[1:], " ")
		for _, name := range strings.Fields(request) {
			name, remove := strings.CutPrefix(name, "-")
			x, known := capabilities[name]
			switch {
			case !known || remove && x == capCapNotify && c.capVersion >= 302:
				answer("NAK", request)
				return nil
			case remove:
				caps &^= uint32(x)
			default:
				caps |= uint32(x)
			}
		}
		answer("ACK", request)
		c.finishResponse() // send the ACK before the new capabilities take effect
		c.caps.Store(caps)
	case "END":
		c.negotiating = false
		return c.register()
	default:
		c.reply(c.numeric(errInvalidCapCmd, m.Params[0], "Invalid CAP command"))
	}
	return nil
}

// pass runs PASS. Its parameter is a password or a token, optionally prefixed with "user:".
func (c *conn) pass(m *ircmsg.Message) error {
	if c.registered {
		c.reply(c.numeric(errAlreadyRegistred, "You may not reregister"))
		return nil
	}
	c.password = m.Params[0]
	return nil
}

func (c *conn) setUser(m *ircmsg.Message) error {
	if c.registered {
		c.reply(c.numeric(errAlreadyRegistred, "You may not reregister"))
		return nil
	}
	c.username = "~" + strutil.Truncate(nickOf(m.Params[0]), 16)
	c.realname = strutil.Truncate(stripLineBreaks(m.Params[3]), maxRealname)
	return c.register()
}

const maxRealname = 150

func (c *conn) setNick(m *ircmsg.Message) error {
	if len(m.Params) == 0 || m.Params[0] == "" {
		c.reply(c.numeric(errNoNicknameGiven, "No nickname given"))
		return nil
	}
	nick := m.Params[0]
	switch {
	case c.registered && fold(nick) == c.key:
		if written, err := name.User(nick); err == nil {
			c.g.apply(c, profileChanged(func(p *profile) { p.Nick = written.DisplayName }))
		}
		return nil
	case c.registered && c.protected != 0:
		c.reply(c.numeric(errNoNickChange, "your nick is the name of your user: connect again to be another user"))
		return nil
	case !canBeNick(nick):
		c.reply(c.numeric(errErroneusNickname, nick, "Erroneous nickname"))
		return nil
	case c.registered && c.onlineName(nick) != "":
		c.reply(c.numeric(errNicknameInUse, nick, "Nickname is already in use"))
		return nil
	case c.registered:
		return c.rename(nick)
	}
	c.nick = nick
	return c.register()
}

// isService reports whether nick is a service on other IRC networks, such as NickServ. Many clients
// send it their password when they connect, so no user may receive its messages.
func isService(nick string) bool {
	kind, ok := strings.CutSuffix(fold(nick), "serv")
	return ok && slices.Contains([]string{"auth", "bot", "chan", "global", "host", "memo", "nick", "oper", "sasl"}, kind)
}

// canBeNick reports whether nick is a valid user name that cannot be mistaken for a service or a
// server.
func canBeNick(nick string) bool {
	_, err := name.User(nick)
	return err == nil && !isService(nick) && !strings.HasSuffix(fold(nick), serverSuffix)
}

// authenticate runs AUTHENTICATE with the mechanism PLAIN.
func (c *conn) authenticate(m *ircmsg.Message) error {
	const chunk, longest = 400, 4000
	text := m.Params[0]
	failed := func(code, why string) error {
		c.saslStarted, c.sasl = false, nil
		c.reply(c.numeric(code, why))
		return nil
	}
	switch {
	case !c.has(capSASL):
		return failed(errSASLFail, "ask for the capability sasl first")
	case c.account != "":
		return failed(errSASLAlready, "You have already authenticated using SASL")
	case text == "*":
		return failed(errSASLAborted, "SASL authentication aborted")
	case !c.saslStarted && strings.EqualFold(text, "PLAIN"):
		c.saslStarted = true
		c.reply(line{command: "AUTHENTICATE", params: []string{"+"}})
		return nil
	case !c.saslStarted:
		c.reply(c.numeric(rplSASLMechs, "PLAIN", "are available SASL mechanisms"))
		return failed(errSASLFail, "SASL authentication failed")
	case len(text) > chunk || len(c.sasl) > longest:
		return failed(errSASLTooLong, "SASL message too long")
	}
	if text != "+" {
		c.sasl = append(c.sasl, text...)
	}
	if len(text) == chunk {
		return nil // more will come
	}
	b, err := base64.StdEncoding.DecodeString(string(c.sasl))
	parts := bytes.Split(b, []byte{0})
	if err != nil || len(parts) != 3 || len(parts[0]) > 0 && !bytes.Equal(parts[0], parts[1]) {
		return failed(errSASLFail, "SASL authentication failed: this is no PLAIN message")
	}
	who := transport.Credentials(string(parts[1]), string(parts[2]))
	c.saslStarted, c.sasl = false, nil
	return c.logInWithSASL(who)
}

// logInWithSASL ends a SASL exchange. After the registration, a client without a password becomes the
// user who has logged in, as with NICK.
func (c *conn) logInWithSASL(who parley.Credentials) error {
	refuse := func(why string) error {
		c.reply(c.numeric(errSASLFail, "SASL authentication failed: "+why))
		return nil
	}
	if c.registered && who.Password == "" && who.Token == "" {
		return refuse("the password is empty. To be a user without one, change your nick")
	}
	svc, id, err := c.checkCredentials(who)
	if err != nil {
		return refuse(err.Error())
	}
	next := c
	if c.registered && fold(id.User) != c.key {
		if c.protected != 0 {
			return refuse("you are logged in as " + c.nick + ": connect again to be another user")
		}
		next = c.successor(id.User)
	}
	next.setLogin(svc, id, who)
	next.account = id.User
	mask := id.User + "!" + safeParam(c.username) + "@" + hostPrefix + id.User
	c.reply(c.numeric(rplLoggedIn, mask, id.User, "You are now logged in as "+id.User))
	c.reply(c.numeric(rplSASLSuccess, "SASL authentication successful"))
	if next != c {
		return c.continueAs(next)
	}
	return nil
}

// logIn authenticates the client. From then on, its commands run with the rights of that user.
func (c *conn) logIn(who parley.Credentials) (parley.Identity, error) {
	svc, id, err := c.checkCredentials(who)
	if err == nil {
		c.setLogin(svc, id, who)
	}
	return id, err
}

// checkCredentials returns the service of the user whom who authenticates. It retries until the timeout.
func (c *conn) checkCredentials(who parley.Credentials) (svc parley.Service, id parley.Identity, err error) {
	who.Address = transport.SourceOf(c.nc.RemoteAddr()).QuotaKey()
	c.warnIfLeaderless()
	ctx, cancel := context.WithTimeout(c.ctx, c.commandTimeout())
	defer cancel()
	err = transport.Retry(ctx, func() error {
		svc, id, err = c.g.cfg.Login(ctx, who)
		return err
	})
	c.refusals.Count(parley.CodeOf(err).Forbidden())
	return svc, id, err
}

// setLogin makes the client use what checkCredentials has returned for who.
func (c *conn) setLogin(svc parley.Service, id parley.Identity, who parley.Credentials) {
	c.login.Store(newLogin(svc))
	c.protected, c.readOnly = id.Protected, id.Scope == parley.ScopeRead
	c.hasToken = who.Token != ""
}

// warnIfLeaderless tells the client at once why its login will wait. It would hear nothing until the timeout.
func (c *conn) warnIfLeaderless() {
	if c.g.cfg.Leadership == nil {
		return
	}
	if leader, _ := c.g.cfg.Leadership(); leader.Missing > 0 {
		c.send(c.numeric("NOTICE", "This node has lost the other nodes, and a login needs them. "+
			"Try another node. If most are down, try the web client, which can read without them."))
	}
}

// registerAccount runs REGISTER: it sets the password of a user that has none.
func (c *conn) registerAccount(m *ircmsg.Message) error {
	name, password := m.Params[0], parley.Secret(m.Params[2])
	if name == "*" {
		name = c.nick
	}
	refuse := func(code, text string) error {
		c.fail("REGISTER", code, name, text)
		return nil
	}
	switch {
	case !c.registered:
		return refuse("COMPLETE_CONNECTION_REQUIRED", "Complete the connection first")
	case c.protected != 0:
		return refuse("ALREADY_AUTHENTICATED", "You have a password already")
	case fold(name) != c.key:
		return refuse("ACCOUNT_NAME_MUST_BE_NICK", "The account must have the name of your nick")
	}
	c.mail.sending.Lock() // a new password ends the watch, which must not resume before the new login
	defer c.mail.sending.Unlock()
	r, err := c.do(parley.SetPassword{User: c.nick, New: password})
	switch {
	case err != nil:
		return refuse("TEMPORARILY_UNAVAILABLE", "There is no answer now, and the password may be set or not: "+err.Error())
	case r.Code == parley.CodeBadPassword:
		return refuse("WEAK_PASSWORD", r.Err().Error())
	case r.Code != parley.CodeOK:
		return refuse("ACCOUNT_EXISTS", r.Err().Error())
	}
	if _, err := c.logIn(parley.Credentials{User: c.nick, Password: password}); err != nil {
		return quitError(err.Error())
	}
	text := "Your nick has a password now. Set it in your client, too: as the server password " +
		c.nick + ":PASSWORD, or for SASL. Otherwise, you get another nick when you connect again."
	done := line{source: c.g.server, command: "REGISTER", params: []string{"SUCCESS", c.nick, text}}
	if !c.has(capAccounts) { // the client would show an unknown command, some as an error
		done.command, done.params = "NOTICE", done.params[1:]
	}
	c.reply(done)
	c.reply(c.numeric(rplLoggedIn, c.g.mask(c.nick), c.nick, "You are now logged in as "+c.nick))
	c.g.apply(c, profileChanged(func(p *profile) { p.Protected = c.protected }))
	return nil
}

// register completes the registration once NICK and USER have arrived and capability negotiation
// has ended. Until then it does nothing.
func (c *conn) register() error {
	if c.registered || c.negotiating || c.nick == "" || c.username == "" {
		return nil
	}
	if c.saslStarted {
		c.saslStarted, c.sasl = false, nil
		c.reply(c.numeric(errSASLAborted, "SASL authentication aborted"))
	}
	if c.account != "" {
		c.nick = c.account // the SASL account overrides NICK
	} else {
		ok, err := c.logInByNick()
		if !ok {
			c.nick = ""
		}
		if !ok || err != nil {
			return err
		}
	}
	return c.welcome()
}

// logInByNick logs in a client that has not used SASL, and creates the user if there is none. It
// returns false if the client must choose another nick.
func (c *conn) logInByNick() (ok bool, err error) {
	user, secret := c.nick, c.password
	if before, after, found := strings.Cut(secret, ":"); found {
		user, secret = before, after
	}
	who := transport.Credentials(user, secret)
	id, err := c.logIn(who)
	switch code := parley.CodeOf(err); {
	case err == nil:
		c.nick = id.User
		return true, nil
	case !code.IsAnswer():
		return false, quitError(err.Error())
	case who.Token != "" || code != parley.CodeNoSuchUser && secret == "" || fold(user) != fold(c.nick):
		return c.refuseNick(user, secret, err)
	}
	why := err
	r, err := c.do(parley.CreateUser{Name: user, Password: who.Password})
	switch {
	case err != nil:
		return false, quitError(err.Error())
	case r.Code == parley.CodeOK:
		c.createdUser = true
	case r.Code == parley.CodeNameTaken:
		return c.refuseNick(user, secret, why)
	case r.Code == parley.CodeInviteNeeded && secret != "": // a closed cluster does not say whether the name is taken
		return c.refuseNick(user, secret, fmt.Errorf("%w; a new user needs an invitation", why))
	case r.Code == parley.CodeBadName:
		c.reply(c.numeric(errErroneusNickname, user, "Erroneous nickname: "+r.Err().Error()))
		return false, nil
	default:
		return false, quitError(r.Err().Error())
	}
	if id, err = c.logIn(who); err != nil {
		return false, quitError(err.Error())
	}
	c.nick = id.User
	return true, nil
}

// refuseNick replies to a failed login. If the client merely picked a protected nick, it may try
// another one. If it sent a wrong secret, or the cluster requires a login, the connection is closed.
func (c *conn) refuseNick(user, secret string, why error) (ok bool, err error) {
	if secret != "" {
		c.reply(c.numeric(errPasswdMismatch, "cannot log in as "+user+": "+why.Error()))
		return false, quitError("the login has failed")
	}
	r, err := c.get(parley.GetPolicy{})
	if err != nil {
		return false, quitError(err.Error())
	}
	if r.Policy != nil && r.Policy.Auth == parley.AuthRequired {
		return false, quitError("this cluster needs a login: use SASL, or PASS user:password")
	}
	c.refusedNick = user
	c.reply(c.numeric(errNicknameInUse, user, "Nickname is already in use: it has a password or is disabled. "+
		"With a password, log in with SASL, or with PASS user:password"))
	return false, nil
}
