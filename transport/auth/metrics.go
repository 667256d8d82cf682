package auth

import (
	"errors"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/parley-chat/parley/api/parley"
)

type metrics struct {
	logins, company *prometheus.CounterVec
}

func newMetrics(reg prometheus.Registerer) metrics {
	m := metrics{
		logins: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "parley_logins_total", Help: "Logins by outcome: ok, wrong, or overloaded and other failures.",
		}, []string{"outcome"}),
		company: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "parley_company_logins_total", Help: "Company logins by outcome: ok, refused, or unavailable if the provider was.",
		}, []string{"outcome"}),
	}
	// A series must exist before its first event, or Prometheus's increase() misses that event.
	for _, outcome := range []string{"ok", "refused", "unavailable"} {
		m.company.WithLabelValues(outcome)
	}
	if reg != nil {
		reg.MustRegister(m.logins, m.company)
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
