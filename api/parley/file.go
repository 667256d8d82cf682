package parley

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"io"
	"math"
	"strconv"
	"time"
)

// A file is sent in two steps: an upload, and then a [Send] with the upload's ID in [AttrFile].
// The Send is answered only after a majority of the nodes has the file on disk. The file exists
// for as long as a retained message refers to it.

// The attributes of a message with a file. The sender sets AttrFile, and the cluster adds the others.
const (
	AttrFile        = "file" // the ID of an upload of the sender
	AttrFileName    = "file-name"
	AttrFileType    = "file-type"
	AttrFileSize    = "file-size"
	AttrFileHash    = "file-sha256"
	AttrFilePreview = "file-preview" // the size of the preview, if there is one
)

const (
	// UploadLife is how long after an upload a new message can still attach it.
	UploadLife = 2 * time.Hour
	// MaxPreview is the maximum size of a preview in bytes.
	MaxPreview = 64 << 10
	// MaxFileSize is the maximum of [Policy].FileSize.
	MaxFileSize = 1 << 30
	// NoFiles as a limit in the [Policy] refuses all new files.
	NoFiles = -1
)

// FileID identifies an upload: 48 bits of the cluster's time in milliseconds, then 80 random
// bits. It is not a capability: knowing it grants no access.
type FileID [16]byte

// NewFileID returns the ID for an upload that begins now.
func NewFileID(now time.Time) (id FileID) {
	binary.BigEndian.PutUint64(id[:], uint64(now.UnixMilli())<<16)
	rand.Read(id[6:])
	return id
}

// NewFileAlias returns the alias for an upload that a user will know by a name of the user's choice. A
// [Send] can have the alias in place of the ID. That serves Slack's API, in which a file gets its name
// before it is uploaded. An alias has the time 0, so it never equals an ID.
func NewFileAlias(user, name string) (alias FileID) {
	sum := sha256.Sum256([]byte(user + "\x00" + name))
	copy(alias[6:], sum[:])
	return alias
}

// IsAlias reports whether id comes from [NewFileAlias].
func (id FileID) IsAlias() bool { return id != FileID{} && id.Time().UnixMilli() == 0 }

// Time returns when the upload began.
func (id FileID) Time() time.Time { return time.UnixMilli(int64(binary.BigEndian.Uint64(id[:]) >> 16)) }

// Expired reports whether the upload is too old to be attached to a new message.
func (id FileID) Expired(now time.Time) bool { return now.After(id.Time().Add(UploadLife)) }

// String returns 32 hexadecimal digits.
func (id FileID) String() string { return hex.EncodeToString(id[:]) }

// MarshalText implements encoding.TextMarshaler.
func (id FileID) MarshalText() ([]byte, error) { return []byte(id.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (id *FileID) UnmarshalText(text []byte) error { return decodeHex(id[:], text) }

// FileHash is the SHA-256 of a file.
type FileHash [32]byte

// String returns 64 hexadecimal digits.
func (h FileHash) String() string { return hex.EncodeToString(h[:]) }

// MarshalText implements encoding.TextMarshaler.
func (h FileHash) MarshalText() ([]byte, error) { return []byte(h.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (h *FileHash) UnmarshalText(text []byte) error { return decodeHex(h[:], text) }

func decodeHex(dst, text []byte) error {
	if len(text) != 2*len(dst) {
		return fmt.Errorf("%.80q: want %d hexadecimal digits", text, 2*len(dst))
	}
	_, err := hex.Decode(dst, text)
	return err
}

// File describes a file.
type File struct {
	ID      FileID      `json:"id"`
	Hash    FileHash    `json:"sha256"`
	Name    string      `json:"name"`
	Type    string      `json:"type"` // such as image/png; detected from the content
	Size    int64       `json:"size"`
	Preview int64       `json:"preview,omitempty"` // size of the thumbnail that the sender supplied
	Owner   Incarnation `json:"owner,omitempty"`   // the uploader, or a webhook's room; never sent to clients
}

// Bytes returns the size of the file with its preview.
func (f File) Bytes() int64 { return f.Size + f.Preview }

// String returns a text such as "graph.png, 48 KB".
func (f File) String() string { return f.Name + ", " + FormatSize(f.Size) }

// FormatSize formats a number of bytes in decimal units, such as "1.2 GB". Halves are rounded up.
func FormatSize(bytes int64) string {
	n, units := float64(bytes), []string{"B", "KB", "MB", "GB", "TB"}
	for n >= 999.5 && len(units) > 1 {
		n, units = n/1000, units[1:]
	}
	if n < 10 {
		return fmt.Sprintf("%g %s", math.Round(n*10)/10, units[0])
	}
	return fmt.Sprintf("%.0f %s", math.Round(n), units[0])
}

// File returns the file that is attached to a message, if any. In a [Send], only its ID is used.
func (a Attributes) File() (f File, ok bool) {
	id := a.Get(AttrFile)
	if id == "" {
		return File{}, false
	}
	err := f.ID.UnmarshalText([]byte(id))
	_ = f.Hash.UnmarshalText([]byte(a.Get(AttrFileHash)))
	f.Name, f.Type = a.Get(AttrFileName), a.Get(AttrFileType)
	f.Size, _ = strconv.ParseInt(a.Get(AttrFileSize), 10, 64)
	f.Preview, _ = strconv.ParseInt(a.Get(AttrFilePreview), 10, 64)
	return f, err == nil
}

// NameFile appends a description of the attached file, if any, to body. It is for clients that
// can only show text.
func (a Attributes) NameFile(body string) string {
	f, ok := a.File()
	if !ok {
		return body
	}
	if body != "" {
		body += " "
	}
	return body + "[file " + f.String() + "]"
}

// Upload is a new file.
type Upload struct {
	Name    string
	Body    io.Reader
	Size    int64  // length of Body, so that an oversized file is refused early; 0: unknown
	Preview []byte // an optional thumbnail of at most MaxPreview bytes
	Alias   FileID // optional, from [NewFileAlias]; a node forgets it when it restarts

	// The [Service] of a login sets these.
	By      string // the user who will send the message
	Address string // the client's network address
}

// Download asks for the file of a message.
type Download struct {
	Of      string // as in History
	By      string // the reader. The [Service] of a login sets it
	Message MessageID
}

// ErrNoSuchFile deliberately does not distinguish a missing file from one that the reader may not see.
var ErrNoSuchFile = Errorf(CodeNoSuchFile, "the message has no file, is no longer kept, or is not for this reader")

// Files is the optional interface of a [Service] that stores files. Refusals are returned as errors.
type Files interface {
	// Upload stores a file on a majority of the nodes. The file is deleted again unless a message
	// attaches it within [UploadLife].
	//
	// Refusals: [CodeBodyTooLarge], [CodeMailboxFull], [CodeNoSuchUser], [CodePermissionDenied].
	Upload(ctx context.Context, u Upload) (File, error)
	// Download returns a reader for the file's content, followed by its preview. The reader is
	// valid until ctx is done, and is not safe for concurrent use.
	//
	// Refusals: [CodeNoSuchFile], also if the reader may not read the message; [CodeFileLost].
	Download(ctx context.Context, d Download) (File, io.ReaderAt, error)
}

// FilesOf returns s as [Files]. If s does not store files, the result refuses every call.
func FilesOf(s Service) Files {
	if f, ok := s.(Files); ok {
		return f
	}
	return withoutFiles{Errorf(CodeUnsupported, "this service has no files")}
}

type withoutFiles struct{ err error }

func (w withoutFiles) Upload(context.Context, Upload) (File, error) { return File{}, w.err }

func (w withoutFiles) Download(context.Context, Download) (File, io.ReaderAt, error) {
	return File{}, nil, w.err
}
