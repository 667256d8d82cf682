package fsm

import (
	"fmt"
	"math"
	"strings"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/name"
)

// This file has one row for each refusal of the state machine. A row is named after its public
// [parley.Reason], or more exactly where one reason has several texts. A new row takes any number that
// neither another row nor a constant of type [reason] has.

// reasonInfo is what clients learn about a refusal.
type reasonInfo struct {
	name parley.Reason // for programs
	text string        // for people; {value} and {size} stand for the numbers of the reply
}

// reasons has the refusals by their numbers. Only [defineRefusal] writes to it.
var reasons [math.MaxUint8 + 1]reasonInfo

// defineRefusal registers a refusal while the package is initialized, and returns its reply. It panics
// if the number is taken.
func defineRefusal(number reason, code parley.Code, public parley.Reason, text string) reply {
	if other := reasons[number].name; other != "" {
		panic(fmt.Sprintf("the refusals %s and %s both have the number %d: give the new one another", other, public, number))
	}
	reasons[number] = reasonInfo{public, text}
	return reply{code: code, reason: number}
}

// Sessions and the log.
var (
	refusedSessionWindowFull = defineRefusal(16, parley.CodeOverloaded, parley.ReasonSessionWindowFull,
		"limit of {value} stored replies in a session reached: raise Answered")
	refusedDiskFull = defineRefusal(19, parley.CodeMailboxFull, parley.ReasonDiskFull,
		"disk nearly full: the cluster accepts no new messages, users and rooms until there is space")
	refusedOutOfOrder = defineRefusal(30, parley.CodeOutOfOrder, parley.CodeOutOfOrder.Reason(),
		"a command of the session is missing: the last one was number {value}")
	refusedBadSessionNumbers = defineRefusal(31, parley.CodeBadRequest, parley.ReasonBadSessionNumbers,
		"Session, Seq and Answered do not fit each other or the command")
	refusedNotEncodable = defineRefusal(160, parley.CodeBadRequest, parley.ReasonNotEncodable,
		"the command cannot be stored in the log without a change: this is a bug, please report it")
	refusedSecretNotHashed = defineRefusal(60, parley.CodeBadRequest, parley.ReasonSecretNotHashed,
		"passwords and invitation codes must be hashed before they are replicated")
)

// Names. Where the name must exist already, [foldWith] replaces the code.
var (
	refusedNameEmpty = defineRefusal(32, parley.CodeBadName, parley.ReasonNameEmpty,
		name.ErrEmpty.Error())
	refusedNameTooLong = defineRefusal(33, parley.CodeBadName, parley.ReasonNameTooLong,
		name.ErrLong.Error())
	refusedNameHasComma = defineRefusal(34, parley.CodeBadName, parley.ReasonNameHasComma,
		name.ErrComma.Error())
	refusedNameHasBadCharacter = defineRefusal(35, parley.CodeBadName, parley.ReasonNameHasBadCharacter,
		name.ErrChars.Error())
	refusedNameIsRoom = defineRefusal(38, parley.CodeBadName, parley.ReasonNameIsRoom,
		name.ErrIsRoom.Error())
	refusedBadUserName = defineRefusal(68, parley.CodeBadName, parley.ReasonBadUserName,
		name.ErrUser.Error())
	refusedBadRoomName = defineRefusal(39, parley.CodeBadName, parley.ReasonBadRoomName,
		name.ErrRoom.Error())
	refusedNameMixesScripts = defineRefusal(46, parley.CodeBadName, parley.ReasonNameMixesScripts,
		name.ErrScripts.Error())
	refusedNameReserved = defineRefusal(67, parley.CodeBadName, parley.ReasonNameReserved,
		name.ErrReserved.Error())
)

// Logins and rights.
var (
	refusedLoginRequired = defineRefusal(50, parley.CodeUnauthenticated, parley.ReasonLoginRequired,
		parley.NeedsLogin.Detail)
	refusedLoginExpired = defineRefusal(51, parley.CodeUnauthenticated, parley.ReasonLoginExpired,
		parley.LoginEnded.Detail)
	refusedTicketRevoked = defineRefusal(77, parley.CodeUnauthenticated, parley.ReasonTicketRevoked,
		parley.TicketRevoked.Detail)
	refusedLinkOfRemovedNode = defineRefusal(78, parley.CodePermissionDenied, parley.ReasonNodesOnly,
		"this node is not a member of the cluster: make the link at another one")
	refusedOtherUser = defineRefusal(52, parley.CodePermissionDenied, parley.ReasonOtherUser,
		parley.NeedsOwner.Detail)
	refusedAdminRequired = defineRefusal(53, parley.CodePermissionDenied, parley.ReasonAdminRequired,
		parley.NeedsAdmin.Detail)
	refusedSenderNeedsLogin = defineRefusal(54, parley.CodeUnauthenticated, parley.ReasonSenderNeedsLogin,
		"this sender needs a login, because the user of that name has a password or is disabled")
	refusedRootRequired = defineRefusal(91, parley.CodePermissionDenied, parley.ReasonRootRequired,
		parley.NeedsRoot.Detail)
	refusedTargetIsAdministrator = defineRefusal(92, parley.CodePermissionDenied, parley.ReasonTargetIsAdministrator,
		"this user is an administrator: root on a node can use 'parley admin disable', 'enable' or 'passwd'")
	refusedDisabledByRoot = defineRefusal(99, parley.CodePermissionDenied, parley.ReasonDisabledByRoot,
		"root or the list of staff has disabled this user: only root on a node can undo that, with 'parley admin enable'")
	refusedLastAdministrator = defineRefusal(100, parley.CodePermissionDenied, parley.ReasonLastAdministrator,
		"the last administrator cannot delete their account: ask root on a node to run 'parley admin promote' for somebody else first")
)

// Users, invitations and reset links.
var (
	refusedTooManyUsers = defineRefusal(13, parley.CodeTooManyUsers, parley.ReasonTooManyUsers,
		"limit of {value} users reached")
	refusedTooManyUninvitedUsers = defineRefusal(22, parley.CodeTooManyUsers, parley.ReasonTooManyUninvitedUsers,
		"limit of {value} users without an invitation reached: ask an administrator for one")
	refusedTooManyInvites = defineRefusal(18, parley.CodeTooManyInvites, parley.CodeTooManyInvites.Reason(),
		"limit of {value} invitations reached: revoke one")
	refusedPasswordNeeded = defineRefusal(55, parley.CodePasswordNeeded, parley.CodePasswordNeeded.Reason(),
		"the user needs a password")
	refusedInviteNeeded = defineRefusal(56, parley.CodeInviteNeeded, parley.CodeInviteNeeded.Reason(),
		"the invitation code is missing, unknown, used up or expired")
	refusedPasswordNeededForAdministrator = defineRefusal(93, parley.CodePasswordNeeded, parley.CodePasswordNeeded.Reason(),
		"an administrator needs a password")
	refusedBadInviteLimits = defineRefusal(94, parley.CodeBadRequest, parley.ReasonBadLinkLimits,
		fmt.Sprintf(
			"an invitation by an administrator must expire within %d days and have at most %d uses; one that makes an administrator has one use",
			inDays(parley.MaxInviteLifetime), maxInviteUses))
	refusedTooManyInviteLinks = defineRefusal(95, parley.CodeTooManyInvites, parley.ReasonTooManyLinks,
		"limit of {value} invitations for each administrator reached: revoke one")
	refusedBadResetLink = defineRefusal(96, parley.CodePermissionDenied, parley.ReasonBadResetLink,
		parley.BadResetLink.Detail)
	refusedBadResetLifetime = defineRefusal(97, parley.CodeBadRequest, parley.ReasonBadLinkLimits,
		fmt.Sprintf("a reset link must expire within %d days", inDays(parley.MaxResetLifetime)))
	refusedTooManyResetLinks = defineRefusal(98, parley.CodeTooManyInvites, parley.ReasonTooManyLinks,
		"limit of {value} reset links for each administrator reached: wait until one is used or expires")
)

// Tokens and webhooks.
var (
	refusedTooManyTokens = defineRefusal(17, parley.CodeTooManyTokens, parley.ReasonTooManyTokens,
		"limit of {value} tokens for each user reached: revoke one")
	refusedTooManyWebhooks = defineRefusal(74, parley.CodeTooManyTokens, parley.ReasonTooManyWebhooks,
		"limit of {value} webhooks of a room reached: revoke one")
	refusedNoSuchWebhook = defineRefusal(75, parley.CodeNoSuchToken, parley.ReasonNoSuchWebhook,
		"the room has no such webhook, or another user has created it: then only a moderator can revoke it")
	refusedNoWebhookToAdopt = defineRefusal(143, parley.CodeNoSuchToken, parley.ReasonNoSuchWebhook,
		"the room has no such webhook, or it has expired or was revoked: list the room's webhooks, or create a new one")
	refusedRoleTooLowToAdopt = defineRefusal(144, parley.CodePermissionDenied, parley.ReasonRoleTooLow,
		"only moderators and owners of the room can take over a webhook: ask one of them")
	refusedTokenIDTaken = defineRefusal(76, parley.CodeBadRequest, parley.ReasonTokenIDTaken,
		"there is another token with this ID: make a new one")
	refusedPasswordNeededForToken = defineRefusal(174, parley.CodePasswordNeeded, parley.CodePasswordNeeded.Reason(),
		"only a user with a password can have tokens and webhooks: set one first, in the web client or with 'parley passwd'")
	refusedBadTokenLabel = defineRefusal(57, parley.CodeBadRequest, parley.ReasonBadTokenLabel,
		fmt.Sprintf("the label of a token must be one line of valid UTF-8: limit %d bytes", maxLabel))
	refusedBadTokenRoom = defineRefusal(61, parley.CodeBadRequest, parley.ReasonBadTokenRoom,
		"a token for a room needs the name of a room, such as #ops, and the scope send-only or read-only")
	refusedUrgentNeedsWebhook = defineRefusal(225, parley.CodeBadRequest, parley.ReasonUrgentNeedsWebhook,
		"only a webhook can be marked as urgent: give the token a room and the scope send-only")
	refusedBadTokenScope = defineRefusal(58, parley.CodeBadRequest, parley.ReasonBadTokenScope,
		"the scope of the token is unknown")
)

// The policy.
var (
	refusedBadPolicyPushHosts = defineRefusal(120, parley.CodeBadRequest, parley.ReasonBadPolicy,
		fmt.Sprintf("push hosts must be like browsers, ntfy.example.org, 10.0.0.5:8080 or *.example.org, in lower case, and have at most %d bytes", parley.MaxPushHosts))
	refusedBadPublicHost = defineRefusal(145, parley.CodeBadRequest, parley.ReasonBadPolicy,
		"give the name of a host on the internet, such as ntfy.example.org, without https://, a port or a path: "+
			"only root on a node can allow other hosts, with 'parley admin policy push-hosts'")
	refusedPushHostsFull = defineRefusal(146, parley.CodeBadRequest, parley.ReasonBadPolicy,
		"the list of push hosts would have {size} bytes, and the limit is {value}: root on a node can shorten it with 'parley admin policy push-hosts'")
	refusedBadPolicyFileSize = defineRefusal(141, parley.CodeBadRequest, parley.ReasonBadPolicy,
		"the policy file-size is too large: limit 1 GiB")
	refusedBadPolicy = defineRefusal(59, parley.CodeBadRequest, parley.ReasonBadPolicy,
		fmt.Sprintf("the policy has an unknown mode, or too many tokens for each user: limit %d", maxTokens))
)

// Single sign-on.
var (
	refusedBadPolicyForSSO = defineRefusal(176, parley.CodeBadRequest, parley.ReasonBadPolicy,
		"single sign-on works only with 'parley admin policy auth required' and 'parley admin policy registration invite': "+
			"otherwise anybody could take a colleague's name, or come back after leaving")
	refusedBadSSOProvider = defineRefusal(177, parley.CodeBadRequest, parley.ReasonBadPolicy,
		fmt.Sprintf("single sign-on needs a name, an issuer and a client ID, and each setting must be one line of at most %d bytes", parley.MaxProviderText))
	refusedBadSSOClaims = defineRefusal(102, parley.CodeBadRequest, parley.ReasonBadPolicy,
		fmt.Sprintf("each required claim needs a name and a value, such as hd=example.org, and there can be at most %d", parley.MaxSSOClaims))
	refusedSSOOff = defineRefusal(178, parley.CodePermissionDenied, parley.ReasonSSOOff,
		parley.SSOOff.Detail)
	refusedBadSSOProof = defineRefusal(179, parley.CodePermissionDenied, parley.ReasonBadSSOProof,
		parley.BadSSOProof.Detail)
	refusedSSONameNeeded = defineRefusal(180, parley.CodePermissionDenied, parley.ReasonSSONameNeeded,
		"this SSO login has no user yet: choose a name, or link your existing user")
	refusedUserDisabled = defineRefusal(181, parley.CodeUnauthenticated, parley.ReasonUserDisabled,
		parley.UserDisabled.Detail)
	refusedPersonAlreadyLinked = defineRefusal(182, parley.CodePermissionDenied, parley.ReasonAlreadyLinked,
		"this SSO login belongs to another user: root on a node can end that with 'parley admin unlink'")
	refusedUserAlreadyLinked = defineRefusal(183, parley.CodePermissionDenied, parley.ReasonAlreadyLinked,
		"this user belongs to another SSO login: root on a node can end that with 'parley admin unlink'")
	refusedAddressAlreadyLinked = defineRefusal(184, parley.CodePermissionDenied, parley.ReasonAlreadyLinked,
		"another user has this address: 'parley admin users' shows who")
	refusedBadAddress = defineRefusal(185, parley.CodeBadRequest, parley.ReasonBadAddress,
		fmt.Sprintf("this is not an email address, such as ann@example.org, of at most %d bytes", parley.MaxAddress))
	refusedNotLinked = defineRefusal(186, parley.CodeBadRequest, parley.ReasonNotLinked,
		"the user has no SSO identity")
)

// Profiles and devices.
var (
	refusedBadDevice = defineRefusal(121, parley.CodeBadText, parley.ReasonBadDevice,
		"a device must be JSON of at most 2048 bytes, with an http or https URL as its endpoint, and with valid keys or none")
	refusedDeviceNeedsTLS = defineRefusal(147, parley.CodeBadText, parley.ReasonBadDevice,
		"the cluster may send notifications to this host only with TLS: begin the URL with https://")
	refusedPushHostNotAllowed = defineRefusal(122, parley.CodePermissionDenied, parley.ReasonPushHostNotAllowed,
		"the cluster may not send notifications to this host: root on a node can allow it with 'parley admin policy push-hosts'")
	refusedTooManyAnnouncements = defineRefusal(79, parley.CodeMailboxFull, parley.ReasonAllProfilesFull,
		"limit of {value} bytes in all profiles and in the pending notifications about devices reached: try again later")
	refusedTooManyDevices = defineRefusal(123, parley.CodeMailboxFull, parley.ReasonTooManyDevices,
		"limit of {value} devices for each user reached: remove one with 'parley notify remove'")
	refusedNoSuchDevice = defineRefusal(215, parley.CodeBadRequest, parley.ReasonNoSuchDevice,
		"the user has no such device: 'parley notify list' shows the IDs")
	refusedBadQuietHours = defineRefusal(124, parley.CodeBadText, parley.ReasonBadQuietHours,
		"quiet hours must be two times and a time zone, such as 22:00-07:00 Europe/Berlin")
	refusedBadProfileKey = defineRefusal(105, parley.CodeBadText, parley.ReasonBadProfileKey,
		fmt.Sprintf("a key in a profile must be valid UTF-8 with 1 to %d bytes", maxItemKey))
	refusedProfileFull = defineRefusal(106, parley.CodeMailboxFull, parley.ReasonProfileFull,
		fmt.Sprintf("limit of %d bytes in the profile of a user reached: delete an item", maxProfile))
	refusedAllProfilesFull = defineRefusal(107, parley.CodeMailboxFull, parley.ReasonAllProfilesFull,
		"limit of {value} bytes in the profiles of all users reached: delete an item")
)

// Rooms.
var (
	refusedTooManyRooms = defineRefusal(40, parley.CodeTooManyUsers, parley.ReasonTooManyRooms,
		"limit of {value} rooms reached")
	refusedTooManyRoomsJoined = defineRefusal(41, parley.CodeTooManyUsers, parley.ReasonTooManyRoomsJoined,
		"limit of {value} rooms for each user reached: leave one")
	refusedTooManyRoomsCreated = defineRefusal(23, parley.CodeTooManyUsers, parley.ReasonTooManyRoomsCreated,
		"limit of {value} rooms that one user has created reached: delete one")
	refusedRoomFull = defineRefusal(42, parley.CodeTooManyUsers, parley.ReasonRoomFull,
		"limit of {value} members of a room reached")
	refusedTooManyMemberships = defineRefusal(63, parley.CodeTooManyUsers, parley.ReasonTooManyMemberships,
		"limit of {value} members of all rooms together reached")
	refusedTooManyBans = defineRefusal(62, parley.CodeTooManyUsers, parley.ReasonTooManyBans,
		"limit of {value} banned users of a room reached: let users join by invitation only")
	refusedRoleTooLow = defineRefusal(43, parley.CodePermissionDenied, parley.ReasonRoleTooLow,
		"the user's role in the room does not allow this")
	refusedTargetNotAMember = defineRefusal(161, parley.CodePermissionDenied, parley.ReasonTargetNotAMember,
		"the user must join the room before getting this role: invite them")
	refusedNotAMember = defineRefusal(44, parley.CodePermissionDenied, parley.ReasonNotAMember,
		"only members can speak and read in a room: join it first")
	refusedRoomModerated = defineRefusal(64, parley.CodePermissionDenied, parley.ReasonRoomModerated,
		"only moderators and owners can speak in this room, unless one of them makes you a speaker")
	refusedRoomInviteOnly = defineRefusal(65, parley.CodePermissionDenied, parley.ReasonRoomInviteOnly,
		"the room is by invitation only: ask one of its moderators")
	refusedBanned = defineRefusal(66, parley.CodePermissionDenied, parley.ReasonBanned,
		"the user is banned from the room")
	refusedRoleTooLowForTopic = defineRefusal(169, parley.CodePermissionDenied, parley.ReasonRoleTooLow,
		"only moderators and owners can set the topic in this room: ask one of them")
	refusedRoleTooLowToManage = defineRefusal(170, parley.CodePermissionDenied, parley.ReasonRoleTooLow,
		"only moderators and owners can invite users and set the topic in this room: ask one of them")
	refusedRoleTooLowForSettings = defineRefusal(171, parley.CodePermissionDenied, parley.ReasonRoleTooLow,
		"only moderators and owners can change other settings than the topic: ask one of them")
	refusedTargetBanned = defineRefusal(172, parley.CodePermissionDenied, parley.ReasonTargetBanned,
		"the user is banned from the room: ask a moderator to lift the ban")
	refusedTooManyInvitedUsers = defineRefusal(173, parley.CodeTooManyUsers, parley.ReasonTooManyInvitedUsers,
		"limit of {value} invited users who have not joined the room reached: ask a moderator, who can invite more")
	refusedBadComment = defineRefusal(190, parley.CodeBadText, parley.ReasonBadComment,
		fmt.Sprintf("the comment must be one line of valid UTF-8 with at most %d bytes", maxTopic))
	refusedBadTopic = defineRefusal(45, parley.CodeBadText, parley.ReasonBadTopic,
		fmt.Sprintf("the topic must be one line of valid UTF-8 with at most %d bytes", maxTopic))
	refusedNoSuchUser = defineRefusal(69, parley.CodeNoSuchUser, parley.ReasonNoSuchUser,
		"") // Explain adds the text, which quotes the request
	refusedNoSuchIssuer = defineRefusal(242, parley.CodeNoSuchUser, parley.ReasonNoSuchUser,
		missingIssuer)
)

// Messages.
var (
	refusedTooManyUnreadMessages = defineRefusal(10, parley.CodeMailboxFull, parley.ReasonTooManyUnreadMessages,
		"limit of {value} unread messages reached")
	refusedTooManyUnreadBytes = defineRefusal(11, parley.CodeMailboxFull, parley.ReasonTooManyUnreadBytes,
		"{size} more bytes exceed the limit of {value} bytes of unread messages")
	refusedTextTooLarge = defineRefusal(12, parley.CodeBodyTooLarge, parley.ReasonTextTooLarge,
		"the text has {size} bytes: limit {value}")
	refusedAllMailboxesFull = defineRefusal(14, parley.CodeMailboxFull, parley.ReasonAllMailboxesFull,
		"limit of {value} bytes of unread messages in all mailboxes reached")
	refusedHistoryFull = defineRefusal(20, parley.CodeMailboxFull, parley.ReasonHistoryFull,
		"limit of {value} bytes of kept messages in all rooms reached, and this room has too few to make space")
	refusedNewMemberEvictionLimit = defineRefusal(21, parley.CodeMailboxFull, parley.ReasonNewMemberEvictionLimit,
		"the room is full, and all its new members together can push out at most {value} of its messages in an hour: try again later")
	refusedNewMemberRateLimit = defineRefusal(111, parley.CodeMailboxFull, parley.ReasonNewMemberRateLimit,
		"the room is more than half full, so all its new members together can write {size} messages or {value} bytes in an hour: "+
			"try again after the full hour, or ask to be made a moderator")
	refusedRoomRateLimit = defineRefusal(110, parley.CodeMailboxFull, parley.ReasonRoomRateLimit,
		"the room is more than half full, so this member can write {size} messages or {value} bytes in an hour: "+
			"try again after the full hour, or ask to be made a moderator")
	refusedBadSender = defineRefusal(36, parley.CodeBadText, parley.ReasonBadSender,
		fmt.Sprintf("the sender must have a name that a user can have: at most %d bytes, and no spaces; only webhooks call themselves as they like", maxName))
	refusedInvalidUTF8 = defineRefusal(37, parley.CodeBadText, parley.ReasonInvalidUTF8,
		"the text is not valid UTF-8")
	refusedNoSuchMessage = defineRefusal(48, parley.CodeBadRequest, parley.ReasonNoSuchMessage,
		"the message to edit or delete is not there, or is no longer kept")
	refusedNotAuthorToDelete = defineRefusal(49, parley.CodePermissionDenied, parley.ReasonNotAuthor,
		"only the sender of a message or a moderator of the room can delete it")
	refusedNotAuthorToEdit = defineRefusal(70, parley.CodePermissionDenied, parley.ReasonNotAuthor,
		"only the author of a message can edit it")
	refusedBadEdit = defineRefusal(71, parley.CodeBadRequest, parley.ReasonBadEdit,
		"an edit needs a text, and reactions cannot be edited: delete the message instead")
	refusedTooManyEdits = defineRefusal(72, parley.CodeMailboxFull, parley.ReasonTooManyEdits,
		"limit of {value} edits of a message reached: send a new message")
	refusedTooOldToEdit = defineRefusal(89, parley.CodeMailboxFull, parley.ReasonTooOldToEdit,
		"the message is too old to edit, because later ones have {value} edits: send a new message")
	refusedNoSpaceForEdits = defineRefusal(73, parley.CodeMailboxFull, parley.ReasonNoSpaceForEdits,
		"there is no space for more edits: limit {value} bytes; send a new message")
	refusedBadAttributes = defineRefusal(47, parley.CodeBadText, parley.ReasonBadAttributes,
		"the attributes of the message are malformed, have more than 512 bytes, or have a kind that only the cluster uses")
)

// Files.
var (
	refusedUploadAgain = defineRefusal(135, parley.CodeUploadAgain, parley.CodeUploadAgain.Reason(),
		"the sender has no such upload, it is deleted or older than 2 hours, or too few nodes have it: upload the file again")
	refusedFilesDisabled = defineRefusal(136, parley.CodePermissionDenied, parley.ReasonFilesDisabled,
		"an administrator has turned files off")
	refusedFileTooLarge = defineRefusal(137, parley.CodeBodyTooLarge, parley.ReasonFileTooLarge,
		"the file is too large: limit {value} bytes (policy file-size)")
	refusedUserFileQuota = defineRefusal(138, parley.CodeMailboxFull, parley.ReasonUserFileQuota,
		"limit of {value} bytes or {size} files for each user reached (policy files-per-user): delete messages with files")
	refusedClusterFileQuota = defineRefusal(139, parley.CodeMailboxFull, parley.ReasonClusterFileQuota,
		"limit of {value} bytes or {size} files of all users reached (policy files): delete messages with files, or ask an administrator")
	refusedFileNotAllowed = defineRefusal(140, parley.CodeBadText, parley.ReasonFileNotAllowed,
		"only a new message can have a file, and no edit, reaction or redaction")
)

// Paging.
var (
	refusedBadConfirmLink = defineRefusal(216, parley.CodePermissionDenied, parley.ReasonBadConfirmLink,
		"this link confirms nothing, perhaps because its device or a node was removed: confirm in a newer notification, in the web client, or with 'parley confirm'")
	refusedUrgentMessageEnded = defineRefusal(217, parley.CodeBadRequest, parley.ReasonUrgentMessageEnded,
		"this urgent message has already ended")
	refusedUrgentNeedsLogin = defineRefusal(125, parley.CodePermissionDenied, parley.ReasonUrgentNeedsLogin,
		parley.UrgentNeedsLogin.Detail)
	refusedUrgentNeedsModerator = defineRefusal(126, parley.CodePermissionDenied, parley.ReasonUrgentNeedsModerator,
		"only moderators and owners can send urgent messages in this room")
	refusedMentionAllNeedsModerator = defineRefusal(127, parley.CodePermissionDenied, parley.ReasonMentionAllNeedsModerator,
		"only moderators and owners can mention everybody in this room: mention somebody with @ in an urgent message")
	refusedUrgentNotAllowed = defineRefusal(128, parley.CodeBadText, parley.ReasonUrgentNotAllowed,
		"a message of this kind cannot be urgent")
	refusedTooManyUrgentMessages = defineRefusal(129, parley.CodeMailboxFull, parley.ReasonTooManyUrgentMessages,
		"limit of {value} open urgent messages for each person reached: cancel one, or wait until one ends")
	refusedNeedsOwnLogin = defineRefusal(142, parley.CodePermissionDenied, parley.ReasonUrgentNeedsLogin,
		"this needs a user's login with a password or a full token: set a password with 'parley passwd'")
	refusedConfirmNeedsLogin = defineRefusal(130, parley.CodePermissionDenied, parley.ReasonUrgentNeedsLogin,
		"a confirmation needs a login with a password or a full token: set a password with 'parley passwd'")
	refusedNoSuchUrgentMessage = defineRefusal(131, parley.CodeBadRequest, parley.ReasonNoSuchUrgentMessage,
		"this conversation has no urgent message with this ID")
	refusedNotAuthorToCancel = defineRefusal(201, parley.CodePermissionDenied, parley.ReasonNotAuthor,
		"only the sender of an urgent message or a moderator of the room can cancel it: confirm it instead")
	refusedNoSuchReport = defineRefusal(202, parley.CodeNoSuchUser, parley.ReasonNoSuchReport,
		fmt.Sprintf("this conversation has no such urgent message that the user may see, or it is older than the last %d", maxFinalReports))
	refusedOnCallNotAMember = defineRefusal(203, parley.CodePermissionDenied, parley.ReasonTargetNotAMember,
		"only a member of the room can be on call: the user must join it first")
	refusedBadEscalation = defineRefusal(204, parley.CodeBadRequest, parley.ReasonBadEscalation,
		fmt.Sprintf("an urgent message must escalate before it ends: the delay must be less than %.0f seconds", parley.UrgentFor.Seconds()))
	refusedNoSuchOnCallUser = defineRefusal(241, parley.CodeNoSuchUser, parley.ReasonNoSuchUser,
		"the user who is to be on call does not exist: check the name")
	refusedOnCallDisabled = defineRefusal(205, parley.CodePermissionDenied, parley.ReasonTargetNotAMember,
		"a user who is disabled cannot be on call: choose another member")
)

// Alerts.
var (
	refusedWebhooksOnly = defineRefusal(206, parley.CodePermissionDenied, parley.ReasonTokenScope,
		"only a webhook can post alerts: parley token issue --room '#ROOM' --scope send-only")
	refusedBadAlert = defineRefusal(207, parley.CodeBadRequest, parley.ReasonBadAlert,
		fmt.Sprintf("a post can have %d alerts, each with a fingerprint, a known state, and times from 1970 to 2286", parley.MaxAlerts))
	refusedBadAlertSelection = defineRefusal(208, parley.CodeBadRequest, parley.ReasonBadAlert,
		"the selection is not valid: take it from a list of alerts, a report or a notification; an undo needs that of a single alert")
	refusedNoAlertToConfirm = defineRefusal(209, parley.CodeBadRequest, parley.ReasonUrgentMessageEnded,
		"nothing was confirmed: these alerts are confirmed already, or have ended")
	refusedNoConfirmationToUndo = defineRefusal(210, parley.CodeBadRequest, parley.ReasonUrgentMessageEnded,
		"nothing was undone: this alert is not confirmed, is resolved, or has changed since it was listed")
	refusedAlertsPageAgain = defineRefusal(211, parley.CodeBadRequest, parley.ReasonAlertsPageAgain,
		"nothing was confirmed, because the alerts that page now are newer: confirm them in the newest notification, or in the list of alerts")
	refusedAlertNotCancelable = defineRefusal(212, parley.CodePermissionDenied, parley.ReasonNotAuthor,
		"an alert cannot be canceled: confirm it instead, or revoke its webhook")
)

// Refusals that a gateway makes before the command reaches the log. [reasonNamed] finds them.
var (
	_ = defineRefusal(150, parley.CodeTooManyUsers, parley.ReasonCreationRateLimit,
		"this address has created too many users and rooms: try again later")
	_ = defineRefusal(151, parley.CodeBadPassword, parley.ReasonBadPasswordLength,
		"the password is too short or too long")
	_ = defineRefusal(152, parley.CodeBadPassword, parley.ReasonBadPasswordCharacter,
		"the password has control characters, or is not valid UTF-8")
	_ = defineRefusal(153, parley.CodeUnauthenticated, parley.ReasonWrongCurrentPassword,
		"the current password is wrong")
	_ = defineRefusal(101, parley.CodePermissionDenied, parley.ReasonPasswordLoginRequired,
		"this needs a login with the password")
	_ = defineRefusal(154, parley.CodeTooManyUsers, parley.ReasonTooManyUsers,
		"the limit of users is reached")
	_ = defineRefusal(155, parley.CodeTooManyUsers, parley.ReasonTooManyUninvitedUsers,
		"the limit of users without an invitation is reached: ask an administrator for one")
)

// reasonNamed returns the reason under which a session stores a [parley.Refuse] with this name, or 0
// if there is none. Such a refusal comes without numbers, so only a text that needs none will do.
func reasonNamed(public parley.Reason) reason {
	if public == "" {
		return 0
	}
	for n, info := range &reasons { // in numeric order, so that all nodes choose the same
		if info.name == public && !strings.Contains(info.text, "{value}") {
			return reason(n)
		}
	}
	return 0
}

// nameRefusals maps the errors of package name to refusals.
var nameRefusals = map[error]reply{
	name.ErrEmpty:    refusedNameEmpty,
	name.ErrLong:     refusedNameTooLong,
	name.ErrComma:    refusedNameHasComma,
	name.ErrChars:    refusedNameHasBadCharacter,
	name.ErrScripts:  refusedNameMixesScripts,
	name.ErrIsRoom:   refusedNameIsRoom,
	name.ErrUser:     refusedBadUserName,
	name.ErrRoom:     refusedBadRoomName,
	name.ErrReserved: refusedNameReserved,
}
