package rpc

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"time"
	"unicode/utf8"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/protoadapt"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/parley-chat/parley"
)

// domain is the domain of ErrorInfo in the details of a status.
const domain = "parley"

// retryAfter is the delay before a retry that a status asks for.
const retryAfter = 50 * time.Millisecond

// maxDetail is the maximum size of a status message in bytes. HTTP/2 sends it as a header.
const maxDetail = 1 << 10

// reasonOf returns the reason in a status, or "" if there is none.
func reasonOf(err error) string {
	if err == nil {
		return ""
	}
	for _, d := range status.Convert(err).Details() {
		if info, ok := d.(*errdetails.ErrorInfo); ok && info.GetDomain() == domain {
			return info.GetReason()
		}
	}
	return ""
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
	case parley.CodeBadName, parley.CodeBadPattern, parley.CodeBadText, parley.CodeBodyTooLarge, parley.CodeBadRequest, parley.CodeBadPassword:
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

// refusal returns the status for a result that is not CodeOK.
func refusal(r parley.Result) error { return newStatus(r.Code, r.Detail) }

// failure returns the status for a call that has no answer. For a command, the status says
// whether the command may still take effect.
func failure(ctx context.Context, err error) error {
	code, text := parley.CodeOf(err), detail(err)
	if !code.Retryable() {
		return newStatus(code, text)
	}
	switch cause := context.Cause(ctx); {
	case cause == nil:
	case errors.Is(cause, errTimeout):
		code, text = parley.CodeNoQuorum, "no answer in time"
		if !errors.Is(err, context.Canceled) {
			text += "; last: " + err.Error()
		}
	case errors.Is(cause, errDraining):
		code, text = parley.CodeShuttingDown, cause.Error()
	case errors.Is(cause, errNoLeader):
		code, text = parley.CodeNoQuorum, cause.Error()
	default:
		return status.FromContextError(ctx.Err()).Err()
	}
	c := callOf(ctx)
	uncertain := c.command && !parley.NotApplied(err)
	switch {
	case uncertain:
		text += "; the command may still take effect"
	case c.command:
		text += "; the command had no effect"
	}
	return retryable(code, text, uncertain)
}

// detail returns the text of an error without its code.
func detail(err error) string {
	var e *parley.Error
	if errors.As(err, &e) {
		return e.Detail
	}
	return err.Error()
}

// StatusOf returns the status for an error of a [parley.Service].
func StatusOf(err error) error { return newStatus(parley.CodeOf(err), detail(err)) }

// newStatus returns a status with a reason.
func newStatus(c parley.Code, text string) error {
	if c.Retryable() {
		return retryable(c, text, !c.NotApplied())
	}
	return withDetails(c, text, &errdetails.ErrorInfo{Reason: c.Name(), Domain: domain})
}

// retryable returns a status that allows a retry. If uncertain is true, the call may still take effect.
func retryable(c parley.Code, text string, uncertain bool) error {
	applied := "no"
	if uncertain {
		applied = "unknown"
	}
	return withDetails(c, text,
		&errdetails.ErrorInfo{Reason: c.Name(), Domain: domain, Metadata: map[string]string{"applied": applied}},
		&errdetails.RetryInfo{RetryDelay: durationpb.New(retryAfter)})
}

func withDetails(c parley.Code, text string, details ...protoadapt.MessageV1) error {
	s := status.New(grpcCode(c), clip(cmp.Or(text, c.String()), maxDetail))
	if full, err := s.WithDetails(details...); err == nil {
		s = full
	}
	return s.Err()
}

// clip returns text as valid UTF-8, cut to n bytes.
func clip(text string, n int) string {
	text = strings.ToValidUTF8(text, "\uFFFD")
	if len(text) <= n {
		return text
	}
	for !utf8.RuneStart(text[n]) {
		n--
	}
	return text[:n]
}
