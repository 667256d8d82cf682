package server

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"

	"github.com/parley-chat/parley/node"
)

// AdminCompaction is one line of the response to the action "compact". Exactly one field is set, and the
// last line has Nodes. Closing the connection cancels the compaction.
type AdminCompaction struct {
	Progress *node.Compaction  `json:"progress,omitempty"`
	Nodes    []node.Compaction `json:"nodes,omitempty"` // the outcome for each node
}

// compactAction is [node.Node.Compact].
type compactAction func(ctx context.Context, report func(node.Compaction)) ([]node.Compaction, error)

// sendCompaction compacts the cluster and streams the progress, with no limit on the total duration.
func (a *adminServer) sendCompaction(w http.ResponseWriter, r *http.Request, who string) {
	// The server notices a closed connection only after the body has been read.
	_, _ = io.Copy(io.Discard, http.MaxBytesReader(w, r.Body, maxAdminRequest))
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	defer context.AfterFunc(a.closing, cancel)()
	out := &streamWriter{out: w, conn: http.NewResponseController(w), closing: a.closing}
	send := func(line AdminCompaction) {
		if json.NewEncoder(out).Encode(line) != nil || out.conn.Flush() != nil {
			cancel()
		}
	}
	nodes, err := a.compact(ctx, func(c node.Compaction) { send(AdminCompaction{Progress: &c}) })
	a.log.Info("audit", "who", who, "what", "compact", "result", describeCompaction(nodes, err))
	switch {
	case err == nil:
		send(AdminCompaction{Nodes: nodes})
	case out.sent == 0:
		writeJSON(w, nil, err)
	}
}

// describeCompaction returns the result for the audit log.
func describeCompaction(nodes []node.Compaction, err error) string {
	if err == nil {
		err = NotCompacted(nodes)
	}
	if err != nil {
		return err.Error()
	}
	return "ok"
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
