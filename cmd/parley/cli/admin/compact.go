package admin

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/cmd/parley/adminapi"
	"github.com/parley-chat/parley/cmd/parley/cli"
	"github.com/parley-chat/parley/node"
)

func (r *adminCmd) compactCmd() *cobra.Command {
	return &cobra.Command{
		Use:   "compact",
		Short: "Remove erased and deleted texts from the disks of all nodes, and free their space",
		Long: `Compact rewrites the log and the state of each node without what has been erased or deleted,
and deletes the files of such messages. Run it on one node. The nodes take turns, and the chat
continues. Each needs disk space for a copy of its state.

The command fails unless all nodes are compacted, and says why. It is safe to interrupt it, and
to run it again; the node whose turn it is stops within 15 s. A node that is down meanwhile gets
the whole state from the leader when it is back.

Backups keep the texts. So may snapshots of a disk, and blocks that a file system or an SSD has
not overwritten yet.`,
		Args: cli.ExactArgs(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			nodes, err := r.compact(cmd.Context())
			if err != nil {
				return r.ReportJSON(r.json, err)
			}
			return r.showCompaction(nodes)
		},
	}
}

// progressEvery is the time between two lines about the progress of one node.
const progressEvery = 2 * time.Second

// compact runs the compaction, prints its progress to stderr, and returns the outcome for each node.
func (r *adminCmd) compact(ctx context.Context) ([]node.Compaction, error) {
	answer, err := adminapi.Compact.Open(ctx, r.client(), adminapi.None{})
	if err != nil {
		return nil, fmt.Errorf("cannot compact: %w", err)
	}
	defer answer.Close()
	silence := time.AfterFunc(r.timeout, func() { answer.Close() })
	defer silence.Stop()
	var shown time.Time
	for lines := json.NewDecoder(answer); ; {
		var line adminapi.Compaction
		err := lines.Decode(&line)
		silence.Reset(r.timeout)
		switch c := line.Progress; {
		case ctx.Err() != nil:
			return nil, fmt.Errorf("not all nodes are compacted, run the command again: %w", ctx.Err())
		case err != nil:
			return nil, parley.Errorf(parley.CodeInterrupted,
				"the node has stopped answering before all nodes were compacted, run the command again: %v", err)
		case c == nil:
			return line.Nodes, nil
		case c.Ended() || time.Since(shown) >= progressEvery:
			shown = time.Now()
			fmt.Fprintln(r.Stderr, describeProgress(*c))
		}
	}
}

func describeProgress(c node.Compaction) string {
	text := cli.Escape(c.Node + ": " + string(c.Step))
	if c.Step == node.CompactState {
		text += fmt.Sprintf(", %d%%", c.Percent)
	}
	return text
}

// showCompaction prints the outcome for each node. It returns an error unless all are compacted.
func (r *adminCmd) showCompaction(nodes []node.Compaction) error {
	if r.json {
		if err := cli.PrintJSON(r.Stdout, adminapi.Compaction{Nodes: nodes}); err != nil {
			return err
		}
	} else {
		for _, c := range nodes {
			fmt.Fprintln(r.Stdout, describeOutcome(c))
		}
	}
	if err := adminapi.NotCompacted(nodes); err != nil {
		return fmt.Errorf("%w; fix the cause, and run the command again", err)
	}
	return nil
}

func describeOutcome(c node.Compaction) string {
	if c.Step != node.CompactDone {
		return cli.Escape(c.Node + " is not compacted: " + c.Error)
	}
	return fmt.Sprintf("%s is compacted: log and state had %s, and now have %s",
		cli.Escape(c.Node), parley.FormatSize(c.Before), parley.FormatSize(c.After))
}
