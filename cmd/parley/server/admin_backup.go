package server

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"mime/multipart"
	"net/http"
	"os"
	"path/filepath"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/cmd/parley/adminapi"
	"github.com/parley-chat/parley/fsm"
	"github.com/parley-chat/parley/internal/progress"
)

// sendBackup streams a backup, with no limit on its total duration. If the backup fails after its
// first byte, the connection is aborted so that the client sees a truncated response.
func (v *server) sendBackup(w http.ResponseWriter, r *http.Request, audit *slog.Logger) {
	out := &streamWriter{out: w, conn: http.NewResponseController(w), closing: v.admin.closing}
	var request adminapi.BackupRequest
	body := progress.NewReader(http.MaxBytesReader(w, r.Body, maxBackupRequest), out.conn.SetReadDeadline, adminapi.Timeout)
	err := json.NewDecoder(body).Decode(&request)
	if err == nil || errors.Is(err, io.EOF) {
		ctx, cancel := context.WithTimeout(r.Context(), adminapi.Timeout)
		defer cancel()
		err = v.backup(withBackupOptions(ctx, request.BackupOptions), out, request)
	}
	audit.Info("audit", "bytes", out.sent, "result", describeOutcome(err))
	switch {
	case err != nil && out.sent == 0:
		writeJSON(w, nil, err)
	case err != nil:
		panic(http.ErrAbortHandler)
	}
}

// backup writes a backup to w, with the attached files if r asks for them. ctx limits only the time
// until the first byte.
func (v *server) backup(ctx context.Context, w io.Writer, r adminapi.BackupRequest) error {
	if r.Boundary == "" {
		return v.node.Backup(ctx, w, r.Summary, nil)
	}
	release := v.node.Files().Hold() // no file may be deleted before it has been sent
	defer release()
	out := bufio.NewWriter(w) // holds back the MIME header, so that an early error gets a JSON response
	parts := multipart.NewWriter(out)
	if err := parts.SetBoundary(r.Boundary); err != nil {
		return err
	}
	var named []parley.File
	part, err := parts.CreatePart(nil)
	if err == nil {
		err = v.node.Backup(ctx, part, r.Summary, &named)
	}
	if err == nil {
		part, err = parts.CreatePart(nil)
	}
	if err == nil {
		err = v.node.Files().Export(context.WithoutCancel(ctx), part, named, r.Has)
	}
	if err != nil {
		return err
	}
	return errors.Join(parts.Close(), out.Flush())
}

func (v *server) getBackupOrigin(ctx context.Context, options adminapi.BackupOptions) (fsm.BackupOrigin, error) {
	return v.node.BackupOrigin(withBackupOptions(ctx, options))
}

func withBackupOptions(ctx context.Context, options adminapi.BackupOptions) context.Context {
	if options.AllowStale {
		ctx, _ = parley.WithStale(ctx)
	}
	return ctx
}

// lastBackupFile is a file in the data directory whose modification time records the last complete
// backup from this node.
const lastBackupFile = "last-backup"

func (v *server) recordBackup(_ context.Context, stored adminapi.StoredBackup) (adminapi.BackupRecord, error) {
	record := adminapi.BackupRecord{Files: v.node.NamedFiles(), Time: time.Now().UTC().Format(time.RFC3339)}
	if stored.Stale {
		return record, nil
	}
	return record, os.WriteFile(filepath.Join(v.settings.Node.Dir, lastBackupFile), []byte(record.Time+"\n"), 0o600)
}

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
