package parleytest

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/parley-chat/parley/api/parley"
)

// roomRights is the table in docs/rooms.md, "Roles", with a row for each condition. A cell says
// what a user with that role gets: yes, no, or the answer that there is no such room. A dash marks
// combinations that make no sense.
const roomRights = `
                               owner moderator speaker member invited other  banned administrator
speak                          yes   yes       yes     yes    no      no     no     no
speak if moderated             yes   yes       yes     no     no      no     no     no
ask to speak                   yes   yes       yes     yes    no      no     no     no
ask if moderated               yes   yes       yes     no     no      no     no     no
read the history               yes   yes       yes     yes    no      no     no     no
join                           -     -         -       -      yes     yes    no     -
join by invitation             -     -         -       -      yes     no     no     -
see                            yes   yes       yes     yes    yes     yes    yes    yes
see if hidden                  yes   yes       yes     yes    yes     unseen unseen yes
invite a user                  yes   yes       yes     yes    no      no     no     yes
invite if moderated            yes   yes       no      no     no      no     no     yes
invite if invite-only          yes   yes       no      no     no      no     no     yes
invite if hidden               yes   yes       no      no     no      no     no     yes
invite if members manage       yes   yes       yes     yes    no      no     no     yes
invite a banned user           yes   yes       no      no     no      no     no     yes
revoke an invitation           yes   yes       no      no     no      no     no     yes
set the topic                  yes   yes       yes     yes    no      no     no     yes
topic if moderated             yes   yes       no      no     no      no     no     yes
topic if invite-only           yes   yes       no      no     no      no     no     yes
topic if hidden                yes   yes       no      no     no      no     no     yes
topic if members manage        yes   yes       yes     yes    no      no     no     yes
topic if for moderators        yes   yes       no      no     no      no     no     yes
kick a member                  yes   yes       no      no     no      no     no     yes
kick a moderator               yes   no        no      no     no      no     no     yes
ban a member                   yes   yes       no      no     no      no     no     yes
ban a moderator                yes   no        no      no     no      no     no     yes
ban themselves                 no    no        no      no     no      no     no     -
unban a user                   yes   yes       no      no     no      no     no     yes
delete a message of others     yes   yes       no      no     no      no     no     no
change the settings            yes   yes       no      no     no      no     no     yes
change how much is kept        yes   no        no      no     no      no     no     yes
make a member a speaker        yes   yes       no      no     no      no     no     yes
make a speaker a member        yes   yes       no      no     no      no     no     yes
make a moderator a speaker     yes   no        no      no     no      no     no     yes
make an outsider a speaker     no    no        no      no     no      no     no     no
make a member a moderator      yes   no        no      no     no      no     no     yes
make a member an owner         yes   no        no      no     no      no     no     yes
delete the room                yes   no        no      no     no      no     no     yes
`

// rightsCodes are the codes for the words in roomRights.
var rightsCodes = map[string][]parley.Code{
	"yes":    {parley.CodeOK},
	"no":     {parley.CodePermissionDenied, parley.CodeBadRequest}, // the latter: a message that the user cannot see
	"unseen": {parley.CodeNoSuchUser},
}

// rightsCell is a room in which the user by does something about another user.
type rightsCell struct {
	room, by, other string
	said            parley.MessageID // by the other user, if that is a member
}

// setRole gives the other user a role.
func setRole(role parley.RoomRole) func(rightsCell) any {
	return func(c rightsCell) any { return parley.SetRole{Room: c.room, By: c.by, User: c.other, Role: role} }
}

// setTopic changes the topic and no other setting.
func setTopic(c rightsCell) any {
	return parley.SetRoom{Name: c.room, By: c.by, Change: parley.RoomChange{Topic: new("new")}}
}

var managedByMembers = parley.RoomSettings{InviteOnly: true, Hidden: true, MembersManage: true}

// rightsRows has what the rows of roomRights need: the settings of the room, the role of the other
// user, and a command or query.
var rightsRows = map[string]struct {
	settings parley.RoomSettings
	other    parley.RoomRole
	do       func(rightsCell) any
}{
	"speak":                    {do: func(c rightsCell) any { return parley.Send{From: c.by, To: c.room, Body: "x"} }},
	"speak if moderated":       {settings: parley.RoomSettings{Moderated: true}, do: func(c rightsCell) any { return parley.Send{From: c.by, To: c.room, Body: "x"} }},
	"ask to speak":             {do: func(c rightsCell) any { return parley.MaySend{From: c.by, To: c.room} }},
	"ask if moderated":         {settings: parley.RoomSettings{Moderated: true}, do: func(c rightsCell) any { return parley.MaySend{From: c.by, To: c.room} }},
	"read the history":         {do: func(c rightsCell) any { return parley.History{Of: c.room, By: c.by} }},
	"join":                     {do: joinRoom},
	"join by invitation":       {settings: parley.RoomSettings{InviteOnly: true}, do: joinRoom},
	"see":                      {do: seeRoom},
	"see if hidden":            {settings: parley.RoomSettings{Hidden: true}, do: seeRoom},
	"invite a user":            {do: setRole(parley.RoomInvited)},
	"invite if moderated":      {settings: parley.RoomSettings{Moderated: true, MembersManage: true}, do: setRole(parley.RoomInvited)},
	"invite if invite-only":    {settings: parley.RoomSettings{InviteOnly: true}, do: setRole(parley.RoomInvited)},
	"invite if hidden":         {settings: parley.RoomSettings{Hidden: true}, do: setRole(parley.RoomInvited)},
	"invite if members manage": {settings: managedByMembers, do: setRole(parley.RoomInvited)},
	"invite a banned user":     {other: parley.RoomBanned, do: setRole(parley.RoomInvited)},
	"revoke an invitation":     {other: parley.RoomInvited, do: setRole(parley.RoomNobody)},
	"set the topic":            {do: setTopic},
	"topic if moderated":       {settings: parley.RoomSettings{Moderated: true}, do: setTopic},
	"topic if invite-only":     {settings: parley.RoomSettings{InviteOnly: true}, do: setTopic},
	"topic if hidden":          {settings: parley.RoomSettings{Hidden: true}, do: setTopic},
	"topic if members manage":  {settings: managedByMembers, do: setTopic},
	"topic if for moderators":  {settings: parley.RoomSettings{ModeratorsTopic: true}, do: setTopic},
	"kick a member":            {other: parley.RoomMember, do: setRole(parley.RoomNobody)},
	"kick a moderator":         {other: parley.RoomModerator, do: setRole(parley.RoomNobody)},
	"ban a member":             {other: parley.RoomMember, do: setRole(parley.RoomBanned)},
	"ban a moderator":          {other: parley.RoomModerator, do: setRole(parley.RoomBanned)},
	"ban themselves": {do: func(c rightsCell) any {
		return parley.SetRole{Room: c.room, By: c.by, User: c.by, Role: parley.RoomBanned}
	}},
	"unban a user": {other: parley.RoomBanned, do: setRole(parley.RoomNobody)},
	"change the settings": {do: func(c rightsCell) any {
		return parley.SetRoom{Name: c.room, By: c.by, Change: parley.RoomChange{Topic: new("new"), MembersManage: new(true)}}
	}},
	"change how much is kept": {do: func(c rightsCell) any {
		return parley.SetRoom{Name: c.room, By: c.by, Change: parley.RoomChange{RetentionMessages: new(uint32(5))}}
	}},
	"delete the room":            {do: func(c rightsCell) any { return parley.DeleteRoom{Name: c.room, By: c.by} }},
	"make a member a speaker":    {other: parley.RoomMember, do: setRole(parley.RoomSpeaker)},
	"make a speaker a member":    {other: parley.RoomSpeaker, do: setRole(parley.RoomMember)},
	"make a moderator a speaker": {other: parley.RoomModerator, do: setRole(parley.RoomSpeaker)},
	"make an outsider a speaker": {do: setRole(parley.RoomSpeaker)},
	"make a member a moderator":  {other: parley.RoomMember, do: setRole(parley.RoomModerator)},
	"make a member an owner":     {other: parley.RoomMember, do: setRole(parley.RoomOwner)},
	"delete a message of others": {other: parley.RoomMember, do: func(c rightsCell) any {
		return parley.Send{From: c.by, To: c.room, Attributes: parley.MakeAttributes(map[string]string{
			parley.AttrKind: parley.KindRedaction, parley.AttrRe: c.said.String(),
		})}
	}},
}

func joinRoom(c rightsCell) any {
	return parley.SetRole{Room: c.room, By: c.by, Role: parley.RoomMember}
}
func seeRoom(c rightsCell) any { return parley.ShowRoom{Name: c.room, By: c.by} }

// RunRoomRights checks who may do what in a room. anonymous and admin are the services of a client
// without a login and of an administrator, in an open cluster.
func RunRoomRights(t *testing.T, anonymous, admin parley.Service) {
	lines := strings.Split(strings.TrimSpace(roomRights), "\n")
	columns := strings.Fields(lines[0])
	roles := map[string]parley.RoomRole{
		"owner": parley.RoomOwner, "moderator": parley.RoomModerator, "speaker": parley.RoomSpeaker,
		"member": parley.RoomMember, "invited": parley.RoomInvited, "banned": parley.RoomBanned,
	}
	for _, line := range lines[1:] {
		const width = 29 // of the first column
		name := strings.TrimSpace(line[:width])
		t.Run(name, func(t *testing.T) {
			s := newSuite(t, anonymous)
			row := rightsRows[name]
			founder, _ := s.create("founder")
			other, _ := s.create("other")
			by, _ := s.create("by")
			for i, want := range strings.Fields(line[width:]) {
				if want == "-" {
					continue
				}
				c := rightsCell{room: fmt.Sprint("#", s.name(columns[i])), by: by, other: other}
				s.ok(parley.CreateRoom{Name: c.room, By: founder})
				s.giveRole(c.room, founder, by, roles[columns[i]])
				s.giveRole(c.room, founder, other, row.other)
				if row.other >= parley.RoomMember {
					c.said = s.ok(parley.Send{From: other, To: c.room, Body: "x"}).Message
				}
				s.ok(parley.SetRoom{Name: c.room, By: founder, Change: row.settings.AsChange()})
				as := s
				if columns[i] == "administrator" {
					as = newSuite(t, admin)
				}
				code := parley.CodeOK
				switch do := row.do(c).(type) {
				case parley.Command:
					r, err := as.session.Do(s.ctx, do)
					code = parley.CodeOf(errors.Join(err, r.Err()))
				case parley.Query:
					code = as.get(do).Code
				}
				if !slices.Contains(rightsCodes[want], code) {
					t.Errorf("%s: %v, want %s", columns[i], code, want)
				}
			}
		})
	}
}

// giveRole gives a user a role in an open room. A user must join before it can get a higher one.
func (s *suite) giveRole(room, founder, user string, role parley.RoomRole) {
	s.Helper()
	if role >= parley.RoomMember {
		s.ok(parley.SetRole{Room: room, By: user, Role: parley.RoomMember})
	}
	if role != parley.RoomNobody && role != parley.RoomMember {
		s.ok(parley.SetRole{Room: room, By: founder, User: user, Role: role})
	}
}
