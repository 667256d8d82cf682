package fsm

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/parley-chat/parley/api/parley"
)

// reply is the compact form of a command's result. Sessions store replies to answer retries, and
// there can be millions of them, so a reply holds only numbers. [reply.result] builds the text.
type reply struct {
	value   uint64 // a result or a limit, as reason tells
	size    uint32 // a second number for the text of a refusal: a size or a count
	code    parley.Code
	reason  reason
	warning warning
}

func (p reply) refused() bool { return p.code != parley.CodeOK }

// withValue returns the refusal with the number for {value} in its text, which is usually a limit.
func (p reply) withValue(value uint64) reply {
	p.value = value
	return p
}

// withSize returns the refusal with the number for {size} in its text.
func (p reply) withSize(size int) reply {
	p.size = clampUint32(size)
	return p
}

// withCode returns the refusal with a code other than its usual one.
func (p reply) withCode(code parley.Code) reply {
	p.code = code
	return p
}

// reason is the number of a refusal in refusals.go, or one of the constants below, which tell what kind
// of result the value is. The numbers are stored in sessions and in the log, so they never change.
type reason uint8

const (
	// The value of the reply is a log index, an incarnation, or the ID of a message or an event.
	reasonIndex       reason = 1
	reasonIncarnation reason = 2
	reasonMessage     reason = 3
	reasonEvent       reason = 4
	reasonLockout     reason = 80  // the value is from packLockout
	reasonExpires     reason = 90  // the value is a time in Unix nanoseconds, or 0 for never
	reasonCount       reason = 226 // the value is the number of things that have changed
)

// result returns the reply as clients see it.
func (p reply) result() parley.Result {
	r := parley.Result{Code: p.code}
	if p.warning != 0 {
		r.Warning, r.Unreachable = warningTexts[p.warning], p.warning.reachesNobody()
	}
	switch p.reason {
	case 0:
	case reasonIndex:
		r.Index = p.value
	case reasonIncarnation:
		r.Incarnation = parley.Incarnation(p.value)
	case reasonMessage:
		r.Message = parley.MessageID(p.value)
	case reasonCount:
		r.Count = p.value
	case reasonEvent:
		r.LastEvent = parley.MessageID(p.value)
	case reasonLockout:
		r.Lockout = unpackLockout(p.value)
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
	r := refusedPushHostNotAllowed.result()
	r.Detail = "the cluster may not send notifications to this host: root on a node can allow it with " +
		"'parley admin policy push-hosts " + d.Host() + "'. A port is part of the host. " +
		"The command replaces the list, so add the hosts that are allowed already"
	if d.UsesTLS() && parley.IsPublicHostName(d.Host()) {
		r.Detail += ". If the host is on the internet, an administrator can also allow it in the web client"
	}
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
