// Package adminapi declares the actions of a node's admin socket, and has the client that calls them.
//
// An action is POST /v1/NAME over a Unix socket, with a JSON object as its body. The node answers with
// the result, or with the status 400 and an [ErrorReply]. Most results are also what 'parley admin --json'
// prints, so scripts depend on their field names.
//
// The node writes each request to its audit log; see [AuditValue]. A field that must stay out of the
// log needs the tag `log:"secret"`.
//
// To add an action, declare it in the file for its subject, and add its handler to adminHandlers in
// package server.
package adminapi

import (
	"maps"
	"reflect"
	"slices"
	"time"

	"github.com/parley-chat/parley/api/parley"
)

const (
	// SocketName is the name of the admin socket in the data directory.
	SocketName = "admin.sock"

	// PathPrefix precedes the name of an action in its URL.
	PathPrefix = "/v1/"

	// WarningHeader is the header of an answer that has a warning, for example that a room can no longer
	// page. It can occur several times, and also with an error, because an action may run many commands.
	WarningHeader = "Parley-Warning"

	// Timeout is the maximum duration of an [Action] on the node.
	Timeout = 30 * time.Second
)

// Action is an action that takes a Request and answers with one Result.
type Action[Request, Result any] struct {
	Name string // in the URL and in the audit log
}

// Stream is an action whose answer is a stream of bytes, with no limit on its size or duration.
type Stream[Request any] struct {
	Name string // in the URL and in the audit log
}

// None is the request or result of an action that needs none.
type None struct{}

// requestTypes has the request type of every action and stream, by name.
var requestTypes = make(map[string]reflect.Type)

func newAction[Request, Result any](name string) Action[Request, Result] {
	requestTypes[name] = reflect.TypeFor[Request]()
	return Action[Request, Result]{name}
}

func newStream[Request any](name string) Stream[Request] {
	requestTypes[name] = reflect.TypeFor[Request]()
	return Stream[Request]{name}
}

// Names returns the sorted names of all actions and streams.
func Names() []string { return slices.Sorted(maps.Keys(requestTypes)) }

// ErrorReply is the JSON object for an error.
type ErrorReply struct {
	Error struct {
		Code   parley.Code   `json:"code"`
		Name   string        `json:"name"`   // of the code
		Reason parley.Reason `json:"reason"` // the exact cause
		Detail string        `json:"detail"`
	} `json:"error"`
}

// NewErrorReply returns the reply for an error.
func NewErrorReply(err error) (e ErrorReply) {
	e.Error.Code = parley.CodeOf(err)
	e.Error.Name = e.Error.Code.String()
	e.Error.Reason = parley.ReasonOf(err)
	e.Error.Detail = err.Error()
	return e
}
