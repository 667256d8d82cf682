// Command gendocs generates documentation from the commands and flags of parley. It is a separate
// program, so that the parley binary does not contain a Markdown renderer.
//
// Usage:
//
//	gendocs settings FILE   write the reference of all settings, docs/settings.md
//	gendocs man DIR         write a man page for each command, for the Debian package
package main

//go:generate go run . settings ../../docs/settings.md

import (
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"github.com/parley-chat/parley/cmd/parley/cli"
	"github.com/parley-chat/parley/cmd/parley/cli/root"
)

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "gendocs:", err)
		os.Exit(1)
	}
}

func run(args []string) error {
	parley := root.NewCommand(&cli.App{})
	switch {
	case len(args) == 2 && args[0] == "settings":
		return os.WriteFile(args[1], []byte(formatSettings(parley)), 0o644)
	case len(args) == 2 && args[0] == "man":
		return writeManPages(parley, args[1])
	}
	return errors.New("the arguments must be 'settings FILE' or 'man DIR'")
}

// listCommands returns cmd and all commands below it that are not hidden.
func listCommands(cmd *cobra.Command) []*cobra.Command {
	commands := []*cobra.Command{cmd}
	for _, sub := range cmd.Commands() {
		if sub.IsAvailableCommand() {
			commands = append(commands, listCommands(sub)...)
		}
	}
	return commands
}

// escapeMarkdown escapes the characters of a plain text that Markdown would take for markup.
func escapeMarkdown(text string) string {
	var escaped strings.Builder
	for _, r := range text {
		if strings.ContainsRune("\\`*_[<|#", r) {
			escaped.WriteByte('\\')
		}
		escaped.WriteRune(r)
	}
	return escaped.String()
}
