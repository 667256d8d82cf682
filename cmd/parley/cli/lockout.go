package cli

import (
	"strings"

	"github.com/parley-chat/parley/api/parley"
)

// DescribeLockout returns lines that say what a lockout has ended, what remains, and what is left to do.
// The last one has no line break.
func DescribeLockout(l parley.Lockout) string {
	lines := []string{l.String()}
	if l.Ended.Devices > 0 {
		lines = append(lines, "No page reaches this user until a device is added again. After a theft, use new URLs for ntfy and Gotify.")
	}
	if l.Ended.Webhooks > 0 {
		lines = append(lines, "Replace the webhooks that are still needed, or their alerts are lost.")
	}
	if l.Administrator {
		lines = append(lines, "This user is an administrator, so a thief may have created or taken over other accounts. "+
			"Root ends that access with 'parley admin revoke --since TIME'.")
	}
	return strings.Join(lines, "\n")
}
