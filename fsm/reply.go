package fsm

import (
	"cmp"
	"fmt"
	"math"
	"strings"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/name"
)

// reply is the compact form of a command's result. Sessions store replies to answer retries, and
// there can be millions of them, so a reply holds only numbers. [reply.result] builds the text.
type reply struct {
	value  uint64 // a result or a limit, as reason tells
	size   uint32 // a second number for the text of a refusal: a size or a count; for a message, sendCmd.notPaged
	code   parley.Code
	reason reason
}

func (p reply) refused() bool { return p.code != parley.CodeOK }

// reason is the stored form of a [parley.Reason]. In a reply that is no refusal, it tells which
// result the value is. The numbers are stored in sessions and in the log, so they never change.
type reason uint8

const (
	// The value of the reply is a log index, an incarnation, or the ID of a message or an event.
	reasonIndex       reason = 1
	reasonIncarnation reason = 2
	reasonMessage     reason = 3
	reasonEvent       reason = 4
	reasonExpires     reason = 90 // the value is a time in Unix nanoseconds, or 0 for never

	// The value of the reply is the limit that was reached.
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

	reasonMemberWrites    reason = 110
	reasonNewMemberWrites reason = 111

	reasonOrder        reason = 30 // the value is the session's last sequence number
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
	reasonCancel       reason = 201
	reasonNoReport     reason = 202
	reasonOnCall       reason = 203
	reasonEscalation   reason = 204

	reasonNoDevice    reason = 215
	reasonConfirmLink reason = 216
	reasonUrgentEnded reason = 217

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
	reasonComment     reason = 190
	reasonBans        reason = 62
	reasonMembers     reason = 63
	reasonModerated   reason = 64
	reasonInvited     reason = 65
	reasonBanned      reason = 66

	reasonManage       reason = 170
	reasonTopicLocked  reason = 169
	reasonOnlyTopic    reason = 171
	reasonTargetBanned reason = 172
	reasonInvitedUsers reason = 173

	reasonLogin          reason = 50
	reasonStale          reason = 51
	reasonNotOwner       reason = 52
	reasonAdmin          reason = 53
	reasonSender         reason = 54
	reasonPassword       reason = 55
	reasonInvite         reason = 56
	reasonTokenLabel     reason = 57
	reasonScope          reason = 58
	reasonPolicy         reason = 59
	reasonVerifier       reason = 60
	reasonTargetNoMember reason = 161
	reasonNotEncodable   reason = 160
	reasonTokenRoom      reason = 61
	reasonTokenPassword  reason = 174
	reasonTokenUrgent    reason = 225

	reasonRoot                  reason = 91
	reasonTargetAdministrator   reason = 92
	reasonAdministratorPassword reason = 93
	reasonInviteLimits          reason = 94
	reasonOwnInvites            reason = 95
	reasonResetLink             reason = 96
	reasonResetLifetime         reason = 97
	reasonOwnResets             reason = 98

	reasonNoUser       reason = 69 // a command about a room names a user who does not exist
	reasonNoOnCallUser reason = 241
	reasonNoIssuer     reason = 242

	// Single sign-on.
	reasonSSOPolicy     reason = 176
	reasonProvider      reason = 177
	reasonSSOOff        reason = 178
	reasonSSOProof      reason = 179
	reasonSSOName       reason = 180
	reasonUserDisabled  reason = 181
	reasonPersonLinked  reason = 182
	reasonUserLinked    reason = 183
	reasonAddressLinked reason = 184
	reasonSSOAddress    reason = 185
	reasonNotLinked     reason = 186

	// A gateway has refused the command before it reached the log; see [parley.Refuse].
	reasonCreationRate    reason = 150
	reasonPasswordLength  reason = 151
	reasonPasswordChars   reason = 152
	reasonCurrentPassword reason = 153
	reasonUsersEarly      reason = 154
	reasonUninvitedEarly  reason = 155
)

// reasonInfo is what clients learn about a reason.
type reasonInfo struct {
	name parley.Reason // for programs
	text string        // for people; {value} and {size} stand for the numbers of the reply
}

// reasons has a row for each reason of a refusal.
var reasons = map[reason]reasonInfo{
	reasonUnread: {parley.ReasonTooManyUnreadMessages, "limit of {value} unread messages reached"},
	reasonMailboxBytes: {parley.ReasonTooManyUnreadBytes,
		"{size} more bytes exceed the limit of {value} bytes of unread messages"},
	reasonBody: {parley.ReasonTextTooLarge, "the text has {size} bytes: limit {value}"},
	reasonMailBytes: {parley.ReasonAllMailboxesFull,
		"limit of {value} bytes of unread messages in all mailboxes reached"},
	reasonHistory: {parley.ReasonHistoryFull,
		"limit of {value} bytes of kept messages in all rooms reached, and this room has too few to make space"},
	reasonNewMember: {parley.ReasonNewMemberEvictionLimit,
		"the room is full, and all its new members together can push out at most {value} of its messages in an hour: try again later"},
	reasonNewMemberWrites: {parley.ReasonNewMemberRateLimit,
		"the room is more than half full, so all its new members together can write {size} messages or {value} bytes in an hour: " +
			"try again after the full hour, or ask to be made a moderator"},
	reasonMemberWrites: {parley.ReasonRoomRateLimit,
		"the room is more than half full, so this member can write {size} messages or {value} bytes in an hour: " +
			"try again after the full hour, or ask to be made a moderator"},
	reasonUsers: {parley.ReasonTooManyUsers, "limit of {value} users reached"},
	reasonUninvited: {parley.ReasonTooManyUninvitedUsers,
		"limit of {value} users without an invitation reached: ask an administrator for one"},
	reasonWindow: {parley.ReasonSessionWindowFull,
		"limit of {value} stored replies in a session reached: raise Answered"},
	reasonTokens:  {parley.ReasonTooManyTokens, "limit of {value} tokens for each user reached: revoke one"},
	reasonInvites: {parley.CodeTooManyInvites.Reason(), "limit of {value} invitations reached: revoke one"},
	reasonDiskFull: {parley.ReasonDiskFull,
		"disk nearly full: the cluster accepts no new messages, users and rooms until there is space"},

	reasonOrder: {parley.CodeOutOfOrder.Reason(),
		"a command of the session is missing: the last one was number {value}"},
	reasonNumbers: {parley.ReasonBadSessionNumbers,
		"Session, Seq and Answered do not fit each other or the command"},
	reasonNameEmpty:    {parley.ReasonNameEmpty, name.ErrEmpty.Error()},
	reasonNameLong:     {parley.ReasonNameTooLong, name.ErrLong.Error()},
	reasonNameComma:    {parley.ReasonNameHasComma, name.ErrComma.Error()},
	reasonNameChars:    {parley.ReasonNameHasBadCharacter, name.ErrChars.Error()},
	reasonNameIsRoom:   {parley.ReasonNameIsRoom, name.ErrIsRoom.Error()},
	reasonNameUser:     {parley.ReasonBadUserName, name.ErrUser.Error()},
	reasonNameRoom:     {parley.ReasonBadRoomName, name.ErrRoom.Error()},
	reasonNameScripts:  {parley.ReasonNameMixesScripts, name.ErrScripts.Error()},
	reasonNameReserved: {parley.ReasonNameReserved, name.ErrReserved.Error()},

	reasonSSOPolicy: {parley.ReasonBadPolicy,
		"single sign-on works only with 'parley admin policy auth required' and 'parley admin policy registration invite': " +
			"otherwise anybody could take a colleague's name, or come back after leaving"},
	reasonProvider: {parley.ReasonBadPolicy,
		fmt.Sprintf("single sign-on needs a name, an issuer and a client ID, and each setting must be one line of at most %d bytes", parley.MaxProviderText)},
	reasonSSOOff:       {parley.ReasonSSOOff, parley.SSOOff.Detail},
	reasonSSOProof:     {parley.ReasonBadSSOProof, parley.BadSSOProof.Detail},
	reasonSSOName:      {parley.ReasonSSONameNeeded, "this SSO login has no user yet: choose a name, or link your existing user"},
	reasonUserDisabled: {parley.ReasonUserDisabled, parley.UserDisabled.Detail},
	reasonPersonLinked: {parley.ReasonAlreadyLinked,
		"this SSO login belongs to another user: root on a node can end that with 'parley admin unlink'"},
	reasonUserLinked: {parley.ReasonAlreadyLinked,
		"this user belongs to another SSO login: root on a node can end that with 'parley admin unlink'"},
	reasonAddressLinked: {parley.ReasonAlreadyLinked, "another user has this address: 'parley admin users' shows who"},
	reasonSSOAddress: {parley.ReasonBadAddress,
		fmt.Sprintf("this is no email address, such as ann@example.org, of at most %d bytes", parley.MaxAddress)},
	reasonNotLinked: {parley.ReasonNotLinked, "the user has no link to single sign-on"},

	reasonPushHosts: {parley.ReasonBadPolicy,
		fmt.Sprintf("push hosts must be like browsers, ntfy.example.org, 10.0.0.5:8080 or *.example.org, in lower case, and have at most %d bytes", parley.MaxPushHosts)},
	reasonDevice: {parley.ReasonBadDevice,
		"a device must be JSON of at most 2048 bytes, with an http or https URL as its endpoint, and with valid keys or none"},
	reasonDeviceHost: {parley.ReasonPushHostNotAllowed,
		"the cluster may not send notifications to this host: root on a node can allow it with 'parley admin policy push-hosts'"},
	reasonDevices: {parley.ReasonTooManyDevices,
		"limit of {value} devices for each user reached: remove one with 'parley notify remove'"},
	reasonNoDevice: {parley.ReasonNoSuchDevice, "the user has no such device: 'parley notify list' shows the IDs"},
	reasonConfirmLink: {parley.ReasonBadConfirmLink,
		"this link confirms nothing, perhaps because its device was removed: confirm in the web client, or with 'parley confirm'"},
	reasonUrgentEnded: {parley.ReasonUrgentMessageEnded, "this urgent message has already ended"},
	reasonQuiet: {parley.ReasonBadQuietHours,
		"quiet hours must be two times and a time zone, such as 22:00-07:00 Europe/Berlin"},
	reasonUrgentLogin: {parley.ReasonUrgentNeedsLogin, parley.UrgentNeedsLogin.Detail},
	reasonUrgentRole: {parley.ReasonUrgentNeedsModerator,
		"only moderators and owners can send urgent messages in this room"},
	reasonUrgentAll: {parley.ReasonMentionAllNeedsModerator,
		"only moderators and owners can mention everybody in this room: mention somebody with @ in an urgent message"},
	reasonUrgentKind: {parley.ReasonUrgentNotAllowed, "a message of this kind cannot be urgent"},
	reasonUrgentOpen: {parley.ReasonTooManyUrgentMessages,
		"limit of {value} open urgent messages for each person, including that person's webhooks, reached: cancel one, or wait until one ends"},
	reasonConfirmLogin: {parley.ReasonUrgentNeedsLogin,
		"a confirmation needs a login with a password or a full token: set a password with 'parley passwd'"},
	reasonNotUrgent: {parley.ReasonNoSuchUrgentMessage, "this conversation has no urgent message with this ID"},
	reasonCancel: {parley.ReasonNotAuthor,
		"only the sender of an urgent message or a moderator of the room can cancel it: confirm it instead"},
	reasonNoReport: {parley.ReasonNoSuchReport,
		fmt.Sprintf("this conversation has no such urgent message that the user may see, or it is older than the last %d", maxFinalReports)},
	reasonOnCall: {parley.ReasonTargetNotAMember, "only a member of the room can be on call: the user must join it first"},
	reasonEscalation: {parley.ReasonBadEscalation,
		fmt.Sprintf("an urgent message must escalate before it ends: the delay must be less than %.0f seconds", parley.UrgentFor.Seconds())},

	reasonItemKey: {parley.ReasonBadProfileKey,
		fmt.Sprintf("a key in a profile must be valid UTF-8 with 1 to %d bytes", maxItemKey)},
	reasonProfile: {parley.ReasonProfileFull,
		fmt.Sprintf("limit of %d bytes in the profile of a user reached: delete an item", maxProfile)},
	reasonProfiles: {parley.ReasonAllProfilesFull,
		"limit of {value} bytes in the profiles of all users reached: delete an item"},

	reasonRooms:       {parley.ReasonTooManyRooms, "limit of {value} rooms reached"},
	reasonRoomsOfUser: {parley.ReasonTooManyRoomsJoined, "limit of {value} rooms for each user reached: leave one"},
	reasonRoomsMade: {parley.ReasonTooManyRoomsCreated,
		"limit of {value} rooms that one user has created reached: delete one"},
	reasonRoomMembers: {parley.ReasonRoomFull, "limit of {value} members of a room reached"},
	reasonMembers:     {parley.ReasonTooManyMemberships, "limit of {value} members of all rooms together reached"},
	reasonBans: {parley.ReasonTooManyBans,
		"limit of {value} banned users of a room reached: let users join by invitation only"},
	reasonRoom:           {parley.ReasonRoleTooLow, "the user's role in the room does not allow this"},
	reasonTargetNoMember: {parley.ReasonTargetNotAMember, "the user must join the room before getting this role: invite them"},
	reasonNoMember:       {parley.ReasonNotAMember, "only members can speak and read in a room: join it first"},
	reasonModerated: {parley.ReasonRoomModerated,
		"only moderators and owners can speak in this room, unless one of them makes you a speaker"},
	reasonInvited: {parley.ReasonRoomInviteOnly, "the room is by invitation only: ask one of its moderators"},
	reasonBanned:  {parley.ReasonBanned, "the user is banned from the room"},
	reasonTopicLocked: {parley.ReasonRoleTooLow,
		"only moderators and owners can set the topic in this room: ask one of them"},
	reasonManage: {parley.ReasonRoleTooLow,
		"only moderators and owners can invite users and set the topic in this room: ask one of them"},
	reasonOnlyTopic: {parley.ReasonRoleTooLow,
		"only moderators and owners can change other settings than the topic: ask one of them"},
	reasonTargetBanned: {parley.ReasonTargetBanned, "the user is banned from the room: ask a moderator to lift the ban"},
	reasonInvitedUsers: {parley.ReasonTooManyInvitedUsers,
		"limit of {value} invited users who have not joined the room reached: ask a moderator, who can invite more"},
	reasonComment: {parley.ReasonBadComment,
		fmt.Sprintf("the comment must be one line of valid UTF-8 with at most %d bytes", maxTopic)},
	reasonTopic: {parley.ReasonBadTopic,
		fmt.Sprintf("the topic must be one line of valid UTF-8 with at most %d bytes", maxTopic)},

	reasonFrom: {parley.ReasonBadSender,
		fmt.Sprintf("the sender must have a name that a user can have: at most %d bytes, and no spaces; only webhooks call themselves as they like", maxName)},
	reasonNotUTF8: {parley.ReasonInvalidUTF8, "the text is not valid UTF-8"},

	reasonNoMessage: {parley.ReasonNoSuchMessage,
		"the message to edit or delete is not there, or is no longer kept"},
	reasonNotSender: {parley.ReasonNotAuthor,
		"only the sender of a message or a moderator of the room can delete it"},
	reasonNotAuthor: {parley.ReasonNotAuthor, "only the author of a message can edit it"},
	reasonNoEdit: {parley.ReasonBadEdit,
		"an edit needs a text, and reactions cannot be edited: delete the message instead"},
	reasonEdits: {parley.ReasonTooManyEdits,
		"limit of {value} edits of a message reached: send a new message"},
	reasonLaterEdits: {parley.ReasonTooOldToEdit,
		"the message is too old to edit, because later ones have {value} edits: send a new message"},
	reasonEditBytes: {parley.ReasonNoSpaceForEdits,
		"there is no space for more edits: limit {value} bytes; send a new message"},
	reasonHooks: {parley.ReasonTooManyWebhooks, "limit of {value} webhooks of a room reached: revoke one"},
	reasonNoHook: {parley.ReasonNoSuchWebhook,
		"the room has no such webhook, or another user has created it: then only a moderator can revoke it"},
	reasonTokenTaken: {parley.ReasonTokenIDTaken, "there is another token with this ID: make a new one"},
	reasonAttributes: {parley.ReasonBadAttributes,
		"the attributes of the message are malformed, have more than 512 bytes, or have a kind that only the cluster uses"},

	reasonUploadAgain: {parley.CodeUploadAgain.Reason(),
		"the sender has no such upload, it is deleted or older than 2 hours, or too few nodes have it: upload the file again"},
	reasonNoFiles:  {parley.ReasonFilesDisabled, "an administrator has turned files off"},
	reasonFileSize: {parley.ReasonFileTooLarge, "the file is too large: limit {value} bytes (policy file-size)"},
	reasonFilesOfUser: {parley.ReasonUserFileQuota,
		"limit of {value} bytes or {size} files for each user reached (policy files-per-user): delete messages with files"},
	reasonFiles: {parley.ReasonClusterFileQuota,
		"limit of {value} bytes or {size} files of all users reached (policy files): delete messages with files, or ask an administrator"},
	reasonFileKind: {parley.ReasonFileNotAllowed,
		"only a new message can have a file, and no edit, reaction or redaction"},
	reasonFilePolicy: {parley.ReasonBadPolicy, "the policy file-size is too large: limit 1 GiB"},

	reasonLogin:    {parley.ReasonLoginRequired, parley.NeedsLogin.Detail},
	reasonStale:    {parley.ReasonLoginExpired, parley.LoginEnded.Detail},
	reasonNotOwner: {parley.ReasonOtherUser, parley.NeedsOwner.Detail},
	reasonAdmin:    {parley.ReasonAdminRequired, parley.NeedsAdmin.Detail},
	reasonSender: {parley.ReasonSenderNeedsLogin,
		"this sender needs a login, because the user of that name has a password or is disabled"},
	reasonPassword: {parley.CodePasswordNeeded.Reason(), "the user needs a password"},
	reasonTokenPassword: {parley.CodePasswordNeeded.Reason(),
		"only a user with a password can have tokens and webhooks: set one first, in the web client or with 'parley passwd'"},
	reasonInvite: {parley.CodeInviteNeeded.Reason(),
		"the invitation code is missing, unknown, used up or expired"},
	reasonTokenLabel: {parley.ReasonBadTokenLabel,
		fmt.Sprintf("the label of a token must be one line of valid UTF-8: limit %d bytes", maxLabel)},
	reasonTokenRoom: {parley.ReasonBadTokenRoom,
		"a token for a room needs the name of a room, such as #ops, and the scope send-only or read-only"},
	reasonTokenUrgent: {parley.ReasonUrgentNeedsWebhook,
		"only a webhook can be marked as urgent: give the token a room and the scope send-only"},
	reasonScope: {parley.ReasonBadTokenScope, "the scope of the token is unknown"},
	reasonPolicy: {parley.ReasonBadPolicy,
		fmt.Sprintf("the policy has an unknown mode, or too many tokens for each user: limit %d", maxTokens)},
	reasonNotEncodable: {parley.ReasonNotEncodable,
		"the command cannot be stored in the log without a change: this is a bug, please report it"},
	reasonVerifier: {parley.ReasonSecretNotHashed,
		"passwords and invitation codes must be hashed before they are replicated"},

	reasonRoot: {parley.ReasonRootRequired, parley.NeedsRoot.Detail},
	reasonTargetAdministrator: {parley.ReasonTargetIsAdministrator,
		"this user is an administrator: root on a node can use 'parley admin disable', 'enable' or 'passwd'"},
	reasonAdministratorPassword: {parley.CodePasswordNeeded.Reason(), "an administrator needs a password"},
	reasonInviteLimits: {parley.ReasonBadLinkLimits, fmt.Sprintf(
		"an invitation by an administrator must expire within %d days and have at most %d uses; one that makes an administrator has one use",
		inDays(parley.MaxInviteLifetime), maxInviteUses)},
	reasonOwnInvites: {parley.ReasonTooManyLinks, "limit of {value} invitations for each administrator reached: revoke one"},
	reasonResetLink:  {parley.ReasonBadResetLink, parley.BadResetLink.Detail},
	reasonResetLifetime: {parley.ReasonBadLinkLimits,
		fmt.Sprintf("a reset link must expire within %d days", inDays(parley.MaxResetLifetime))},
	reasonOwnResets: {parley.ReasonTooManyLinks,
		"limit of {value} reset links for each administrator reached: wait until one is used or expires"},

	reasonNoUser:       {parley.ReasonNoSuchUser, ""}, // Explain adds the text, which quotes the request
	reasonNoOnCallUser: {parley.ReasonNoSuchUser, "the user who is to be on call does not exist: check the name"},
	reasonNoIssuer:     {parley.ReasonNoSuchUser, missingIssuer},

	reasonCreationRate: {parley.ReasonCreationRateLimit,
		"this address has created too many users and rooms: try again later"},
	reasonPasswordLength: {parley.ReasonBadPasswordLength, "the password is too short or too long"},
	reasonPasswordChars: {parley.ReasonBadPasswordCharacter,
		"the password has control characters, or is not valid UTF-8"},
	reasonCurrentPassword: {parley.ReasonWrongCurrentPassword, "the current password is wrong"},
	reasonUsersEarly:      {parley.ReasonTooManyUsers, "the limit of users is reached"},
	reasonUninvitedEarly: {parley.ReasonTooManyUninvitedUsers,
		"the limit of users without an invitation is reached: ask an administrator for one"},
}

// reasonNamed returns the reason under which a session stores a [parley.Refuse] with this name, or 0
// if there is none. Such a refusal comes without numbers, so only a text that needs none will do.
func reasonNamed(public parley.Reason) reason {
	if public == "" {
		return 0
	}
	for n := range math.MaxUint8 + 1 { // in numeric order, so that all nodes choose the same
		info := reasons[reason(n)]
		if info.name == public && !strings.Contains(info.text, "{value}") {
			return reason(n)
		}
	}
	return 0
}

// nameReasons maps the errors of package name to reasons.
var nameReasons = map[error]reason{
	name.ErrEmpty:    reasonNameEmpty,
	name.ErrLong:     reasonNameLong,
	name.ErrComma:    reasonNameComma,
	name.ErrChars:    reasonNameChars,
	name.ErrScripts:  reasonNameScripts,
	name.ErrIsRoom:   reasonNameIsRoom,
	name.ErrUser:     reasonNameUser,
	name.ErrRoom:     reasonNameRoom,
	name.ErrReserved: reasonNameReserved,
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
		if p.size != 0 {
			r.Warning = notPagedWarning(reason(p.size))
		}
	case reasonEvent:
		r.LastEvent = parley.MessageID(p.value)
	case reasonExpires:
		r.Expires = timeOf(int64(p.value))
	default:
		info := reasons[p.reason]
		numbers := strings.NewReplacer("{value}", fmt.Sprint(p.value), "{size}", fmt.Sprint(p.size))
		r.Reason, r.Detail = info.name, numbers.Replace(info.text)
	}
	return r
}

// Explain completes a refusal from [FSM.Apply] whose text or reason depends on the request, such as
// the name of a missing user. Stored replies omit that, because a retry brings the request again.
func Explain(r parley.Result, q parley.Request) parley.Result {
	if c, ok := q.Command.(parley.SetProfile); ok && r.Reason == parley.ReasonPushHostNotAllowed {
		if device, ok := parley.ParseDevice(c.Value); ok {
			return refuseHost(device)
		}
	}
	if r.Reason == parley.ReasonNameEmpty && isValidRoom(q.Command.Key()) { // so the empty name is another one
		r.Detail = `the request does not say who acts: log in with a password or a token, or name the user in "by"`
	}
	if r.Detail != "" {
		return r
	}
	switch r.Code {
	case parley.CodeNoSuchUser:
		missing := NoSuchUser(q.Command.Key())
		r.Detail = missing.Detail
		if r.Reason == parley.ReasonNoSuchUser && isRoom(q.Command.Key()) {
			r.Detail = missingUserOf(q.Command)
		}
		r.Reason = cmp.Or(r.Reason, missing.Reason)
	case parley.CodeNoSuchToken:
		if _, ok := q.Command.(parley.RevokeInvite); ok {
			r.Reason = parley.ReasonNoSuchInvitation
		}
	case parley.CodeNameTaken:
		r.Detail = fmt.Sprintf("there is a %s %.80q, perhaps with different capitalization", kindOf(q.Command.Key()), q.Command.Key())
	case parley.CodeSessionOver:
		r.Detail = "the cluster does not know this session, or has forgotten it: start a new one"
	case parley.CodeForgotten:
		r.Detail = fmt.Sprintf("command %d of the session was declared answered", q.Seq)
	}
	return r
}

// refuseHost returns the refusal of a device whose host the policy does not allow, with the command that
// allows it.
func refuseHost(d parley.Device) parley.Result {
	r := reply{code: parley.CodePermissionDenied, reason: reasonDeviceHost}.result()
	r.Detail = "the cluster may not send notifications to this host: root on a node can allow it with " +
		"'parley admin policy push-hosts " + d.Host() + "'. A port is part of the host. " +
		"The command replaces the list, so add the hosts that are allowed already"
	return r
}

const missingIssuer = "the user who makes the request does not exist"

// missingUserOf returns the text for a command about a room that names a user who does not exist.
func missingUserOf(c parley.Command) string {
	if c, ok := c.(parley.SetRole); ok && c.User != "" {
		return NoSuchUser(c.User).Detail
	}
	return missingIssuer
}

// NoSuchUser returns the error for a user or a room that does not exist.
func NoSuchUser(name string) *parley.Error {
	err := parley.Errorf(parley.CodeNoSuchUser, "no %s is named %.80q", kindOf(name), name)
	if isRoom(name) {
		err.Reason = parley.ReasonNoSuchRoom
	}
	return err
}

// kindOf returns "room" for the name of a room, and else "user".
func kindOf(name string) string {
	if isRoom(name) {
		return "room"
	}
	return "user"
}

// Malformed returns an error if a request has no command or inconsistent session numbers, else nil.
func Malformed(r parley.Request) *parley.Error {
	switch {
	case r.Command == nil:
		return parley.Errorf(parley.CodeBadRequest, "there is no command")
	case (r.Session == parley.SessionID{}) != (r.Seq == 0):
		return parley.Errorf(parley.CodeBadRequest, "command %d in session %v: a session and a number belong together",
			r.Seq, r.Session).WithReason(parley.ReasonBadSessionNumbers)
	case r.Answered != 0 && r.Answered >= r.Seq:
		return parley.Errorf(parley.CodeBadRequest, "number %d declares %d answered",
			r.Seq, r.Answered).WithReason(parley.ReasonBadSessionNumbers)
	}
	return nil
}
