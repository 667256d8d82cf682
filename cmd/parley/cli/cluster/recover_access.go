package cluster

import (
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/parley-chat/parley/cmd/parley/cli"
	"github.com/parley-chat/parley/fsm"
	"github.com/parley-chat/parley/node"
)

// printRestoredUsers names the users whom a restore enables again, or all enabled ones if it cannot tell.
func printRestoredUsers(w io.Writer, c node.AccessChange) {
	const advice = "After the start, disable those who must stay out, with 'parley admin disable' or 'parley admin sync'."
	if c.Unknown != nil {
		cause, _, _ := strings.Cut(c.Unknown.Error(), "\n") // without the stack of a panic
		fmt.Fprintf(w, "Users who were disabled or deleted after the backup will be enabled again, and devices that were added\n"+
			"since then will be removed. This command cannot tell which, because %s.\n", cli.Escape(cause))
		if len(c.After.Users) > 0 {
			fmt.Fprintf(w, "These users will be enabled: %s\n%s\n", abbreviateUsers(c.After.Users), advice)
		}
		return
	}
	fmt.Fprintf(w, "Users and devices are compared with the data directory, whose newest entry is from %s UTC.\n",
		c.Before.Time.UTC().Format(time.DateTime))
	if users := c.After.UsersNotIn(c.Before); len(users) > 0 {
		fmt.Fprintf(w, "These disabled or deleted users will be enabled again: %s\n%s\n", cli.Escape(strings.Join(users, ", ")), advice)
	}
}

// abbreviateUsers names the first users, and counts the others.
func abbreviateUsers(users []string) string {
	const most = 200
	text := cli.Escape(strings.Join(users[:min(most, len(users))], ", "))
	if len(users) > most {
		text += fmt.Sprintf(", and %d more, whom 'parley admin users' will show", len(users)-most)
	}
	return text
}

// printDeviceChanges names the devices that a restore or a recovery removes, and those that it brings back.
func printDeviceChanges(w io.Writer, c node.AccessChange) {
	printDevices(w, "These devices will be removed, and get no pages until their owners add them again:", c.Before.DevicesNotIn(c.After))
	printDevices(w, "These devices were removed after the backup, and will be notified again:", c.After.DevicesNotIn(c.Before))
}

func printDevices(w io.Writer, title string, devices []fsm.ListedDevice) {
	if len(devices) > 0 {
		fmt.Fprintln(w, title)
	}
	for _, d := range devices {
		line := fmt.Sprintf("  %s: %s at %s", d.User, d.ID, d.Host)
		if d.Label != "" {
			line += fmt.Sprintf(" (%.80s)", d.Label)
		}
		fmt.Fprintln(w, cli.Escape(line))
	}
}
