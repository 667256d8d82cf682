package server

import (
	"bufio"
	"context"
	"errors"
	"io"
	"mime/multipart"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/fsm"
)

// BackupRequest is the argument of the action "backup".
type BackupRequest struct {
	fsm.BackupSummary // of an older backup, or zero

	// With a random Boundary, the answer has two parts as in MIME: the backup, and its files.
	Boundary string          `json:"boundary,omitempty"`
	Has      []parley.FileID `json:"has,omitempty"` // files that need not be sent
}

// backup writes a backup. ctx limits the time until its first byte.
func (v *server) backup(ctx context.Context, w io.Writer, r BackupRequest) error {
	if r.Boundary == "" {
		return v.node.Backup(ctx, w, r.BackupSummary, nil)
	}
	defer v.node.Files().Hold()()
	out := bufio.NewWriter(w) // an early error can still be told
	parts := multipart.NewWriter(out)
	if err := parts.SetBoundary(r.Boundary); err != nil {
		return err
	}
	var named []parley.File
	part, err := parts.CreatePart(nil)
	if err == nil {
		err = v.node.Backup(ctx, part, r.BackupSummary, &named)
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
