package server

import (
	"context"
	"os"
	"time"

	"github.com/coreos/go-systemd/v22/daemon"

	"github.com/parley-chat/parley/internal/pause"
)

// maxUnready is how long notifySystemd waits for the node to become ready before it reports
// readiness anyway. Without this limit, 'systemctl restart' would hang while the cluster has no
// majority.
const maxUnready = time.Minute

// notifySystemd tells systemd that the node is ready, if systemd has started it. A node that is in no
// cluster yet counts as ready: it waits for nodes that are started after it.
func (v *server) notifySystemd(ctx context.Context) {
	if os.Getenv("NOTIFY_SOCKET") == "" {
		return
	}
	for end := time.Now().Add(maxUnready); v.node.InCluster() && v.ops.ready() != nil && time.Now().Before(end); {
		if !pause.For(ctx, 100*time.Millisecond) {
			return
		}
	}
	if _, err := daemon.SdNotify(false, daemon.SdNotifyReady); err != nil {
		v.log.Warn("cannot tell systemd that the node is ready", "error", err)
	}
}
