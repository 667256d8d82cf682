package parley

import "reflect"

// commandTable has one row for each [Command]. Frames take their numbers from it, and both the
// node that serves a client and the state machine take the rights from it. A command without a
// row is refused everywhere.
//
// The numbers never change, and 16 is reserved for the actor in a frame.
var commandTable = []CommandSpec{
	{Number: 1, Command: CreateUser{}, Access: AccessPublic},
	{Number: 2, Command: DeleteUser{}, Access: AccessUserOrRoot},
	{Number: 3, Command: Send{}, Access: AccessSender, Scope: ScopeSend},
	{Number: 4, Command: Ack{}, Access: AccessUser, Scope: ScopeRead},
	{Number: 7, Command: SetPassword{}, Access: AccessUserOrRoot},
	{Number: 8, Command: AddToken{}, Access: AccessUserOrRoot, NeedsPassword: true},
	{Number: 9, Command: RevokeToken{}, Access: AccessUserOrRoot},
	{Number: 10, Command: SetPolicy{}, Access: AccessRoot},
	{Number: 11, Command: AddInvite{}, Access: AccessAdministrator},
	{Number: 12, Command: RevokeInvite{}, Access: AccessAdministrator},
	{Number: 14, Command: StoreUser{}, Access: AccessPublic, Internal: true},
	{Number: 15, Command: StorePassword{}, Access: AccessUserOrRoot, Internal: true},
	{Number: 17, Command: Refuse{}, Access: AccessPublic, Internal: true},
	{Number: 18, Command: CreateRoom{}, Access: AccessRoomRole},
	{Number: 19, Command: SetRoom{}, Access: AccessRoomRole},
	{Number: 20, Command: DeleteRoom{}, Access: AccessRoomRole},
	{Number: 21, Command: SetRole{}, Access: AccessRoomRole},
	{Number: 22, Command: Mark{}, Access: AccessUser, Scope: ScopeRead},
	{Number: 23, Command: SetDisabled{}, Access: AccessAdministrator},
	{Number: 27, Command: SetProfile{}, Access: AccessUser},
	{Number: 30, Command: ConfirmByLink{}, Access: AccessPublic},
	{Number: 31, Command: SetAdministrator{}, Access: AccessRoot},
	{Number: 32, Command: EnableBrowserPush{}, Access: AccessAdministrator},
	{Number: 33, Command: AddReset{}, Access: AccessAdministrator},
	{Number: 34, Command: ResetPassword{}, Access: AccessPublic},
	{Number: 35, Command: BeginReset{}, Access: AccessPublic, Internal: true},
	{Number: 36, Command: FinishReset{}, Access: AccessPublic, Internal: true},
	{Number: 37, Command: Post{}, Access: AccessWebhook, Scope: ScopeSend},
	{Number: 38, Command: ConfirmAlerts{}, Access: AccessLogin},
	{Number: 40, Command: AdoptWebhook{}, Access: AccessLogin},
	{Number: 41, Command: AllowPushHost{}, Access: AccessAdministrator},
	{Number: 50, Command: SetSSO{}, Access: AccessRoot},
	{Number: 51, Command: Vouch{}, Access: AccessPublic, Internal: true},
	{Number: 52, Command: LinkSSOIdentity{}, Access: AccessUser, NeedsPassword: true},
	{Number: 53, Command: StoreSSOIdentity{}, Access: AccessUser, NeedsPassword: true, Internal: true},
	{Number: 54, Command: SetSSOAddress{}, Access: AccessRoot},
	{Number: 55, Command: UnlinkSSOIdentity{}, Access: AccessRoot},
	{Number: 56, Command: RecordSync{}, Access: AccessRoot},
	{Number: 57, Command: RevokeSince{}, Access: AccessRoot},
}

// CommandSpec says how one type of [Command] is identified in a frame, and who may use it.
type CommandSpec struct {
	Number  uint8   // identifies the type in the framed protocol
	Command Command // the zero value of the type
	Access  Access  // who may use the command
	// Scope is the limited scope of a token that also allows the command. The default,
	// [ScopeFull], means that no limited token does.
	Scope Scope
	// NeedsPassword requires a login with the password. A token, a ticket or the name of a user
	// without a password is not enough. [AddToken] describes the exceptions.
	NeedsPassword bool
	// Internal marks a command that a node derives from a client's command. No client may send it.
	Internal bool
}

// Access says who may use a command. Its zero value allows nobody.
//
// Under [AuthOpen], a user without a password is not protected: any client may act as that user.
type Access uint8

const (
	// AccessPublic allows every client, even an anonymous one under [AuthRequired].
	AccessPublic Access = iota + 1
	// AccessSender allows the user or the webhook that the message names as its sender.
	AccessSender
	// AccessUser allows only the user whom [Command.Key] names, and not root.
	AccessUser
	// AccessUserOrRoot allows the user whom [Command.Key] names, and root.
	AccessUserOrRoot
	// AccessRoomRole allows the user whom the field By names, as far as that user's [RoomRole]
	// permits. Root counts as an owner of every room.
	AccessRoomRole
	// AccessAdministrator allows root, and users who are administrators when the command is applied; see
	// [SetAdministrator]. No token with a limited scope has the role.
	AccessAdministrator
	// AccessRoot allows only root; see [Actor].
	AccessRoot
	// AccessLogin allows users who have logged in, and not root. The command acts in their name.
	AccessLogin
	// AccessWebhook allows only a webhook of the room that [Command.Key] names.
	AccessWebhook
)

var specsByType, specsByNumber = indexCommands()

func indexCommands() (map[reflect.Type]CommandSpec, map[uint8]CommandSpec) {
	byType, byNumber := make(map[reflect.Type]CommandSpec), make(map[uint8]CommandSpec)
	for _, spec := range commandTable {
		byType[reflect.TypeOf(spec.Command)] = spec
		byNumber[spec.Number] = spec
	}
	return byType, byNumber
}

// SpecOf returns the specification of a command's type. ok is false for nil, and for a type that
// is not in the table of commands, such as a pointer to a command.
func SpecOf(c Command) (spec CommandSpec, ok bool) {
	spec, ok = specsByType[reflect.TypeOf(c)]
	return spec, ok
}

// SpecByNumber returns the specification with this [CommandSpec].Number, if there is one.
func SpecByNumber(number uint8) (spec CommandSpec, ok bool) {
	spec, ok = specsByNumber[number]
	return spec, ok
}

// SizeOf returns the number of bytes in all strings of a command. That is the part of its size
// that a client chooses, so queues and quotas charge it before the command has been validated.
func SizeOf(c Command) int {
	switch c := c.(type) { // the two frequent commands do without reflection
	case Send:
		return len(c.From) + len(c.To) + len(c.Body) + len(c.Attributes)
	case Ack:
		return len(c.User)
	}
	return variableSize(reflect.ValueOf(c))
}

// variableSize returns the bytes of the strings and slices in v and in its fields.
func variableSize(v reflect.Value) (size int) {
	switch v.Kind() {
	case reflect.String:
		size = v.Len()
	case reflect.Pointer:
		size = variableSize(v.Elem())
	case reflect.Struct:
		for i := range v.NumField() {
			size += variableSize(v.Field(i))
		}
	case reflect.Slice:
		for i := range v.Len() {
			size += int(v.Type().Elem().Size()) + variableSize(v.Index(i))
		}
	}
	return size
}
