package chat

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/internal/cli"
)

func newNotifyCmd(a *cli.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "notify",
		Short: "Choose where and when you get notifications",
		Long: `The cluster notifies your devices when a direct message or a mention (@name or @all) is still
unread after 10 seconds. A conversation notifies you at most once a minute. An urgent message
notifies you at once, and reminds you each minute until somebody confirms it.

A device is a browser, which you add in the web client, or a URL such as a topic of ntfy.
To try your devices, send a message to yourself.`,
		Args: cli.OnlySubcommands,
		RunE: cli.ShowHelp,
	}
	add := func(sub *cobra.Command, run func(*notifyCmd, context.Context, []string) error) {
		q := &cli.ClientCmd{App: a}
		sub.RunE = func(sub *cobra.Command, args []string) error {
			return q.RunWithUserName(sub, func(ctx context.Context, user string, c *client.Client, s cli.Session) error {
				return run(&notifyCmd{q, user, c, s}, ctx, args)
			})
		}
		q.AddFlags(sub)
		cmd.AddCommand(sub)
	}
	add(&cobra.Command{
		Use:     "add URL",
		Short:   "Send notifications to a topic of ntfy, or to any URL",
		Args:    cli.ExactArgs("the URL"),
		Example: "  parley notify add https://ntfy.example.org/oncall --user ann",
	}, (*notifyCmd).addDevice)
	add(&cobra.Command{
		Use:   "remove ID|URL",
		Short: "Remove a device",
		Args:  cli.ExactArgs("the ID or the URL of the device"),
	}, (*notifyCmd).removeDevice)
	add(&cobra.Command{
		Use:   "list",
		Short: "Show your devices and settings",
		Args:  cli.ExactArgs(),
	}, (*notifyCmd).list)
	add(&cobra.Command{
		Use:     "quiet FROM-UNTIL ZONE | off",
		Short:   "Set quiet hours, in which only urgent messages notify you",
		Args:    cobra.MatchAll(cli.MinArgs("the hours"), cli.MaxArgs(2)),
		Example: "  parley notify quiet 22:00-07:00 Europe/Berlin --user ann",
	}, (*notifyCmd).setQuiet)
	add(&cobra.Command{
		Use:   "set ROOM|USER all|normal|muted",
		Short: "Be notified of all messages of a conversation, only those for you, or none",
		Args:  cli.ExactArgs(cli.RoomArg+" or the user's name", "all, normal or muted"),
	}, (*notifyCmd).setLevel)
	return cmd
}

// notifyCmd implements the subcommands of 'parley notify' for a user who is logged in.
type notifyCmd struct {
	*cli.ClientCmd
	user    string
	client  *client.Client
	session cli.Session
}

func (n *notifyCmd) set(ctx context.Context, item, value string) error {
	_, err := n.session.Do(ctx, parley.SetProfile{User: n.user, Item: item, Value: value})
	return err
}

// deviceID derives a device's ID from a hash of its URL. The ID does not reveal the URL, which is a
// secret, and adding the same URL twice yields one device.
func deviceID(url string) string { return fmt.Sprintf("%.8x", sha256.Sum256([]byte(url))) }

func (n *notifyCmd) addDevice(ctx context.Context, args []string) error {
	d, id := parley.Device{Endpoint: args[0]}, deviceID(args[0])
	if d.Host() == "" {
		return cli.Usagef("parley notify add: the URL must be like https://ntfy.example.org/oncall, with the host in lower case")
	}
	value, _ := json.Marshal(d) // cannot fail: Device has only strings
	if err := n.set(ctx, parley.ItemDevice+id, string(value)); err != nil {
		return fmt.Errorf("%s: %w", d.Host(), err)
	}
	return n.PrintResult(nil, map[string]string{"id": id, "host": d.Host()}, "added device %s at %s", id, d.Host())
}

func (n *notifyCmd) removeDevice(ctx context.Context, args []string) error {
	r, err := parley.Ask(ctx, n.client, parley.GetProfile{User: n.user})
	if err != nil {
		return err
	}
	for _, id := range []string{args[0], deviceID(args[0])} {
		if r.Profile.Items[parley.ItemDevice+id] != "" {
			err := n.set(ctx, parley.ItemDevice+id, "")
			return n.PrintResult(err, map[string]string{"id": id}, "removed device %s", cli.Escape(id))
		}
	}
	return parley.Errorf(parley.CodeBadRequest, "%s has no such device: 'parley notify list' shows the IDs", n.user)
}

func (n *notifyCmd) setQuiet(ctx context.Context, args []string) error {
	hours := strings.Join(args, " ")
	if hours == "off" {
		hours = ""
	}
	return n.PrintResult(n.set(ctx, parley.ItemQuiet, hours), map[string]string{"quiet": hours}, "quiet %s", cmp.Or(hours, "off"))
}

func (n *notifyCmd) setLevel(ctx context.Context, args []string) error {
	var notifyAll, muted string // values of profile items; "" removes the item
	switch args[1] {
	case "all":
		notifyAll = "yes"
	case "muted":
		muted = "yes"
	case "normal":
	default:
		return cli.Usagef("parley notify set: %q is not all, normal or muted", args[1])
	}
	r, err := parley.Ask(ctx, n.client, parley.History{Of: args[0], By: n.user, Limit: 1})
	if err != nil {
		return err
	}
	conversation := r.Names[0] // its display name
	err = cmp.Or(
		n.set(ctx, parley.ItemNotifyAll+conversation, notifyAll),
		n.set(ctx, parley.ItemMuted+conversation, muted),
	)
	result := map[string]string{"conversation": conversation, "level": args[1]}
	return n.PrintResult(err, result, "%s %s", args[1], cli.Escape(conversation))
}

// list prints the user's devices and notification settings. It shows only the host of each device,
// because the full URL is a secret.
func (n *notifyCmd) list(ctx context.Context, _ []string) error {
	r, err := parley.Ask(ctx, n.client, parley.GetProfile{User: n.user})
	cluster, policyErr := parley.Ask(ctx, n.client, parley.GetPolicy{})
	if err := cmp.Or(err, policyErr); err != nil {
		return err
	}
	items := r.Profile.Items
	devices, lines := []map[string]any{}, []string{}
	for _, id := range keysWithPrefix(items, parley.ItemDevice) {
		d, _ := parley.ParseDevice(items[parley.ItemDevice+id])
		allowed := cluster.Policy.PushHosts.Service(d.Host()) != ""
		line := strings.TrimSpace(cli.Escape(fmt.Sprintf("device %s at %s %s", id, d.Host(), d.Label)))
		if !allowed {
			line += " (gets no notifications: the policy does not name its host)"
		}
		devices = append(devices, map[string]any{"id": id, "host": d.Host(), "label": d.Label, "allowed": allowed})
		lines = append(lines, line)
	}
	if len(devices) == 0 {
		lines = append(lines, "no devices")
	}
	lines = append(lines, "quiet "+cmp.Or(items[parley.ItemQuiet], "off"))
	all, muted := keysWithPrefix(items, parley.ItemNotifyAll), keysWithPrefix(items, parley.ItemMuted)
	for _, conversation := range all {
		lines = append(lines, "all "+cli.Escape(conversation))
	}
	for _, conversation := range muted {
		lines = append(lines, "muted "+cli.Escape(conversation))
	}
	result := map[string]any{"devices": devices, "quiet": items[parley.ItemQuiet], "all": all, "muted": muted}
	return n.PrintResult(nil, result, "%s", strings.Join(lines, "\n"))
}

// keysWithPrefix returns the keys that have a prefix, sorted and without it.
func keysWithPrefix(items map[string]string, prefix string) []string {
	found := []string{}
	for _, key := range slices.Sorted(maps.Keys(items)) {
		if rest, ok := strings.CutPrefix(key, prefix); ok {
			found = append(found, rest)
		}
	}
	return found
}
