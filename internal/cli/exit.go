package cli

import (
	"context"
	"errors"
	"fmt"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/internal/server"
)

// Exit statuses. docs/operations.md lists them too.
const (
	ExitDone        = 0
	ExitRefused     = 1   // the cluster refused, or this machine failed
	ExitUsage       = 2   // the command line, environment or config file is wrong
	ExitNoAnswer    = 3   // no quorum, or no node reachable
	ExitUnconfirmed = 4   // an urgent message was sent, but nobody has confirmed it in time
	ExitInterrupted = 130 // Ctrl-C before the command was done
)

// usageError is a mistake in the command line, the environment or the config file.
type usageError struct{ err error }

func (e *usageError) Error() string { return e.err.Error() }
func (e *usageError) Unwrap() error { return e.err }

func Usagef(format string, args ...any) error { return &usageError{fmt.Errorf(format, args...)} }

// QuietError sets the exit status of a command that has already printed its error.
type QuietError struct{ Code int }

func (e *QuietError) Error() string { return fmt.Sprintf("exit status %d", e.Code) }

// ReportJSON returns an error of a command. If the command has --json, it also prints the error as JSON.
func (a *App) ReportJSON(asJSON bool, err error) error {
	if err != nil && asJSON && ExitCode(err) != ExitUsage {
		_ = PrintJSON(a.Stdout, server.NewErrorReply(err))
	}
	return err
}

// ExitCode returns the exit status for an error of run.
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
