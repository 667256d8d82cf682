package classic

import "github.com/prometheus/client_golang/prometheus"

type metrics struct {
	commands  *prometheus.CounterVec // by command and answer
	pushed    prometheus.Counter
	confirmed prometheus.Counter
}

func newMetrics(reg prometheus.Registerer) metrics {
	m := metrics{
		commands: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "parley_classic_commands_total",
			Help: "Commands of classic clients by answer."}, []string{"command", "answer"}),
		pushed: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "parley_classic_messages_pushed_total", Help: "Messages queued for classic clients."}),
		confirmed: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "parley_classic_messages_confirmed_total",
			Help: "Messages whose bytes a classic client's TCP has confirmed."}),
	}
	if reg != nil {
		reg.MustRegister(m.commands, m.pushed, m.confirmed)
	}
	return m
}
