package irc

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/ergochat/irc-go/ircmsg"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/strutil"
)

// This file has the commands that query users, and those that set a user's own status.

const (
	maxAway      = 390
	maxMonitored = 100
)

// who runs WHO and WHOX.
func (c *conn) who(m *ircmsg.Message) error {
	mask := "*"
	var fields string
	var operators bool
	if len(m.Params) > 0 && m.Params[0] != "" {
		mask = m.Params[0]
	}
	if len(m.Params) > 1 {
		flags, f, _ := strings.Cut(m.Params[1], "%")
		fields, operators = f, strings.Contains(flags, "o")
	}
	show := func(channel string, role parley.RoomRole, name string) {
		c.replyStreaming(c.whoReply(fields, channel, role, name))
	}
	switch {
	case operators: // there are no IRC operators
	case strings.HasPrefix(mask, "#"):
		r := c.g.acquireRoom(mask)
		defer r.release()
		if c.joinedRoom(mask) == nil {
			if result, err := r.poll(c, pollOptions{}); err != nil || result.Code != parley.CodeOK {
				break // for example, because the room is hidden
			}
		}
		c.g.mu.RLock()
		members, name := r.listedMembers(c), r.name
		c.g.mu.RUnlock()
		for _, u := range members {
			show(name, u.Role, u.User)
		}
	default:
		found := 0
		for _, name := range c.usersLike(mask) {
			if found < maxListedMembers {
				show("*", 0, name)
				found++
			}
		}
		if found == 0 && !strings.ContainsAny(mask, "*?") {
			if name := c.onlineName(mask); name != "" {
				show("*", 0, name)
			}
		}
	}
	c.reply(c.numeric(rplEndOfWho, mask, "End of WHO list"))
	return nil
}

// usersLike returns the sorted names of the IRC users who match a mask. An invisible user is included
// only if the mask is the exact name, or if the user shares a room with the client.
func (c *conn) usersLike(mask string) (names []string) {
	if mask == "0" {
		mask = "*"
	}
	match := compileMatcher(maskPattern(mask))
	c.g.mu.RLock()
	for _, u := range c.g.users {
		names = append(names, u.Name)
	}
	c.g.mu.RUnlock() // matching thousands of names is too slow to do under the lock
	names = slices.DeleteFunc(names, func(name string) bool { return !match(name) })
	slices.Sort(names)
	c.g.mu.RLock()
	defer c.g.mu.RUnlock()
	return slices.DeleteFunc(names, func(name string) bool {
		u := c.g.users[fold(name)]
		return u == nil || u.Hidden && fold(name) != fold(mask) && !c.sharesRoom(u)
	})
}

// sharesRoom reports whether u is in a room with the client, or is its own user. The caller holds
// roster.mu.
func (c *conn) sharesRoom(u *user) bool {
	for _, r := range c.rooms {
		if r.role(u.Name) >= parley.RoomMember {
			return true
		}
	}
	return u == c.user
}

func (c *conn) whoReply(fields, channel string, role parley.RoomRole, name string) line {
	c.g.mu.RLock()
	defer c.g.mu.RUnlock()
	username, realname := c.g.userInfoLocked(name)
	account := c.g.accountLocked(name)
	flags := "H"
	u := c.g.users[fold(name)]
	if u != nil && u.Away != "" {
		flags = "G"
	}
	flags += prefixOf(role)
	if u != nil && u.Bot {
		flags += "B"
	}
	server := c.g.serverOf(name)
	if fields == "" {
		nick := c.g.nickLocked(name)
		return c.numeric(rplWhoReply, channel, username, hostPrefix+name, server, nick, flags, "0 "+realname)
	}
	fields, token, _ := strings.Cut(fields, ",")
	if account == "" {
		account = "0"
	}
	var params []string
	for _, f := range []struct{ letter, value string }{ // WHOX fixes the order of the fields
		{"t", cmp.Or(token, "0")},
		{"c", channel},
		{"u", username},
		{"i", "255.255.255.255"},
		{"h", hostPrefix + name},
		{"s", server},
		{"n", c.g.nickLocked(name)},
		{"f", flags},
		{"d", "0"},
		{"l", "0"},
		{"a", account},
		{"o", "n/a"},
		{"r", realname},
	} {
		if strings.Contains(fields, f.letter) {
			params = append(params, f.value)
		}
	}
	return c.numeric(rplWhoSpcRpl, params...)
}

func (c *conn) whois(m *ircmsg.Message) error {
	if len(m.Params) == 0 || m.Params[len(m.Params)-1] == "" {
		c.reply(c.numeric(errNoNicknameGiven, "No nickname given"))
		return nil
	}
	if len(m.Params) > 1 && c.refuseOtherServer(m.Params[0]) {
		return nil
	}
	asked := m.Params[len(m.Params)-1]
	nick, _, _ := strings.Cut(asked, ",")
	name := c.onlineName(nick)
	if name == "" {
		c.reply(c.numeric(errNoSuchNick, nick, "No such nick"))
		c.reply(c.numeric(rplEndOfWhois, asked, "End of /WHOIS list"))
		return nil
	}
	c.g.mu.RLock()
	defer c.g.mu.RUnlock()
	nick = c.g.nickLocked(name)
	u := c.g.users[fold(nick)]
	username, realname := c.g.userInfoLocked(nick)
	c.reply(c.numeric(rplWhoisUser, nick, username, hostPrefix+name, "*", realname))
	var channels []string
	for key, r := range c.g.rooms {
		// A room without clients gets no events, so its settings may be stale: assume that it is hidden.
		hidden := r.settings.Hidden || len(r.conns) == 0 || u != nil && u.Hidden
		if role := r.role(nick); role >= parley.RoomMember && (!hidden || c.rooms[key] != nil) {
			channels = append(channels, prefixOf(role)+r.name)
		}
	}
	slices.Sort(channels)
	for part := range slices.Chunk(channels, 6) {
		c.reply(c.numeric(rplWhoisChannels, nick, strings.Join(part, " ")))
	}
	c.reply(c.numeric(rplWhoisServer, nick, c.g.serverOf(nick), "Parley"))
	if account := c.g.accountLocked(nick); account != "" {
		c.reply(c.numeric(rplWhoisAccount, nick, account, "is logged in as"))
	}
	if u != nil && u.Bot {
		c.reply(c.numeric(rplWhoisBot, nick, "is a bot"))
	}
	if u != nil && u.Away != "" {
		c.reply(c.numeric(rplAway, nick, u.Away))
	}
	if u != nil && len(u.conns) > 0 { // idle times are known only for this node's clients
		idle := int(time.Since(u.lastActive).Seconds())
		c.reply(c.numeric(rplWhoisIdle, nick, strconv.Itoa(idle), fmt.Sprint(u.Since.Unix()), "seconds idle, signon time"))
	}
	c.reply(c.numeric(rplEndOfWhois, asked, "End of /WHOIS list"))
	return nil
}

func (c *conn) whowas(m *ircmsg.Message) error {
	if len(m.Params) == 0 || m.Params[0] == "" {
		c.reply(c.numeric(errNoNicknameGiven, "No nickname given"))
		return nil
	}
	nick, limit := m.Params[0], 0
	if len(m.Params) > 1 {
		limit, _ = strconv.Atoi(m.Params[1])
	}
	c.g.mu.RLock()
	found := slices.DeleteFunc(slices.Clone(c.g.departed), func(p departedUser) bool { return fold(p.Name) != fold(nick) })
	c.g.mu.RUnlock()
	if limit > 0 {
		found = found[max(0, len(found)-limit):]
	}
	for _, p := range slices.Backward(found) {
		c.reply(c.numeric(rplWhoWasUser, p.Name, p.Username, hostPrefix+p.Name, "*", p.Realname))
		c.reply(c.numeric(rplWhoisServer, p.Name, c.g.server, p.at.UTC().Format(time.RFC1123)))
	}
	if len(found) == 0 {
		c.reply(c.numeric(errWasNoSuchNick, nick, "There was no such nickname"))
	}
	c.reply(c.numeric(rplEndOfWhoWas, nick, "End of WHOWAS"))
	return nil
}

func (c *conn) ison(m *ircmsg.Message) error {
	var online []string
	for _, nick := range strings.Fields(strings.Join(m.Params, " ")) {
		if name := c.onlineName(nick); name != "" {
			online = append(online, name)
		}
	}
	c.reply(c.numeric(rplIsOn, strings.Join(online, " ")))
	return nil
}

// onlineName returns the display name of a user who is online with any kind of client on any node,
// and "" otherwise.
func (c *conn) onlineName(nick string) string {
	c.g.mu.RLock()
	if u := c.g.users[fold(nick)]; u != nil {
		defer c.g.mu.RUnlock()
		return u.Name
	}
	c.g.mu.RUnlock()
	if !canBeNick(nick) {
		return ""
	}
	c.rateLimit.Adjust(1, commandRate) // the query goes to all nodes
	r, err := c.get(parley.Presence{Conversation: nick, By: c.nick})
	i := slices.IndexFunc(r.Names, func(name string) bool { return fold(name) == fold(nick) })
	if err == nil && i >= 0 {
		return r.Names[i]
	}
	return ""
}

func (c *conn) userhost(m *ircmsg.Message) error {
	var found []string
	c.g.mu.RLock()
	defer c.g.mu.RUnlock()
	for _, nick := range m.Params[:min(len(m.Params), 5)] {
		if u := c.g.users[fold(nick)]; u != nil {
			sign := "+"
			if u.Away != "" {
				sign = "-"
			}
			found = append(found, u.nick()+"="+sign+u.Username+"@"+hostPrefix+u.Name)
		}
	}
	c.reply(c.numeric(rplUserHost, strings.Join(found, " ")))
	return nil
}

func (c *conn) monitor(m *ircmsg.Message) error {
	var names []string
	if len(m.Params) > 1 && m.Params[1] != "" {
		names = splitTargets(m.Params[1])
	}
	is := func(name string) func(string) bool { return func(s string) bool { return fold(s) == fold(name) } }
	sub := strings.ToUpper(m.Params[0])
	if len(sub) != 1 || !strings.Contains("+-CLS", sub) || strings.Contains("+-", sub) && len(names) == 0 {
		c.reply(c.numeric(errNeedMoreParams, m.Command, "Not enough parameters: use + or - with nicks, or C, L, S"))
		return nil
	}
	e := monitorListChanged{conn: c, names: slices.Clone(c.monitored)}
	var refused []string
	switch sub {
	case "+":
		for _, name := range names {
			switch {
			case slices.ContainsFunc(e.report, is(name)):
			case !canBeNick(name) || slices.ContainsFunc(e.names, is(name)): // the list stays, but the client waits for the status
				e.report = append(e.report, name)
			case len(e.names) >= maxMonitored:
				refused = append(refused, name)
			default:
				e.names, e.report = append(e.names, name), append(e.report, name)
			}
		}
	case "-":
		for _, name := range names {
			e.names = slices.DeleteFunc(e.names, is(name))
		}
	case "C":
		e.names = nil
	case "L":
		for part := range slices.Chunk(c.monitored, 5) {
			c.reply(c.numeric(rplMonList, strings.Join(part, ",")))
		}
		c.reply(c.numeric(rplEndOfMonList, "End of MONITOR list"))
	case "S":
		e.report = e.names
	}
	c.g.apply(c, e)
	if refused != nil {
		c.reply(c.numeric(errMonListIsFull, fmt.Sprint(maxMonitored), strings.Join(refused, ","), "Monitor list is full."))
	}
	return nil
}

func (c *conn) away(m *ircmsg.Message) error {
	text := ""
	if len(m.Params) > 0 {
		text = strutil.Truncate(m.Params[0], maxAway)
	}
	if text != "" {
		text = cmp.Or(c.publicText(text), "away")
	}
	c.g.apply(c, profileChanged(func(p *profile) { p.Away = text }))
	if text == "" {
		c.reply(c.numeric(rplUnaway, "You are no longer marked as being away"))
	} else {
		c.reply(c.numeric(rplNowAway, "You have been marked as being away"))
	}
	return nil
}

func (c *conn) setname(m *ircmsg.Message) error {
	name := strings.Join(m.Params, " ")
	if strings.TrimSpace(name) == "" || len(name) > maxRealname {
		c.fail("SETNAME", "INVALID_REALNAME", fmt.Sprintf("The real name must have 1 to %d bytes", maxRealname))
		return nil
	}
	if c.publicText(name) == "" {
		c.fail("SETNAME", "CANNOT_CHANGE_REALNAME", "The token of this login can only read")
		return nil
	}
	c.realname = name
	c.g.apply(c, profileChanged(func(p *profile) { p.Realname = name }))
	c.g.mu.RLock()
	defer c.g.mu.RUnlock()
	if c.has(capSetname) {
		c.reply(c.g.lineOf(c.nick, "SETNAME", name))
	}
	return nil
}
