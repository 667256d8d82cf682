package server

import (
	"bufio"
	"context"
	"errors"
	"io"
	"mime/multipart"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm"
)

// BackupRequest is the argument of the action "backup".
type BackupRequest struct {
	fsm.BackupSummary // the base of an incremental backup; zero for a full backup

	// Boundary, if set, requests a MIME multipart response with this boundary and two parts: the
	// backup, and the files attached to its messages.
	Boundary string          `json:"boundary,omitempty"`
	Has      []parley.FileID `json:"has,omitempty"` // files that the client already has
}

// backup writes a backup to w, with the attached files if r asks for them. ctx limits only the time
// until the first byte.
func (v *server) backup(ctx context.Context, w io.Writer, r BackupRequest) error {
	if r.Boundary == "" {
		return v.node.Backup(ctx, w, r.BackupSummary, nil)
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
