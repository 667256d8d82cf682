package server

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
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
	"github.com/parley-chat/parley/cmd/parley/adminapi"
)

// adminHandler serves one action. It writes one line to audit, which already says who has asked for what.
type adminHandler struct {
	action string
	serve  func(w http.ResponseWriter, r *http.Request, audit *slog.Logger)
}

// handle returns the handler that decodes an action's request, passes it to run, and sends the result.
func handle[Request, Result any](
	action adminapi.Action[Request, Result], run func(context.Context, Request) (Result, error),
) adminHandler {
	return adminHandler{action.Name, func(w http.ResponseWriter, r *http.Request, audit *slog.Logger) {
		var request Request
		var result Result
		err := readRequest(w, r, &request)
		if err == nil {
			ctx, cancel := context.WithTimeout(r.Context(), adminapi.Timeout)
			defer cancel()
			ctx, warnings := collectWarnings(ctx)
			result, err = run(ctx, request)
			w.Header()[adminapi.WarningHeader] = warnings.list()
		}
		audit.Info("audit", "args", adminapi.AuditValue(request), "result", describeOutcome(err))
		writeJSON(w, result, err)
	}}
}

// readRequest reads and decodes the body of r.
func readRequest(w http.ResponseWriter, r *http.Request, request any) error {
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxAdminRequest))
	if err == nil {
		err = decodeRequest(body, request)
	}
	if err != nil {
		return parley.Errorf(parley.CodeBadRequest, "arguments: %v", err)
	}
	return nil
}

// decodeRequest refuses unknown fields and text after the object, because an action that ignored a misspelled
// or misplaced option would report success without having done what was asked.
func decodeRequest(body []byte, request any) error {
	decoder := json.NewDecoder(bytes.NewReader(body))
	decoder.DisallowUnknownFields()
	switch err := decoder.Decode(request); {
	case errors.Is(err, io.EOF):
		return errors.New("the body is empty: send a JSON object, such as {}")
	case err != nil:
		return err
	}
	if _, err := decoder.Token(); !errors.Is(err, io.EOF) {
		return errors.New("more text follows the JSON object: put all fields into one object")
	}
	return nil
}

// describeOutcome returns the result of an action for the audit log.
func describeOutcome(err error) string {
	if err != nil {
		return err.Error()
	}
	return "ok"
}

// adminServer serves the actions of package adminapi, and Go's profiles under /debug/pprof/. It listens on
// a Unix socket that only root and the node's user can open. Each request writes an audit line to the
// log: who, what, and the result.
type adminServer struct {
	log      *slog.Logger
	handlers []adminHandler
	closing  context.Context // canceled on shutdown, to abort running backups
	server   *http.Server
	socket   string         // path; "" if there is none
	serving  sync.WaitGroup // the goroutine that accepts connections
}

const (
	maxAdminRequest  = 32 << 20  // maximum bytes of a request; enough for the addresses of a million people
	maxBackupRequest = 256 << 20 // maximum bytes of a request for a backup; enough for a state of 128 GiB
)

func newAdminServer(log *slog.Logger, handlers []adminHandler) *adminServer {
	closing, stop := context.WithCancel(context.Background())
	a := &adminServer{log: log, handlers: handlers, closing: closing}
	a.server = &http.Server{
		Handler:           a,
		ReadHeaderTimeout: 5 * time.Second,
		ReadTimeout:       adminapi.Timeout,
		WriteTimeout:      2 * adminapi.Timeout,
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
		_ = os.Remove(a.socket) // the next start replaces it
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
	audit := a.log.With("who", who, "what", name)
	var handler adminHandler
	if err == nil {
		handler, err = a.findHandler(r)
	}
	if err != nil {
		audit.Info("audit", "result", describeOutcome(err))
		writeJSON(w, nil, err)
		return
	}
	handler.serve(w, r, audit)
}

func (a *adminServer) findHandler(r *http.Request) (adminHandler, error) {
	i := slices.IndexFunc(a.handlers, func(h adminHandler) bool { return r.URL.Path == adminapi.PathPrefix+h.action })
	switch {
	case i < 0:
		return adminHandler{}, parley.Errorf(parley.CodeUnsupported,
			"no action %.80q: use %s and one of %v", r.URL.Path, adminapi.PathPrefix, adminapi.Names())
	case r.Method != http.MethodPost:
		return adminHandler{}, parley.Errorf(parley.CodeBadRequest, "method %.20s: an action needs POST", r.Method)
	}
	return a.handlers[i], nil
}

func writeJSON(w http.ResponseWriter, result any, err error) {
	w.Header().Set("Content-Type", "application/json")
	if err != nil {
		w.WriteHeader(http.StatusBadRequest)
		result = adminapi.NewErrorReply(err)
	}
	_ = json.NewEncoder(w).Encode(result)
}

// streamWriter writes a long HTTP response. It fails if the node shuts down or if the
// client reads nothing for adminapi.Timeout. A stalled backup must not last forever, because its read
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
	if err := s.conn.SetWriteDeadline(time.Now().Add(adminapi.Timeout)); err != nil {
		return 0, err
	}
	n, err := s.out.Write(p)
	s.sent += int64(n)
	return n, err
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
