package fsm

import (
	"cmp"
	"reflect"

	"github.com/parley-chat/parley/api/parley"
)

// command is a change of the state in the form that the log stores. Its exported fields are encoded
// as CBOR, so their names are part of the log's format.
type command interface {
	// apply makes the change, or returns a refusal. The outcome may depend only on the state, the
	// command and its origin, so that it is the same on every node. The actor has been authorized.
	apply(st *state, from origin) reply
}

// clientCommand is a command that a client can request. It is a struct whose first field embeds the
// type from package parley, which selects its rights; see [parley.SpecOf].
type clientCommand interface {
	command
	parley.Command
	// check runs once, on the leader, before the command is logged. It refuses what is invalid in
	// any state, and replaces names by their case-folded keys, by which authorize finds the user.
	// Whatever depends on the version of
	// Go, such as Unicode tables, belongs here and not in apply.
	check(as actor) reply
}

// opKind identifies the type of a command in a log entry. Logs store the numbers, so they never change.
type opKind uint8

// These kinds have no row in commandTable. Messages have a compact encoding of their own, and the
// others are prefixes that add data to the command that follows.
const (
	kindActor opKind = 1  // prefix that says who issued the next command, unless it is anonymous
	kindSend  opKind = 2  // a message, decoded as a sendCmd
	kindFile  opKind = 34 // prefix that describes the file attached to the next message
)

// commandTable has one row for each type of command. Any other command is refused.
var commandTable = indexCommands(map[opKind]command{
	kindActor: nil, kindSend: nil, kindFile: nil, // reserved: a row with the same number does not compile

	// Commands that clients send.
	3:  new(ackCmd),
	4:  new(deleteUserCmd),
	5:  new(createRoomCmd),
	6:  new(setRoomCmd),
	11: new(deleteRoomCmd),
	12: new(storeUserCmd),
	13: new(storePasswordCmd),
	14: new(addTokenCmd),
	15: new(revokeTokenCmd),
	16: new(setPolicyCmd),
	17: new(addInviteCmd),
	18: new(revokeInviteCmd),
	21: new(setRoleCmd),
	22: new(markCmd),
	24: new(setDisabledCmd),
	27: new(setProfileCmd),
	40: new(confirmByLinkCmd),
	44: new(postCmd),
	45: new(confirmAlertsCmd),
	51: new(setAdministratorCmd),
	52: new(enableBrowserPushCmd),
	53: new(addResetCmd),
	54: new(beginResetCmd),
	55: new(finishResetCmd),
	70: new(setSSOCmd),
	71: new(vouchCmd),
	72: new(storeSSOIdentityCmd),
	73: new(setSSOAddressCmd),
	74: new(unlinkSSOIdentityCmd),
	75: new(recordSyncCmd),
	76: new(revokeSinceCmd),
	90: new(adoptWebhookCmd),
	91: new(allowPushHostCmd),

	// Issued only by the leader.
	7:  new(refusalCmd),
	8:  new(setNodeCmd),
	9:  new(removeNodeCmd),
	10: new(setLimitsCmd),
	19: new(setTicketKeyCmd),
	20: new(setVersionCmd),
	23: new(applyRetentionCmd),
	25: new(eraseCmd),
	30: new(notificationProgressCmd),
	41: new(joinTokenCmd),
	42: new(admitCmd),
	43: new(replaceSecretsCmd),
	46: new(setCertificateCmd),
	47: new(setACMEAccountCmd),
	48: new(setOrderProgressCmd),
	49: new(forgetExposedCmd),
	50: new(requestOrderCmd),
	59: new(startClosedCmd),
	64: new(revokeDetachedFilesCmd),
})

// commandRow describes one type of command.
type commandRow struct {
	kind       opKind
	structType reflect.Type
	rights     parley.CommandSpec // who may issue the command; the zero value allows no client
}

func (row *commandRow) newCommand() command { return reflect.New(row.structType).Interface().(command) }

// commandIndex looks up the description of a command by its kind or by its Go type.
type commandIndex struct {
	byKind    map[opKind]*commandRow
	byType    map[reflect.Type]*commandRow // keyed by the pointer type that implements command, such as *ackCmd
	byRequest map[reflect.Type]*commandRow // keyed by the public type that clients send, such as parley.Ack
}

func indexCommands(zeros map[opKind]command) commandIndex {
	index := commandIndex{
		byKind:    make(map[opKind]*commandRow),
		byType:    make(map[reflect.Type]*commandRow),
		byRequest: make(map[reflect.Type]*commandRow),
	}
	for kind, zero := range zeros {
		if zero == nil {
			continue
		}
		row := &commandRow{kind: kind, structType: reflect.TypeOf(zero).Elem()}
		index.byKind[kind] = row
		index.byType[reflect.TypeOf(zero)] = row
		if _, ok := zero.(clientCommand); ok {
			request := reflect.ValueOf(zero).Elem().Field(0).Interface().(parley.Command)
			row.rights, _ = parley.SpecOf(request)
			index.byRequest[reflect.TypeOf(request)] = row
		}
	}
	return index
}

func rowOf(c command) *commandRow { return commandTable.byType[reflect.TypeOf(c)] }

// checkRequest converts a client's command, other than Send, to the form for the log, or refuses it.
func checkRequest(request parley.Command, as actor) (command, reply) {
	switch c := request.(type) {
	case parley.Refuse: // CodeOK would report a success for a command that was never made
		return nil, reply{code: cmp.Or(c.Code, parley.CodeBadRequest), reason: reasonNamed(c.Reason)}
	case parley.CreateUser:
		if c.Password != "" || c.Invite != "" { // secrets must never be in the log
			return nil, refusedSecretNotHashed
		}
		request = parley.StoreUser{Name: c.Name}
	}
	row := commandTable.byRequest[reflect.TypeOf(request)]
	if row == nil { // SetPassword, ResetPassword and LinkSSOIdentity have no rows, because they hold secrets
		return nil, reply{code: parley.CodeUnsupported}
	}
	c := row.newCommand().(clientCommand)
	reflect.ValueOf(c).Elem().Field(0).Set(reflect.ValueOf(request))
	return c, c.check(as)
}

// refusalCmd stands in for a command of a session that was refused before it reached the log. It
// uses up the command's sequence number, and makes the session store the refusal for retries.
type refusalCmd struct {
	Code   parley.Code
	Reason reason
}

func (c *refusalCmd) apply(*state, origin) reply { return reply{code: c.Code, reason: c.Reason} }
