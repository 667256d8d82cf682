package fsm

import (
	"fmt"
	"strings"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/internal/name"
)

// reply is the outcome of a command. Sessions keep replies for retries, and there can be
// millions of them. So a reply is small, and its text is made when a client needs it.
type reply struct {
	value  uint64 // the number that reason says
	size   uint32 // with a refusal because of a size
	code   parley.Code
	reason reason
}

// reason says why a command was refused, or what the value of a reply is. The numbers are
// in stored sessions and logs, so they never change.
type reason uint8

const (
	// The value is a result.
	reasonIndex       reason = 1
	reasonIncarnation reason = 2
	reasonMessage     reason = 3

	// The value is a limit.
	reasonUnread       reason = 10
	reasonMailboxBytes reason = 11
	reasonBody         reason = 12
	reasonMailBytes    reason = 14
	reasonUsers        reason = 13
	reasonWindow       reason = 16
	reasonTokens       reason = 17
	reasonInvites      reason = 18
	reasonDiskFull     reason = 19
	reasonHistory      reason = 20
	reasonNewMember    reason = 21
	reasonUninvited    reason = 22
	reasonRoomsMade    reason = 23

	reasonOrder        reason = 30 // value: the last number in the session
	reasonNumbers      reason = 31
	reasonNameEmpty    reason = 32
	reasonNameLong     reason = 33
	reasonNameComma    reason = 34
	reasonNameChars    reason = 35
	reasonFrom         reason = 36
	reasonNameIsRoom   reason = 38
	reasonNameUser     reason = 68
	reasonNameRoom     reason = 39
	reasonNameScripts  reason = 46
	reasonNameReserved reason = 67
	reasonNotUTF8      reason = 37

	reasonAttributes reason = 47
	reasonNoMessage  reason = 48
	reasonNotSender  reason = 49
	reasonNotAuthor  reason = 70
	reasonNoEdit     reason = 71
	reasonEdits      reason = 72
	reasonEditBytes  reason = 73
	reasonHooks      reason = 74
	reasonNoHook     reason = 75
	reasonLaterEdits reason = 89
	reasonTokenTaken reason = 76

	reasonPushHosts    reason = 120
	reasonDevice       reason = 121
	reasonDeviceHost   reason = 122
	reasonDevices      reason = 123
	reasonQuiet        reason = 124
	reasonUrgentLogin  reason = 125
	reasonUrgentRole   reason = 126
	reasonUrgentAll    reason = 127
	reasonUrgentKind   reason = 128
	reasonUrgentOpen   reason = 129
	reasonConfirmLogin reason = 130
	reasonNotUrgent    reason = 131

	reasonItemKey  reason = 105
	reasonProfile  reason = 106
	reasonProfiles reason = 107

	reasonUploadAgain reason = 135
	reasonNoFiles     reason = 136
	reasonFileSize    reason = 137
	reasonFilesOfUser reason = 138
	reasonFiles       reason = 139
	reasonFileKind    reason = 140
	reasonFilePolicy  reason = 141

	reasonRooms       reason = 40
	reasonRoomsOfUser reason = 41
	reasonRoomMembers reason = 42
	reasonRoom        reason = 43
	reasonNoMember    reason = 44
	reasonTopic       reason = 45
	reasonBans        reason = 62
	reasonMembers     reason = 63
	reasonModerated   reason = 64
	reasonInvited     reason = 65
	reasonBanned      reason = 66

	reasonLogin      reason = 50
	reasonStale      reason = 51
	reasonNotOwner   reason = 52
	reasonAdmin      reason = 53
	reasonSender     reason = 54
	reasonPassword   reason = 55
	reasonInvite     reason = 56
	reasonTokenLabel reason = 57
	reasonScope      reason = 58
	reasonPolicy     reason = 59
	reasonVerifier   reason = 60
	reasonTokenRoom  reason = 61
)

// reasonTexts are the details of refusals. {value} and {size} stand for the numbers of the
// reply.
var reasonTexts = map[reason]string{
	reasonUnread:       "limit of {value} unread messages reached",
	reasonMailboxBytes: "{size} more bytes exceed the limit of {value} bytes of unread messages",
	reasonBody:         "the text has {size} bytes: limit {value}",
	reasonMailBytes:    "limit of {value} bytes of unread messages in all mailboxes reached",
	reasonHistory:      "limit of {value} bytes of kept messages in all rooms reached, and this room has too few to make space",
	reasonNewMember:    "the room is full, and all its new members together can push out at most {value} of its messages in an hour: try again later",
	reasonUsers:        "limit of {value} users reached",
	reasonUninvited:    "limit of {value} users without an invitation reached: ask an administrator for one",
	reasonWindow:       "limit of {value} stored replies in a session reached: raise Answered",
	reasonTokens:       "limit of {value} tokens for each user reached: revoke one",
	reasonInvites:      "limit of {value} invitations reached: revoke one",
	reasonDiskFull:     "disk nearly full: the cluster accepts no new messages, users and rooms until there is space",

	reasonOrder:        "a command of the session is missing: the last one was number {value}",
	reasonNumbers:      "Session, Seq and Answered do not fit each other or the command",
	reasonNameEmpty:    name.ErrEmpty.Error(),
	reasonNameLong:     name.ErrLong.Error(),
	reasonNameComma:    name.ErrComma.Error(),
	reasonNameChars:    name.ErrChars.Error(),
	reasonNameIsRoom:   name.ErrIsRoom.Error(),
	reasonNameUser:     name.ErrUser.Error(),
	reasonNameRoom:     name.ErrRoom.Error(),
	reasonNameScripts:  name.ErrScripts.Error(),
	reasonNameReserved: name.ErrReserved.Error(),

	reasonPushHosts:    fmt.Sprintf("push hosts must be like browsers, ntfy.example.org, 10.0.0.5:8080 or *.example.org, in small letters, and have at most %d bytes", parley.MaxPushHosts),
	reasonDevice:       "a device must be JSON of at most 2048 bytes, with an http or https URL as its endpoint, and with valid keys or none",
	reasonDeviceHost:   "the cluster may not send alerts to this host: an administrator can allow it with 'parley admin policy push-hosts'",
	reasonDevices:      "limit of {value} devices for each user reached: remove one with 'parley notify remove'",
	reasonQuiet:        "quiet hours must be two times and a time zone, such as 22:00-07:00 Europe/Berlin",
	reasonUrgentLogin:  "an urgent message needs a login with a password or a token: set a password with 'parley passwd'",
	reasonUrgentRole:   "only moderators and owners can send urgent messages in this room",
	reasonUrgentAll:    "only moderators and owners can call everybody in this room: name somebody with @ in an urgent message",
	reasonUrgentKind:   "a message of this kind cannot be urgent",
	reasonUrgentOpen:   "limit of {value} urgent messages without a confirmation for each sender reached: confirm one, or wait until it has rung for 30 minutes",
	reasonConfirmLogin: "a confirmation needs a login with a password or a full token: set a password with 'parley passwd'",
	reasonNotUrgent:    "this conversation has no urgent message with this ID",

	reasonItemKey:  fmt.Sprintf("a key in a profile must be valid UTF-8 with 1 to %d bytes", maxItemKey),
	reasonProfile:  fmt.Sprintf("limit of %d bytes in the profile of a user reached: delete an item", maxProfile),
	reasonProfiles: "limit of {value} bytes in the profiles of all users reached: delete an item",

	reasonRooms:       "limit of {value} rooms reached",
	reasonRoomsOfUser: "limit of {value} rooms for each user reached: leave one",
	reasonRoomsMade:   "limit of {value} rooms that one user has created reached: delete one",
	reasonRoomMembers: "limit of {value} members of a room reached",
	reasonMembers:     "limit of {value} members of all rooms together reached",
	reasonBans:        "limit of {value} banned users of a room reached: let users join by invitation only",
	reasonRoom:        "the user's role in the room does not allow this",
	reasonNoMember:    "only members can speak and read in a room: join it first",
	reasonModerated:   "only moderators and owners can speak in this room",
	reasonInvited:     "the room is by invitation only: ask one of its moderators",
	reasonBanned:      "the user is banned from the room",
	reasonTopic:       fmt.Sprintf("the topic must be one line of valid UTF-8 with at most %d bytes", maxTopic),

	reasonFrom:    fmt.Sprintf("the sender must have a name that a user can have: at most %d bytes, and no spaces; only webhooks call themselves as they like", maxName),
	reasonNotUTF8: "the text is not valid UTF-8",

	reasonNoMessage:  "the message to edit or take back is not there, or is no longer kept",
	reasonNotSender:  "only the sender of a message or a moderator of the room can take it back",
	reasonNotAuthor:  "only the author of a message can edit it",
	reasonNoEdit:     "an edit needs a text, and reactions cannot be edited: take the message back instead",
	reasonEdits:      "limit of {value} edits of a message reached: send a new message",
	reasonLaterEdits: "the message is too old to edit, because later ones have {value} edits: send a new message",
	reasonEditBytes:  "there is no space for more edits: limit {value} bytes; send a new message",
	reasonHooks:      "limit of {value} webhooks of a room reached: revoke one",
	reasonNoHook:     "the room has no such webhook, or another user has made it: then only a moderator can revoke it",
	reasonTokenTaken: "there is another token with this ID: make a new one",
	reasonAttributes: "the attributes of the message are malformed, have more than 512 bytes, or have a kind that only the cluster uses",

	reasonUploadAgain: "the sender has no such upload, it is older than 2 hours, or too few nodes have it: upload the file again",
	reasonNoFiles:     "an administrator has turned files off",
	reasonFileSize:    "the file is too large: limit {value} bytes (policy file-size)",
	reasonFilesOfUser: "limit of {value} bytes or {size} files for each user reached (policy files-per-user): take back messages with files",
	reasonFiles:       "limit of {value} bytes or {size} files of all users reached (policy files): take back messages with files, or ask an administrator",
	reasonFileKind:    "only a new message can have a file, and no edit, reaction or redaction",
	reasonFilePolicy:  "the policy file-size is too large: limit 1 GiB",

	reasonLogin:      parley.NeedsLogin.Detail,
	reasonStale:      parley.LoginEnded.Detail,
	reasonNotOwner:   parley.NeedsOwner.Detail,
	reasonAdmin:      parley.NeedsAdmin.Detail,
	reasonSender:     "this sender needs a login, because the user of that name has a password or is disabled",
	reasonPassword:   "the user needs a password",
	reasonInvite:     "the invitation code is missing, unknown, used up or expired",
	reasonTokenLabel: fmt.Sprintf("the label of a token must be one line of valid UTF-8: limit %d bytes", maxLabel),
	reasonTokenRoom:  "a token for a room needs the name of a room, such as #ops, and the scope send-only or read-only",
	reasonScope:      "the scope of the token is unknown",
	reasonPolicy:     fmt.Sprintf("the policy has an unknown mode, or too many tokens for each user: limit %d", maxTokens),
	reasonVerifier:   "passwords and invitation codes must be hashed before they are replicated",
}

// nameReasons are the reasons why a name is refused.
var nameReasons = map[error]reason{
	name.ErrEmpty: reasonNameEmpty, name.ErrLong: reasonNameLong, name.ErrComma: reasonNameComma, name.ErrChars: reasonNameChars,
	name.ErrScripts: reasonNameScripts, name.ErrIsRoom: reasonNameIsRoom, name.ErrUser: reasonNameUser, name.ErrRoom: reasonNameRoom, name.ErrReserved: reasonNameReserved,
}

// result returns the reply as clients see it.
func (p reply) result() parley.Result {
	r := parley.Result{Code: p.code}
	switch p.reason {
	case 0:
	case reasonIndex:
		r.Index = p.value
	case reasonIncarnation:
		r.Incarnation = parley.Incarnation(p.value)
	case reasonMessage:
		r.Message = parley.MessageID(p.value)
	default:
		r.Detail = strings.NewReplacer("{value}", fmt.Sprint(p.value), "{size}", fmt.Sprint(p.size)).Replace(reasonTexts[p.reason])
	}
	return r
}

// Explain adds a detail to the answer of [FSM.Apply] if it is a refusal that has none. The state has
// the answers for retries, so they leave out what the request says.
func Explain(r parley.Result, q parley.Request) parley.Result {
	if r.Detail != "" {
		return r
	}
	switch r.Code {
	case parley.CodeNoSuchUser:
		r.Detail = NoSuchUser(q.Command.Key()).Detail
		if c, ok := q.Command.(parley.SetRole); ok && c.User != "" {
			r.Detail += fmt.Sprintf(", or no user is named %.80q", c.User)
		}
	case parley.CodeNameTaken:
		r.Detail = fmt.Sprintf("there is a %s %.80q, perhaps in other case", kindOf(q.Command.Key()), q.Command.Key())
	case parley.CodeSessionOver:
		r.Detail = "the cluster does not know this session, or has forgotten it: start a new one"
	case parley.CodeForgotten:
		r.Detail = fmt.Sprintf("command %d of the session was declared answered", q.Seq)
	}
	return r
}

// NoSuchUser is the error for a user or a room that does not exist.
func NoSuchUser(name string) *parley.Error {
	return parley.Errorf(parley.CodeNoSuchUser, "no %s is named %.80q", kindOf(name), name)
}

// kindOf returns "room" for the name of a room, and else "user".
func kindOf(name string) string {
	if isRoom(name) {
		return "room"
	}
	return "user"
}

// Malformed says what is wrong with a request, or nil.
func Malformed(r parley.Request) *parley.Error {
	switch {
	case r.Command == nil:
		return parley.Errorf(parley.CodeBadRequest, "there is no command")
	case (r.Session == parley.SessionID{}) != (r.Seq == 0):
		return parley.Errorf(parley.CodeBadRequest, "command %d in session %v: a session and a number belong together", r.Seq, r.Session)
	case r.Answered != 0 && r.Answered >= r.Seq:
		return parley.Errorf(parley.CodeBadRequest, "number %d declares %d answered", r.Seq, r.Answered)
	}
	return nil
}
