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

	"github.com/parley-chat/parley"
)

func (c *conn) ping(m *ircmsg.Message) error {
	if len(m.Params) == 0 || m.Params[0] == "" {
		c.reply(c.numeric(errNoOrigin, "No origin specified"))
		return nil
	}
	if c.registered {
		c.mail.waitQueued(c.g.lastSentTo(c)) // then the PONG says that the client has it
	}
	c.reply(line{source: c.g.server, command: "PONG", params: []string{c.g.server, m.Params[0]}})
	return nil
}

// lastSentTo returns the last message that a client of this node has sent to the user of c, or to
// a room of c.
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
		said := c.user.lastRoomMessage
		c.g.mu.RUnlock()
		c.mail.waitQueued(said) // others get the QUIT after the last message
	}
	return quitError(reason)
}

// refuseOtherServer answers a question to another server, which has to be asked itself. The server can be
// named by a mask, or by a user on it.
func (c *conn) refuseOtherServer(params ...string) bool {
	if len(params) == 0 || params[0] == "" || compileMatcher(maskPattern(params[0]))(c.g.server) || c.onlineName(params[0]) != "" {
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

// lusers runs LUSERS. It counts the users of IRC clients.
func (c *conn) lusers(*ircmsg.Message) error {
	g := c.g
	g.mu.RLock()
	all, peak, rooms, unknown := len(g.users), g.peakUsers, len(g.rooms), int(g.open.Load())-g.conns
	online, invisible := 0, 0
	for _, u := range g.users {
		if u.Hidden {
			invisible++
		}
		if len(u.conns) > 0 {
			online++
		}
	}
	g.mu.RUnlock()
	g.peersMu.Lock()
	others := len(g.peers)
	g.peersMu.Unlock()
	c.reply(c.numeric(rplLuserClient, fmt.Sprintf("There are %d users and %d invisible on %d servers", all-invisible, invisible, others+1)))
	c.reply(c.numeric(rplLuserOp, "0", "operator(s) online"))
	c.reply(c.numeric(rplLuserUnknown, fmt.Sprint(unknown), "unknown connection(s)"))
	c.reply(c.numeric(rplLuserChannels, fmt.Sprint(rooms), "channels formed"))
	c.reply(c.numeric(rplLuserMe, fmt.Sprintf("I have %d clients and %d servers", online, others)))
	current := func(code, which string, n int) {
		c.reply(c.numeric(code, strconv.Itoa(n), strconv.Itoa(peak), fmt.Sprintf("Current %s users %d, max %d", which, n, peak)))
	}
	current(rplLocalUsers, "local", online)
	current(rplGlobalUsers, "global", all)
	return nil
}

func (c *conn) version(m *ircmsg.Message) error {
	if c.refuseOtherServer(m.Params...) {
		return nil
	}
	c.reply(c.numeric(rplVersion, c.g.version(), c.g.server, runtime.Version()))
	for tokens := range slices.Chunk(c.g.features(), 13) {
		c.reply(c.numeric(rplISupport, append(slices.Clone(tokens), "are supported by this server")...))
	}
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

// stats runs STATS. Only u has an answer.
func (c *conn) stats(m *ircmsg.Message) error {
	if c.refuseOtherServer(m.Params[1:]...) {
		return nil
	}
	if m.Params[0] == "u" {
		up := int(time.Since(c.g.started).Seconds())
		c.reply(c.numeric(rplStatsUptime, fmt.Sprintf("Server Up %d days %d:%02d:%02d", up/86400, up/3600%24, up/60%60, up%60)))
	}
	c.reply(c.numeric(rplEndOfStats, m.Params[0], "End of /STATS report"))
	return nil
}

// help runs HELP. It knows the names of the commands.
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
	c.reply(c.numeric(rplHelpTxt, subject, "Your nick is your user, and channels are rooms that everybody in the cluster shares."))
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
