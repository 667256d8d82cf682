package auth

import (
	"errors"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/parley-chat/parley"
)

type metrics struct {
	logins *prometheus.CounterVec
}

func newMetrics(reg prometheus.Registerer) metrics {
	m := metrics{
		logins: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "parley_logins_total", Help: "Logins by outcome: ok, wrong, or overloaded and other failures.",
		}, []string{"outcome"}),
	}
	if reg != nil {
		reg.MustRegister(m.logins)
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
