package chat

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/cmd/parley/cli"
)

// roomAlerts is a [parley.AlertList] with all its pages, as --json prints it.
type roomAlerts struct {
	Room        string        `json:"room"`
	Firing      int           `json:"firing"`
	Unconfirmed int           `json:"unconfirmed"`
	OnCall      string        `json:"on_call"`
	Problems    []string      `json:"problems"`
	Alerts      []listedAlert `json:"alerts"`

	selection parley.AlertSelection
}

// listedAlert is a [parley.ListedAlert], as --json prints it.
type listedAlert struct {
	ID          string                `json:"id"`
	Title       string                `json:"title"`
	Webhook     string                `json:"webhook"`
	Status      parley.AlertStatus    `json:"status"`
	Since       time.Time             `json:"since"`
	Message     parley.MessageID      `json:"message,omitzero"`
	Escalated   bool                  `json:"escalated"`
	ConfirmedBy string                `json:"confirmed_by,omitempty"`
	ConfirmedAt time.Time             `json:"confirmed_at,omitzero"`
	CanUndo     bool                  `json:"can_undo"`
	Selection   parley.AlertSelection `json:"-"`
}

func newAlertsCmd(a *cli.App) *cobra.Command {
	q := &cli.ClientCmd{App: a}
	cmd := &cobra.Command{
		Use:   "alerts [ROOM]",
		Short: "List the alerts of your rooms, and confirm them",
		Long: `Alerts lists what the webhooks of a room have reported, who is on call, and anything that
keeps the room from paging. Without a room, it shows all your rooms that have any of these.

Each alert has an ID and a status:

  paging      it fires, and nobody has confirmed it
  flapping    it was just confirmed twice, and pages again within 5 minutes
  confirmed   it fires, and somebody takes care of it
  silent      it fires, but its sender has not asked to page, or its webhook may not
  resolved    it is over, and is listed for another day`,
		Example: "  parley alerts --user ann\n  parley alerts confirm '#ops' --all --user ann",
		Args:    cli.MaxArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return q.RunWithUserName(cmd, func(ctx context.Context, user string, c *client.Client, _ cli.Session) error {
				if len(args) == 0 {
					rooms, err := fetchAllAlerts(ctx, c, user)
					if err != nil {
						return err
					}
					return printRoomAlerts(q, rooms)
				}
				room, err := fetchAlerts(ctx, c, args[0], user)
				if err != nil {
					return err
				}
				return printRoomAlerts(q, []roomAlerts{room})
			})
		},
	}
	q.AddReadFlags(cmd)
	cmd.AddCommand(newAlertsConfirmCmd(a), newAlertsUndoCmd(a))
	return cmd
}

// fetchAlerts reads all alerts of a room. The counts and the selection are those of the first page.
func fetchAlerts(ctx context.Context, s parley.Service, room, user string) (roomAlerts, error) {
	all := roomAlerts{Room: room, Problems: []string{}, Alerts: []listedAlert{}}
	seen := make(map[string]bool) // a new alert pushes others to the next page
	for query := (parley.ListAlerts{Room: room, By: user}); ; {
		r, err := parley.Ask(ctx, s, query)
		if err != nil {
			return all, err
		}
		page := r.Alerts
		if query.Skip == 0 {
			all.Firing, all.Unconfirmed = page.Firing, page.Unconfirmed
			all.OnCall, all.selection = page.OnCall, page.Selection
			all.Problems = append(all.Problems, page.Problems...)
		}
		for _, a := range page.Alerts {
			if key := fmt.Sprint(a.ID, a.Title, a.Since); !seen[key] {
				seen[key] = true
				all.Alerts = append(all.Alerts, listedAlert(a))
			}
		}
		if !r.More {
			return all, nil
		}
		query.Skip += uint32(len(page.Alerts))
	}
}

// fetchAllAlerts returns the user's rooms that have alerts, problems or a member on call. Those with the
// most unconfirmed alerts come first.
func fetchAllAlerts(ctx context.Context, s parley.Service, user string) ([]roomAlerts, error) {
	joined, err := listJoinedRooms(ctx, s, user)
	if err != nil {
		return nil, err
	}
	rooms := []roomAlerts{}
	for _, conversation := range joined {
		room, err := fetchAlerts(ctx, s, conversation.Name, user)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", conversation.Name, err)
		}
		if len(room.Alerts) > 0 || len(room.Problems) > 0 || room.OnCall != "" {
			rooms = append(rooms, room)
		}
	}
	slices.SortFunc(rooms, func(a, b roomAlerts) int {
		return cmp.Or(cmp.Compare(b.Unconfirmed, a.Unconfirmed), cmp.Compare(a.Room, b.Room))
	})
	return rooms, nil
}

func printRoomAlerts(q *cli.ClientCmd, rooms []roomAlerts) error {
	var text strings.Builder
	for _, room := range rooms {
		fmt.Fprintf(&text, "\n%s: %d firing, %d unconfirmed, %s on call\n",
			cli.Escape(room.Room), room.Firing, room.Unconfirmed, cli.Escape(cmp.Or(room.OnCall, "nobody")))
		for _, problem := range room.Problems {
			fmt.Fprintln(&text, "problem:", cli.Escape(problem))
		}
		if err := printAlerts(&text, room.Alerts); err != nil {
			return err
		}
	}
	return q.PrintResult(nil, map[string]any{"rooms": rooms}, "%s", cmp.Or(strings.TrimSpace(text.String()), "no alerts"))
}

func printAlerts(out io.Writer, alerts []listedAlert) error {
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	if len(alerts) > 0 {
		fmt.Fprintln(w, "ID\tSTATUS\tSINCE\tWEBHOOK\tTITLE")
	}
	for _, a := range alerts {
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\n",
			cli.Escape(a.ID), cli.Escape(a.describeStatus()), formatTime(a.Since), cmp.Or(oneLine(a.Webhook), "-"), oneLine(a.Title))
	}
	return w.Flush()
}

func (a *listedAlert) describeStatus() string {
	switch {
	case a.Escalated:
		return string(a.Status) + ", escalated"
	case a.ConfirmedBy == "":
		return string(a.Status)
	case a.Status == parley.AlertStatusConfirmed:
		return "confirmed by " + a.ConfirmedBy
	}
	return string(a.Status) + ", confirmed by " + a.ConfirmedBy
}
