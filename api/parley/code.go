package parley

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
)

// Code is the class of the outcome of a command, a query or a connection. A [Reason] names the
// exact cause. The numbers are part of the protocols and never change.
//
// Codes below 100 are answers: success or a refusal. They are in a [Result], and a retry gets the
// same one. Codes from 100 on are errors. They are in an [Error] and mean that there is no answer.
type Code uint16

// Answers.
const (
	CodeOK           Code = 0
	CodeNoSuchUser   Code = 1 // no such user or room
	CodeNameTaken    Code = 2
	CodeBadName      Code = 3 // allowed: 1 to 64 bytes, RFC 8265 UsernameCasePreserved, no comma
	CodeBadPattern   Code = 4 // not a valid RE2 expression, too long, or too slow
	CodeBadText      Code = 5 // not valid UTF-8, or otherwise malformed
	CodeBodyTooLarge Code = 6
	CodeMailboxFull  Code = 7 // a quota for stored data is reached, or a disk is full
	CodeTooManyUsers Code = 8 // a quota for users, rooms or members is reached
	// CodeSessionOver: the cluster has forgotten the session, or it is another user's.
	// This attempt had no effect, and later ones have none either. Nobody knows whether an
	// earlier attempt had one. Result.Index has a log index for the next session ID.
	CodeSessionOver Code = 10
	// CodeForgotten: the client has declared in [Request].Answered that it would not retry this
	// sequence number, so the cluster has deleted the answer. This attempt had no effect.
	CodeForgotten Code = 11
	// CodeUnauthenticated: there is no login, the login has expired, or the credentials
	// are wrong. After a new login, a retry can succeed. The node that serves the client
	// may decide this and CodePermissionDenied alone.
	CodeUnauthenticated  Code = 12
	CodePermissionDenied Code = 13 // this user or this token may not do that
	CodePasswordNeeded   Code = 14 // the policy requires a password for new users
	CodeBadPassword      Code = 15 // too short, too long, or not text
	CodeInviteNeeded     Code = 16 // the invitation code is missing, unknown, used up or expired
	CodeTooManyTokens    Code = 17
	CodeNoSuchToken      Code = 18 // or no such invitation
	CodeTooManyInvites   Code = 19
	CodeUploadAgain      Code = 20 // the message names no upload of its sender that a majority of the nodes has
	CodeNoSuchFile       Code = 21
	CodeFileLost         Code = 22 // the message exists, but its file was not in the backup or is damaged
)

// Errors. A retry with the same session and number can help, except after
// CodeBadRequest, CodeUnsupported and CodeOutcomeUnknown.
const (
	CodeNotLeader      Code = 100 // not applied; Error.Leader names the leader if it is known
	CodeNoQuorum       Code = 101 // no leader, or no majority in time; may still take effect
	CodeOverloaded     Code = 102 // a queue is full or a rate limit is reached; not applied
	CodeShuttingDown   Code = 103 // not applied
	CodeInterrupted    Code = 104 // lost the leader or the connection; may still take effect
	CodeOutOfOrder     Code = 105 // an earlier command of the session is missing; not applied
	CodeBadRequest     Code = 106 // malformed, or beyond a limit; not applied
	CodeUnsupported    Code = 107 // unknown kind or version; not applied
	CodeOutcomeUnknown Code = 108 // the session ended before the answer; may have taken effect
)

var codeNames = map[Code]string{
	CodeOK:               "ok",
	CodeNoSuchUser:       "no such user",
	CodeNameTaken:        "name taken",
	CodeBadName:          "bad name",
	CodeBadPattern:       "bad pattern",
	CodeBadText:          "bad text",
	CodeBodyTooLarge:     "body too large",
	CodeMailboxFull:      "mailbox full",
	CodeTooManyUsers:     "too many users",
	CodeSessionOver:      "session over",
	CodeForgotten:        "reply forgotten",
	CodeUnauthenticated:  "unauthenticated",
	CodePermissionDenied: "permission denied",
	CodePasswordNeeded:   "password needed",
	CodeBadPassword:      "bad password",
	CodeInviteNeeded:     "invitation needed",
	CodeTooManyTokens:    "too many tokens",
	CodeNoSuchToken:      "no such token",
	CodeTooManyInvites:   "too many invitations",
	CodeUploadAgain:      "upload again",
	CodeNoSuchFile:       "no such file",
	CodeFileLost:         "file lost",
	CodeNotLeader:        "not leader",
	CodeNoQuorum:         "no quorum",
	CodeOverloaded:       "overloaded",
	CodeShuttingDown:     "shutting down",
	CodeInterrupted:      "interrupted",
	CodeOutOfOrder:       "out of order",
	CodeBadRequest:       "bad request",
	CodeUnsupported:      "unsupported",
	CodeOutcomeUnknown:   "outcome unknown",
}

// String returns the name of the code, such as "no such user".
func (c Code) String() string {
	if s, ok := codeNames[c]; ok {
		return s
	}
	return "code " + strconv.Itoa(int(c))
}

// Name returns the name of the code in gRPC and JSON, such as MAILBOX_FULL. There it is called the
// class of an error.
func (c Code) Name() string { return strings.ToUpper(strings.ReplaceAll(c.String(), " ", "_")) }

// CodeNamed is the inverse of [Code.Name]. It reports whether there is such a code.
func CodeNamed(name string) (Code, bool) {
	for c := range codeNames {
		if c.Name() == name {
			return c, true
		}
	}
	return 0, false
}

// Reason returns the reason of a refusal that has no more exact one: the name of its code.
func (c Code) Reason() Reason { return Reason(c.Name()) }

// IsAnswer reports whether the code belongs in a [Result] and not in an [Error].
func (c Code) IsAnswer() bool { return c < 100 }

// Retryable reports whether a retry with the same session and number can help after
// this error.
func (c Code) Retryable() bool {
	switch c {
	case CodeNotLeader, CodeNoQuorum, CodeOverloaded, CodeShuttingDown, CodeInterrupted, CodeOutOfOrder:
		return true
	}
	return false
}

// NotApplied reports whether the command certainly had no effect and will have none
// without a retry.
func (c Code) NotApplied() bool {
	switch c {
	case CodeNotLeader, CodeOverloaded, CodeShuttingDown, CodeOutOfOrder, CodeBadRequest, CodeUnsupported:
		return true
	}
	return false
}

// Forbidden reports whether the client may not do what it asked for.
func (c Code) Forbidden() bool {
	switch c {
	case CodeUnauthenticated, CodePermissionDenied, CodePasswordNeeded, CodeInviteNeeded, CodeTooManyUsers:
		return true
	}
	return false
}

// IsQuota reports whether the code is a refusal because some quota is used up.
func (c Code) IsQuota() bool {
	switch c {
	case CodeMailboxFull, CodeTooManyUsers, CodeTooManyTokens, CodeTooManyInvites:
		return true
	}
	return false
}

// SessionOver reports whether this answer means that the client needs a new session. This
// attempt of the command had no effect.
func (c Code) SessionOver() bool { return c == CodeSessionOver || c == CodeForgotten }

// Error means that there is no answer, or is a refusal that [Result.Err] has turned into an error.
// [CodeOf] and [ReasonOf] classify an error, and [errors.Is] compares codes.
type Error struct {
	Code   Code
	Reason Reason // the exact cause; read it with [ReasonOf]
	Detail string // tells people what happened and what to do
	Leader string // CodeNotLeader: name of the node that leads, "" if unknown
}

// Errorf returns an Error with a formatted Detail.
func Errorf(c Code, format string, args ...any) *Error {
	return &Error{Code: c, Detail: fmt.Sprintf(format, args...)}
}

// Error returns the name of the code and the detail. It returns only the detail where the name would
// mislead: one code stands for many quotas, [CodeNoSuchUser] also for rooms and reports, and [CodeBadRequest]
// also for a confirmation that is merely late.
func (e *Error) Error() string {
	switch {
	case e.Detail == "":
		return e.Code.String()
	case e.Code.IsQuota(), e.Reason == ReasonNoSuchRoom, e.Reason == ReasonRemovedFromRoom, e.Reason == ReasonNoSuchReport,
		e.Reason == ReasonUrgentMessageEnded, e.Reason == ReasonAlertsPageAgain:
		return e.Detail
	}
	return e.Code.String() + ": " + e.Detail
}

// Is reports whether target is an *Error with the same code.
func (e *Error) Is(target error) bool {
	t, ok := target.(*Error)
	return ok && t.Code == e.Code
}

// CodeOf returns the code of the *Error that err is or wraps. It returns CodeOK for nil
// and CodeInterrupted for any other error, because then nothing is known.
func CodeOf(err error) Code {
	if err == nil {
		return CodeOK
	}
	var e *Error
	if errors.As(err, &e) {
		return e.Code
	}
	return CodeInterrupted
}

// Err returns a refusal as an error, and nil for CodeOK. It is for callers that treat
// refusals and errors alike.
func (r Result) Err() error {
	if r.Code == CodeOK {
		return nil
	}
	return &Error{Code: r.Code, Reason: r.Reason, Detail: r.Detail}
}

// Refusal is the inverse of [Result.Err]. The code of the error must be an answer.
func Refusal(err error) Result {
	r := Result{Code: CodeOf(err)}
	var e *Error
	if errors.As(err, &e) {
		r.Reason, r.Detail = e.Reason, e.Detail
	}
	return r
}
