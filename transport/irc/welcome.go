package irc

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ergochat/irc-go/ircmsg"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/internal/name"
)

// features are the tokens of numeric 005.
var features = []string{
	"AWAYLEN=" + fmt.Sprint(maxAway), "BOT=B", "CASEMAPPING=ascii", "CHANLIMIT=#:1000", "CHANMODES=Ib,,,imnst", "CHANNELLEN=64", "CHANTYPES=#",
	"CHATHISTORY=" + fmt.Sprint(maxHistory), "ELIST=MNU", "HOSTLEN=" + fmt.Sprint(len(hostPrefix)+name.Max), "INVEX=I", "KICKLEN=" + fmt.Sprint(maxTopic),
	"MAXLIST=b:1000,I:100000", "MODES=" + fmt.Sprint(maxModes),
	"MONITOR=" + fmt.Sprint(maxMonitored), "MSGREFTYPES=msgid,timestamp", "NAMELEN=" + fmt.Sprint(maxRealname), "NETWORK=Parley",
	"NICKLEN=" + fmt.Sprint(name.Max), "PREFIX=(o)@", "SAFELIST", "TARGMAX=JOIN:,KICK:4,LIST:,MONITOR:,NAMES:4,NOTICE:4,PART:,PRIVMSG:4,TAGMSG:4,WHOIS:1",
	"TOPICLEN=" + fmt.Sprint(maxTopic), "USERLEN=17", "UTF8ONLY", "WHOX",
}

// welcome completes the registration: it greets the client, takes it back to the rooms of the
// user, and shows what was said since the user's last client.
func (c *conn) welcome() error {
	rooms, err := c.loadConversations()
	if err != nil {
		return quitError(err.Error())
	}
	c.registered, c.key, c.password = true, fold(c.nick), ""
	c.g.apply(c, clientRegistered{c})
	for _, l := range []line{
		c.numeric(rplWelcome, "Welcome to the Parley chat, "+c.nick),
		c.numeric(rplYourHost, "Your host is "+c.g.server+", running version "+c.g.version()),
		c.numeric(rplCreated, "This server was started "+c.g.started.UTC().Format(time.RFC1123)),
		c.numeric(rplMyInfo, c.g.server, c.g.version(), userModes, "Ibinost", "Ibo"),
	} {
		c.reply(l)
	}
	for tokens := range slices.Chunk(c.g.features(), 13) {
		c.reply(c.numeric(rplISupport, append(slices.Clone(tokens), "are supported by this server")...))
	}
	c.lusers(&ircmsg.Message{})                                     //nolint:errcheck // always nil
	c.motd(&ircmsg.Message{})                                       //nolint:errcheck // always nil
	if c.refusedNick != "" && fold(c.refusedNick) != fold(c.nick) { // many clients take another nick, and do not say why
		c.reply(line{source: c.g.server, command: "NOTICE", params: []string{c.nick, "You are " + c.nick + ", because " + c.refusedNick +
			" has a password. To be " + c.refusedNick + ", connect with the server password " + c.refusedNick + ":PASSWORD, or with SASL."}})
	}
	c.finishResponse()
	if c.protected == 0 && !c.createdUser {
		c.checkShared()
	}
	for _, room := range rooms {
		if err := c.out.wait(c.ctx); err != nil {
			return err
		}
		c.rejoin(room)
	}
	c.mail.start()
	return nil
}

// sharedNick says that a user without a password has a new client. A gateway with another client of the user
// answers. So a client that comes from a dead node is not taken for a second one.
type sharedNick struct {
	Name  string
	Reply bool `json:",omitempty"`
}

// checkShared warns the clients of a user without a password, if there are several. They can be of different people.
func (c *conn) checkShared() {
	c.needsSharedWarning.Store(true)
	c.g.mu.RLock()
	shared, back := len(c.user.conns) > 1, c.g.hasJustLeft(c.key, time.Now())
	c.g.mu.RUnlock()
	if shared {
		c.g.warnShared(c.nick, true)
	}
	// Other nodes are asked second. Otherwise their answer could come first, and the client would be warned twice.
	c.g.broadcast(peerEvent{Shared: &sharedNick{Name: c.nick}})
	if !shared && !back { // the other one may be the page
		if r, _ := c.get(parley.Presence{Conversation: c.nick, By: c.nick}); len(r.Names) > 0 {
			c.g.warnShared(c.nick, false)
		}
	}
}

// warnShared warns all clients of a user on this node, or only new ones. It returns whether there is a client.
func (g *Gateway) warnShared(name string, all bool) bool {
	g.mu.RLock()
	defer g.mu.RUnlock()
	for c := range g.clientsOf(name) {
		if c.needsSharedWarning.Swap(false) || all {
			c.send(c.numeric("NOTICE", "Another client is connected as "+c.nick+", and reads the same private messages. "+
				"If that is not you, take another nick, or give this one a password: /quote REGISTER * * PASSWORD"))
		}
	}
	return len(g.clientsOf(name)) > 0
}

func (g *Gateway) version() string {
	return "parley-" + strings.ReplaceAll(safeParam(g.cfg.Version), " ", "-")
}

// loadConversations returns the rooms of the user. It notes what the user has read.
func (c *conn) loadConversations() (rooms []parley.Conversation, err error) {
	m := &c.mail
	m.readTo, m.firstSkipped = make(map[string]parley.MessageID), make(map[string]parley.MessageID)
	m.skipBacklog = c.has(capChatHistory | capPlayback)
	inbox, err := c.get(parley.Inbox{User: c.nick, Limit: -1})
	if err == nil {
		err = inbox.Err()
	}
	if err != nil {
		return nil, err
	}
	m.backlogEnd = inbox.Last
	err = c.eachConversation(func(v parley.Conversation) bool {
		m.backlogEnd = max(m.backlogEnd, v.Active)
		m.readTo[fold(v.Name)] = v.ReadUpTo
		if strings.HasPrefix(v.Name, "#") {
			rooms = append(rooms, v)
		}
		return true
	})
	m.lastQueued = m.backlogEnd
	if n := len(m.readTo) * readMarkerSize; err == nil && !c.memory.Cover(n) { // a user can have 2,000, and thousands of clients
		err = parley.Errorf(parley.CodeOverloaded, "no memory for %d conversations: %v", len(m.readTo), c.memory.Err(n))
	}
	return rooms, err
}

// readMarkerSize is about how much memory mail.readTo needs for each conversation.
const readMarkerSize = 128

// rejoin takes the client to a room that the user is in.
func (c *conn) rejoin(v parley.Conversation) {
	r := c.g.acquireRoom(v.Name)
	defer r.release()
	c.g.mu.RLock()
	known := len(r.conns) > 0 && r.role(c.nick) >= parley.RoomMember
	c.g.mu.RUnlock()
	if !known {
		if _, err := r.poll(c, pollOptions{}); err != nil {
			return // a message in the room tries again
		}
	}
	r.admit(nil, c, v.ReadUpTo)
}
