package server

import (
	"context"
	"crypto/tls"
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

	"golang.org/x/net/netutil"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/internal/certs"
)

// AdminArgs are the arguments of an administrator's action. Each action uses some of them.
type AdminArgs struct {
	Name  string `json:"name,omitempty"`  // of a node, user or room
	Key   string `json:"key,omitempty"`   // of a setting, or a user in the room
	Value string `json:"value,omitempty"` // of a setting, or the user's role
	Force bool   `json:"force,omitempty"` // although a check says no
	// Tokens also revokes tokens: those for webhooks when a user is disabled, or all with a new password.
	Tokens bool `json:"tokens,omitempty"`
	// From is the message at which an action continues.
	From parley.MessageID `json:"from,omitempty"`
	// Secret is a password. It is never logged.
	Secret string `json:"secret,omitempty"`
}

// ErrorReply is the JSON object for an error.
type ErrorReply struct {
	Error struct {
		Code   parley.Code `json:"code"`
		Name   string      `json:"name"`
		Detail string      `json:"detail"`
	} `json:"error"`
}

// NewErrorReply returns the reply for an error.
func NewErrorReply(err error) (e ErrorReply) {
	e.Error.Code = parley.CodeOf(err)
	e.Error.Name = e.Error.Code.String()
	e.Error.Detail = err.Error()
	return e
}

// LogValue returns the arguments for the audit log, without the secret.
func (a AdminArgs) LogValue() slog.Value {
	var attrs []slog.Attr
	for _, f := range []struct{ name, value string }{{"name", a.Name}, {"key", a.Key}, {"value", a.Value}} {
		if f.value != "" {
			attrs = append(attrs, slog.String(f.name, f.value))
		}
	}
	if a.Force {
		attrs = append(attrs, slog.Bool("force", true))
	}
	if a.Tokens {
		attrs = append(attrs, slog.Bool("tokens", true))
	}
	return slog.GroupValue(attrs...)
}

// adminAction is one thing that an administrator can do. Its result becomes JSON.
type adminAction func(ctx context.Context, a AdminArgs) (result any, err error)

// backupAction writes a backup.
type backupAction func(ctx context.Context, w io.Writer, r BackupRequest) error

// adminServer runs the actions of administrators. A request is POST /v1/ACTION with
// AdminArgs as JSON. Requests come from a Unix socket that only root and the node's user
// can open. With --admin-listen, they also come over TLS, with an administrator's
// certificate. The log has one line for each action: who, what, and the result.
//
// POST /v1/backup returns a backup instead of JSON. Its argument is a BackupRequest, or nothing.
// A client that has stored the backup posts "backup-done". Under /debug/pprof/ are Go's profiles.
type adminServer struct {
	log     *slog.Logger
	actions map[string]adminAction
	backup  backupAction
	closing context.Context // ends backups when the node stops
	server  *http.Server
	socket  string         // path; "" if there is none
	source  *certs.Source  // of the port for other hosts; nil if there is none
	serving sync.WaitGroup // one goroutine for each listener
}

const (
	maxAdminConns    = 64               // maximum connections of administrators on other hosts
	maxAdminRequest  = 64 << 10         // maximum bytes of a request
	maxBackupRequest = 256 << 20        // of a request for a backup; enough for a state of 128 GiB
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
		ConnContext:       func(ctx context.Context, nc net.Conn) context.Context { return context.WithValue(ctx, connKey{}, nc) },
	}
	a.server.RegisterOnShutdown(stop)
	return a
}

type connKey struct{}

// listenSocket opens the Unix socket. It replaces the socket that a crashed process has
// left. No other process uses it, because this one has locked the data directory.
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
	a.serve(ln)
	return nil
}

// listenTLS opens the port for administrators on other hosts.
func (a *adminServer) listenTLS(addr string, source *certs.Source) error {
	ln, err := net.Listen("tcp", addr)
	if err != nil {
		return err
	}
	a.source = source
	a.serve(tls.NewListener(netutil.LimitListener(ln, maxAdminConns), source.Admin()))
	return nil
}

func (a *adminServer) serve(ln net.Listener) {
	a.serving.Go(func() {
		if err := a.server.Serve(ln); !errors.Is(err, http.ErrServerClosed) {
			a.log.Error("admin listener failed", "error", err)
		}
	})
}

// close waits for pending actions, until ctx ends, and closes the listeners.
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
	if err == nil && r.TLS != nil { // the connection can be older than a change of ca.pem
		err = a.source.Trust()(*r.TLS)
	}
	if err == nil && strings.HasPrefix(r.URL.Path, "/debug/pprof/") {
		a.log.Info("audit", "who", who, "what", "profile "+name)
		http.DefaultServeMux.ServeHTTP(w, r)
		return
	}
	if err == nil && r.Method == http.MethodPost && r.URL.Path == "/v1/backup" {
		a.sendBackup(w, r, who)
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

// sendBackup sends a backup, which can take any time. A backup that fails on the way has no end.
func (a *adminServer) sendBackup(w http.ResponseWriter, r *http.Request, who string) {
	ctx, cancel := context.WithTimeout(r.Context(), AdminTimeout)
	defer cancel()
	out := &backupWriter{out: w, conn: http.NewResponseController(w), closing: a.closing}
	var request BackupRequest
	err := json.NewDecoder(http.MaxBytesReader(w, r.Body, maxBackupRequest)).Decode(&request)
	if err == nil || errors.Is(err, io.EOF) {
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

// backupWriter writes to an administrator. It fails if the node stops, or if the administrator
// reads nothing for AdminTimeout. While a backup is read, the state's file cannot reuse its pages.
type backupWriter struct {
	out     io.Writer
	conn    *http.ResponseController
	closing context.Context
	sent    int64
}

func (b *backupWriter) Write(p []byte) (int, error) {
	if b.closing.Err() != nil {
		return 0, errStopping
	}
	if err := b.conn.SetWriteDeadline(time.Now().Add(AdminTimeout)); err != nil {
		return 0, err
	}
	n, err := b.out.Write(p)
	b.sent += int64(n)
	return n, err
}

func (a *adminServer) run(w http.ResponseWriter, r *http.Request, name string, args *AdminArgs) (any, error) {
	action := a.actions[name]
	switch {
	case action == nil || r.URL.Path != "/v1/"+name:
		return nil, parley.Errorf(parley.CodeUnsupported, "no action %.80q: use /v1/ and one of %v", r.URL.Path, slices.Sorted(maps.Keys(a.actions)))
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

// authenticateAdmin returns who sent a request, or an error if it was no administrator.
func authenticateAdmin(r *http.Request) (string, error) {
	if r.TLS != nil { // the handshake has checked that it is an administrator
		name, err := certs.AdminName(*r.TLS)
		return "certificate " + name, err
	}
	nc, ok := r.Context().Value(connKey{}).(*net.UnixConn)
	if !ok {
		return "unknown", errors.New("neither a Unix socket nor TLS")
	}
	uid, known, err := peerUser(nc)
	switch who := fmt.Sprintf("uid %d", uid); {
	case err != nil:
		return "unknown", fmt.Errorf("cannot find the user at the socket: %w", err)
	case !known: // this system does not tell; the mode of the file protects the socket
		return "local user", nil
	case uid != 0 && uid != os.Geteuid():
		return who, parley.Errorf(parley.CodeBadRequest, "user %d cannot administer this node; use root or user %d", uid, os.Geteuid())
	default:
		return who, nil
	}
}
