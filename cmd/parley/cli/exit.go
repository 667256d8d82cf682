package cli

import (
	"context"
	"errors"
	"fmt"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/cmd/parley/adminapi"
)

// Exit statuses. docs/operations.md lists them too.
const (
	ExitDone        = 0
	ExitRefused     = 1   // the cluster refused the command, or a local error occurred
	ExitUsage       = 2   // the command line, environment or config file is wrong
	ExitNoAnswer    = 3   // no quorum, or no node reachable
	ExitUnconfirmed = 4   // an urgent message was sent, but nobody has confirmed it in time
	ExitUnreachable = 5   // an urgent message was sent, but nobody can be reached
	ExitInterrupted = 130 // Ctrl-C before the command was done
)

// usageError is a mistake in the command line, the environment or the config file.
type usageError struct{ err error }

func (e *usageError) Error() string { return e.err.Error() }
func (e *usageError) Unwrap() error { return e.err }

// Usagef formats an error about the command line, the environment or the config file. Such an
// error causes the exit status [ExitUsage].
func Usagef(format string, args ...any) error { return &usageError{fmt.Errorf(format, args...)} }

// QuietError sets the exit status without printing anything, for a command that has already
// reported its failure.
type QuietError struct{ Code int }

func (e *QuietError) Error() string { return fmt.Sprintf("exit status %d", e.Code) }

// ReportJSON returns err. If asJSON is set, it first prints err to stdout as a JSON object, unless
// err is nil or a usage error.
func (a *App) ReportJSON(asJSON bool, err error) error {
	if err != nil && asJSON && ExitCode(err) != ExitUsage {
		reply := adminapi.NewErrorReply(err)
		if _, fromCluster := errors.AsType[*parley.Error](err); !fromCluster && ExitCode(err) == ExitRefused {
			reply.Error.Reason = parley.ReasonLocalError
		}
		_ = PrintJSON(a.Stdout, reply)
	}
	return err
}

// ExitCode returns the exit status for the error that a command returned.
func ExitCode(err error) int {
	var quiet *QuietError
	var usage *usageError
	var pe *parley.Error
	switch {
	case err == nil:
		return ExitDone
	case errors.As(err, &quiet):
		return quiet.Code
	case errors.As(err, &usage):
		return ExitUsage
	case errors.As(err, &pe):
		if pe.Code.IsAnswer() || pe.Code == parley.CodeBadRequest || pe.Code == parley.CodeUnsupported {
			return ExitRefused
		}
		return ExitNoAnswer
	case errors.Is(err, context.DeadlineExceeded):
		return ExitNoAnswer
	case errors.Is(err, context.Canceled):
		return ExitInterrupted
	}
	return ExitRefused
}
