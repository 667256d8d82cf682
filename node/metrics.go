package node

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/parley-chat/parley/node/internal/health"
)

// metrics holds the node's Prometheus metrics.
type metrics struct {
	reg prometheus.Registerer

	entries, failed, installs, crashes, elections, leaderless prometheus.Counter
	ops, latency, flushes                                     prometheus.Histogram
	leading                                                   prometheus.Gauge
	behind                                                    *prometheus.GaugeVec
	oldCopies                                                 *prometheus.CounterVec
}

// newMetrics creates the metrics and registers them with reg. If reg is nil, they are not exported.
func newMetrics(reg prometheus.Registerer) *metrics {
	if reg == nil {
		reg = prometheus.NewRegistry()
	}
	m := &metrics{reg: reg}
	counter := func(name, help string) prometheus.Counter {
		c := prometheus.NewCounter(prometheus.CounterOpts{Name: "parley_node_" + name, Help: help})
		reg.MustRegister(c)
		return c
	}
	histogram := func(name, help string, buckets []float64) prometheus.Histogram {
		h := prometheus.NewHistogram(prometheus.HistogramOpts{Name: "parley_node_" + name, Help: help, Buckets: buckets})
		reg.MustRegister(h)
		return h
	}
	m.entries = counter("entries_total", "Log entries proposed by this node and committed.")
	m.failed = counter("entries_failed_total",
		"Log entries proposed by this node that were refused or whose outcome is unknown.")
	m.installs = counter("snapshots_sent_total", "Snapshots sent to nodes that lagged too far.")
	m.crashes = counter("crash_elections_total", "Elections started because the leader's process had exited.")
	m.elections = counter("leader_changes_total", "Changes of the leader, as this node sees them.")
	m.leaderless = counter("leaderless_seconds_total",
		"Time without a leader, as this node sees it. It grows when there is a leader again.")
	m.ops = histogram("entry_commands", "Commands in one log entry.", prometheus.ExponentialBuckets(1, 2, 11))
	latencyBuckets := prometheus.ExponentialBuckets(0.0005, 2, 14)
	m.latency = histogram("commit_seconds", "Time from proposing a log entry to applying it.", latencyBuckets)
	m.flushes = histogram("flush_seconds", "Time of one flush of the log to the disk.", latencyBuckets)
	m.leading = prometheus.NewGauge(prometheus.GaugeOpts{Name: "parley_node_leads", Help: "1 if this node leads."})
	m.behind = prometheus.NewGaugeVec(prometheus.GaugeOpts{
		Name: "parley_node_lag_entries",
		Help: "Log entries by which another node lags, as the leader sees it.",
	}, []string{"peer"})
	m.oldCopies = prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "parley_node_old_copies_total",
		Help: "Times that another node came back with an old copy of its data, as the leader saw it.",
	}, []string{"peer"})
	reg.MustRegister(m.leading, m.behind, m.oldCopies)
	return m
}

// registerNode registers the metrics whose values are read from the node at each scrape.
func (m *metrics) registerNode(n *Node) {
	gauge := func(name, help string, value func() uint64) {
		m.reg.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "parley_node_" + name, Help: help},
			func() float64 { return float64(value()) }))
	}
	counter := func(name, help string, value func() uint64) {
		m.reg.MustRegister(prometheus.NewCounterFunc(prometheus.CounterOpts{Name: "parley_node_" + name, Help: help},
			func() float64 { return float64(value()) }))
	}
	counter("watch_overflows_total", "Times a watcher did not keep up and had to read from the mailbox.", n.hub.Overflows)
	counter("watches_refused_total", "Watches that were refused because the mailbox had too many.", n.hub.Refused)
	gauge("term", "Raft term.", n.raft.CurrentTerm)
	gauge("last_index", "Last index in the log.", n.raft.LastIndex)
	gauge("commit_index", "Last index known to be committed.", n.raft.CommitIndex)
	gauge("applied_index", "Last index applied to the state.", n.fsm.Applied)
	gauge("users", "Users.", func() uint64 { return n.fsm.Size().Users })
	gauge("sessions", "Sessions that the cluster remembers.", func() uint64 { return n.fsm.Size().Sessions })
	gauge("messages", "Messages in all mailboxes and rooms.", func() uint64 { return n.fsm.Size().Messages })
	gauge("message_bytes", "Bytes of the messages in all mailboxes and rooms.",
		func() uint64 { return n.fsm.Size().Bytes })
	gauge("history_bytes", "Space that the histories of rooms and direct messages use.", func() uint64 {
		used, _ := n.fsm.HistorySpace()
		return used
	})
	gauge("history_quota_bytes", "Space for histories beyond which new messages delete old ones.", func() uint64 {
		_, quota := n.fsm.HistorySpace()
		return quota
	})
	gauge("search_index_bytes", "Memory that the search index uses.", n.fsm.SearchIndexBytes)
	gauge("file_bytes", "Bytes of the files that messages refer to.",
		func() uint64 { return uint64(n.files.Health().Named.Bytes) })
	gauge("files_lacking", "Files that this node has yet to copy.",
		func() uint64 { return uint64(n.files.Health().Lacking.Files) })
	gauge("files_lost", "Files that messages refer to, and no node has.",
		func() uint64 { return uint64(n.files.Health().Lost.Files) })
	gauge("disk_free_bytes", "Free space on the disk with the data.",
		func() uint64 { return n.diskSpace().free })
	gauge("disk_reserve_bytes", "Free space below which the disk counts as nearly full.",
		func() uint64 { return Reserve(n.diskSpace().size) })
	m.reg.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "parley_node_clock_difference_seconds", Help: "How much the clock of this node is ahead of the cluster's time.",
	}, func() float64 { return n.clockDifference().Seconds() }))
	m.reg.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "parley_node_probe_seconds", Help: "Mean delay of the reads with which this node probes its own health.",
	}, func() float64 { return n.health.Report().Delays.Mean.Seconds() }))
	for _, cause := range health.Causes {
		m.reg.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "parley_node_sick", Help: "1 if this node serves much worse than the others for this cause, and steps aside.",
			ConstLabels: prometheus.Labels{"cause": string(cause)},
		}, func() float64 {
			if n.health.Verdict().Sick == cause {
				return 1
			}
			return 0
		}))
	}
	gauge("watches", "Open watches.", n.hub.Watching)
	gauge("lists_waiting", "Queries for lists of users or rooms that wait for processor time.",
		func() uint64 { return uint64(n.lists.Waiting()) })
	gauge("queue_commands", "Commands waiting for the log.", n.proposer.waiting)
	m.reg.MustRegister(roundTripCollector{
		roundTrips: &n.roundTrips,
		desc: prometheus.NewDesc("parley_node_round_trip_seconds",
			"Round-trip time to another node, without delays from load or lost packets.", []string{"peer"}, nil),
	})
}

// roundTripCollector exports a gauge for each node to which the round trip is known.
type roundTripCollector struct {
	roundTrips *roundTrips
	desc       *prometheus.Desc
}

// Describe implements [prometheus.Collector].
func (c roundTripCollector) Describe(descs chan<- *prometheus.Desc) { descs <- c.desc }

// Collect implements [prometheus.Collector].
func (c roundTripCollector) Collect(metrics chan<- prometheus.Metric) {
	for name, d := range c.roundTrips.all() {
		metrics <- prometheus.MustNewConstMetric(c.desc, prometheus.GaugeValue, d.Seconds(), name)
	}
}

func (m *metrics) batch(ops int) { m.ops.Observe(float64(ops)) }

func (m *metrics) committed(begun time.Time, err error) {
	if err != nil {
		m.failed.Inc()
		return
	}
	m.entries.Inc()
	m.latency.Observe(time.Since(begun).Seconds())
}

func (m *metrics) leads(self bool) {
	m.elections.Inc()
	if self {
		m.leading.Set(1)
	} else {
		m.leading.Set(0)
		m.behind.Reset()
	}
}

func (m *metrics) lag(name string, entries uint64) {
	m.behind.WithLabelValues(name).Set(float64(entries))
	m.oldCopies.WithLabelValues(name) // export the counter at 0, or Prometheus would miss its first increase
}

func (m *metrics) install() { m.installs.Inc() }
func (m *metrics) crash()   { m.crashes.Inc() }
