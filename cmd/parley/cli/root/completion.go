package root

import "github.com/spf13/cobra"

// patchBashCompletion appends a wrapper to cobra's bash completion script. That script fails after
// an opening quote, but room names such as '#ops' must be quoted.
func patchBashCompletion(root *cobra.Command) {
	root.InitDefaultCompletionCmd()
	bash, _, _ := root.Find([]string{"completion", "bash"})
	bash.PostRun = func(cmd *cobra.Command, _ []string) {
		cmd.Print(`
__parley_in_quotes() {
    local words
    read -ra words <<<"${COMP_LINE:0:COMP_POINT}"
    if [[ ${COMP_WORDS[COMP_CWORD]} == [\'\"]* ]]; then
        COMPREPLY=($("$1" __completeNoDesc "${words[@]:1}" 2>/dev/null | grep -v '^:'))
    else
        __start_parley "$@"
    fi
}
complete -o default -F __parley_in_quotes parley
`)
	}
}
