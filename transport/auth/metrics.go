package auth

import (
	"errors"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/parley-chat/parley/api/parley"
)

type metrics struct {
	logins, sso *prometheus.CounterVec
}

func newMetrics(reg prometheus.Registerer) metrics {
	m := metrics{
		logins: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "parley_logins_total", Help: "Logins by outcome: ok, wrong, or overloaded and other failures.",
		}, []string{"outcome"}),
		sso: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "parley_sso_logins_total", Help: "SSO logins by outcome: ok, refused, or unavailable if the provider was.",
		}, []string{"outcome"}),
	}
	// A series must exist before its first event, or Prometheus's increase() misses that event.
	for _, outcome := range []string{"ok", "refused", "unavailable"} {
		m.sso.WithLabelValues(outcome)
	}
	if reg != nil {
		reg.MustRegister(m.logins, m.sso)
	}
	return m
}

func (m *metrics) login(err error) {
	outcome := "ok"
	switch {
	case errors.Is(err, errWrong):
		outcome = "wrong"
	case parley.CodeOf(err) == parley.CodeOverloaded:
		outcome = "overloaded"
	case err != nil:
		outcome = "failed"
	}
	m.logins.WithLabelValues(outcome).Inc()
}
