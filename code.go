package parley

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
)

// Code is the outcome of a command, a query or a connection. The numbers are part of
// the protocols and never change.
//
// Codes below 100 are answers. They are in a [Result], and a retry gets the same one.
// Codes from 100 on are errors. They are in an [Error] and mean that there is no
// answer.
type Code uint16

// Answers.
const (
	CodeOK           Code = 0
	CodeNoSuchUser   Code = 1
	CodeNameTaken    Code = 2
	CodeBadName      Code = 3 // allowed: 1 to 64 bytes, RFC 8265 UsernameCasePreserved, no comma
	CodeBadPattern   Code = 4 // no RE2 expression, too long, or too slow
	CodeBadText      Code = 5 // not valid UTF-8
	CodeBodyTooLarge Code = 6
	CodeMailboxFull  Code = 7 // too many unread messages or bytes; or a new member would push out too much of a full room
	CodeTooManyUsers Code = 8
	// CodeSessionOver: the cluster has forgotten the session, or it is another user's.
	// This attempt had no effect, and later ones have none either. Nobody knows whether an
	// earlier attempt had one. Result.Index has a log index for the next session ID.
	CodeSessionOver Code = 10
	// CodeForgotten: the client had promised not to retry this number; see
	// [Request].Answered. The answer is deleted, and this attempt had no effect.
	CodeForgotten Code = 11
	// CodeUnauthenticated: there is no login, the login has ended, or the credentials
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
	CodeFileLost         Code = 22 // the message is there, but the backup did not have its file
)

// Errors. A retry with the same session and number can help, except after
// CodeBadRequest, CodeUnsupported and CodeOutcomeUnknown.
const (
	CodeNotLeader      Code = 100 // not applied; Error.Leader names the leader if it is known
	CodeNoQuorum       Code = 101 // no leader, or no majority in time; may still take effect
	CodeOverloaded     Code = 102 // a queue is full; not applied
	CodeShuttingDown   Code = 103 // not applied
	CodeInterrupted    Code = 104 // lost the leader or the connection; may still take effect
	CodeOutOfOrder     Code = 105 // an earlier command of the session is missing; not applied
	CodeBadRequest     Code = 106 // malformed, or beyond a limit; not applied
	CodeUnsupported    Code = 107 // unknown kind or version; not applied
	CodeOutcomeUnknown Code = 108 // the session ended before the answer; may have taken effect
)

var codeNames = map[Code]string{
	CodeOK: "ok", CodeNoSuchUser: "no such user", CodeNameTaken: "name taken", CodeBadName: "bad name",
	CodeBadPattern: "bad pattern", CodeBadText: "bad text", CodeBodyTooLarge: "body too large",
	CodeMailboxFull: "mailbox full", CodeTooManyUsers: "too many users",
	CodeSessionOver: "session over", CodeForgotten: "reply forgotten",
	CodeUnauthenticated: "unauthenticated", CodePermissionDenied: "permission denied",
	CodePasswordNeeded: "password needed", CodeBadPassword: "bad password", CodeInviteNeeded: "invitation needed",
	CodeTooManyTokens: "too many tokens", CodeNoSuchToken: "no such token", CodeTooManyInvites: "too many invitations",
	CodeUploadAgain: "upload again", CodeNoSuchFile: "no such file", CodeFileLost: "file lost",
	CodeNotLeader: "not leader", CodeNoQuorum: "no quorum", CodeOverloaded: "overloaded",
	CodeShuttingDown: "shutting down", CodeInterrupted: "interrupted", CodeOutOfOrder: "out of order",
	CodeBadRequest: "bad request", CodeUnsupported: "unsupported", CodeOutcomeUnknown: "outcome unknown",
}

// String returns the name of the code, such as "no such user".
func (c Code) String() string {
	if s, ok := codeNames[c]; ok {
		return s
	}
	return "code " + strconv.Itoa(int(c))
}

// Reason returns the name of the code in gRPC and JSON, such as NO_SUCH_USER.
func (c Code) Reason() string { return strings.ToUpper(strings.ReplaceAll(c.String(), " ", "_")) }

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

// SessionOver reports whether this answer means that the client needs a new session. This
// attempt of the command had no effect.
func (c Code) SessionOver() bool { return c == CodeSessionOver || c == CodeForgotten }

// Reason names the exact cause of a refusal or an error, such as "DISK_FULL". Several reasons
// can share a [Code]. Clients compare reasons, and never the text in Detail.
type Reason string

// Error means that there is no answer. [CodeOf] returns the code of an error, and
// [errors.Is] compares codes.
type Error struct {
	Code   Code
	Reason Reason // the exact cause
	Detail string // tells people what happened and what to do
	Leader string // CodeNotLeader: name of the node that leads, "" if unknown
}

// Errorf returns an Error with a formatted Detail.
func Errorf(c Code, format string, args ...any) *Error {
	return &Error{Code: c, Detail: fmt.Sprintf(format, args...)}
}

func (e *Error) Error() string {
	switch {
	case e.Detail == "":
		return e.Code.String()
	case e.Code == CodeMailboxFull: // also the code for files, devices, profiles and disks; the detail says what is full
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
