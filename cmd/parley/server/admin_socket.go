package server

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net"
	"net/http"
	_ "net/http/pprof" // handles /debug/pprof/ in http.DefaultServeMux
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/progress"
)

// AdminArgs are the arguments of an admin action. Each action uses only some of the fields.
type AdminArgs struct {
	Node string `json:"node,omitempty"`
	User string `json:"user,omitempty"`
	Room string `json:"room,omitempty"`
	Role string `json:"role,omitempty"` // in the room: member, speaker, moderator or owner
	ID   string `json:"id,omitempty"`   // of the token or invitation to revoke
	Uses uint32 `json:"uses,omitempty"` // how many users a new invitation can create

	Admin bool `json:"admin,omitempty"` // the user of a new invitation becomes an administrator
	// Expires is the lifetime of a new invitation or reset link, such as "7d" or "12h". "" means 7 days for
	// an invitation, and a day for a reset link. An invitation with "0" never expires.
	Expires string `json:"expires,omitempty"`

	Key   string `json:"key,omitempty"`   // the policy setting to change
	Value string `json:"value,omitempty"` // the new value of that setting

	Pattern string           `json:"pattern,omitempty"` // regular expression that selects users or rooms
	After   string           `json:"after,omitempty"`   // pagination cursor: resume after this user name
	From    parley.MessageID `json:"from,omitempty"`    // pagination cursor: resume erasing at this message

	Force          bool `json:"force,omitempty"`           // drain even if the other nodes have no majority
	RevokeTokens   bool `json:"revoke_tokens,omitempty"`   // when setting a password
	RevokeWebhooks bool `json:"revoke_webhooks,omitempty"` // when disabling a user

	Password string `json:"password,omitempty"` // never logged

	Chain      string `json:"chain,omitempty"`       // of a certificate to upload, as PEM
	PrivateKey string `json:"private_key,omitempty"` // of that certificate, as PEM; never logged

	// The provider for single sign-on; see [parley.SSOProvider].
	ProviderName string `json:"provider_name,omitempty"` // "": the issuer's host
	Issuer       string `json:"issuer,omitempty"`
	ClientID     string `json:"client_id,omitempty"`
	ClientSecret string `json:"client_secret,omitempty"` // never logged
	Group        string `json:"group,omitempty"`

	Address string    `json:"address,omitempty"` // the email address of a user
	Staff   []string  `json:"staff,omitempty"`   // the address or the "sub" of all who work at the company
	Since   time.Time `json:"since,omitzero"`    // when a break-in may have begun
	Yes     bool      `json:"yes,omitempty"`     // confirms an action that affects many users
}

// ErrorReply is the JSON object for an error.
type ErrorReply struct {
	Error struct {
		Code   parley.Code   `json:"code"`
		Name   string        `json:"name"`   // of the code
		Reason parley.Reason `json:"reason"` // the exact cause
		Detail string        `json:"detail"`
	} `json:"error"`
}

// NewErrorReply returns the reply for an error.
func NewErrorReply(err error) (e ErrorReply) {
	e.Error.Code = parley.CodeOf(err)
	e.Error.Name = e.Error.Code.String()
	e.Error.Reason = parley.ReasonOf(err)
	e.Error.Detail = err.Error()
	return e
}

// LogValue implements [slog.LogValuer] for the audit log. It omits passwords and keys.
func (a AdminArgs) LogValue() slog.Value {
	var attrs []slog.Attr
	for _, f := range []struct{ name, value string }{
		{"node", a.Node}, {"room", a.Room}, {"user", a.User}, {"role", a.Role}, {"id", a.ID},
		{"key", a.Key}, {"value", a.Value}, {"pattern", a.Pattern}, {"after", a.After}, {"expires", a.Expires},
		{"issuer", a.Issuer}, {"client_id", a.ClientID}, {"group", a.Group}, {"address", a.Address},
	} {
		if f.value != "" {
			attrs = append(attrs, slog.String(f.name, f.value))
		}
	}
	if len(a.Staff) > 0 {
		attrs = append(attrs, slog.Int("staff", len(a.Staff)))
	}
	if !a.Since.IsZero() {
		attrs = append(attrs, slog.Time("since", a.Since))
	}
	if a.Yes {
		attrs = append(attrs, slog.Bool("yes", true))
	}
	if a.Force {
		attrs = append(attrs, slog.Bool("force", true))
	}
	if a.Admin {
		attrs = append(attrs, slog.Bool("admin", true))
	}
	if a.Uses > 0 {
		attrs = append(attrs, slog.Uint64("uses", uint64(a.Uses)))
	}
	if a.RevokeTokens {
		attrs = append(attrs, slog.Bool("revoke_tokens", true))
	}
	if a.RevokeWebhooks {
		attrs = append(attrs, slog.Bool("revoke_webhooks", true))
	}
	return slog.GroupValue(attrs...)
}

// adminAction handles one endpoint of the admin API. Its result is sent as JSON.
type adminAction func(ctx context.Context, a AdminArgs) (result any, err error)

// backupAction writes a backup.
type backupAction func(ctx context.Context, w io.Writer, r BackupRequest) error

// adminServer serves the admin API over HTTP. A request is POST /v1/ACTION with AdminArgs as its
// JSON body. It listens on a Unix socket that only root and the node's user can open. Each
// action writes an audit line to the log: who, what, and the result.
//
// POST /v1/backup streams a backup instead of JSON; its body is a BackupRequest or empty. A client
// that has stored the backup then posts "backup-done". POST /v1/compact streams JSON lines; see
// [AdminCompaction]. Go's profiles are under /debug/pprof/.
type adminServer struct {
	log     *slog.Logger
	actions map[string]adminAction
	backup  backupAction
	compact compactAction
	closing context.Context // canceled on shutdown, to abort running backups
	server  *http.Server
	socket  string         // path; "" if there is none
	serving sync.WaitGroup // the goroutine that accepts connections
}

const (
	maxAdminRequest  = 32 << 20         // maximum bytes of a request; enough for the addresses of a million people
	maxBackupRequest = 256 << 20        // maximum bytes of a BackupRequest; enough for a state of 128 GiB
	AdminTimeout     = 30 * time.Second // maximum time of an action
)

func newAdminServer(log *slog.Logger, actions map[string]adminAction, backup backupAction) *adminServer {
	closing, stop := context.WithCancel(context.Background())
	a := &adminServer{log: log, actions: actions, backup: backup, closing: closing}
	a.server = &http.Server{
		Handler:           a,
		ReadHeaderTimeout: 5 * time.Second,
		ReadTimeout:       AdminTimeout,
		WriteTimeout:      2 * AdminTimeout,
		IdleTimeout:       time.Minute,
		MaxHeaderBytes:    16 << 10,
		ErrorLog:          slog.NewLogLogger(log.Handler(), slog.LevelWarn),
		ConnContext: func(ctx context.Context, nc net.Conn) context.Context {
			return context.WithValue(ctx, connKey{}, nc)
		},
	}
	a.server.RegisterOnShutdown(stop)
	return a
}

type connKey struct{}

// listenSocket serves on a Unix socket at path, with mode 0600. It replaces a socket left by a
// crashed process, which is safe because this process holds the lock on the data directory.
func (a *adminServer) listenSocket(path string) error {
	fresh := path + ".new"
	if err := os.Remove(fresh); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	ln, err := net.ListenUnix("unix", &net.UnixAddr{Name: fresh, Net: "unix"})
	if err != nil {
		return err
	}
	ln.SetUnlinkOnClose(false) // the file is renamed below
	if err := errors.Join(os.Chmod(fresh, 0o600), os.Rename(fresh, path)); err != nil {
		ln.Close()
		return err
	}
	a.socket = path
	a.serving.Go(func() {
		if err := a.server.Serve(ln); !errors.Is(err, http.ErrServerClosed) {
			a.log.Error("admin listener failed", "error", err)
		}
	})
	return nil
}

// close waits for pending actions, until ctx ends, and closes the socket.
func (a *adminServer) close(ctx context.Context) {
	if a.server.Shutdown(ctx) != nil {
		a.server.Close()
	}
	a.serving.Wait()
	if a.socket != "" {
		os.Remove(a.socket) //nolint:errcheck // the next start replaces it
	}
}

// ServeHTTP runs one action, if the client is an administrator.
func (a *adminServer) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	name := filepath.Base(r.URL.Path)
	who, err := authenticateAdmin(r)
	if err == nil && strings.HasPrefix(r.URL.Path, "/debug/pprof/") {
		a.log.Info("audit", "who", who, "what", "profile "+name)
		http.DefaultServeMux.ServeHTTP(w, r)
		return
	}
	if err == nil && r.Method == http.MethodPost && r.URL.Path == "/v1/backup" {
		a.sendBackup(w, r, who)
		return
	}
	if err == nil && r.Method == http.MethodPost && r.URL.Path == "/v1/compact" {
		a.sendCompaction(w, r, who)
		return
	}
	var args AdminArgs
	var result any
	if err == nil {
		result, err = a.run(w, r, name, &args)
	}
	outcome := "ok"
	if err != nil {
		outcome = err.Error()
	}
	a.log.Info("audit", "who", who, "what", name, "args", args, "result", outcome)
	writeJSON(w, result, err)
}

func writeJSON(w http.ResponseWriter, result any, err error) {
	w.Header().Set("Content-Type", "application/json")
	if err != nil {
		w.WriteHeader(http.StatusBadRequest)
		result = NewErrorReply(err)
	}
	_ = json.NewEncoder(w).Encode(result)
}

// sendBackup streams a backup, with no limit on its total duration. If the backup fails after its
// first byte, the connection is aborted so that the client sees a truncated response.
func (a *adminServer) sendBackup(w http.ResponseWriter, r *http.Request, who string) {
	out := &streamWriter{out: w, conn: http.NewResponseController(w), closing: a.closing}
	var request BackupRequest
	body := progress.NewReader(http.MaxBytesReader(w, r.Body, maxBackupRequest), out.conn.SetReadDeadline, AdminTimeout)
	err := json.NewDecoder(body).Decode(&request)
	if err == nil || errors.Is(err, io.EOF) {
		ctx, cancel := context.WithTimeout(r.Context(), AdminTimeout)
		defer cancel()
		err = a.backup(ctx, out, request)
	}
	outcome := "ok"
	if err != nil {
		outcome = err.Error()
	}
	a.log.Info("audit", "who", who, "what", "backup", "bytes", out.sent, "result", outcome)
	switch {
	case err != nil && out.sent == 0:
		writeJSON(w, nil, err)
	case err != nil:
		panic(http.ErrAbortHandler)
	}
}

// streamWriter writes a long HTTP response. It fails if the node shuts down or if the
// client reads nothing for AdminTimeout. A stalled backup must not last forever, because its read
// transaction keeps the state database from reusing free pages.
type streamWriter struct {
	out     io.Writer
	conn    *http.ResponseController
	closing context.Context
	sent    int64
}

func (s *streamWriter) Write(p []byte) (int, error) {
	if s.closing.Err() != nil {
		return 0, errStopping
	}
	if err := s.conn.SetWriteDeadline(time.Now().Add(AdminTimeout)); err != nil {
		return 0, err
	}
	n, err := s.out.Write(p)
	s.sent += int64(n)
	return n, err
}

func (a *adminServer) run(w http.ResponseWriter, r *http.Request, name string, args *AdminArgs) (any, error) {
	action := a.actions[name]
	switch {
	case action == nil || r.URL.Path != "/v1/"+name:
		return nil, parley.Errorf(parley.CodeUnsupported,
			"no action %.80q: use /v1/ and one of %v", r.URL.Path, slices.Sorted(maps.Keys(a.actions)))
	case r.Method != http.MethodPost:
		return nil, parley.Errorf(parley.CodeBadRequest, "method %.20s: an action needs POST", r.Method)
	}
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxAdminRequest))
	if err == nil {
		err = json.Unmarshal(body, args)
	}
	if err != nil {
		return nil, parley.Errorf(parley.CodeBadRequest, "arguments: %v", err)
	}
	ctx, cancel := context.WithTimeout(r.Context(), AdminTimeout)
	defer cancel()
	return action(ctx, *args)
}

// authenticateAdmin returns the identity of a request's sender for the audit log, and an error if
// the sender is not an administrator.
func authenticateAdmin(r *http.Request) (string, error) {
	nc, ok := r.Context().Value(connKey{}).(*net.UnixConn)
	if !ok {
		return "unknown", errors.New("not a Unix socket")
	}
	uid, known, err := peerUser(nc)
	who := fmt.Sprintf("uid %d", uid)
	switch {
	case err != nil:
		return "unknown", fmt.Errorf("cannot find the user at the socket: %w", err)
	case !known: // no peer credentials on this system; the socket's file mode restricts access
		return "local user", nil
	case uid != 0 && uid != os.Geteuid():
		return who, parley.Errorf(parley.CodeBadRequest,
			"user %d cannot administer this node; use root or user %d", uid, os.Geteuid())
	default:
		return who, nil
	}
}
