package server

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// AdminSocketName is the name of the admin socket in the data directory.
const AdminSocketName = "admin.sock"

// nodeActions returns the admin actions for this node and the cluster's membership, by name.
func (v *server) nodeActions() map[string]adminAction {
	return map[string]adminAction{
		"status": func(ctx context.Context, _ AdminArgs) (any, error) {
			status, err := GetStatus(ctx, v.node)
			return AdminStatus{v.settings.Node.Name, BuildVersion().Version, v.ops.drained.Load(), status}, err
		},
		"transfer": func(ctx context.Context, a AdminArgs) (any, error) {
			err := v.node.HandOver(ctx, a.Node)
			leader, _ := v.node.Leadership()
			// A far follower may not have heard of the new leader yet.
			return map[string]string{"leader": cmp.Or(a.Node, leader.ID)}, err
		},
		"member-add": func(ctx context.Context, a AdminArgs) (any, error) {
			token, err := v.node.AddToken(ctx, a.Node)
			return AdminJoinToken{a.Node, token.Text(), token.Expires}, err
		},
		"member-remove": func(ctx context.Context, a AdminArgs) (any, error) {
			removal, err := v.node.Remove(ctx, a.Node)
			return AdminRemoval{a.Node, removal.Remaining, append([]string{}, removal.Unaware...)}, err // [] in JSON
		},
		"unapplied": func(ctx context.Context, _ AdminArgs) (any, error) {
			nodes, err := v.node.Unapplied(ctx)
			return AdminUnapplied{nodes}, err
		},
		"upgrade": func(ctx context.Context, _ AdminArgs) (any, error) {
			version, err := v.node.Upgrade(ctx)
			return map[string]uint64{"version": version}, err
		},
		"backup-origin": func(ctx context.Context, _ AdminArgs) (any, error) {
			return v.node.BackupOrigin(ctx)
		},
		// The client reports that it has stored a backup. The node cannot know that by itself.
		"backup-done": func(context.Context, AdminArgs) (any, error) {
			now := time.Now().UTC().Format(time.RFC3339)
			result := map[string]any{"time": now, "files": v.node.NamedFiles()}
			return result, os.WriteFile(filepath.Join(v.settings.Node.Dir, lastBackupFile), []byte(now+"\n"), 0o600)
		},
		"drain": func(ctx context.Context, a AdminArgs) (any, error) {
			if err := v.node.PrepareStop(ctx, a.Force); err != nil {
				return nil, err
			}
			return map[string]string{"drained": v.settings.Node.Name}, v.drain(ctx)
		},
	}
}

// AdminStatus is the result of the action "status".
type AdminStatus struct {
	Node    string `json:"node"`
	Version string `json:"version"`
	Drained bool   `json:"drained"`
	ClusterStatus
}

// AdminJoinToken is the result of the action "member-add".
type AdminJoinToken struct {
	Node    string    `json:"node"`
	Token   string    `json:"token"` // for [ParseJoinToken]
	Expires time.Time `json:"expires"`
}

// AdminRemoval is the result of the action "member-remove"; see [node.Removal].
type AdminRemoval struct {
	Removed   string   `json:"removed"`
	Remaining []string `json:"remaining"`
	Unaware   []string `json:"unaware"` // remaining nodes that may still trust the removed one
}

// AdminUnapplied is the result of the action "unapplied".
type AdminUnapplied struct {
	Nodes []string `json:"nodes"` // those that may lack a command that was acknowledged before the action
}

// listenAdmin starts the admin API on its Unix socket. Failing to open the default socket is only a
// warning, because some file systems do not support sockets and the data directory's path can be
// too long for one.
func (v *server) listenAdmin() error {
	actions := v.nodeActions()
	maps.Copy(actions, v.userActions())
	maps.Copy(actions, v.certificateActions())
	maps.Copy(actions, v.ssoActions())
	v.admin = newAdminServer(v.log, actions, v.backup)
	v.admin.compact = v.node.Compact
	v.registerBackupMetric()
	v.registerSyncMetric()
	path := v.settings.AdminSocket
	if path == "" {
		path = filepath.Join(v.settings.Node.Dir, AdminSocketName)
	}
	if err := v.admin.listenSocket(path); err != nil {
		if v.settings.AdminSocket != "" {
			return err
		}
		v.log.Warn("cannot open the admin socket, running without it; choose another path with --admin-socket",
			"path", path, "error", err)
	}
	return nil
}

// lastBackupFile is a file in the data directory whose modification time records the last complete
// backup from this node.
const lastBackupFile = "last-backup"

// registerBackupMetric adds the metric for the age of backups.
func (v *server) registerBackupMetric() {
	v.reg.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "parley_backup_time_seconds", Help: "Unix time of the newest complete backup from this node, or 0.",
	}, func() float64 {
		info, err := os.Stat(filepath.Join(v.settings.Node.Dir, lastBackupFile))
		if err != nil {
			return 0
		}
		return float64(info.ModTime().Unix())
	}))
}

// drain closes all client connections and transfers leadership. Until its process ends,
// the node accepts no clients and does not lead. It still replicates and votes, so no
// client notices when it stops.
func (v *server) drain(ctx context.Context) error {
	if v.ops.drained.Swap(true) {
		return nil
	}
	_ = v.node.Transfer(ctx) // keepTransferring tries again, and logs an error
	go v.keepTransferring()
	v.drainClients()
	select {
	case <-v.clientsClosed:
		return nil
	case <-ctx.Done():
		return errors.New("some clients still have pending commands; the node continues to drain")
	}
}

// keepTransferring transfers leadership whenever this node becomes the leader. It ends
// when the node does.
func (v *server) keepTransferring() {
	for {
		leader, changed := v.node.Leadership()
		var retry <-chan time.Time
		if leader.Self {
			retry = time.After(time.Second)
			ctx, cancel := context.WithTimeout(context.Background(), AdminTimeout)
			if err := v.node.Transfer(ctx); err != nil {
				v.log.Warn("cannot transfer leadership away from this drained node, retrying", "error", err)
			}
			cancel()
		}
		select {
		case <-changed:
		case <-retry:
		case <-v.node.Done():
			return
		}
	}
}
