package adminapi

import (
	"fmt"
	"strings"

	"github.com/parley-chat/parley/node"
)

// Compact removes erased and deleted texts from the disks of all nodes. It streams [Compaction] values
// as lines of JSON.
var Compact = newStream[None]("compact")

// Compaction is one line of the response to [Compact]. Exactly one field is set, and the
// last line has Nodes. Closing the connection cancels the compaction.
type Compaction struct {
	Progress *node.Compaction  `json:"progress,omitempty"`
	Nodes    []node.Compaction `json:"nodes,omitempty"` // the outcome for each node
}

// NotCompacted returns an error that names the nodes whose compaction has failed, or nil if there are none.
func NotCompacted(nodes []node.Compaction) error {
	var names []string
	for _, c := range nodes {
		if c.Step != node.CompactDone {
			names = append(names, c.Node)
		}
	}
	if len(names) == 0 {
		return nil
	}
	return fmt.Errorf("not compacted: %s; erased texts may still be there", strings.Join(names, ", "))
}
