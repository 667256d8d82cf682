package fsm

import (
	"cmp"
	"fmt"
	"reflect"
	"strings"
	"time"

	"github.com/parley-chat/parley/api/parley"
)

// DescribeEntry returns the time stamp of a log entry, and one line for each of its commands, as
// "parley log" prints them. The lines omit hashes, keys and the values of profile items. An error
// concerns the command after the returned ones.
func DescribeEntry(entry []byte, index uint64) (stamp time.Time, commands []string, err error) {
	ns, ops, err := decodeEntry(entry, index, nil)
	for i := range ops {
		commands = append(commands, ops[i].describe())
	}
	if ns != 0 {
		stamp = time.Unix(0, ns).UTC()
	}
	return stamp, commands, err
}

// describe returns who makes the command, what it is, and its numbers in a session.
func (o *op) describe() string {
	session := ""
	if o.session != (parley.SessionID{}) {
		session = fmt.Sprintf(" (number %d of session %v, answered up to %d)", o.seq, o.session, o.answered)
	}
	switch c := o.command.(type) {
	case nil:
		s := &o.send
		attributes := strings.ReplaceAll(string(s.attributes()), "\n", " ")
		action := strings.TrimSpace(fmt.Sprintf("sends message %v to %s %s", parley.MessageID(o.pos), s.to, attributes))
		return fmt.Sprintf("%s (%s) %s%s: %s", cmp.Or(s.senderName(), "a client"), o.as.describe(), action, session, s.body())
	case *refusalCmd:
		return fmt.Sprintf("a client (%s) is refused: %v%s", o.as.describe(), c.apply(nil, o.origin).result().Err(), session)
	case clientCommand:
		return fmt.Sprintf("a client (%s) requests %s%s", o.as.describe(), describeCommand(c), session)
	default:
		return "the leader requests " + describeCommand(c)
	}
}

func (a *actor) describe() string {
	switch a.kind {
	case asUser:
		return "login " + a.name
	case asRoot:
		return "root"
	}
	return "no login"
}

// describeCommand returns the name and the fields of a command, such as `deleteUser Name="ann"`.
func describeCommand(c command) string {
	v := reflect.ValueOf(c).Elem()
	return strings.TrimSuffix(v.Type().Name(), "Cmd") + describeFields(v)
}

// describeFields lists the fields of a struct, also those of nested structs. It skips zero values
// that have no name, and hides the value of each field with the tag `log:"secret"`.
func describeFields(v reflect.Value) string {
	var b strings.Builder
	for field, value := range v.Fields() {
		if !field.IsExported() || value.IsZero() && !isEnum(value) {
			continue
		}
		switch {
		case field.Tag.Get("log") == "secret":
			fmt.Fprintf(&b, " %s=[secret]", field.Name)
		case value.Kind() == reflect.Struct && field.Type != reflect.TypeFor[time.Time]():
			b.WriteString(describeFields(value))
		default:
			fmt.Fprintf(&b, " %s=%s", field.Name, describeValue(reflect.Indirect(value)))
		}
	}
	return b.String()
}

// isEnum reports whether v is of a type such as parley.RoomRole, whose zero value has a name.
func isEnum(v reflect.Value) bool {
	return v.Kind() == reflect.Uint8 && v.Type().Implements(reflect.TypeFor[fmt.Stringer]())
}

func describeValue(v reflect.Value) string {
	switch value := v.Interface().(type) {
	case parley.Hash:
		return value.ID().String()
	case time.Time:
		return value.Format(time.RFC3339)
	}
	switch v.Kind() {
	case reflect.String:
		return fmt.Sprintf("%q", v.Interface())
	case reflect.Slice: // the elements can be many, and can hold the addresses of devices
		return fmt.Sprintf("[%d]", v.Len())
	}
	return fmt.Sprint(v.Interface())
}
