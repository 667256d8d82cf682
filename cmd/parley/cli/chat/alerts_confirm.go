package chat

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/cmd/parley/cli"
)

func newAlertsConfirmCmd(a *cli.App) *cobra.Command {
	q := &cli.ClientCmd{App: a}
	var all bool
	cmd := &cobra.Command{
		Use:   "confirm ROOM [ID...]",
		Short: "Say that you take care of alerts, so that they stop paging",
		Long: `Confirm confirms the alerts with the IDs that 'parley alerts' shows, or with --all those
that page now, and prints their titles. If one of them cannot be confirmed, for example
because a colleague was faster, the others still are, and the exit status is 1.`,
		Args: cli.MinArgs(cli.RoomArg),
		RunE: func(cmd *cobra.Command, args []string) error {
			if all == (len(args) > 1) {
				return cli.Usagef("parley alerts confirm: give either IDs, as 'parley alerts' shows them, or --all")
			}
			return q.RunWithUserName(cmd, func(ctx context.Context, user string, c *client.Client, s cli.Session) error {
				room, err := fetchAlerts(ctx, c, args[0], user)
				switch {
				case err != nil:
					return err
				case all:
					return confirmAllAlerts(ctx, q, s, room)
				}
				return confirmEachAlert(ctx, q, s, room, args[1:])
			})
		},
	}
	q.AddFlags(cmd)
	cmd.Flags().BoolVar(&all, "all", false, "confirm all alerts of the room that page")
	return cmd
}

func confirmAllAlerts(ctx context.Context, q *cli.ClientCmd, s cli.Session, room roomAlerts) error {
	r, err := s.Do(ctx, parley.ConfirmAlerts{Room: room.Room, Selection: room.selection})
	if err != nil {
		return err
	}
	paging := slices.DeleteFunc(room.Alerts, func(a listedAlert) bool { return a.Status != parley.AlertStatusPaging })
	if r.Count != uint64(len(paging)) { // the result does not say which ones
		return q.PrintResult(nil, map[string]any{"room": room.Room, "count": r.Count},
			"confirmed %d, but the list has changed meanwhile: see 'parley alerts'", r.Count)
	}
	return printChangedAlerts(q, room.Room, "confirmed", paging)
}

func confirmEachAlert(ctx context.Context, q *cli.ClientCmd, s cli.Session, room roomAlerts, ids []string) error {
	var confirmed []listedAlert
	var failures []error
	for _, id := range ids {
		a, err := changeAlert(ctx, s, room, id, false)
		if err != nil {
			failures = append(failures, err)
			continue
		}
		confirmed = append(confirmed, a)
	}
	if len(failures) == 0 {
		return printChangedAlerts(q, room.Room, "confirmed", confirmed)
	}
	for _, err := range failures[1:] {
		q.Warn(err.Error())
	}
	return fmt.Errorf("confirmed %d of %d; %w", len(confirmed), len(ids), failures[0])
}

func newAlertsUndoCmd(a *cli.App) *cobra.Command {
	q := &cli.ClientCmd{App: a}
	cmd := &cobra.Command{
		Use:   "undo ROOM ID",
		Short: "Undo anybody's confirmation of an alert, so that it pages again at once",
		Args:  cli.ExactArgs(cli.RoomArg, "the alert's ID"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return q.RunWithUserName(cmd, func(ctx context.Context, user string, c *client.Client, s cli.Session) error {
				room, err := fetchAlerts(ctx, c, args[0], user)
				if err != nil {
					return err
				}
				undone, err := changeAlert(ctx, s, room, args[1], true)
				if err != nil {
					return err
				}
				return printChangedAlerts(q, room.Room, "undid the confirmation of", []listedAlert{undone})
			})
		},
	}
	q.AddFlags(cmd)
	return cmd
}

// changeAlert confirms the alert with an ID, or undoes its confirmation. It returns the alert as it was listed.
func changeAlert(ctx context.Context, s cli.Session, room roomAlerts, id string, undo bool) (listedAlert, error) {
	found := slices.DeleteFunc(slices.Clone(room.Alerts), func(a listedAlert) bool { return a.ID != id })
	switch {
	case len(found) == 0:
		return listedAlert{}, parley.Errorf(parley.CodeBadRequest,
			"%s has no alert %.20q: 'parley alerts' shows the IDs", room.Room, id).WithReason(parley.ReasonBadAlert)
	case len(found) > 1:
		return listedAlert{}, parley.Errorf(parley.CodeBadRequest,
			"%d alerts have the ID %s: choose one in the web client", len(found), id).WithReason(parley.ReasonBadAlert)
	}
	a := found[0]
	if _, err := s.Do(ctx, parley.ConfirmAlerts{Room: room.Room, Selection: a.Selection, Undo: undo}); err != nil {
		return a, fmt.Errorf("%s (%s): %w", id, a.describeStatus(), err)
	}
	return a, nil
}

func printChangedAlerts(q *cli.ClientCmd, room, verb string, alerts []listedAlert) error {
	var ids, lines []string
	for _, a := range alerts {
		ids = append(ids, a.ID)
		lines = append(lines, fmt.Sprintf("%s %s: %s", verb, cli.Escape(a.ID), oneLine(a.Title)))
	}
	return q.PrintResult(nil, map[string]any{"room": room, "count": len(ids), "ids": ids}, "%s", strings.Join(lines, "\n"))
}
