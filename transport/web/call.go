package web

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"mime"
	"net/http"
	"os"
	"strings"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/transport/rpc"
)

// serveCall runs a method of parley.v1 with a JSON request and a JSON response.
func (g *Gateway) serveCall(w http.ResponseWriter, r *http.Request) {
	method := r.PathValue("method")
	if method == "Watch" {
		g.serveLines(w, r)
		return
	}
	ctx := withAuthorization(allowStale(r).Context(), r.Header["Authorization"])
	err := g.cfg.Calls.Invoke(ctx, method, g.reader(w, r), func(out proto.Message) {
		setAsOf(ctx, w)
		b, err := encode(out)
		if err != nil {
			g.refuse(w, toError(err))
			return
		}
		g.limitWrite(w)
		w.Header().Set("Content-Type", "application/json")
		_, _ = w.Write(b) // the client has gone
	})
	if err != nil {
		setAsOf(ctx, w)
		g.refuse(w, toError(err))
	}
}

// hasFlag reports whether the URL has this parameter without a value, or with a true one such as 1.
func hasFlag(r *http.Request, name string) bool {
	query := r.URL.Query()
	on, _ := parley.ParseFlag(cmp.Or(query.Get(name), "true"))
	return on && query.Has(name)
}

// allowStale returns r with a context that allows stale reads, if its URL has the flag "stale".
func allowStale(r *http.Request) *http.Request {
	if !hasFlag(r, "stale") {
		return r
	}
	ctx, _ := parley.WithStale(r.Context())
	return r.WithContext(ctx)
}

// setAsOf marks a response as stale, if ctx has recorded a stale read.
func setAsOf(ctx context.Context, w http.ResponseWriter) {
	if asOf := rpc.FormatAsOf(ctx); asOf != "" {
		w.Header().Set("Parley-As-Of", asOf)
		w.Header().Set("Access-Control-Expose-Headers", "Parley-As-Of") // for the web client of another node
	}
}

// refuse writes an error response as JSON.
func (g *Gateway) refuse(w http.ResponseWriter, e callError) {
	g.limitWrite(w)
	w.Header().Set("Content-Type", "application/json")
	if e.retryable() {
		w.Header().Set("Retry-After", "1")
	}
	w.WriteHeader(e.status)
	_ = json.NewEncoder(w).Encode(e) // the client has gone
}

// limitWrite sets the write deadline, so that a client that does not read loses its connection.
func (g *Gateway) limitWrite(w http.ResponseWriter) {
	http.NewResponseController(w).SetWriteDeadline(time.Now().Add(g.cfg.WriteTimeout))
}

// withAuthorization adds the values of an Authorization header to ctx, as gRPC metadata.
func withAuthorization(ctx context.Context, values []string) context.Context {
	if len(values) == 0 {
		return ctx
	}
	return metadata.NewIncomingContext(ctx, metadata.MD{"authorization": values})
}

// reader returns a function that decodes the JSON body of r.
func (g *Gateway) reader(w http.ResponseWriter, r *http.Request) rpc.Read {
	return func(ctx context.Context, in proto.Message) error {
		if kind, _, _ := mime.ParseMediaType(r.Header.Get("Content-Type")); kind != "application/json" {
			return fmt.Errorf("the header Content-Type is %q: it must be application/json", r.Header.Get("Content-Type"))
		}
		b, err := g.readBody(ctx, w, r)
		if err != nil {
			return err
		}
		return decode(b, in)
	}
}

// readBody reads the body of a request, until ctx ends.
func (g *Gateway) readBody(ctx context.Context, w http.ResponseWriter, r *http.Request) ([]byte, error) {
	control := http.NewResponseController(w)
	stop := context.AfterFunc(ctx, func() { control.SetReadDeadline(time.Unix(1, 0)) })
	b, err := io.ReadAll(http.MaxBytesReader(w, r.Body, int64(g.cfg.MaxFrame)))
	if !stop() || errors.Is(err, os.ErrDeadlineExceeded) {
		return nil, parley.Errorf(parley.CodeOverloaded, "the request did not arrive in time").WithReason(parley.ReasonRequestTooSlow)
	}
	if _, tooLarge := errors.AsType[*http.MaxBytesError](err); tooLarge {
		return nil, parley.Errorf(parley.CodeBodyTooLarge, "the request is too large: limit %d bytes", g.cfg.MaxFrame).
			WithReason(parley.ReasonRequestTooLarge)
	}
	if err != nil {
		return nil, fmt.Errorf("cannot read the request: %w", err)
	}
	control.SetReadDeadline(time.Time{}) // the call may take longer
	return b, nil
}

// decode parses a JSON request and rejects unknown fields. Otherwise, a client that misspells "once"
// would silently lose the guarantee that its command takes effect only once.
func decode(b []byte, in proto.Message) error {
	if err := protojson.Unmarshal(b, in); err != nil {
		text := strings.ReplaceAll(err.Error(), "\u00a0", " ") // protojson deliberately randomizes its spaces
		return errors.New("the request is not valid: " + strings.TrimPrefix(text, "proto: ") + suggestEnumValues(text, in))
	}
	return nil
}

// suggestEnumValues returns the valid values if an error of protojson is about an enum field of the
// request, and otherwise "". Only the text of such an error identifies the field.
func suggestEnumValues(errorText string, in proto.Message) string {
	fields := in.ProtoReflect().Descriptor().Fields()
	for i := range fields.Len() {
		field := fields.Get(i)
		if field.Enum() != nil && strings.Contains(errorText, "enum field "+field.JSONName()+":") {
			return "; use one of " + rpc.ListEnumValues(field.Enum())
		}
	}
	return ""
}

// encode returns a message as a line of JSON.
func encode(m proto.Message) ([]byte, error) {
	text, err := protojson.Marshal(m)
	if err != nil {
		return nil, err
	}
	var b bytes.Buffer
	err = json.Compact(&b, text) // protojson deliberately randomizes its spaces
	b.WriteByte('\n')
	return b.Bytes(), err
}

// callError is the JSON form of a gRPC status.
type callError struct {
	status int // the HTTP status

	// For webhook senders and bots that were written for Slack. Error must precede Message: the ZFS Event
	// Daemon ignores the status, and searches the answer for these two names in this order.
	OK    *bool  `json:"ok,omitempty"`
	Error string `json:"error,omitempty"`

	Code    string        `json:"code"`             // the gRPC code, as the Connect protocol spells it
	Class   string        `json:"class,omitempty"`  // the name of the parley.Code
	Reason  parley.Reason `json:"reason,omitempty"` // the exact cause
	Message string        `json:"message,omitempty"`
	Applied string        `json:"applied,omitempty"` // whether a failed command has taken effect: "no" or "unknown"
	Detail  string        `json:"detail,omitempty"`  // replaces Message for bots, whose libraries expect "message" to be an object
}

func (e callError) retryable() bool {
	return e.status == http.StatusTooManyRequests || e.status == http.StatusServiceUnavailable
}

func toError(err error) callError {
	s := status.Convert(err)
	e := callError{status: http.StatusInternalServerError, Code: "unknown", Message: s.Message()}
	if c, ok := outcomes[s.Code()]; ok {
		e.status, e.Code = c.status, c.code
	}
	for _, d := range s.Details() {
		if info, ok := d.(*errdetails.ErrorInfo); ok {
			e.Reason = parley.Reason(info.GetReason())
			e.Class = info.GetMetadata()["class"]
			e.Applied = info.GetMetadata()["applied"]
		}
	}
	return e
}

// outcomes maps each gRPC code to an HTTP status and a name, as the Connect protocol does.
var outcomes = map[codes.Code]struct {
	status int
	code   string
}{
	codes.Canceled:           {499, "canceled"},
	codes.InvalidArgument:    {http.StatusBadRequest, "invalid_argument"},
	codes.DeadlineExceeded:   {http.StatusGatewayTimeout, "deadline_exceeded"},
	codes.NotFound:           {http.StatusNotFound, "not_found"},
	codes.AlreadyExists:      {http.StatusConflict, "already_exists"},
	codes.PermissionDenied:   {http.StatusForbidden, "permission_denied"},
	codes.ResourceExhausted:  {http.StatusTooManyRequests, "resource_exhausted"},
	codes.FailedPrecondition: {http.StatusBadRequest, "failed_precondition"},
	codes.Aborted:            {http.StatusConflict, "aborted"},
	codes.Unimplemented:      {http.StatusNotImplemented, "unimplemented"},
	codes.Internal:           {http.StatusInternalServerError, "internal"},
	codes.Unavailable:        {http.StatusServiceUnavailable, "unavailable"},
	codes.Unauthenticated:    {http.StatusUnauthorized, "unauthenticated"},
}
