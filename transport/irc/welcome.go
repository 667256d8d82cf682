package irc

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ergochat/irc-go/ircmsg"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/name"
)

// features are the RPL_ISUPPORT (005) tokens that do not depend on the configuration.
var features = []string{
	"AWAYLEN=" + fmt.Sprint(maxAway),
	"BOT=B",
	"CASEMAPPING=ascii",
	"CHANLIMIT=#:1000",
	"CHANMODES=Ib,,,imnst",
	"CHANNELLEN=64",
	"CHANTYPES=#",
	"CHATHISTORY=" + fmt.Sprint(maxHistory),
	"ELIST=MNU",
	"HOSTLEN=" + fmt.Sprint(len(hostPrefix)+name.Max),
	"INVEX=I",
	"KICKLEN=" + fmt.Sprint(maxTopic),
	"MAXLIST=b:1000,I:1000", // a room can have more invitations, but no more are listed
	"MODES=" + fmt.Sprint(maxModes),
	"MONITOR=" + fmt.Sprint(maxMonitored),
	"MSGREFTYPES=msgid,timestamp",
	"NAMELEN=" + fmt.Sprint(maxRealname),
	"NETWORK=Parley",
	"NICKLEN=" + fmt.Sprint(name.Max),
	"PREFIX=(ov)@+",
	"SAFELIST",
	"TARGMAX=JOIN:,KICK:4,LIST:,MONITOR:,NAMES:4,NOTICE:4,PART:,PRIVMSG:4,TAGMSG:4,WHOIS:1",
	"TOPICLEN=" + fmt.Sprint(maxTopic),
	"USERLEN=17",
	"UTF8ONLY",
	"WHOX",
}

// replyFeatures replies with the RPL_ISUPPORT lines.
func (c *conn) replyFeatures() {
	const tokensPerLine = 13 // with the nick and the text, that makes IRC's limit of 15 parameters
	for tokens := range slices.Chunk(c.g.features(), tokensPerLine) {
		c.reply(c.numeric(rplISupport, append(slices.Clone(tokens), "are supported by this server")...))
	}
}

// welcome completes the registration. It greets the client, rejoins the user's rooms, and starts to
// deliver the messages that the user has missed.
func (c *conn) welcome() error {
	rooms, err := c.loadConversations()
	if err != nil {
		return quitError(err.Error())
	}
	c.registered = true
	c.key = fold(c.nick)
	c.password = ""
	c.g.apply(c, clientRegistered{c})
	for _, l := range []line{
		c.numeric(rplWelcome, "Welcome to the Parley chat, "+c.nick),
		c.numeric(rplYourHost, "Your host is "+c.g.server+", running version "+c.g.version()),
		c.numeric(rplCreated, "This server was started "+c.g.started.UTC().Format(time.RFC1123)),
		c.numeric(rplMyInfo, c.g.server, c.g.version(), userModes, "Ibimnostv", "Ibov"),
	} {
		c.reply(l)
	}
	c.replyFeatures()
	_ = c.lusers(&ircmsg.Message{}) // always nil
	_ = c.motd(&ircmsg.Message{})   // always nil
	if refused := c.refusedNick; refused != "" && fold(refused) != fold(c.nick) {
		// Many clients fall back to another nick without telling the user why.
		text := "You are " + c.nick + ", because " + refused + " has a password. To be " + refused +
			", connect with the server password " + refused + ":PASSWORD, or with SASL."
		c.reply(line{source: c.g.server, command: "NOTICE", params: []string{c.nick, text}})
	}
	c.finishResponse()
	if c.protected == 0 && !c.createdUser {
		c.checkShared()
	}
	// The rooms are read after the watch has begun, so that no change falls between the two.
	c.mail.start(func() {
		for _, room := range rooms {
			if c.out.wait(c.ctx) != nil {
				return
			}
			_, _ = c.enter(nil, room.Name, room.ReadUpTo) // the next message in the room triggers another attempt
		}
	})
	return nil
}

// sharedNick asks the other gateways whether they have a client of a user without a password. Those
// that do send it back with Reply set. Asking is safer than trusting the roster, which still lists the
// old connection of a client that has just left a dead node.
type sharedNick struct {
	Name  string
	Reply bool `json:",omitempty"`
}

// checkShared warns the clients of a user without a password if there is more than one. They may
// belong to different people, who would read each other's direct messages.
func (c *conn) checkShared() {
	c.needsSharedWarning.Store(true)
	c.g.mu.RLock()
	shared, back := len(c.user.conns) > 1, c.g.hasJustLeft(c.key, time.Now())
	c.g.mu.RUnlock()
	if shared {
		c.g.warnShared(c.nick, true)
	}
	// Ask the other nodes only now. If their reply came first, the client would be warned twice.
	c.g.broadcast(peerEvent{Shared: &sharedNick{Name: c.nick}})
	if !shared && !back { // the other client may not be an IRC client
		if r, _ := c.get(parley.Presence{Conversation: c.nick, By: c.nick}); len(r.Names) > 0 {
			c.g.warnShared(c.nick, false)
		}
	}
}

// warnShared sends the warning about a shared nick to a user's clients on this node: to all of them, or
// only to those not yet warned. It reports whether the user has a client on this node.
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

// loadConversations returns the user's rooms. It also initializes c.mail with the user's read markers
// and the end of the backlog.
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
	m.lastQueued, m.passed = m.backlogEnd, m.backlogEnd
	// A user can have 2,000 conversations and thousands of clients, so the markers count for the quota.
	if n := len(m.readTo) * readMarkerSize; err == nil && !c.memory.Cover(n) {
		err = parley.Errorf(parley.CodeOverloaded, "no memory for %d conversations: %v", len(m.readTo), c.memory.Err(n)).
			WithReason(parley.ReasonMemoryQuota)
	}
	return rooms, err
}

// readMarkerSize estimates the bytes of one entry in mailWatcher.readTo.
const readMarkerSize = 128
