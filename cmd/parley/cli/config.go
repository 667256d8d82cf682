package cli

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/BurntSushi/toml"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// DefaultConfig is the config file that commands read if it exists and --config names no other.
// 'parley init' and 'parley join' write it.
const DefaultConfig = "/etc/parley/parley.toml"

// IgnoresDefaultConfig is an annotation for a command that runs a cluster of its own, and so has
// nothing to do with the node that [DefaultConfig] describes.
const IgnoresDefaultConfig = "ignores-default-config"

// fromFile is the annotation of a flag whose value is from the config file.
const fromFile = "from-file"

// LoadSettings sets each flag that was not given on the command line from the environment or,
// failing that, from the config file.
func LoadSettings(cmd *cobra.Command) error {
	warnMisspelledEnv(cmd)
	if err := loadEnv(cmd); err != nil {
		return err
	}
	if file := cmd.Flags().Lookup("config"); file != nil && file.Value.String() != "" {
		return LoadFile(cmd, file.Value.String())
	}
	if _, ignores := cmd.Annotations[IgnoresDefaultConfig]; ignores {
		return nil
	}
	err := LoadFile(cmd, DefaultConfig)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case errors.Is(err, fs.ErrPermission):
		return fmt.Errorf("%w: run the command with sudo, or without this file: --config %s", err, os.DevNull)
	}
	return err
}

// IsExplicit reports whether a flag was set on the command line or in the environment, and not merely
// by the config file.
func IsExplicit(cmd *cobra.Command, name string) bool {
	f := cmd.Flags().Lookup(name)
	_, inFile := f.Annotations[fromFile]
	return f.Changed && !inFile
}

// EnvName returns the environment variable for a flag: PARLEY_MAX_CONNS for --max-conns.
func EnvName(flag string) string {
	return "PARLEY_" + strings.ToUpper(strings.ReplaceAll(flag, "-", "_"))
}

// getenv is like os.Getenv, but ignores the variables that Kubernetes injects for services, such as
// PARLEY_CLIENT_PORT=tcp://10.0.0.1:3000 for a service called parley-client. Their names can
// collide with those for our flags.
func getenv(name string) string {
	value := os.Getenv(name)
	if strings.HasPrefix(value, "tcp://") {
		return ""
	}
	return value
}

// CommandLineOnly is an annotation for a flag whose name means something else in other commands.
// Such a flag is not set from the environment or from the top level of the config file.
const CommandLineOnly = "only-typed"

// isShadowedFlag reports whether f shares its name with a flag that means something else, as
// --members of 'parley bench' does with that of 'parley serve'. The environment and the top level
// of the config file then apply only to the other flag.
func isShadowedFlag(cmd *cobra.Command, f *pflag.Flag) bool {
	if _, ok := f.Annotations[CommandLineOnly]; ok {
		return true
	}
	serve, _, err := cmd.Root().Find([]string{"serve"})
	if err != nil {
		return false
	}
	other := serve.Flags().Lookup(f.Name)
	return other != nil && other.Value.Type() != f.Value.Type()
}

func loadEnv(cmd *cobra.Command) error {
	var errs []error
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		name := EnvName(f.Name)
		value := getenv(name)
		// An empty variable counts as unset, because ${VARIABLE:-} in a compose file yields one.
		if f.Changed || f.Name == "help" || value == "" || isShadowedFlag(cmd, f) {
			return
		}
		if err := cmd.Flags().Set(f.Name, value); err != nil {
			errs = append(errs, fmt.Errorf("%s=%q: %w", name, value, errors.Unwrap(err)))
		}
	})
	if len(errs) > 0 {
		return &usageError{errors.Join(errs...)}
	}
	return nil
}

// warnMisspelledEnv warns about PARLEY_ variables that look like a typo of a known one.
func warnMisspelledEnv(cmd *cobra.Command) {
	known := []string{PasswordEnv, NewPasswordEnv, TokenEnv, InviteEnv, ClientSecretEnv}
	for _, flag := range slices.Sorted(maps.Keys(FlagNames(cmd.Root()))) {
		known = append(known, EnvName(flag))
	}
	for _, kv := range os.Environ() {
		name, _, _ := strings.Cut(kv, "=")
		if !strings.HasPrefix(name, "PARLEY_") || getenv(name) == "" || slices.Contains(known, name) {
			continue
		}
		if hint := DidYouMean(name, known); hint != "" {
			fmt.Fprintf(cmd.ErrOrStderr(), "parley: warning: %s has no effect%s\n", Escape(name), hint)
		}
	}
}

// LoadFile sets flags from the TOML config file. A top-level key sets the flag of that name in
// every command that has it. A key in a table such as [serve] applies to that command only, and
// takes precedence.
func LoadFile(cmd *cobra.Command, path string) error {
	text, err := os.ReadFile(path)
	if err != nil {
		return &usageError{fmt.Errorf("config file: %w", err)}
	}
	var file map[string]any
	if err := toml.Unmarshal(text, &file); err != nil {
		return Usagef("%s: %w", path, err)
	}
	if err := checkConfigKeys(cmd.Root(), file); err != nil {
		return Usagef("%s: %w", path, err)
	}
	own, _ := file[topCommand(cmd).Name()].(map[string]any)
	var errs []error
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		value, ok := own[f.Name]
		if !ok && !isShadowedFlag(cmd, f) {
			value, ok = file[f.Name]
		}
		if _, table := value.(map[string]any); f.Changed || !ok || table {
			return
		}
		_ = cmd.Flags().SetAnnotation(f.Name, fromFile, nil) // it fails only for an unknown flag
		if err := setFlag(cmd.Flags(), f, value); err != nil {
			errs = append(errs, fmt.Errorf("%s: %s: %w", path, f.Name, err))
		}
	})
	if len(errs) > 0 {
		return &usageError{errors.Join(errs...)}
	}
	return nil
}

// topCommand returns the ancestor of cmd that is a direct child of the root, which may be cmd
// itself.
func topCommand(cmd *cobra.Command) *cobra.Command {
	for cmd.HasParent() && cmd.Parent().HasParent() {
		cmd = cmd.Parent()
	}
	return cmd
}

// checkConfigKeys returns an error if a parsed config file names an unknown flag or command.
func checkConfigKeys(root *cobra.Command, file map[string]any) error {
	all := map[string]bool{}
	of := map[string]map[string]bool{}
	for _, cmd := range root.Commands() {
		own := FlagNames(cmd)
		of[cmd.Name()] = own
		maps.Copy(all, own)
	}
	for _, key := range slices.Sorted(maps.Keys(file)) {
		table, isTable := file[key].(map[string]any)
		switch {
		case !isTable && !all[key]:
			return fmt.Errorf("there is no flag --%s", key)
		case isTable && of[key] == nil:
			return fmt.Errorf("[%s]: there is no such command", key)
		}
		for _, k := range slices.Sorted(maps.Keys(table)) {
			if !of[key][k] {
				return fmt.Errorf("[%s]: 'parley %s' has no flag --%s", key, key, k)
			}
		}
	}
	return nil
}

// FlagNames returns the flags of cmd and its subcommands.
func FlagNames(cmd *cobra.Command) map[string]bool {
	names := map[string]bool{}
	add := func(f *pflag.Flag) { names[f.Name] = true }
	cmd.Flags().VisitAll(add)
	cmd.PersistentFlags().VisitAll(add)
	delete(names, "help")
	for _, sub := range cmd.Commands() {
		maps.Copy(names, FlagNames(sub))
	}
	return names
}

// setFlag sets a flag to a value from TOML.
func setFlag(flags *pflag.FlagSet, f *pflag.Flag, value any) error {
	var texts []string
	list, isList := value.([]any)
	if !isList {
		list = []any{value}
	}
	for _, v := range list {
		switch v.(type) {
		case string, bool, int64, float64:
			texts = append(texts, fmt.Sprint(v))
		default:
			return fmt.Errorf("%v is neither text, a number, true nor false", v)
		}
	}
	if slice, ok := f.Value.(pflag.SliceValue); ok && isList {
		f.Changed = true
		return slice.Replace(texts)
	}
	if isList {
		return errors.New("takes one value, not a list")
	}
	if err := flags.Set(f.Name, texts[0]); err != nil {
		return errors.Unwrap(err)
	}
	return nil
}
