package adminapi

import (
	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm"
	"github.com/parley-chat/parley/fsm/backupfile"
	"github.com/parley-chat/parley/node/files"
)

var (
	// GetBackupOrigin identifies the cluster that a backup would come from.
	GetBackupOrigin = newAction[BackupOptions, fsm.BackupOrigin]("backup-origin")

	// RecordBackup tells the node that the client has stored a backup, which the node cannot know by itself.
	RecordBackup = newAction[StoredBackup, BackupRecord]("backup-done")
)

// Backup streams a backup. A client that has stored it then calls [RecordBackup].
var Backup = newStream[BackupRequest]("backup")

// BackupOptions is the request of [GetBackupOrigin], and a part of [BackupRequest].
type BackupOptions struct {
	AllowStale bool `json:"allow_stale,omitempty"` // a node without a majority answers from its own state
}

// StoredBackup is the request of [RecordBackup].
type StoredBackup struct {
	Stale bool `json:"stale,omitempty"` // it may be out of date, so it does not count for the age of backups
}

// BackupRecord is the result of [RecordBackup].
type BackupRecord struct {
	Files files.Amount `json:"files"` // those attached to the cluster's messages
	Time  string       `json:"time"`  // in the format of RFC 3339
}

// BackupRequest is the request of [Backup].
type BackupRequest struct {
	backupfile.Summary // the base of an incremental backup; zero for a full backup
	BackupOptions

	// Boundary, if set, requests a MIME multipart response with this boundary and two parts: the
	// backup, and the files attached to its messages.
	Boundary string          `json:"boundary,omitempty"`
	Has      []parley.FileID `json:"has,omitempty"` // files that the client already has
}
