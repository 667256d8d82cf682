package main

import (
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/cobra/doc"
	"github.com/spf13/pflag"
)

// writeManPages writes a page for each command into dir. Cobra reads help texts as Markdown, but ours
// are plain text, so it first converts them in place.
func writeManPages(parley *cobra.Command, dir string) error {
	for _, cmd := range listCommands(parley) {
		cmd.DisableAutoGenTag = true
		cmd.Long = convertHelp(cmd.Long)
		cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
			_, usage := pflag.UnquoteUsage(f)
			f.Usage = escapeMarkdown(usage)
		})
	}
	return doc.GenManTree(parley, &doc.GenManHeader{Source: "Parley", Manual: "Parley Manual"}, dir)
}

// convertHelp converts a help text to Markdown. A paragraph with indented lines is an example or a
// table, and keeps its layout.
func convertHelp(help string) string {
	paragraphs := strings.Split(help, "\n\n")
	for i, paragraph := range paragraphs {
		if strings.HasPrefix(paragraph, " ") || strings.Contains(paragraph, "\n ") {
			paragraphs[i] = "```\n" + paragraph + "\n```"
		} else {
			// One line, because roff drops a line that begins with an apostrophe.
			paragraphs[i] = escapeMarkdown(strings.ReplaceAll(paragraph, "\n", " "))
		}
	}
	return strings.Join(paragraphs, "\n\n")
}
