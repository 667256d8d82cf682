package irc

import (
	"fmt"
	"maps"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/ergochat/irc-go/ircmsg"

	"github.com/parley-chat/parley/api/parley"
)

func (c *conn) ping(m *ircmsg.Message) error {
	if len(m.Params) == 0 || m.Params[0] == "" {
		c.reply(c.numeric(errNoOrigin, "No origin specified"))
		return nil
	}
	if c.registered {
		c.mail.waitQueued(c.g.lastSentTo(c)) // so the PONG follows all earlier messages
	}
	c.reply(line{source: c.g.server, command: "PONG", params: []string{c.g.server, m.Params[0]}})
	return nil
}

// lastSentTo returns the ID of the newest message that a client of this node has sent to the user
// of c, or to one of c's rooms since c joined it.
func (g *Gateway) lastSentTo(c *conn) (last parley.MessageID) {
	g.mu.RLock()
	defer g.mu.RUnlock()
	last = c.user.lastDM
	for key, r := range c.rooms {
		if r.last > c.joinedAfter[key] {
			last = max(last, r.last)
		}
	}
	return last
}

func (c *conn) pong(m *ircmsg.Message) error {
	if len(m.Params) > 0 {
		c.mail.pong(m.Params[len(m.Params)-1])
	}
	return nil
}

func (c *conn) quit(m *ircmsg.Message) error {
	reason := "Quit: " + c.publicText(strings.Join(m.Params, " "))
	if c.registered {
		c.quitReason = reason
		c.g.mu.RLock()
		last := c.user.lastRoomMessage
		c.g.mu.RUnlock()
		c.mail.waitQueued(last) // so that others see the QUIT after the user's last message
	}
	return quitError(reason)
}

// refuseOtherServer reports whether the target parameter of a query such as MOTD names another
// server. If so, it replies with an error, because queries are not forwarded. A mask that matches
// this server, or the nick of any online user, counts as this server.
func (c *conn) refuseOtherServer(params ...string) bool {
	if len(params) == 0 || params[0] == "" {
		return false
	}
	if compileMatcher(maskPattern(params[0]))(c.g.server) || c.onlineName(params[0]) != "" {
		return false
	}
	c.reply(c.numeric(errNoSuchServer, params[0], "No such server"))
	return true
}

func (c *conn) motd(m *ircmsg.Message) error {
	if c.refuseOtherServer(m.Params...) {
		return nil
	}
	c.reply(c.numeric(rplMOTDStart, "- "+c.g.server+" Message of the day - "))
	c.reply(c.numeric(rplMOTD, "- This is Parley. Every node has the same rooms, and nothing gets lost when one dies."))
	c.reply(c.numeric(rplMOTD, "- /join #lobby to meet the others."))
	c.reply(c.numeric(rplEndOfMOTD, "End of /MOTD command."))
	return nil
}

// lusers runs LUSERS. It counts only users with an IRC client.
func (c *conn) lusers(*ircmsg.Message) error {
	g := c.g
	g.mu.RLock()
	all, peak := len(g.users), g.peakUsers
	rooms := len(g.rooms)
	unknown := int(g.open.Load()) - g.conns
	local, invisible := 0, 0
	for _, u := range g.users {
		if u.Hidden {
			invisible++
		}
		if len(u.conns) > 0 {
			local++
		}
	}
	g.mu.RUnlock()
	g.peersMu.Lock()
	others := len(g.peers)
	g.peersMu.Unlock()
	users := fmt.Sprintf("There are %d users and %d invisible on %d servers", all-invisible, invisible, others+1)
	c.reply(c.numeric(rplLuserClient, users))
	c.reply(c.numeric(rplLuserOp, "0", "operator(s) online"))
	c.reply(c.numeric(rplLuserUnknown, fmt.Sprint(unknown), "unknown connection(s)"))
	c.reply(c.numeric(rplLuserChannels, fmt.Sprint(rooms), "channels formed"))
	c.reply(c.numeric(rplLuserMe, fmt.Sprintf("I have %d clients and %d servers", local, others)))
	current := func(code, which string, n int) {
		text := fmt.Sprintf("Current %s users %d, max %d", which, n, peak)
		c.reply(c.numeric(code, strconv.Itoa(n), strconv.Itoa(peak), text))
	}
	current(rplLocalUsers, "local", local)
	current(rplGlobalUsers, "global", all)
	return nil
}

func (c *conn) version(m *ircmsg.Message) error {
	if c.refuseOtherServer(m.Params...) {
		return nil
	}
	c.reply(c.numeric(rplVersion, c.g.version(), c.g.server, runtime.Version()))
	c.replyFeatures()
	return nil
}

func (c *conn) time(m *ircmsg.Message) error {
	if c.refuseOtherServer(m.Params...) {
		return nil
	}
	c.reply(c.numeric(rplTime, c.g.server, time.Now().UTC().Format(time.RFC1123)))
	return nil
}

func (c *conn) admin(m *ircmsg.Message) error {
	if c.refuseOtherServer(m.Params...) {
		return nil
	}
	c.reply(c.numeric(rplAdminMe, c.g.server, "Administrative info"))
	c.reply(c.numeric(rplAdminLoc1, "This is node "+c.g.cfg.Node+" of a Parley cluster."))
	c.reply(c.numeric(rplAdminLoc2, "Its administrators are those who have given you its address."))
	c.reply(c.numeric(rplAdminEmail, "They have set no e-mail address."))
	return nil
}

func (c *conn) info(m *ircmsg.Message) error {
	if c.refuseOtherServer(m.Params...) {
		return nil
	}
	c.reply(c.numeric(rplInfo, "Parley is a chat cluster: messages survive as long as a majority of its nodes does."))
	c.reply(c.numeric(rplInfo, "This node runs "+c.g.version()+" since "+c.g.started.UTC().Format(time.RFC1123)+"."))
	c.reply(c.numeric(rplEndOfInfo, "End of INFO list"))
	return nil
}

func (c *conn) links(m *ircmsg.Message) error {
	mask := "*"
	if len(m.Params) > 0 && m.Params[len(m.Params)-1] != "" {
		mask = m.Params[len(m.Params)-1]
	}
	match := compileMatcher(maskPattern(mask))
	r, err := c.get(parley.Status{})
	if err == nil {
		for _, n := range r.Nodes {
			if server := n.ID + serverSuffix; match(server) {
				hops := "1 "
				if server == c.g.server {
					hops = "0 "
				}
				c.reply(c.numeric(rplLinks, "*", server, hops+string(n.Role)))
			}
		}
	}
	c.reply(c.numeric(rplEndOfLinks, mask, "End of /LINKS list"))
	return nil
}

// stats runs STATS. Only "STATS u", the uptime, is supported.
func (c *conn) stats(m *ircmsg.Message) error {
	if c.refuseOtherServer(m.Params[1:]...) {
		return nil
	}
	if m.Params[0] == "u" {
		up := int(time.Since(c.g.started).Seconds())
		text := fmt.Sprintf("Server Up %d days %d:%02d:%02d", up/86400, up/3600%24, up/60%60, up%60)
		c.reply(c.numeric(rplStatsUptime, text))
	}
	c.reply(c.numeric(rplEndOfStats, m.Params[0], "End of /STATS report"))
	return nil
}

// help runs HELP. It lists the commands, but has no text for each.
func (c *conn) help(m *ircmsg.Message) error {
	subject := "*"
	if len(m.Params) > 0 && m.Params[0] != "" {
		subject = strings.ToUpper(m.Params[0])
		if _, known := commands[subject]; !known {
			if strings.Contains(subject, " ") {
				subject = "*"
			}
			c.reply(c.numeric(errHelpNotFound, subject, "No help available on this topic"))
			return nil
		}
	}
	c.reply(c.numeric(rplHelpStart, subject, "Parley is an IRC server for its chat rooms."))
	c.reply(c.numeric(rplHelpTxt, subject, ""))
	c.reply(c.numeric(rplHelpTxt, subject,
		"Your nick is your user, and channels are rooms that everybody in the cluster shares."))
	if subject == "*" {
		for names := range slices.Chunk(slices.Sorted(maps.Keys(commands)), 10) {
			c.reply(c.numeric(rplHelpTxt, subject, strings.Join(names, " ")))
		}
	}
	c.reply(c.numeric(rplEndOfHelp, subject, "https://modern.ircdocs.horse describes the commands."))
	return nil
}

func (c *conn) oper(*ircmsg.Message) error {
	c.reply(c.numeric(errNoOperHost, "No O-lines for your host: administrators use 'parley admin'"))
	return nil
}

func (c *conn) denied(*ircmsg.Message) error {
	c.reply(c.numeric(errNoPrivileges, "Permission Denied: administrators use 'parley admin'"))
	return nil
}
