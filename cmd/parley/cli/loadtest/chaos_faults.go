package loadtest

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/parley-chat/parley/cmd/parley/chaos"
	"github.com/parley-chat/parley/cmd/parley/cli"
)

// mixed is the value of --fault that selects all faults that work without --kill-cmd.
const mixed = "mixed"

// faultNames returns the values of --fault.
func faultNames() []string {
	names := []string{mixed}
	for _, f := range chaos.Faults() {
		names = append(names, string(f))
	}
	return names
}

// parseFaults parses --fault.
func parseFaults(names []string) ([]chaos.Fault, error) {
	var faults []chaos.Fault
	for _, name := range names {
		name = strings.TrimSpace(name)
		switch {
		case name == mixed:
			faults = append(faults, chaos.Kill, chaos.Freeze, chaos.Term)
		case slices.Contains(chaos.Faults(), chaos.Fault(name)):
			faults = append(faults, chaos.Fault(name))
		default:
			return nil, cli.Usagef("--fault: %q is none of %s", name, strings.Join(faultNames(), ", "))
		}
	}
	if len(faults) == 0 {
		return nil, cli.Usagef("--fault: name a fault, or use --steady")
	}
	return faults, nil
}

// completeFaults is the shell completion for --fault, which takes a comma-separated list.
func completeFaults(_ *cobra.Command, _ []string, text string) ([]string, cobra.ShellCompDirective) {
	before := text[:strings.LastIndex(text, ",")+1]
	var list []string
	for _, name := range faultNames() {
		list = append(list, before+name)
	}
	return list, cobra.ShellCompDirectiveNoFileComp
}
