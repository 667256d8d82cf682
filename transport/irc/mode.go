package irc

import (
	"strconv"
	"strings"

	"github.com/ergochat/irc-go/ircmsg"

	"github.com/parley-chat/parley/api/parley"
)

const maxModes = 4 // modes with a parameter in one MODE command

// mode runs MODE.
func (c *conn) mode(m *ircmsg.Message) error {
	name := m.Params[0]
	switch {
	case !strings.HasPrefix(name, "#"):
		c.userMode(m)
	case !namesModes(m):
		r, err := c.get(parley.ShowRoom{Name: name, By: c.nick})
		switch {
		case err != nil:
			c.replyFailure("MODE", r, err, name)
		case r.Room == nil:
			c.reply(c.numeric(errNoSuchChannel, name, "No such channel"))
		default:
			c.reply(c.numeric(rplChannelModeIs, r.Room.Name, modesOf(r.Room.Settings)))
			c.reply(c.numeric(rplCreationTime, r.Room.Name, strconv.FormatInt(r.Room.Created.Unix(), 10)))
		}
	default:
		c.roomMode(name, m.Params[1], m.Params[2:])
	}
	return nil
}

// namesModes reports whether a MODE command names any mode. Otherwise it asks for the current ones.
func namesModes(m *ircmsg.Message) bool {
	return len(m.Params) > 1 && strings.Trim(m.Params[1], "+-") != ""
}

// modesOf returns a room's settings as channel modes. +n is always set, because only members can
// send to a room.
func modesOf(s parley.RoomSettings) string {
	modes := "+n"
	if !s.MaySetTopic(parley.RoomMember) { // not only ModeratorsTopic locks the topic
		modes += "t"
	}
	if s.InviteOnly {
		modes += "i"
	}
	if s.Moderated {
		modes += "m"
	}
	if s.Hidden {
		modes += "s"
	}
	return modes
}

// roleOfMode maps the channel modes that name a user to the role that they give.
var roleOfMode = map[string]parley.RoomRole{
	"b": parley.RoomBanned,
	"I": parley.RoomInvited,
	"v": parley.RoomSpeaker,
	"o": parley.RoomModerator,
}

// roleModeArg is a change of one of the modes in roleOfMode.
type roleModeArg struct {
	sign string
	on   bool
	who  string
}

// roomMode changes the modes of a room, or lists banned and invited users.
func (c *conn) roomMode(name, modes string, params []string) {
	on := true
	flags := map[string]*bool{}
	var roles []roleModeArg
	for _, sign := range strings.Split(modes, "") {
		switch sign {
		case "+", "-":
			on = sign == "+"
		case "i", "m", "s", "t":
			flags[sign] = new(on)
		case "n":
			if on {
				flags[sign] = new(on)
			} else {
				c.reply(c.numeric(errUnknownMode, sign, "is always on in this chat"))
			}
		case "o", "v", "b", "I":
			switch {
			case len(params) > 0 && params[0] != "":
				roles = append(roles, roleModeArg{sign, on, params[0]})
				params = params[1:]
			case sign == "o" || sign == "v":
				c.reply(c.numeric(errInvalidModeParam, name, sign, "*", "You must specify a parameter"))
			default:
				c.listRole(name, sign)
			}
		default:
			c.reply(c.numeric(errUnknownMode, sign, "is unknown mode char to me"))
			// Skip the parameter that these modes take on other servers.
			if len(params) > 0 && (strings.Contains("aehkq", sign) || sign == "l" && on) {
				params = params[1:]
			}
		}
	}
	if len(flags)+len(roles) == 0 {
		return
	}
	var users []string
	for _, change := range roles {
		nick, _ := maskedNick(change.who)
		users = append(users, nick)
	}
	r := c.requireOperator(name, users...)
	if r == nil {
		return
	}
	defer r.release()
	if len(flags) > 0 {
		c.setFlags(r, flags)
	}
	for _, change := range limitTargets(c, maxModes, "MODE", roles) {
		c.roleMode(r, change)
	}
}

// setFlags turns modes without a parameter on or off. If all stay as they are, no event follows, so it
// replies with the room's modes.
func (c *conn) setFlags(r *room, flags map[string]*bool) {
	change := parley.RoomChange{ModeratorsTopic: flags["t"], InviteOnly: flags["i"], Moderated: flags["m"], Hidden: flags["s"]}
	before, ok := c.changeSettings("MODE", r, change)
	was, now := modesOf(before), modesOf(change.Apply(before))
	switch locked := change.ModeratorsTopic; {
	case !ok:
	case locked != nil && !*locked && strings.Contains(now, "t"):
		// MembersManage would lift it, but also lets members invite, which -t must not do.
		const text = "stays on: it comes with +m, and with +i or +s unless the room has --members-manage"
		c.reply(c.numeric(errUnknownMode, "t", text))
	case was == now:
		c.reply(c.numeric(rplChannelModeIs, r.name, now))
	}
}

// roleMode changes the role of a user.
func (c *conn) roleMode(r *room, m roleModeArg) {
	nick, ok := maskedNick(m.who)
	if !ok {
		const text = "name one user, as in nick!*@*: users have no addresses here"
		c.reply(c.numeric(errInvalidModeParam, r.name, m.sign, m.who, text))
		return
	}
	c.g.mu.RLock()
	was := r.role(nick)
	c.g.mu.RUnlock()
	if m.sign == "o" || m.sign == "v" {
		c.setStatus(r, m, nick, was)
	} else {
		c.setListed(r, m, nick, was)
	}
}

// setStatus gives a member +o or +v, or takes it away. was is the member's role.
func (c *conn) setStatus(r *room, m roleModeArg, nick string, was parley.RoomRole) {
	has, _ := statusOf(was)
	role := parley.RoomMember
	if m.on {
		role = roleOfMode[m.sign]
	}
	switch {
	case was < parley.RoomMember:
		c.reply(c.numeric(errUserNotInChannel, nick, r.name, "They aren't on that channel"))
	case m.on == (has == m.sign): // nothing changes, so no event confirms it
		c.confirmMode(r, m, nick)
	case m.on && role < was:
		c.reply(c.numeric(errInvalidModeParam, r.name, m.sign, nick, "is an operator, and can speak already: use -o+v"))
	default:
		c.setRole("MODE", r, parley.SetRole{User: nick, Role: role})
	}
}

// setListed adds a user to the bans (+b) or the invitations (+I), or removes the user from them. was is
// the user's role.
func (c *conn) setListed(r *room, m roleModeArg, nick string, was parley.RoomRole) {
	listed := was == roleOfMode[m.sign]
	role := parley.RoomNobody
	if m.on {
		role = roleOfMode[m.sign]
	}
	switch {
	case m.on && listed:
		c.reply(c.numeric(errListModeSet, r.name, nick+anyHost, m.sign, "is on the list already"))
	case !m.on && !listed:
		c.reply(c.numeric(errListModeNotSet, r.name, nick+anyHost, m.sign, "is not on the list"))
	case role == parley.RoomInvited && was >= parley.RoomMember:
		c.reply(c.numeric(errUserOnChannel, nick, r.name, "is already on channel"))
	default:
		ok := c.setRole("MODE", r, parley.SetRole{User: nick, Role: role})
		if ok && m.sign == "I" { // its event is that of an INVITE, which shows no mode
			c.confirmMode(r, m, nick+anyHost)
		}
	}
}

// confirmMode replies with the MODE line of a change. No other client gets it.
func (c *conn) confirmMode(r *room, m roleModeArg, param string) {
	signs := "-" + m.sign
	if m.on {
		signs = "+" + m.sign
	}
	c.reply(line{source: c.g.mask(c.nick), command: "MODE", params: []string{r.name, signs, param}})
}

// maskedNick returns the user that a ban or invite mask names, by nick or by host. ok is false if the
// mask does not name exactly one user.
func maskedNick(mask string) (nick string, ok bool) {
	nick, _, _ = strings.Cut(mask, "!")
	_, host, _ := strings.Cut(mask, "@")
	if name, found := strings.CutPrefix(host, hostPrefix); found {
		nick, host = name, ""
	}
	return nick, nick != "" && !strings.ContainsAny(nick, "*?@") && strings.Trim(host, "*") == ""
}

// listRole lists the banned or the invited users of a room.
func (c *conn) listRole(name, sign string) {
	item, end, text := rplBanList, rplEndOfBanList, "End of channel ban list"
	if sign == "I" {
		item, end, text = rplInvexList, rplEndOfInvexList, "End of Channel Invite Exception List"
	}
	r, err := c.get(parley.ShowRoom{Name: name, By: c.nick, Only: roleOfMode[sign]})
	if err != nil {
		c.replyFailure("MODE", r, err, name)
		return
	}
	if r.Room == nil {
		c.reply(c.numeric(errNoSuchChannel, name, "No such channel"))
		return
	}
	for _, m := range r.Room.Members {
		c.reply(c.numeric(item, r.Room.Name, m.User+anyHost))
	}
	c.reply(c.numeric(end, r.Room.Name, text))
}

// userModes are the supported user modes: bot, invisible and WALLOPS. There are no IRC operators,
// because administrators use 'parley admin'.
const userModes = "Biw"

// userMode runs MODE for a user.
func (c *conn) userMode(m *ircmsg.Message) {
	switch {
	case fold(m.Params[0]) != fold(c.nick):
		if !c.userExists(m.Params[0]) {
			c.reply(c.numeric(errNoSuchNick, m.Params[0], "No such nick/channel"))
			return
		}
		c.reply(c.numeric(errUsersDontMatch, "Can't change mode for other users"))
	case !namesModes(m):
		c.reply(c.numeric(rplUserModeIs, "+"+c.userModes))
	default:
		on, unknown := true, false
		var added, removed string
		for _, sign := range strings.Split(m.Params[1], "") {
			has := strings.Contains(c.userModes, sign)
			switch {
			case sign == "+" || sign == "-":
				on = sign == "+"
			case sign == "o" || sign == "O": // nobody becomes an operator with MODE
			case !strings.Contains(userModes, sign):
				unknown = true
			case on && !has:
				c.userModes += sign
				added += sign
			case !on && has:
				c.userModes = strings.ReplaceAll(c.userModes, sign, "")
				removed += sign
			}
		}
		c.g.apply(c, profileChanged(func(p *profile) {
			p.Bot, p.Hidden = strings.Contains(c.userModes, "B"), strings.Contains(c.userModes, "i")
		}))
		if signs := formatModes(added, removed); signs != "" {
			c.reply(line{source: c.g.mask(c.nick), command: "MODE", params: []string{c.currentNick(), signs}})
		} else if !unknown {
			c.reply(c.numeric(rplUserModeIs, "+"+c.userModes))
		}
		if unknown {
			c.reply(c.numeric(errUModeUnknownFlag, "Unknown MODE flag"))
		}
	}
}

// formatModes formats a mode change, such as "+i-s".
func formatModes(added, removed string) (signs string) {
	if added != "" {
		signs = "+" + added
	}
	if removed != "" {
		signs += "-" + removed
	}
	return signs
}

// userExists reports whether there is a user with this name, online or not.
func (c *conn) userExists(name string) bool {
	if name == "" || strings.HasPrefix(name, "#") {
		return false
	}
	r, err := c.get(parley.History{Of: name, By: c.nick, Limit: 1}) // the DM history with an unknown user is refused
	return err == nil && r.Code == parley.CodeOK
}
