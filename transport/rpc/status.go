package rpc

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/protoadapt"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/strutil"
)

// domain is the domain of ErrorInfo in the details of a status.
const domain = "parley"

// retryAfter is the delay before a retry that a status suggests in its RetryInfo.
const retryAfter = 50 * time.Millisecond

// maxDetail is the maximum size of a status message in bytes. HTTP/2 sends it as a header.
const maxDetail = 1 << 10

// classKey is the key in the metadata of an ErrorInfo whose value is the name of the [parley.Code].
const classKey = "class"

// errorInfo returns Parley's ErrorInfo in the details of a status, or nil if there is none.
func errorInfo(err error) *errdetails.ErrorInfo {
	if err == nil {
		return nil
	}
	for _, d := range status.Convert(err).Details() {
		if info, ok := d.(*errdetails.ErrorInfo); ok && info.GetDomain() == domain {
			return info
		}
	}
	return nil
}

// grpcCode returns the gRPC status code for a code.
func grpcCode(c parley.Code) codes.Code {
	switch c {
	case parley.CodeNoSuchUser, parley.CodeNoSuchToken, parley.CodeNoSuchFile, parley.CodeFileLost:
		return codes.NotFound
	case parley.CodeUnauthenticated:
		return codes.Unauthenticated
	case parley.CodePermissionDenied, parley.CodeInviteNeeded:
		return codes.PermissionDenied
	case parley.CodePasswordNeeded, parley.CodeUploadAgain:
		return codes.FailedPrecondition
	case parley.CodeNameTaken:
		return codes.AlreadyExists
	case parley.CodeBadName, parley.CodeBadPattern, parley.CodeBadText, parley.CodeBodyTooLarge,
		parley.CodeBadRequest, parley.CodeBadPassword:
		return codes.InvalidArgument
	case parley.CodeMailboxFull, parley.CodeTooManyUsers, parley.CodeTooManyTokens, parley.CodeTooManyInvites:
		return codes.ResourceExhausted
	case parley.CodeSessionOver, parley.CodeForgotten:
		return codes.FailedPrecondition
	case parley.CodeOutOfOrder:
		return codes.Aborted
	case parley.CodeUnsupported:
		return codes.Unimplemented
	}
	if c.Retryable() {
		return codes.Unavailable
	}
	return codes.Unknown
}

// failure returns the status for a call that got no answer. For a command, the status says
// whether it may still take effect.
func failure(ctx context.Context, err error) error {
	e := asError(err)
	if !e.Code.Retryable() {
		return StatusOf(e)
	}
	switch cause := context.Cause(ctx); {
	case cause == nil:
	case errors.Is(cause, errTimeout):
		e = parley.Errorf(parley.CodeNoQuorum, "no answer in time")
		if !errors.Is(err, context.Canceled) {
			e.Detail += "; last: " + err.Error()
		}
	case errors.Is(cause, errDraining):
		e = parley.Errorf(parley.CodeShuttingDown, "%v", cause)
	case errors.Is(cause, errNoLeader), errors.Is(cause, errSick):
		e = parley.Errorf(parley.CodeNoQuorum, "%v", cause)
	default:
		return status.FromContextError(ctx.Err()).Err()
	}
	c := callOf(ctx)
	uncertain := c.command && !parley.NotApplied(err)
	switch {
	case uncertain:
		e.Detail += "; the command may still take effect"
	case c.command:
		e.Detail += "; the command had no effect"
	}
	return buildStatus(e, uncertain)
}

// asError returns a new Error with the code, the reason and the text of err.
func asError(err error) *parley.Error {
	return &parley.Error{Code: parley.CodeOf(err), Reason: parley.ReasonOf(err), Detail: detail(err)}
}

// detail returns the text of an error without its code.
func detail(err error) string {
	var e *parley.Error
	if errors.As(err, &e) {
		return e.Detail
	}
	return err.Error()
}

// StatusOf returns the gRPC status for an error or a refusal of a [parley.Service].
func StatusOf(err error) error {
	e := asError(err)
	return buildStatus(e, !e.Code.NotApplied())
}

// newStatus returns the status for an error whose reason is the name of its code.
func newStatus(c parley.Code, text string) error {
	return StatusOf(&parley.Error{Code: c, Detail: text})
}

// buildStatus returns a status with an ErrorInfo. If a retry can help, the status also has a
// RetryInfo, and uncertain tells the client whether the call may still take effect.
func buildStatus(e *parley.Error, uncertain bool) error {
	info := &errdetails.ErrorInfo{
		Reason:   string(parley.ReasonOf(e)),
		Domain:   domain,
		Metadata: map[string]string{classKey: e.Code.Name()},
	}
	details := []protoadapt.MessageV1{info}
	if e.Code.Retryable() {
		info.Metadata["applied"] = "no"
		if uncertain {
			info.Metadata["applied"] = "unknown"
		}
		details = append(details, &errdetails.RetryInfo{RetryDelay: durationpb.New(retryAfter)})
	}
	s := status.New(grpcCode(e.Code), clip(cmp.Or(e.Detail, e.Code.String()), maxDetail))
	if full, err := s.WithDetails(details...); err == nil {
		s = full
	}
	return s.Err()
}

// clip returns text as valid UTF-8, truncated to at most n bytes.
func clip(text string, n int) string {
	return strutil.Truncate(strings.ToValidUTF8(text, "\uFFFD"), n)
}
