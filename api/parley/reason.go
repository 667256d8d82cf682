package parley

import "errors"

//go:generate go test -run TestReasonsPageIsCurrent -update

// Reason names the exact cause of a refusal or an error, such as "DISK_FULL". Its [Code] is the
// class: several reasons can share one. Clients compare reasons, and never the text in Detail.
//
// A code that has only one cause needs no constant here: its own name, [Code.Reason], is the
// reason. The field Reason of a [Result] or an [Error] may be empty then, so read it with
// [ReasonOf]. New reasons can appear; a client that does not know one goes by the code.
//
// The constants are grouped by their usual code. A few also come with another one. The table in
// docs/reasons.md is generated from them and their comments.
type Reason string

// ReasonOf returns the reason of the *Error that err is or wraps. If there is none, it returns the
// name of [CodeOf](err). It returns "" for nil. For a [Result], pass [Result.Err].
func ReasonOf(err error) Reason {
	if err == nil {
		return ""
	}
	e, ok := errors.AsType[*Error](err)
	if ok && e.Reason != "" {
		return e.Reason
	}
	return CodeOf(err).Reason()
}

// WithReason returns a copy of e with the given reason.
func (e *Error) WithReason(r Reason) *Error {
	c := *e
	c.Reason = r
	return &c
}

// Users, rooms and reports that do not exist. The code is [CodeNoSuchUser].
const (
	// No user has this name.
	ReasonNoSuchUser Reason = "NO_SUCH_USER"
	// No room has this name, or the user asks for the description of a hidden room.
	ReasonNoSuchRoom Reason = "NO_SUCH_ROOM"
	// The conversation has no such urgent message that the user may see, or its report is forgotten.
	ReasonNoSuchReport Reason = "NO_SUCH_REPORT"
	// The room is hidden from this user, who was removed from it.
	ReasonRemovedFromRoom Reason = "REMOVED_FROM_ROOM"
)

// Invalid names. The code is [CodeBadName], or [CodeNoSuchUser] where the name must exist already.
const (
	// The name is empty.
	ReasonNameEmpty Reason = "NAME_EMPTY"
	// The name has more than 64 bytes.
	ReasonNameTooLong Reason = "NAME_TOO_LONG"
	// The name contains a comma.
	ReasonNameHasComma Reason = "NAME_HAS_COMMA"
	// The name contains a space, an emoji or another forbidden character.
	ReasonNameHasBadCharacter Reason = "NAME_HAS_BAD_CHARACTER"
	// A word of the name mixes scripts, such as Latin and Cyrillic.
	ReasonNameMixesScripts Reason = "NAME_MIXES_SCRIPTS"
	// The name stands for several users, as "all" does.
	ReasonNameReserved Reason = "NAME_RESERVED"
	// A user's name is needed, but this one begins with #.
	ReasonNameIsRoom Reason = "NAME_IS_ROOM"
	// A user's name contains a sign that has a meaning in IRC.
	ReasonBadUserName Reason = "BAD_USER_NAME"
	// A room's name does not begin with #, or contains * or ?.
	ReasonBadRoomName Reason = "BAD_ROOM_NAME"
)

// Invalid patterns. The code is [CodeBadPattern].
const (
	// The pattern matched no name within the time limit.
	ReasonPatternTooSlow Reason = "PATTERN_TOO_SLOW"
	// The search has too many words, or a word that is too long.
	ReasonSearchTooLong Reason = "SEARCH_TOO_LONG"
)

// Invalid texts. The code is [CodeBadText].
const (
	// The text is not valid UTF-8.
	ReasonInvalidUTF8 Reason = "INVALID_UTF8"
	// The sender's name is not one that a user could have.
	ReasonBadSender Reason = "BAD_SENDER"
	// The attributes of the message are malformed, too large or reserved.
	ReasonBadAttributes Reason = "BAD_ATTRIBUTES"
	// The topic is too long, or is not one line of UTF-8.
	ReasonBadTopic Reason = "BAD_TOPIC"
	// The comment on leaving a room or removing a member is too long, or is not one line of UTF-8.
	ReasonBadComment Reason = "BAD_COMMENT"
	// The key of a profile item is empty, too long or not UTF-8.
	ReasonBadProfileKey Reason = "BAD_PROFILE_KEY"
	// The description of a device for notifications is invalid.
	ReasonBadDevice Reason = "BAD_DEVICE"
	// The quiet hours are not two times and a time zone.
	ReasonBadQuietHours Reason = "BAD_QUIET_HOURS"
	// This kind of message cannot be urgent.
	ReasonUrgentNotAllowed Reason = "URGENT_NOT_ALLOWED"
	// This kind of message cannot have a file.
	ReasonFileNotAllowed Reason = "FILE_NOT_ALLOWED"
	// The post to a webhook or to the API for bots has nothing to show.
	ReasonEmptyPost Reason = "EMPTY_POST"
)

// Invalid passwords. The code is [CodeBadPassword].
const (
	// The new password is too short or too long.
	ReasonBadPasswordLength Reason = "BAD_PASSWORD_LENGTH"
	// The new password has control characters, or is not UTF-8.
	ReasonBadPasswordCharacter Reason = "BAD_PASSWORD_CHARACTER"
)

// Size limits. The code is [CodeBodyTooLarge].
const (
	// The text of the message is too large.
	ReasonTextTooLarge Reason = "TEXT_TOO_LARGE"
	// The file is larger than the policy allows.
	ReasonFileTooLarge Reason = "FILE_TOO_LARGE"
	// The preview of an image is too large.
	ReasonPreviewTooLarge Reason = "PREVIEW_TOO_LARGE"
	// The body of an HTTP request is too large.
	ReasonRequestTooLarge Reason = "REQUEST_TOO_LARGE"
)

// Quotas for stored data. The code is [CodeMailboxFull]. A full disk also refuses new users and
// rooms, with [CodeTooManyUsers].
const (
	// A disk is nearly full.
	ReasonDiskFull Reason = "DISK_FULL"
	// The recipient's mailbox holds too many messages.
	ReasonTooManyUnreadMessages Reason = "TOO_MANY_UNREAD_MESSAGES"
	// The recipient's mailbox holds too many bytes.
	ReasonTooManyUnreadBytes Reason = "TOO_MANY_UNREAD_BYTES"
	// All mailboxes together hold too many bytes.
	ReasonAllMailboxesFull Reason = "ALL_MAILBOXES_FULL"
	// The histories of all rooms together hold too many bytes.
	ReasonHistoryFull Reason = "HISTORY_FULL"
	// A member has written too much this hour into a room that is more than half full.
	ReasonRoomRateLimit Reason = "ROOM_RATE_LIMIT"
	// New members have evicted too many messages of a full room this hour.
	ReasonNewMemberEvictionLimit Reason = "NEW_MEMBER_EVICTION_LIMIT"
	// New members have together written too much this hour into a room that is more than half full.
	ReasonNewMemberRateLimit Reason = "NEW_MEMBER_RATE_LIMIT"
	// The message has been edited too often.
	ReasonTooManyEdits Reason = "TOO_MANY_EDITS"
	// The messages after this one have too many edits.
	ReasonTooOldToEdit Reason = "TOO_OLD_TO_EDIT"
	// Edits take up too many bytes.
	ReasonNoSpaceForEdits Reason = "NO_SPACE_FOR_EDITS"
	// The sender has too many open urgent messages. Those of a webhook count for its creator.
	ReasonTooManyUrgentMessages Reason = "TOO_MANY_URGENT_MESSAGES"
	// The user has too many devices for notifications.
	ReasonTooManyDevices Reason = "TOO_MANY_DEVICES"
	// The user's profile is too large.
	ReasonProfileFull Reason = "PROFILE_FULL"
	// All profiles together are too large.
	ReasonAllProfilesFull Reason = "ALL_PROFILES_FULL"
	// The user has too many files, or too many bytes in files.
	ReasonUserFileQuota Reason = "USER_FILE_QUOTA"
	// All users together have too many files, or too many bytes in files.
	ReasonClusterFileQuota Reason = "CLUSTER_FILE_QUOTA"
	// The user has too many uploads that no message names yet.
	ReasonUserUploadQuota Reason = "USER_UPLOAD_QUOTA"
	// The client's address has too many uploads that no message names yet.
	ReasonAddressUploadQuota Reason = "ADDRESS_UPLOAD_QUOTA"
)

// Quotas for users, rooms and members. The code is [CodeTooManyUsers].
const (
	// The cluster has too many users.
	ReasonTooManyUsers Reason = "TOO_MANY_USERS"
	// Too many users were created without an invitation.
	ReasonTooManyUninvitedUsers Reason = "TOO_MANY_UNINVITED_USERS"
	// The cluster has too many rooms.
	ReasonTooManyRooms Reason = "TOO_MANY_ROOMS"
	// The user is in too many rooms.
	ReasonTooManyRoomsJoined Reason = "TOO_MANY_ROOMS_JOINED"
	// The user has created too many rooms.
	ReasonTooManyRoomsCreated Reason = "TOO_MANY_ROOMS_CREATED"
	// The room has too many members.
	ReasonRoomFull Reason = "ROOM_FULL"
	// All rooms together have too many members.
	ReasonTooManyMemberships Reason = "TOO_MANY_MEMBERSHIPS"
	// The room has too many banned users.
	ReasonTooManyBans Reason = "TOO_MANY_BANS"
	// The room has so many invited users that only moderators can invite more.
	ReasonTooManyInvitedUsers Reason = "TOO_MANY_INVITED_USERS"
	// The client's address creates users and rooms too fast.
	ReasonCreationRateLimit Reason = "CREATION_RATE_LIMIT"
)

// Quotas for tokens and webhooks. The code is [CodeTooManyTokens].
const (
	// The user has too many tokens.
	ReasonTooManyTokens Reason = "TOO_MANY_TOKENS"
	// The room has too many webhooks.
	ReasonTooManyWebhooks Reason = "TOO_MANY_WEBHOOKS"
)

// Tokens, webhooks and invitations that do not exist. The code is [CodeNoSuchToken].
const (
	// The user has no token with this ID.
	ReasonNoSuchToken Reason = "NO_SUCH_TOKEN"
	// The room has no webhook with this ID that this user may revoke.
	ReasonNoSuchWebhook Reason = "NO_SUCH_WEBHOOK"
	// There is no invitation with this ID.
	ReasonNoSuchInvitation Reason = "NO_SUCH_INVITATION"
)

// Quotas for links. The code is [CodeTooManyInvites].
const (
	// The administrator has too many invitations, or too many reset links.
	ReasonTooManyLinks Reason = "TOO_MANY_LINKS"
)

// Downloads. The code is [CodeNoSuchFile].
const (
	// The file exists, but has no preview.
	ReasonNoPreview Reason = "NO_PREVIEW"
	// A stale download has failed, because neither this node nor one that it reaches has the file.
	ReasonFileNotOnNode Reason = "FILE_NOT_ON_NODE"
)

// Stale reads that a node without a majority refuses. The code is [CodeNoQuorum]: another node may answer.
const (
	// Root has turned stale reads off.
	ReasonStaleReadsDisabled Reason = "STALE_READS_DISABLED"
	// The node's data is older than the policy allows.
	ReasonStateTooOld Reason = "STATE_TOO_OLD"
	// The node was removed from the cluster, or its data was replaced by a restore.
	ReasonNodeRemoved Reason = "NODE_REMOVED"
	// The credentials are wrong or have expired as far as the node knows, but it may have missed a change.
	ReasonCredentialsUnconfirmed Reason = "CREDENTIALS_UNCONFIRMED"
)

// Failed authentication. The code is [CodeUnauthenticated].
const (
	// An anonymous client asked for something that needs a login.
	ReasonLoginRequired Reason = "LOGIN_REQUIRED"
	// The password has changed, the token is no longer valid, or the user is deleted or disabled.
	ReasonLoginExpired Reason = "LOGIN_EXPIRED"
	// All tickets have ended, because a node was removed. Log in again, and repeat the request.
	ReasonTicketRevoked Reason = "TICKET_REVOKED"
	// An anonymous client used the name of a user who needs a login.
	ReasonSenderNeedsLogin Reason = "SENDER_NEEDS_LOGIN"
	// The user, the password or the token is wrong; which one is not disclosed.
	ReasonWrongCredentials Reason = "WRONG_CREDENTIALS"
	// The token or the authorization header is malformed.
	ReasonMalformedCredentials Reason = "MALFORMED_CREDENTIALS"
	// A change of password came with the wrong current password.
	ReasonWrongCurrentPassword Reason = "WRONG_CURRENT_PASSWORD"
	// An administrator has disabled the user.
	ReasonUserDisabled Reason = "USER_DISABLED"
)

// Missing rights. The code is [CodePermissionDenied].
const (
	// Only an administrator may do this.
	ReasonAdminRequired Reason = "ADMIN_REQUIRED"
	// Only root on a node may do this, with "parley admin".
	ReasonRootRequired Reason = "ROOT_REQUIRED"
	// The user is an administrator, whom only root can disable or enable, and who can get no reset link.
	ReasonTargetIsAdministrator Reason = "TARGET_IS_ADMINISTRATOR"
	// Root or a list of staff has disabled the user, so only root can enable them.
	ReasonDisabledByRoot Reason = "DISABLED_BY_ROOT"
	// The only enabled administrator cannot delete their own account.
	ReasonLastAdministrator Reason = "LAST_ADMINISTRATOR"
	// The reset link is malformed, used, expired or revoked.
	ReasonBadResetLink Reason = "BAD_RESET_LINK"
	// The request concerns another user's account or mailbox.
	ReasonOtherUser Reason = "OTHER_USER"
	// Only nodes may use this command.
	ReasonNodesOnly Reason = "NODES_ONLY"
	// The scope or the room of the token does not allow this.
	ReasonTokenScope Reason = "TOKEN_SCOPE"
	// The ticket is from a stale login, and only reads.
	ReasonReadOnlyTicket Reason = "READ_ONLY_TICKET"
	// This needs a login with the password, not with a token or a ticket.
	ReasonPasswordLoginRequired Reason = "PASSWORD_LOGIN_REQUIRED"
	// The user's role in the room does not allow this.
	ReasonRoleTooLow Reason = "ROLE_TOO_LOW"
	// The user who is to be invited is banned, and only a moderator can lift the ban.
	ReasonTargetBanned Reason = "TARGET_BANNED"
	// The user who is to get the role has not joined the room.
	ReasonTargetNotAMember Reason = "TARGET_NOT_A_MEMBER"
	// The user is not a member of the room.
	ReasonNotAMember Reason = "NOT_A_MEMBER"
	// Only speakers, moderators and owners may send to the room.
	ReasonRoomModerated Reason = "ROOM_MODERATED"
	// Only invited users may join the room.
	ReasonRoomInviteOnly Reason = "ROOM_INVITE_ONLY"
	// The user is banned from the room.
	ReasonBanned Reason = "BANNED"
	// The message to edit or delete is somebody else's.
	ReasonNotAuthor Reason = "NOT_AUTHOR"
	// Sending or confirming an urgent message needs a login.
	ReasonUrgentNeedsLogin Reason = "URGENT_NEEDS_LOGIN"
	// Only moderators and owners may send urgent messages to the room.
	ReasonUrgentNeedsModerator Reason = "URGENT_NEEDS_MODERATOR"
	// Only moderators and owners may mention everybody in the room.
	ReasonMentionAllNeedsModerator Reason = "MENTION_ALL_NEEDS_MODERATOR"
	// The policy does not allow notifications to the device's host.
	ReasonPushHostNotAllowed Reason = "PUSH_HOST_NOT_ALLOWED"
	// The link behind a Confirm button is forged, or its device or user has gone.
	ReasonBadConfirmLink Reason = "BAD_CONFIRM_LINK"
	// Root has turned files off.
	ReasonFilesDisabled Reason = "FILES_DISABLED"
	// The Host header of an HTTP request names no host of this node.
	ReasonUnknownHost Reason = "UNKNOWN_HOST"
	// The Origin header of an HTTP request names a site that is not allowed.
	ReasonUnknownOrigin Reason = "UNKNOWN_ORIGIN"
)

// Rate limits, and quotas for concurrent work. The code is [CodeOverloaded], so a retry can help.
const (
	// Too many logins or password changes are under way.
	ReasonLoginRateLimit Reason = "LOGIN_RATE_LIMIT"
	// The administrator sends commands too fast.
	ReasonAdminRateLimit Reason = "ADMIN_RATE_LIMIT"
	// A password reset waits until the user's devices have been notified.
	ReasonResetPending Reason = "RESET_PENDING"
	// The client opens new sessions too fast.
	ReasonSessionRateLimit Reason = "SESSION_RATE_LIMIT"
	// The session has too many results that the client has not declared answered.
	ReasonSessionWindowFull Reason = "SESSION_WINDOW_FULL"
	// The address, the connection or the mailbox has too many watches.
	ReasonTooManyWatches Reason = "TOO_MANY_WATCHES"
	// The node has no memory left for the requests of this client.
	ReasonMemoryQuota Reason = "MEMORY_QUOTA"
	// The body of an HTTP request did not arrive in time.
	ReasonRequestTooSlow Reason = "REQUEST_TOO_SLOW"
)

// Invalid requests. The code is [CodeBadRequest].
const (
	// The session numbers (Session, Seq and Answered, or "once" in JSON and gRPC) contradict each other or the command.
	ReasonBadSessionNumbers Reason = "BAD_SESSION_NUMBERS"
	// The command would not be read from the log as it was written. That is a bug in Parley.
	ReasonNotEncodable Reason = "NOT_ENCODABLE"
	// The message to edit or delete does not exist, or no longer does.
	ReasonNoSuchMessage Reason = "NO_SUCH_MESSAGE"
	// The message to confirm or cancel does not exist, or is not urgent.
	ReasonNoSuchUrgentMessage Reason = "NO_SUCH_URGENT_MESSAGE"
	// The urgent message to cancel, or behind a Confirm button, is no longer open.
	ReasonUrgentMessageEnded Reason = "URGENT_MESSAGE_ENDED"
	// A post has too many alerts or an invalid one, or a selection of alerts is malformed.
	ReasonBadAlert Reason = "BAD_ALERT"
	// Nothing was confirmed, because the alerts that page now are newer than the message, the list or the notification.
	ReasonAlertsPageAgain Reason = "ALERTS_PAGE_AGAIN"
	// The delay of a room's escalation is too long.
	ReasonBadEscalation Reason = "BAD_ESCALATION"
	// The user has no device with this ID.
	ReasonNoSuchDevice Reason = "NO_SUCH_DEVICE"
	// The user has tested devices too often.
	ReasonTestRateLimit Reason = "TEST_RATE_LIMIT"
	// The lifetime or the number of uses of an invitation or a reset link is out of range.
	ReasonBadLinkLimits Reason = "BAD_LINK_LIMITS"
	// The edit has no text, or its target is a reaction.
	ReasonBadEdit Reason = "BAD_EDIT"
	// The message ID comes from another cluster.
	ReasonForeignMessageID Reason = "FOREIGN_MESSAGE_ID"
	// Another token has this ID.
	ReasonTokenIDTaken Reason = "TOKEN_ID_TAKEN"
	// The label of the token is too long, or is not one line of UTF-8.
	ReasonBadTokenLabel Reason = "BAD_TOKEN_LABEL"
	// The scope of the token is unknown.
	ReasonBadTokenScope Reason = "BAD_TOKEN_SCOPE"
	// A token for a room has an invalid room name, or the full scope.
	ReasonBadTokenRoom Reason = "BAD_TOKEN_ROOM"
	// A token that is not a webhook is marked as urgent.
	ReasonUrgentNeedsWebhook Reason = "URGENT_NEEDS_WEBHOOK"
	// A value of the policy is unknown, malformed or too large.
	ReasonBadPolicy Reason = "BAD_POLICY"
	// The text is not an email address.
	ReasonBadAddress Reason = "BAD_ADDRESS"
	// The user has no SSO identity.
	ReasonNotLinked Reason = "NOT_LINKED"
	// A password or an invitation code reached the log without being hashed.
	ReasonSecretNotHashed Reason = "SECRET_NOT_HASHED"
)

// Refusals of single sign-on. The code is [CodePermissionDenied].
const (
	// Single sign-on is turned off.
	ReasonSSOOff Reason = "SSO_OFF"
	// The identity provider is down, or has not answered in time.
	ReasonProviderUnavailable Reason = "PROVIDER_UNAVAILABLE"
	// The provider's answer is not valid for this login, its code was used, or the provider refuses Parley's client ID or secret.
	ReasonSSOLoginRefused Reason = "SSO_LOGIN_REFUSED"
	// The provider does not list the person in the required group, or with a required claim.
	ReasonNotInGroup Reason = "NOT_IN_GROUP"
	// The redirect URI is none of the cluster's.
	ReasonBadRedirectURI Reason = "BAD_REDIRECT_URI"
	// The proof of an SSO login is malformed or has expired.
	ReasonBadSSOProof Reason = "BAD_SSO_PROOF"
	// The person has no user yet, and has given no name for one.
	ReasonSSONameNeeded Reason = "SSO_NAME_NEEDED"
	// The user, the SSO identity or the address is already linked.
	ReasonAlreadyLinked Reason = "ALREADY_LINKED"
)

// Refused changes to the cluster itself. The code is [CodeBadRequest].
const (
	// No node of the cluster has this name.
	ReasonNoSuchNode Reason = "NO_SUCH_NODE"
	// The name for a new node is invalid, or a node has it already.
	ReasonBadNodeName Reason = "BAD_NODE_NAME"
	// 64 names already have a join token.
	ReasonTooManyJoinTokens Reason = "TOO_MANY_JOIN_TOKENS"
	// The node that should lead is down, drained or behind.
	ReasonNodeNotReady Reason = "NODE_NOT_READY"
	// The cluster would be left without a majority, or without a leader.
	ReasonMajorityAtRisk Reason = "MAJORITY_AT_RISK"
	// Too few of the future voters have all files.
	ReasonFilesNotReplicated Reason = "FILES_NOT_REPLICATED"
)

// Rolling upgrades. The code is [CodeUnsupported].
const (
	// This needs a newer version of the state than the cluster has yet.
	ReasonUpgradePending Reason = "UPGRADE_PENDING"
)

// Failures that are not an answer of the cluster. The code is [CodeInterrupted].
const (
	// The command line itself has failed, for example on a missing file. Only "parley --json" reports this.
	ReasonLocalError Reason = "LOCAL_ERROR"
)
