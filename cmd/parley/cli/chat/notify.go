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
	"sync"

	"github.com/spf13/cobra"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/cmd/parley/cli"
)

func newNotifyCmd(a *cli.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "notify",
		Short: "Choose where and when you get notifications",
		Long: `The cluster notifies your devices when a direct message or a mention (@name or @all) is still
unread after 10 seconds. A conversation notifies you at most once a minute. An urgent message
notifies you at once, and reminds you each minute until somebody confirms it.

A device is a browser, which you add in the web client, or the URL of a topic of ntfy or of an
application of Gotify. If a device fails, you get a message.`,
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
		Use:   "add URL",
		Short: "Send notifications to ntfy, to Gotify or to any URL, and test it",
		Long: `Adds a device, and sends it a test. If the push service does not accept the test, the device
stays, and the exit status is 1.

Use a topic that only you can read: whoever reads it can confirm urgent messages in your name.
A device that is added with a token is removed when that token is revoked.`,
		Args: cli.ExactArgs("the URL"),
		Example: `  parley notify add https://:ACCESS_TOKEN@ntfy.example.org/ann --user ann
  parley notify add 'https://gotify.example.org/message?token=APP_TOKEN' --user ann`,
	}, (*notifyCmd).addDevice)
	add(&cobra.Command{
		Use:   "test [ID|URL]",
		Short: "Send a test to one of your devices, or to all",
		Long:  "Prints the answer of each push service. The exit status is 1 unless all have accepted.",
		Args:  cli.MaxArgs(1),
	}, (*notifyCmd).testDevices)
	add(&cobra.Command{
		Use:   "remove ID|URL",
		Short: "Remove a device",
		Args:  cli.ExactArgs("the ID or the URL of the device"),
	}, (*notifyCmd).removeDevice)
	add(&cobra.Command{
		Use:   "list",
		Short: "Show your devices, their state, and your settings",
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
	test, err := n.test(ctx, id, d.Host())
	if err != nil {
		return fmt.Errorf("added device %s, but cannot test it: %w", id, err)
	}
	if err := n.PrintResult(nil, test, "added %v", test); err != nil || test.Accepted {
		return err
	}
	advice := "check the URL"
	if d.Service() == parley.ServiceNtfy && strings.HasPrefix(test.Status, "404") {
		advice += " (a topic of ntfy has no dot, and no slash at its end)"
	}
	return fmt.Errorf("the device is added, but has not got the test: %s, or remove it with 'parley notify remove %s'", advice, id)
}

// deviceTest is the outcome of a test, as the command prints it.
type deviceTest struct {
	ID       string `json:"id"`
	Host     string `json:"host"`
	Accepted bool   `json:"accepted"`
	Status   string `json:"status"`
}

func (t deviceTest) String() string {
	verdict := "the test has failed"
	if t.Accepted {
		verdict = "the push service has accepted a test"
	}
	return cli.Escape(fmt.Sprintf("device %s at %s: %s (%s)", t.ID, t.Host, verdict, t.Status))
}

func (n *notifyCmd) test(ctx context.Context, id, host string) (deviceTest, error) {
	r, err := parley.Ask(ctx, n.client, parley.TestDevice{User: n.user, ID: id})
	if err != nil {
		return deviceTest{}, err
	}
	return deviceTest{id, host, r.Test.Accepted, r.Test.Status}, nil
}

// findDevices returns the user's device with the ID or the URL in args, or all devices if args is
// empty. It fails if there is none.
func (n *notifyCmd) findDevices(ctx context.Context, args []string) ([]parley.DeviceStatus, error) {
	r, err := parley.Ask(ctx, n.client, parley.GetProfile{User: n.user})
	if err != nil {
		return nil, err
	}
	devices := r.Profile.Devices
	if len(devices) == 0 {
		return nil, parley.Errorf(parley.CodeBadRequest, "%s has no devices: add one with 'parley notify add'", n.user)
	}
	if len(args) == 0 {
		return devices, nil
	}
	for _, d := range devices {
		stored, _ := parley.ParseDevice(r.Profile.Items[parley.ItemDevice+d.ID])
		if d.ID == args[0] || stored.Endpoint == args[0] {
			return []parley.DeviceStatus{d}, nil
		}
	}
	return nil, parley.Errorf(parley.CodeBadRequest, "%s has no such device: 'parley notify list' shows the IDs", n.user)
}

// testDevices tests devices at the same time, so that dead ones do not add up to the command's timeout.
func (n *notifyCmd) testDevices(ctx context.Context, args []string) error {
	devices, err := n.findDevices(ctx, args)
	if err != nil {
		return err
	}
	tests := make([]deviceTest, len(devices))
	var running sync.WaitGroup
	for i, d := range devices {
		running.Go(func() {
			test, err := n.test(ctx, d.ID, d.Host)
			if err != nil {
				test = deviceTest{ID: d.ID, Host: d.Host, Status: err.Error()}
			}
			tests[i] = test
		})
	}
	running.Wait()
	var lines []string
	failed := 0
	for _, test := range tests {
		lines = append(lines, test.String())
		if !test.Accepted {
			failed++
		}
	}
	if err := n.PrintResult(nil, map[string]any{"devices": tests}, "%s", strings.Join(lines, "\n")); err != nil || failed == 0 {
		return err
	}
	return fmt.Errorf("%d of %d tests have failed", failed, len(tests))
}

func (n *notifyCmd) removeDevice(ctx context.Context, args []string) error {
	devices, err := n.findDevices(ctx, args)
	if err != nil {
		return err
	}
	id := devices[0].ID
	return n.PrintResult(n.set(ctx, parley.ItemDevice+id, ""), map[string]string{"id": id}, "removed device %s", cli.Escape(id))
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
	if err != nil {
		return err
	}
	items := r.Profile.Items
	devices, lines := []map[string]any{}, []string{}
	for _, d := range r.Profile.Devices {
		line := strings.TrimSpace(fmt.Sprintf("device %s at %s %s", d.ID, d.Host, d.Label))
		device := map[string]any{"id": d.ID, "host": d.Host, "label": d.Label, "service": d.Service, "problem": d.Problem}
		switch {
		case !d.FailingSince.IsZero():
			line += fmt.Sprintf(" (failing since %s: %s)", d.FailingSince.Local().Format("2006-01-02 15:04"), d.Problem)
			device["failing_since"] = d.FailingSince
		case d.Problem != "":
			line += fmt.Sprintf(" (gets no notifications: %s)", d.Problem)
		}
		devices = append(devices, device)
		lines = append(lines, cli.Escape(line))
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
