package chaos

import "time"

// Fault is a way in which a node fails.
type Fault string

// The faults.
const (
	Kill   Fault = "kill"   // SIGKILL: the process dies at once
	Freeze Fault = "freeze" // SIGSTOP: the process is paused for a while; its connections stay open
	Term   Fault = "term"   // SIGTERM: the node transfers leadership and exits
	Cut    Fault = "cut"    // the node loses its network
)

// Faults returns all faults.
func Faults() []Fault { return []Fault{Kill, Freeze, Term, Cut} }

// fault returns the fault of failure i, counted from 0, and whether the leader fails.
// The faults take turns. Each one hits the leader three times out of four.
func (cfg *Config) fault(i int) (f Fault, leader bool) {
	n := len(cfg.Faults)
	return cfg.Faults[i%n], cfg.OnlyLeaders || i/n%4 != 3
}

// down returns the time from the fault to the repair.
func (cfg *Config) down(f Fault) time.Duration {
	if f == Freeze {
		return cfg.Frozen
	}
	return cfg.Down
}
