package cluster

import (
	"cmp"
	"fmt"
	"os"

	"github.com/spf13/cobra"

	"github.com/parley-chat/parley/cmd/parley/cli"
	"github.com/parley-chat/parley/cmd/parley/cli/backupdir"
	"github.com/parley-chat/parley/node"
)

const recoverHelp = `Recover begins a new cluster with the data of one node. Use it when a majority of the
nodes is lost for good, or to go back to a copy of a data directory:

  parley recover

First stop all nodes for good. Everything that the cluster has stored after the data of
this node is lost. Then run 'parley init', which keeps the data, and 'parley join' on the
other machines. With --join-secret, start this node as before instead, and the others with
--join and empty data directories.

On a terminal, the command asks before it changes anything. The previous data stays in
the data directory until you delete it.`

func newRecoverCmd(a *cli.App) *cobra.Command {
	var cfg node.RecoverConfig
	cmd := &cobra.Command{
		Use:   "recover",
		Short: "Begin a new cluster with the data of one node",
		Long:  recoverHelp,
		Args:  cli.ExactArgs(),
		RunE:  func(*cobra.Command, []string) error { return recoverCluster(a, "recover", cfg) },
	}
	addRecoverFlags(cmd, &cfg)
	return cmd
}

const restoreHelp = `Restore begins a new cluster with a backup from 'parley admin backup':

  parley restore /backup

First stop all nodes for good. Everything that the cluster has stored after the backup is
lost. Then go on as after 'parley recover': with 'parley init', which keeps the data.

` + cli.BackupArgsHelp + `

Passwords, tokens and invitations are those of the backup. If the data directory has newer
data, the command names the users whom it enables again and the devices that it removes.

On a terminal, the command asks before it changes anything. If the data directory has
data, it stays there until you delete it.`

func newRestoreCmd(a *cli.App) *cobra.Command {
	var cfg node.RecoverConfig
	cmd := &cobra.Command{
		Use:   "restore DIR | FILE...",
		Short: "Begin a new cluster with a backup",
		Long:  restoreHelp,
		Args:  cli.MinArgs(cli.BackupArg),
		RunE: func(_ *cobra.Command, args []string) error {
			backup, err := backupdir.Select(args)
			if err != nil {
				return err
			}
			if backup.Dir != "" {
				fmt.Fprintf(a.Stderr, "The newest backup is %s.\n", cli.Escape(backup.Set[len(backup.Set)-1]))
			}
			if _, err := os.Stat(backup.Files); err == nil && cfg.Files == "" {
				cfg.Files = backup.Files
			}
			cfg.Backup = backup.Set
			return recoverCluster(a, "restore", cfg)
		},
	}
	addRecoverFlags(cmd, &cfg)
	return cmd
}

func addRecoverFlags(cmd *cobra.Command, cfg *node.RecoverConfig) {
	cmd.Flags().StringVar(&cfg.Dir, "data", defaultData, "data `directory` of the node")
	cmd.Flags().StringVar(&cfg.Name, "name", "", "`name` of the node (default: that in the data directory, or "+firstName+")")
	cmd.Flags().StringVar(&cfg.Files, "files", "",
		"`directory` with the files of messages, from 'parley admin backup --files'")
	cmd.Flags().BoolVar(&cfg.RevokeTokens, "revoke-tokens", false, "revoke the tokens of all users, and all webhooks")
}

// recoverCluster implements 'parley recover' and 'parley restore'; command says which, for errors.
// It prints what will be lost and, on a terminal, asks before it changes anything.
func recoverCluster(a *cli.App, command string, cfg node.RecoverConfig) error {
	if cfg.Dir == "" {
		return cli.Usagef("parley %s: --data is empty: it must be the data directory of the node", command)
	}
	if cfg.Name == "" {
		stored, _, _ := node.StoredNodes(cfg.Dir) // Recover reports a directory that cannot be read
		cfg.Name = cmp.Or(stored, firstName)
	}
	if _, err := os.Stat(cfg.Files); err != nil && cfg.Files != "" {
		return cli.Usagef("--files: %w", err)
	}
	source := cfg.Dir
	if cfg.Backup != nil {
		source = "the backup"
	}
	cfg.Confirm = func(data node.RecoveredData) error {
		fmt.Fprintf(a.Stderr, "The newest entry in %s is from %s. Later messages and changes are lost, also acknowledged ones.\n",
			cli.Escape(source), data.Newest.UTC().Format("2006-01-02 15:04:05.000 UTC"))
		cli.WarnIfStaleBackup(a.Stderr, data.StaleAsOf)
		if data.Lost.Files > 0 {
			fmt.Fprintf(a.Stderr, "Missing or damaged: %v. Their messages stay. --files names a directory that has them.\n", data.Lost)
		}
		fmt.Fprintln(a.Stderr, "This begins a new cluster, which trusts no other node and no join token. Stop all nodes of the old one:\n"+
			"they exit by themselves only if they know this node. If one was stolen, change the --join-secret, if there is one.")
		if cfg.RevokeTokens {
			fmt.Fprintln(a.Stderr, "Passwords and invitations will be those of that time. All tokens and webhooks will be revoked:\n"+
				"replace the webhooks, or their alerts are lost.")
		} else {
			fmt.Fprintln(a.Stderr, "Passwords, invitations and tokens will be those of that time. --revoke-tokens revokes all tokens and webhooks.")
		}
		if cfg.Backup != nil && data.Issuer != "" {
			fmt.Fprintln(a.Stderr, "Single sign-on will be off, because no backup has its secret. 'parley admin sso set' turns it on.")
		}
		if cfg.Backup != nil {
			printRestoredUsers(a.Stderr, data.Access)
		}
		printDeviceChanges(a.Stderr, data.Access)
		if !cli.IsTerminal(a.Stdin) {
			return nil
		}
		return cli.Confirm(a.Stdin, a.Stderr, "Are all nodes stopped for good, and do you want to continue?")
	}
	if cfg.Dir == defaultData && cfg.Backup != nil { // Recover gives its files to the directory's owner
		if err := makeDataDir(cfg.Dir); err != nil {
			return err
		}
	}
	previous, err := node.Recover(cfg)
	if err != nil {
		return err
	}
	next := "Start it with 'parley serve' and this --data, then the others with --join and empty data directories.\n" +
		"Or, for the service, set data in " + cli.DefaultConfig + " to this directory, and run 'parley init --domain DOMAIN'."
	if cfg.Dir == defaultData {
		next = "Run 'parley init --domain DOMAIN', which starts it and prints the commands for the other machines."
	}
	fmt.Fprintf(a.Stdout, "%s is ready. %s\n", cli.Escape(cfg.Name), next)
	if previous != "" {
		fmt.Fprintf(a.Stdout, "The previous data is in %s.\n", cli.Escape(previous))
	}
	return nil
}
