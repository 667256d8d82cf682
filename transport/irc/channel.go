package irc

import (
	"cmp"
	"fmt"
	"math"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/ergochat/irc-go/ircmsg"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/strutil"
)

// join runs JOIN. A room that does not exist is created.
func (c *conn) join(m *ircmsg.Message) error {
	if m.Params[0] == "0" { // leave all rooms
		for _, name := range c.roomNames() {
			c.leaveRoom(name, "")
		}
		return nil
	}
	for _, name := range splitTargets(m.Params[0]) { // ignore channel keys: rooms have none
		if c.checkRoomName(name) {
			c.joinRoom(name)
		}
	}
	return nil
}

// checkRoomName reports whether name can be the name of a room. If not, it replies with an error.
func (c *conn) checkRoomName(name string) bool {
	if len(name) > 1 && name[0] == '#' && !strings.ContainsAny(name, " *?") {
		return true
	}
	c.reply(c.numeric(errNoSuchChannel, name, "No such channel"))
	return false
}

func (c *conn) roomNames() (names []string) {
	c.g.mu.RLock()
	defer c.g.mu.RUnlock()
	for _, r := range c.rooms {
		names = append(names, r.name)
	}
	return names
}

// joinedRoom returns the named room if the client is in it, and nil otherwise.
func (c *conn) joinedRoom(name string) *room {
	c.g.mu.RLock()
	defer c.g.mu.RUnlock()
	return c.rooms[fold(name)]
}

func (c *conn) joinRoom(name string) {
	c.rateLimit.Adjust(1, commandRate) // one JOIN can name many rooms
	if r := c.joinedRoom(name); r != nil {
		c.repeatJoin(r)
		return
	}
	// Only members can read the history, so this query tests membership. A user who is a member
	// already needs no entry in the Raft log.
	result, err := c.get(parley.History{Of: name, By: c.nick, Limit: 1, AsSent: true})
	if err == nil && result.Code == parley.CodeNoSuchUser {
		result, err = c.changeRoom(parley.CreateRoom{Name: name, By: c.nick})
	}
	// The user is not a member yet, or somebody else has just created the room.
	if err == nil && (result.Code == parley.CodePermissionDenied || result.Code == parley.CodeNameTaken) {
		result, err = c.changeRoom(parley.SetRole{Room: name, By: c.nick, Role: parley.RoomMember})
	}
	// Usually the client's watch has admitted it by now.
	if err == nil && result.Code == parley.CodeOK && c.joinedRoom(name) == nil {
		result, err = c.enter(c, name, 0)
	}
	if err != nil || result.Code != parley.CodeOK {
		c.refuseJoin(name, result, err)
	}
}

// repeatJoin answers a JOIN for a room that the client is in, as it answered the first one. Clients are put
// back into their rooms when they connect, and some, such as matterbridge, notice only a JOIN that they
// have asked for.
//
// irssi gets no answer. It needs none, and a second JOIN would close its window, with the messages that
// it has just been sent.
func (c *conn) repeatJoin(r *room) {
	if c.isIrssi || c.out.wait(c.ctx) != nil { // the lists of members can be long
		return
	}
	var marker time.Time
	if c.has(capReadMarker) {
		marker, _ = (&history{c: c, target: r.key}).currentMarker() // if it is unknown, the client keeps its own
	}
	c.g.apply(c, joinRepeated{r, formatMarker(marker)})
}

// refuseJoin replies to a failed JOIN with the numeric that best explains the failure.
func (c *conn) refuseJoin(name string, result parley.Result, err error) {
	switch {
	case err != nil:
		c.replyFailure("JOIN", result, err, name)
	case result.Code == parley.CodeBadName:
		c.reply(c.numeric(errNoSuchChannel, name, "No such channel: "+result.Err().Error()))
	case result.Code == parley.CodeTooManyUsers:
		c.reply(c.numeric(errTooManyChannels, name, result.Err().Error()))
	case result.Reason == parley.ReasonBanned:
		c.reply(c.numeric(errBannedFromChan, name, "Cannot join channel (+b)"))
	case result.Code == parley.CodePermissionDenied:
		c.reply(c.numeric(errInviteOnlyChan, name, "Cannot join channel (+i)"))
	default:
		c.replyFailure("JOIN", result, nil, name)
	}
}

func (c *conn) part(m *ircmsg.Message) error {
	reason := ""
	if len(m.Params) > 1 {
		reason = strutil.Truncate(m.Params[1], maxTopic)
	}
	for _, name := range splitTargets(m.Params[0]) {
		if c.checkRoomName(name) {
			c.leaveRoom(name, reason)
		}
	}
	return nil
}

func (c *conn) leaveRoom(name, reason string) {
	r := c.requireMember(name)
	if r == nil {
		return
	}
	defer r.release()
	result, err := c.changeRoom(parley.SetRole{Room: r.key, By: c.nick, Role: parley.RoomNobody, Comment: reason})
	if err == nil && result.LastEvent == 0 { // the room may be deleted, or the user removed or banned
		_ = c.refresh(r) // then the client stays in the room
	}
	if (err != nil || result.Code != parley.CodeOK) && c.joinedRoom(name) != nil {
		c.replyFailure("PART", result, err, name)
	}
}

// requireMember returns the named room if the client is in it. Otherwise it replies with an error
// and returns nil. The caller must release the room.
func (c *conn) requireMember(name string) *room {
	if c.joinedRoom(name) != nil {
		return c.g.acquireRoom(name)
	}
	code, text := errNotOnChannel, "You're not on that channel"
	if r, err := c.get(parley.ShowRoom{Name: name, By: c.nick}); err == nil && r.Code != parley.CodeOK {
		code, text = errNoSuchChannel, "No such channel"
	}
	c.reply(c.numeric(code, name, text))
	return nil
}

// requireOperator returns the named room if the client is a channel operator (a moderator or an
// owner) in it. Otherwise it replies with an error and returns nil. It polls the room first, so
// that the roles of the given users are current. The caller must release the room.
func (c *conn) requireOperator(name string, users ...string) *room {
	isOperator := func(_ parley.RoomSettings, role parley.RoomRole) bool { return role >= parley.RoomModerator }
	return c.requireRight("MODE", name, isOperator, users...)
}

// requireRight is like requireOperator, but lets may decide whether the client's role is enough.
func (c *conn) requireRight(command, name string, may func(parley.RoomSettings, parley.RoomRole) bool, users ...string) *room {
	r := c.requireMember(name)
	if r == nil {
		return nil
	}
	result, err := r.poll(c, pollOptions{users: users})
	c.g.mu.RLock()
	allowed := may(r.settings, r.role(c.nick))
	c.g.mu.RUnlock()
	switch {
	case err != nil:
		c.replyFailure(command, result, err, name)
	case !allowed:
		c.reply(c.numeric(errChanOPrivsNeeded, name, "You're not channel operator"))
	default:
		return r
	}
	r.release()
	return nil
}

// splitTargets returns the names in a list with commas, without empty ones. A list that has none is
// returned as a name, so that the command is refused rather than ignored.
func splitTargets(list string) []string {
	if strings.Trim(list, ",") == "" {
		return []string{list}
	}
	return strings.FieldsFunc(list, func(r rune) bool { return r == ',' })
}

// limitTargets returns at most limit items, and replies with an error if it had to drop some.
func limitTargets[T any](c *conn, limit int, command string, items []T) []T {
	if len(items) <= limit {
		return items
	}
	c.reply(c.numeric(errTooManyTargets, command, fmt.Sprintf("Too many targets: only the first %d count", limit)))
	return items[:limit]
}

func (c *conn) topic(m *ircmsg.Message) error {
	name := m.Params[0]
	if len(m.Params) == 1 {
		r := c.g.acquireRoom(name)
		defer r.release()
		result, err := r.poll(c, pollOptions{})
		c.g.mu.RLock()
		defer c.g.mu.RUnlock()
		switch {
		case err != nil:
			c.replyFailure("TOPIC", result, err, name)
		case result.Room == nil:
			c.reply(c.numeric(errNoSuchChannel, name, "No such channel"))
		case r.settings.Topic == "":
			c.reply(c.numeric(rplNoTopic, r.name, "No topic is set"))
		default:
			for _, l := range r.topic(c) {
				c.reply(l)
			}
		}
		return nil
	}
	r := c.requireRight("TOPIC", name, parley.RoomSettings.MaySetTopic)
	if r == nil {
		return nil
	}
	defer r.release()
	topic := strutil.Truncate(m.Params[1], maxTopic)
	before, ok := c.changeSettings("TOPIC", r, parley.RoomChange{Topic: &topic})
	if ok && before.Topic == topic { // an unchanged topic is not announced, but the client expects a reply
		c.reply(line{source: c.g.mask(c.nick), command: "TOPIC", params: []string{r.name, topic}})
	}
	return nil
}

const maxTopic = 390 // bytes in a topic, or in the reason of a PART or a KICK

// changeSettings changes some settings of a room. It returns the settings that the gateway knew before,
// and whether the cluster accepted the change.
func (c *conn) changeSettings(command string, r *room, change parley.RoomChange) (before parley.RoomSettings, ok bool) {
	c.g.mu.RLock()
	before = r.settings
	c.g.mu.RUnlock()
	result, err := c.changeRoom(parley.SetRoom{Name: r.key, By: c.nick, Change: change})
	return before, c.checkChange(command, r, result, err)
}

// checkChange reports whether a command that changes a room succeeded. If not, it replies with the
// reason.
func (c *conn) checkChange(command string, r *room, result parley.Result, err error) bool {
	switch {
	case err == nil && result.Code == parley.CodeOK:
		return true
	case err == nil && result.Reason == parley.ReasonRoleTooLow:
		c.g.mu.RLock()
		text := "You're not channel operator"
		if r.role(c.nick) >= parley.RoomModerator {
			text = "You're not the owner of the channel"
		}
		c.g.mu.RUnlock()
		c.reply(c.numeric(errChanOPrivsNeeded, r.name, text))
	default:
		c.replyFailure(command, result, err, r.name)
	}
	return false
}

func (c *conn) names(m *ircmsg.Message) error {
	if len(m.Params) == 0 || m.Params[0] == "" {
		c.reply(c.numeric(rplEndOfNames, "*", "End of /NAMES list"))
		return nil
	}
	for _, name := range limitTargets(c, maxTargets, "NAMES", strings.Split(m.Params[0], ",")) {
		c.replyNames(name)
	}
	return nil
}

func (c *conn) replyNames(name string) {
	r := c.g.acquireRoom(name)
	defer r.release()
	if result, _ := r.poll(c, pollOptions{presence: true}); result.Room == nil && c.joinedRoom(name) == nil {
		c.reply(c.numeric(rplEndOfNames, name, "End of /NAMES list"))
		return
	}
	c.g.mu.RLock()
	defer c.g.mu.RUnlock()
	for _, l := range r.names(c) {
		c.reply(l)
	}
}

// maxList is the maximum number of rooms that LIST shows. Each costs a query.
const maxList = 1000

// list runs LIST. It can filter by name, by mask, by negated mask (!mask), and by the number of
// members (<n, >n).
func (c *conn) list(m *ircmsg.Message) error {
	var names, masks, others []string
	minUsers, maxUsers := 0, math.MaxInt
	for _, f := range strings.Split(strings.Join(m.Params, ","), ",") {
		n, err := strconv.Atoi(strings.TrimLeft(f, "<>"))
		switch {
		case strings.HasPrefix(f, ">") && err == nil:
			minUsers = n + 1
		case strings.HasPrefix(f, "<") && err == nil:
			maxUsers = n - 1
		case strings.HasPrefix(f, "!"):
			others = append(others, maskPattern(f[1:]))
		case strings.ContainsAny(f, "*?"):
			masks = append(masks, maskPattern(f))
		case f != "":
			names = append(names, f)
		}
	}
	excluded := func(string) bool { return false }
	if len(others) > 0 {
		excluded = compileMatcher(strings.Join(others, "|"))
	}
	c.reply(c.numeric(rplListStart, "Channel", "Users  Name"))
	show := func(name string) error {
		r, err := c.get(parley.ShowRoom{Name: name, By: c.nick})
		if err != nil || r.Room == nil {
			return err
		}
		n := 0
		for _, u := range r.Room.Members {
			if isMember(u) {
				n++
			}
		}
		if n >= minUsers && n <= maxUsers {
			c.reply(c.numeric(rplList, r.Room.Name, strconv.Itoa(n), r.Room.Settings.Topic))
		}
		return nil
	}
	var err error
	for _, name := range names {
		err = cmp.Or(err, show(name))
	}
	if len(names) == 0 || len(masks) > 0 {
		q := parley.Rooms{Pattern: strings.Join(masks, "|"), By: c.nick}
		for shown := 0; err == nil && shown < maxList; {
			var r parley.Result
			if r, err = c.get(q); err != nil {
				break
			}
			for _, name := range r.Names {
				if err == nil && shown < maxList && !excluded(name) {
					err = show(name)
					shown++
				}
				q.After = name
			}
			if !r.More || len(r.Names) == 0 {
				break
			}
			c.flushResponse()
			if err := c.out.wait(c.ctx); err != nil {
				return err
			}
		}
	}
	if err != nil {
		c.replyFailure("LIST", parley.Result{}, err)
	}
	c.reply(c.numeric(rplListEnd, "End of /LIST"))
	return nil
}

// maskPattern converts an IRC mask, with the wildcards * and ?, to a regular expression.
func maskPattern(mask string) string {
	quoted := regexp.QuoteMeta(mask)
	return "(?i)^(" + strings.NewReplacer(`\*`, ".*", `\?`, ".").Replace(quoted) + ")$"
}

// compileMatcher returns a function that reports whether a name matches a pattern from maskPattern.
func compileMatcher(pattern string) func(string) bool {
	return regexp.MustCompile(pattern).MatchString
}

// invite runs INVITE. It gives the user the role "invited", and tells the user.
func (c *conn) invite(m *ircmsg.Message) error {
	nick, name := m.Params[0], m.Params[1]
	r := c.requireRight("INVITE", name, parley.RoomSettings.MayManage, nick)
	if r == nil {
		return nil
	}
	defer r.release()
	c.g.mu.RLock()
	role := r.role(nick)
	c.g.mu.RUnlock()
	switch {
	case role >= parley.RoomMember:
		c.reply(c.numeric(errUserOnChannel, nick, r.name, "is already on channel"))
		return nil
	case strings.HasPrefix(nick, "#"):
		c.reply(c.numeric(errNoSuchNick, nick, "No such nick/channel"))
		return nil
	case !c.setRole("INVITE", r, parley.SetRole{User: nick, Role: parley.RoomInvited}):
		return nil
	}
	c.reply(c.numeric(rplInviting, nick, r.name))
	c.g.mu.RLock()
	_, online := c.g.users[fold(nick)]
	c.g.mu.RUnlock()
	if !online { // only IRC clients understand INVITE, so send a direct message
		notice := parley.MakeAttributes(map[string]string{parley.AttrKind: parley.KindNotice})
		send := parley.Send{From: c.nick, To: nick, Body: "You are invited to " + r.name + ".", Attributes: notice}
		_, _ = c.submit(send, sentMessage{echoed: true}) // the invitation is valid anyway
	}
	if role == parley.RoomInvited { // a repeated invitation changes nothing, so no event tells the user
		p := &relayedLine{From: c.nick, Command: "INVITE", Params: []string{nick, r.name}}
		c.g.deliverLine(p, c)
		c.g.broadcast(peerEvent{Line: p})
	}
	return nil
}

// setRole changes the role of another user and reports whether that succeeded. If not, it replies
// with the reason.
func (c *conn) setRole(command string, r *room, cmd parley.SetRole) bool {
	cmd.Room, cmd.By = r.key, c.nick
	result, err := c.changeRoom(cmd)
	if err == nil && result.Code == parley.CodeNoSuchUser {
		c.reply(c.numeric(errNoSuchNick, cmd.User, "No such nick/channel"))
		return false
	}
	return c.checkChange(command, r, result, err)
}

func (c *conn) kick(m *ircmsg.Message) error {
	reason := c.nick
	if len(m.Params) > 2 && m.Params[2] != "" {
		reason = strutil.Truncate(m.Params[2], maxTopic)
	}
	nicks := strings.Split(m.Params[1], ",")
	r := c.requireOperator(m.Params[0], nicks...)
	if r == nil {
		return nil
	}
	defer r.release()
	for _, nick := range limitTargets(c, maxTargets, "KICK", nicks) {
		c.g.mu.RLock()
		role := r.role(nick)
		c.g.mu.RUnlock()
		if role < parley.RoomMember {
			c.reply(c.numeric(errUserNotInChannel, nick, r.name, "They aren't on that channel"))
			continue
		}
		c.setRole("KICK", r, parley.SetRole{User: nick, Comment: reason})
	}
	return nil
}
