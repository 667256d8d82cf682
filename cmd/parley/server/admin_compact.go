package server

import (
	"cmp"
	"context"
	"encoding/json"
	"io"
	"log/slog"
	"net/http"

	"github.com/parley-chat/parley/cmd/parley/adminapi"
	"github.com/parley-chat/parley/node"
)

// sendCompaction compacts the cluster and streams the progress, with no limit on the total duration.
func (v *server) sendCompaction(w http.ResponseWriter, r *http.Request, audit *slog.Logger) {
	// The server notices a closed connection only after the body has been read.
	_, _ = io.Copy(io.Discard, http.MaxBytesReader(w, r.Body, maxAdminRequest))
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	defer context.AfterFunc(v.admin.closing, cancel)()
	out := &streamWriter{out: w, conn: http.NewResponseController(w), closing: v.admin.closing}
	send := func(line adminapi.Compaction) {
		if json.NewEncoder(out).Encode(line) != nil || out.conn.Flush() != nil {
			cancel()
		}
	}
	nodes, err := v.node.Compact(ctx, func(c node.Compaction) { send(adminapi.Compaction{Progress: &c}) })
	audit.Info("audit", "result", describeOutcome(cmp.Or(err, adminapi.NotCompacted(nodes))))
	switch {
	case err == nil:
		send(adminapi.Compaction{Nodes: nodes})
	case out.sent == 0:
		writeJSON(w, nil, err)
	}
}
