package fsm

import (
	"cmp"
	"fmt"
	"reflect"
	"regexp"
	"strings"
	"time"

	"github.com/parley-chat/parley"
)

// DescribeEntry returns the time stamp of a log entry, and a line for each of its commands, for people. It
// leaves out passwords, tokens, invitation codes and keys, and their hashes. An error belongs to the
// command after the returned ones.
func DescribeEntry(entry []byte, index uint64) (stamp time.Time, commands []string, err error) {
	ns, ops, err := decodeEntry(entry, index, nil)
	if err != nil && len(ops) > 0 {
		ops = ops[:len(ops)-1]
	}
	for i := range ops {
		commands = append(commands, ops[i].words())
	}
	if ns != 0 {
		stamp = time.Unix(0, ns).UTC()
	}
	return stamp, commands, err
}

// words says who makes the command and what it does.
func (o *op) words() string {
	from, text := "", ""
	switch {
	case o.kind == opSend:
		from, text = o.text[:o.from], ": "+o.text[o.from+o.attr:]
	case o.room != nil:
		from = o.room.by
	}
	does := o.does()
	if o.session != (parley.SessionID{}) {
		does += fmt.Sprintf(" (number %d of session %v, answered up to %d)", o.seq, o.session, o.answered)
	}
	return o.who(from) + " " + does + text
}

// who returns who makes the command. from is the name that the client has given, or "".
func (o *op) who(from string) string {
	switch o.kind {
	case opSetNode, opRemoveNode, opSetTicketKey, opSetLimits, opSetVersion, opTrimRoom, opErase:
		return "the leader"
	}
	login := "no login"
	switch o.as.kind {
	case asUser:
		login = "login " + o.as.name
	case asAdmin:
		login = "administrator"
	}
	return fmt.Sprintf("%s (%s)", cmp.Or(from, "a client"), login)
}

func (o *op) does() string {
	a := o.account
	switch o.kind {
	case opSend:
		attributes := strings.ReplaceAll(o.text[o.from:o.from+o.attr], "\n", " ")
		return strings.TrimSpace(fmt.Sprintf("sends message %v to %s %s", parley.MessageID(o.pos), o.name, attributes))
	case opAck:
		if o.rooms {
			return fmt.Sprintf("acknowledges the messages of %s and the user's rooms up to %v", o.name, o.id)
		}
		return fmt.Sprintf("acknowledges the messages of %s up to %v", o.name, o.id)
	case opSetProfile: // a value can be a secret of a device
		return fmt.Sprintf("sets %q in the profile of %s to %d bytes", o.item.key, o.name, len(o.item.value))
	case opMark:
		return fmt.Sprintf("marks %s as read by %s up to %v", o.conversation, o.name, o.id)
	case opDelete:
		return "deletes user " + o.name
	case opRefuse:
		return fmt.Sprintf("is refused: %v", reply{code: o.code, reason: o.reason}.result().Err())
	case opSetNode:
		return "stores a node" + fields(*o.node)
	case opRemoveNode:
		if o.node.Server != "" {
			return "removes node " + o.node.ID + " and bars its certificates"
		}
		return "removes node " + o.node.ID
	case opSetTicketKey:
		return "sets the key for tickets"
	case opSetLimits:
		return "sets the limits" + fields(*o.limits)
	case opSetVersion:
		return fmt.Sprintf("raises the version of the state to %d", o.version)
	case opProgress:
		p := o.progress
		if p.Key != "" {
			return "sets the keys for Web Push"
		}
		return "stores the progress of alerts" + fields(struct {
			UpTo        parley.MessageID
			Notes, Gone int
		}{p.UpTo, len(p.Deliveries), len(p.Gone)})
	case opTrimRoom:
		return "deletes old messages of " + o.name
	case opErase:
		return fmt.Sprintf("erases %d copies of messages", len(o.erasure.Positions))
	case opCreateRoom:
		return "creates room " + o.displayName + fields(o.room.settings)
	case opSetRoom:
		return "changes the settings of room " + o.name + fields(o.room.settings)
	case opDeleteRoom:
		return "deletes room " + o.name
	case opSetRole:
		return fmt.Sprintf("gives %s the role %v in %s", o.room.user, o.room.role, o.name)
	case opStoreUser:
		does := "creates user " + o.displayName
		if a.verifier != "" {
			does += ", with a password"
		}
		if a.invite != (parley.Hash{}) {
			does += fmt.Sprintf(", with invitation %v", a.invite.ID())
		}
		return does
	case opStorePassword:
		if a.rehash {
			return "stores another hash of the same password of " + o.name
		}
		return "changes the password of " + o.name
	case opAddToken:
		public := struct {
			Scope       parley.Scope
			Room, Label string
		}{a.token.scope, a.token.room, a.token.label}
		return fmt.Sprintf("adds token %v of %s%s%s", a.token.hash.ID(), o.name, fields(public), until(a.token.expires))
	case opRevokeToken:
		if a.id == 0 {
			return "revokes all tokens of " + o.name
		}
		return fmt.Sprintf("revokes token %v of %s", a.id, o.name)
	case opSetDisabled:
		if a.disabled {
			return "disables user " + o.name
		}
		return "enables user " + o.name
	case opSetPolicy:
		return "sets the policy" + fields(a.policy)
	case opAddInvite:
		return fmt.Sprintf("adds invitation %v for %d users%s", a.invite.ID(), a.left.uses, until(a.left.expires))
	case opRevokeInvite:
		return fmt.Sprintf("revokes invitation %v", a.id)
	}
	return fmt.Sprintf("makes a command of kind %d", o.kind)
}

func until(expires int64) string {
	if expires == 0 {
		return ""
	}
	return ", until " + time.Unix(0, expires).UTC().Format(time.RFC3339)
}

var wordBorder = regexp.MustCompile(`([a-z])([A-Z])`)

// fields returns the fields of a struct that are set, such as `, topic "disks", keep days 30`.
func fields(v any) string {
	var b strings.Builder
	for f, value := range reflect.ValueOf(v).Fields() {
		name := strings.ToLower(wordBorder.ReplaceAllString(f.Name, "$1 $2"))
		switch _, named := value.Interface().(fmt.Stringer); {
		case value.Type() == reflect.TypeFor[time.Time]() && value.IsZero():
		case value.Kind() == reflect.Bool && value.Bool():
			fmt.Fprintf(&b, ", %s", name)
		case value.Kind() == reflect.String && value.Len() > 0:
			fmt.Fprintf(&b, ", %s %q", name, value)
		case named, !value.IsZero():
			fmt.Fprintf(&b, ", %s %v", name, value)
		}
	}
	return b.String()
}
