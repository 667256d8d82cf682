package transport

import "github.com/prometheus/client_golang/prometheus"

type metrics struct {
	open              prometheus.Gauge
	accepted, refused prometheus.Counter
	panics            prometheus.Counter
	protocols         *prometheus.CounterVec
}

func newMetrics(reg prometheus.Registerer) metrics {
	m := metrics{
		open: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "parley_connections_open", Help: "Client connections that are open."}),
		accepted: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "parley_connections_accepted_total", Help: "Client connections that were accepted."}),
		refused: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "parley_connections_refused_total",
			Help: "Client connections that were closed because too many were open or waiting for a TLS handshake."}),
		panics: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "parley_connection_panics_total", Help: "Client connections that ended by a panic. Each panic is a bug."}),
		protocols: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "parley_gateway_connections_total", Help: "Client connections by protocol."}, []string{"protocol"}),
	}
	if reg != nil {
		reg.MustRegister(m.open, m.accepted, m.refused, m.panics, m.protocols)
	}
	return m
}
