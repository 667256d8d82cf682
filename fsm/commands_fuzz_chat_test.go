package fsm

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"testing"

	"github.com/parley-chat/parley/api/parley"
)

// chat is the part of FuzzClient that mostly succeeds: a few users and a webhook write, edit, react, page,
// confirm, attach files and delete, and root erases. Each text has a marker that no other has, so a search
// of a backup finds every copy that the state has kept of it.
type chat struct {
	*clients
	t    *testing.T
	node *script

	texts    []*chatText
	gone     map[string]string           // by marker: why the state must not have it any more
	onResult map[int]func(parley.Result) // by the number of a command in the entry that is being made
	markers  int
}

// chatText is a message of the chat that the cluster has accepted.
type chatText struct {
	id, editOf       parley.MessageID
	from, to, marker string
}

func newChat(c *clients, node, otherNode *script) *chat {
	for _, line := range []string{
		"register ann hash-a", "register Bob hash-b", "create cyd",
		"by ann room ann #ops open 6/2", "by ann send ann #ops one", "by ann send ann #ops two", "by ann send ann #ops three",
		"by bob role bob #ops _ member", "role cyd #ops _ member", "by bob token bob b 1 _ #ops",
	} {
		node.line(line)
		otherNode.line(line)
	}
	return &chat{clients: c, t: node.t, node: node, gone: map[string]string{}, onResult: map[int]func(parley.Result){}}
}

// login returns the actor for a user or for the webhook of a room, or nil if there is no such login.
func (c *chat) login(name string) *parley.Actor {
	a, _ := c.state.Account(name)
	switch {
	case isRoom(name) && len(a.Tokens) > 0:
		return &parley.Actor{User: a.Name, Incarnation: a.Incarnation, Credential: uint64(a.Tokens[0].Hash.ID()), ByToken: true}
	case a.Verifier != "":
		return &parley.Actor{User: a.Name, Incarnation: a.Incarnation, Credential: a.Changed}
	}
	return nil
}

func (c *chat) user() string { return choose(c.clients, "ann", "Bob", "cyd") }

// addCommand adds a message to the batch, or a change of #ops.
func (c *chat) addCommand(b *Batch) {
	by := c.user()
	var command parley.Command
	switch c.roll(16) {
	case 1:
		role := choose(c.clients, parley.RoomMember, parley.RoomModerator, parley.RoomOwner, parley.RoomNobody)
		command = parley.SetRole{Room: "#ops", By: by, User: c.user(), Role: role}
	case 2:
		command = parley.SetRole{Room: "#ops", By: by, Role: parley.RoomMember}
	case 3:
		settings := parley.RoomSettings{Moderated: c.roll(3) == 1, RetentionMessages: uint32(c.roll(9)), RetentionDays: uint32(c.roll(3))}
		command = parley.SetRoom{Name: "#ops", By: by, Change: settings.AsChange()}
	default:
		c.addMessage(b)
		return
	}
	b.Add(parley.Request{As: c.login(by), Command: command})
}

func (c *chat) addMessage(b *Batch) {
	c.markers++
	text := &chatText{
		from:   choose(c.clients, "ann", "Bob", "cyd", "#ops"),
		to:     choose(c.clients, "#ops", "#ops", "ann", "Bob"),
		marker: fmt.Sprintf("marker%dend", c.markers),
	}
	attrs := map[string]string{parley.AttrTags: text.marker}
	var file *ReplicatedFile
	var target parley.MessageID
	kind := choose(c.clients, "", "", "", parley.KindEdit, parley.KindEdit, parley.KindRedaction, parley.KindReaction, parley.KindConfirm)
	switch {
	case kind != "" && len(c.texts) > 0:
		earlier := c.texts[max(0, len(c.texts)-1-c.roll(6))]
		text.from, text.to, target = earlier.from, earlier.to, earlier.id
		switch {
		case kind == parley.KindEdit || c.roll(2) == 0:
		case isRoom(earlier.to):
			text.from = c.user()
		default:
			text.from, text.to = earlier.to, earlier.from
		}
		attrs[parley.AttrKind], attrs[parley.AttrRe] = kind, target.String()
	case c.roll(3) == 1:
		attrs[parley.AttrUrgent] = "true"
	case c.roll(2) == 1:
		owner, _ := c.state.Account(text.from)
		file = &ReplicatedFile{File: parley.File{ID: parley.NewFileID(c.node.l.now), Name: text.marker, Size: 1000, Owner: owner.Incarnation}}
		copy(file.ID[6:], fmt.Sprintf("%10d", c.roll(3))) // messages can share a file
		attrs[parley.AttrFile] = file.ID.String()
	}
	send := parley.Send{From: text.from, To: text.to, Body: "@" + text.marker + " @cyd", Attributes: parley.MakeAttributes(attrs)}
	if _, answered := b.AddWithFile(parley.Request{As: c.login(text.from), Command: send}, file); !answered {
		c.onResult[b.Len()-1] = func(r parley.Result) {
			text.id = r.Message
			c.accept(text, attrs[parley.AttrKind], target)
		}
	}
}

// accept records what follows from a message that the cluster has accepted.
func (c *chat) accept(text *chatText, kind string, target parley.MessageID) {
	c.texts = append(c.texts, text)
	switch kind {
	case parley.KindEdit:
		text.editOf = target
	case parley.KindRedaction:
		for _, earlier := range c.texts {
			if cmp.Or(earlier.editOf, earlier.id) == target {
				c.gone[earlier.marker] = "its message was deleted"
			}
		}
	}
	if _, open := c.state.OpenUrgent(target); open && (kind == parley.KindConfirm || kind == parley.KindRedaction) {
		c.t.Errorf("the urgent message %v is still open after a message of the kind %s", target, kind)
	}
}

// addErasure adds the commands that erase all that one user has written in earlier entries.
func (c *chat) addErasure(b *Batch) {
	user := c.user()
	c.node.line("checkpoint")
	for from, more := parley.MessageID(0), true; more; more = from != 0 {
		e, err := c.state.FindErasure(user, from)
		if err != nil {
			c.t.Fatal(err)
		}
		b.AddErase(e)
		from = e.Next
	}
	for _, text := range c.texts {
		if text.from == user {
			c.gone[text.marker] = "its sender was erased"
		}
	}
}

// checkEntry takes the results of a log entry, and checks the invariants that need no backup.
func (c *chat) checkEntry(results []parley.Result) {
	for i, r := range results {
		if accepted := c.onResult[i]; accepted != nil && r.Message != 0 {
			accepted(r)
		}
	}
	clear(c.onResult)

	c.state.mu.Lock()
	defer c.state.mu.Unlock()
	st := c.state.st
	defer st.endReadTx()
	for name, r := range st.rooms {
		for _, webhook := range st.copyTokens(name) {
			role := r.members[webhook.creator].role
			if role >= parley.RoomMember && st.isCreatedBy(&webhook, webhook.creator) && webhook.member.role != role {
				c.t.Errorf("%s is %v in %s, but has a webhook with the role %v", webhook.creator, role, name, webhook.member.role)
			}
		}
	}
}

// checkTextsAreGone searches a backup for what must not outlive its message: the text of a deleted or erased
// message, the edits of one that a room has dropped, and files.
func (c *chat) checkTextsAreGone() {
	set, backup := backUp(c.node.l, nil)
	stored := make(map[parley.MessageID]bool)
	attached := make(map[string]bool)
	info, err := VerifyBackup(set, func(m parley.Message) {
		stored[m.ID] = true
		if id := m.Attributes.Get(parley.AttrFile); id != "" {
			attached[id] = true
		}
	})
	if err != nil {
		c.t.Fatal(err)
	}
	for _, text := range c.texts {
		_, pages := c.state.OpenUrgent(cmp.Or(text.editOf, text.id))
		isTitle := c.state.st.alerts.messages[text.id] != nil // it lasts as long as its alert
		if isRoom(text.to) && !stored[cmp.Or(text.editOf, text.id)] && !pages && !isTitle {
			c.gone[text.marker] = "its room has dropped its message"
		}
	}
	for marker, why := range c.gone {
		if bytes.Contains(backup, []byte(marker)) {
			c.t.Fatalf("the state has the text %s, although %s", marker, why)
		}
	}
	kept := make(map[string]bool)
	for _, f := range info.Files {
		kept[f.ID.String()] = true
	}
	if !maps.Equal(kept, attached) {
		c.t.Fatalf("the state keeps the files %v, but messages have %v", kept, attached)
	}
}
