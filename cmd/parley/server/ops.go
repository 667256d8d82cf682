package server

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"regexp"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"
)

// Reasons for which /readyz reports that a node is not ready.
var (
	errStarting = errors.New("starting")
	errStopping = errors.New("stopping")
	errDrained  = errors.New("drained")
)

// newRegistry returns a registry with the metrics of the process and the Go runtime.
func newRegistry() *prometheus.Registry {
	reg := prometheus.NewRegistry()
	v := BuildVersion()
	info := prometheus.NewGauge(prometheus.GaugeOpts{
		Name: "parley_build_info", Help: "Always 1; the labels have the version of the binary.",
		ConstLabels: prometheus.Labels{"version": v.Version, "revision": v.Revision, "go": v.Go},
	})
	info.Set(1)
	// Go's default metrics of the heap include garbage, so they do not show a slow leak.
	liveHeap := collectors.GoRuntimeMetricsRule{Matcher: regexp.MustCompile(`^/gc/heap/live:bytes$`)}
	goRuntime := collectors.NewGoCollector(collectors.WithGoCollectorRuntimeMetrics(liveHeap))
	reg.MustRegister(info, goRuntime, collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	return reg
}

// opsNode is the part of a node that the ops endpoints need.
type opsNode interface {
	Ready() error
	Digest() (index uint64, sum string, err error)
}

// ops serves the HTTP endpoints for operators: /metrics, /healthz, /readyz and /digest. It starts
// before the node and stops after it, so that probes get an answer during startup and shutdown.
type ops struct {
	ln       net.Listener
	server   *http.Server
	served   chan struct{} // closed when the serving goroutine has ended
	node     atomic.Pointer[opsNode]
	stopping atomic.Bool
	drained  atomic.Bool
}

// listenOps opens the listener and starts to serve it.
func listenOps(addr string, reg *prometheus.Registry, log *slog.Logger) (*ops, error) {
	ln, err := net.Listen("tcp", addr)
	if err != nil {
		return nil, fmt.Errorf("ops listener: %w", err)
	}
	o := &ops{ln: ln, served: make(chan struct{})}
	mux := http.NewServeMux()
	mux.Handle("GET /metrics", promhttp.HandlerFor(reg, promhttp.HandlerOpts{}))
	mux.HandleFunc("GET /healthz", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, "ok") })
	mux.HandleFunc("GET /readyz", o.readyz)
	mux.HandleFunc("GET /digest", o.digest)
	o.server = &http.Server{
		Handler:           mux,
		ReadHeaderTimeout: 5 * time.Second,
		IdleTimeout:       time.Minute,
		MaxHeaderBytes:    64 << 10,
		ErrorLog:          slog.NewLogLogger(log.Handler(), slog.LevelWarn),
	}
	go func() {
		defer close(o.served)
		if err := o.server.Serve(ln); !errors.Is(err, http.ErrServerClosed) {
			log.Error("ops listener failed", "error", err)
		}
	}()
	return o, nil
}

// ready returns why the node is not ready, or nil if it is ready.
func (o *ops) ready() error {
	n := o.node.Load()
	switch {
	case o.stopping.Load():
		return errStopping
	case o.drained.Load():
		return errDrained
	case n == nil:
		return errStarting
	}
	return (*n).Ready()
}

func (o *ops) readyz(w http.ResponseWriter, _ *http.Request) {
	if err := o.ready(); err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	fmt.Fprintln(w, "ready")
}

// digest shows a checksum of the whole state. It reads everything, so do not poll it.
func (o *ops) digest(w http.ResponseWriter, _ *http.Request) {
	n := o.node.Load()
	if n == nil {
		http.Error(w, errStarting.Error(), http.StatusServiceUnavailable)
		return
	}
	index, sum, err := (*n).Digest()
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(map[string]any{"index": index, "digest": sum})
}

// close waits for pending requests, until ctx ends, and closes the listener.
func (o *ops) close(ctx context.Context) {
	if o.server.Shutdown(ctx) != nil {
		o.server.Close()
	}
	<-o.served
}
