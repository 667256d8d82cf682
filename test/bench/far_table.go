package main

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"
	"text/tabwriter"
	"time"
)

// farRow is a row of the table, with Parley's target.
type farRow struct {
	id, title string
	limit     float64 // of the ratio, or of the value if the row is a count
	atLeast   bool    // the limit is a lower one
	isCount   bool    // the row has no reference
}

func farRows(s farSettings) []farRow {
	return []farRow{
		{id: "without", title: fmt.Sprintf("elections in %v without n1", s.withoutFor), isCount: true},
		{id: "lossy", title: fmt.Sprintf("elections in %v with 1 %% loss", s.lossyFor), isCount: true},
		{id: "send", title: "send and delivery: the worst p50 ÷ floor", limit: 1.1},
		{id: "read", title: "read at a follower: the worst p50 ÷ etcd's", limit: 0.5},
		{id: "senders", title: "64 senders ÷ floor", limit: 0.85, atLeast: true},
		{id: "failover", title: fmt.Sprintf("failover after a silent loss (%d runs) ÷ etcd's", s.failovers), limit: 0.45},
		{id: "join", title: fmt.Sprintf("new node: %d MB, 20 Mbit/s, %v ms ÷ TCP", s.joinMB, &s.joinTrips), limit: 1.4},
		{id: "upload", title: "failed uploads of 5 MB with 1 % loss", isCount: true},
	}
}

func (r farRow) target() string {
	switch {
	case r.isCount:
		return fmt.Sprint(r.limit)
	case r.atLeast:
		return fmt.Sprint("≥ ", r.limit)
	}
	return fmt.Sprint("≤ ", r.limit)
}

// judge returns the ratio of a reading, and whether it meets the target.
func (r farRow) judge(m reading) (ratio, verdict string) {
	figure, ratio := m.value, "–"
	if !r.isCount {
		figure = math.NaN()
		if m.reference > 0 {
			figure = m.value / m.reference
			ratio = fmt.Sprintf("%.3f", figure)
		}
	}
	switch {
	case m.flaw != "":
		return ratio, "NO: " + m.flaw
	case math.IsNaN(figure):
		return ratio, "–"
	case r.atLeast && figure >= r.limit, !r.atLeast && figure <= r.limit:
		return ratio, "yes"
	}
	return ratio, "NO"
}

// reading is what one system has reached in one row.
type reading struct {
	row                 string
	value, reference    float64 // in the same unit; the value is NaN if the row does not apply to the system
	text, referenceText string
	parts               []part   // if set, they are compared with etcd's, and replace the value and the reference
	flaw                string   // why the target is missed whatever the value is
	notes               []string // details, for below the table
}

// part is one of the times of a reading.
type part struct {
	name string
	time time.Duration
}

func (p part) String() string { return fmt.Sprintf("%s (%s)", formatTime(p.time), p.name) }

func (m *reading) notef(format string, args ...any) {
	m.notes = append(m.notes, fmt.Sprintf(format, args...))
}

// comparedWith returns the reading with the part that is worst in relation to the same part of etcd's.
func (m reading) comparedWith(etcd reading) reading {
	if len(m.parts) == 0 {
		return m
	}
	if len(etcd.parts) == 0 || etcd.flaw != "" {
		m.referenceText = "needs etcd"
		return m
	}
	m.notes = slices.Clone(m.notes)
	worst := -1.0
	for i, ours := range m.parts {
		theirs := etcd.parts[i].time
		ratio := float64(ours.time) / float64(theirs)
		m.notef("%s: %.2f × etcd's %s", ours.name, ratio, formatTime(theirs))
		if ratio > worst {
			worst = ratio
			m.value, m.text = ours.time.Seconds(), ours.String()
			m.reference, m.referenceText = theirs.Seconds(), "etcd "+formatTime(theirs)
		}
	}
	return m
}

func formatTime(d time.Duration) string {
	if d >= 10*time.Second {
		return fmt.Sprintf("%.1f s", d.Seconds())
	}
	return fmt.Sprintf("%.0f ms", milliseconds(d))
}

// farTable collects the readings. It is safe for concurrent use.
type farTable struct {
	rows    []farRow
	systems []farSystem

	mu       sync.Mutex
	readings map[[2]string]reading // by the ID of the row and the name of the system
}

func newFarTable(rows []farRow, systems []farSystem) *farTable {
	return &farTable{rows: rows, systems: systems, readings: make(map[[2]string]reading)}
}

func (t *farTable) add(sys farSystem, m reading) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.readings[[2]string{m.row, sys.name}] = m
}

// String returns the details of all readings, and then the table.
func (t *farTable) String() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	var details, table strings.Builder
	w := tabwriter.NewWriter(&table, 0, 0, 3, ' ', 0)
	fmt.Fprintln(w, "row\tsystem\tmeasured\tfloor or reference\tratio\ttarget\tmet")
	for _, row := range t.rows {
		title := row.title
		for _, sys := range t.systems {
			m, ok := t.readings[[2]string{row.id, sys.name}]
			if !ok {
				m = reading{value: math.NaN(), text: "–", flaw: "not measured"}
			}
			m = m.comparedWith(t.readings[[2]string{row.id, "etcd"}])
			ratio, verdict := row.judge(m)
			if sys.id == "etcd" && len(m.parts) > 0 && m.flaw == "" {
				verdict = "–" // it is the reference
			}
			if sys.id == "nats" && row.id == "read" {
				verdict = "– (not linearizable)"
			}
			reference := cmp.Or(m.referenceText, "–")
			fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\t%s\t%s\n", title, sys.name, m.text, reference, ratio, row.target(), verdict)
			title = ""
			if len(m.notes) > 0 {
				fmt.Fprintf(&details, "%s, %s\n  %s\n", row.id, sys.name, strings.Join(m.notes, "\n  "))
			}
		}
	}
	_ = w.Flush()
	return details.String() + "\n" + table.String()
}
