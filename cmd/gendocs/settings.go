package main

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

const settingsIntro = `# Settings

<!-- Generated from the flags by 'go generate ./cmd/gendocs'. DO NOT EDIT. -->

This page lists the flags of all commands. The settings of a node are those of [parley serve](#parley-serve).
A flag can also come from [the environment or the config file](operations.md#settings).
[accounts.md](accounts.md) explains how to pass passwords and tokens, and how to set the policy of a cluster.

Flags that many commands share are described once, under [common flags](#common-flags).
`

// commonFlagUses is the number of commands that must have the same flag for it to be described only once.
const commonFlagUses = 8

// A setting is a flag as the reference shows it. The default and the description are Markdown.
type setting struct {
	name, argument, defaultValue, description string
}

func compareNames(a, b setting) int { return strings.Compare(a.name, b.name) }

// formatSettings returns the text of docs/settings.md.
func formatSettings(parley *cobra.Command) string {
	commands := listCommands(parley)
	common := findCommonSettings(commands)
	var page strings.Builder
	page.WriteString(settingsIntro)
	page.WriteString("\n## Common flags\n")
	writeTable(&page, common)
	for _, cmd := range commands {
		writeSection(&page, cmd, common)
	}
	return page.String()
}

// findCommonSettings returns the settings that at least commonFlagUses of the commands have.
func findCommonSettings(commands []*cobra.Command) (common []setting) {
	uses := map[setting]int{}
	for _, cmd := range commands {
		for _, s := range listSettings(cmd) {
			uses[s]++
			if uses[s] == commonFlagUses {
				common = append(common, s)
			}
		}
	}
	slices.SortStableFunc(common, compareNames)
	// Sections refer to a common flag by its name, so only one variant of a flag can be common.
	return slices.CompactFunc(common, func(a, b setting) bool { return a.name == b.name })
}

// listSettings returns the flags that the help of cmd shows, including those that it inherits.
func listSettings(cmd *cobra.Command) (settings []setting) {
	add := func(f *pflag.Flag) {
		if f.Hidden {
			return
		}
		argument, usage := pflag.UnquoteUsage(f)
		s := setting{name: "--" + f.Name, argument: argument, description: escapeMarkdown(usage)}
		// Like --help, leave out zero values: they mostly mean that the flag is not set.
		if !slices.Contains([]string{"", "0", "0s", "false", "[]"}, f.DefValue) {
			s.defaultValue = "`" + strings.Trim(f.DefValue, "[]") + "`"
		}
		settings = append(settings, s)
	}
	cmd.LocalFlags().VisitAll(add)
	cmd.InheritedFlags().VisitAll(add)
	slices.SortFunc(settings, compareNames)
	return settings
}

// writeSection describes the flags of cmd, but only names the common ones.
func writeSection(page *strings.Builder, cmd *cobra.Command, common []setting) {
	var own []setting
	var commonNames []string
	for _, s := range listSettings(cmd) {
		if slices.Contains(common, s) {
			commonNames = append(commonNames, "`"+s.name+"`")
		} else {
			own = append(own, s)
		}
	}
	fmt.Fprintf(page, "\n## %s\n\n%s.\n", cmd.CommandPath(), escapeMarkdown(cmd.Short))
	fmt.Fprintf(page, "Common flags: %s.\n", strings.Join(commonNames, ", "))
	if len(own) > 0 {
		writeTable(page, own)
	}
}

func writeTable(page *strings.Builder, settings []setting) {
	page.WriteString("\n| flag | default | description |\n|---|---|---|\n")
	for _, s := range settings {
		fmt.Fprintf(page, "| `%s` | %s | %s |\n", strings.TrimSpace(s.name+" "+s.argument), s.defaultValue, s.description)
	}
}
