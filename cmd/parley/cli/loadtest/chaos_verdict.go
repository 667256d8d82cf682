package loadtest

import (
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/parley-chat/parley/cmd/parley/chaos"
	"github.com/parley-chat/parley/cmd/parley/chaos/check"
	"github.com/parley-chat/parley/cmd/parley/cli"
)

// chaosView prints the live output of 'parley chaos': a line for each event, and a status line.
type chaosView struct {
	out      io.Writer
	progress *cli.StatusLine
	duration time.Duration
}

func (v *chaosView) event(e chaos.Event) {
	if e.Kind == chaos.EventProgress {
		v.progress.Set(fmt.Sprintf("%s of %s   sent %s   acknowledged %s   delivered %s",
			formatElapsed(e.At), formatElapsed(v.duration),
			formatThousands(int64(e.Verdict.Sent)),
			formatThousands(int64(e.Verdict.Acknowledged)),
			formatThousands(int64(e.Verdict.Delivered))))
		return
	}
	v.progress.Clear()
	fmt.Fprintf(v.out, "%s  %s\n", formatElapsed(e.At), describeEvent(e))
}

func describeEvent(e chaos.Event) string {
	f := e.Failure
	switch e.Kind {
	case chaos.EventFailure:
		role := "follower"
		if f.Leader {
			role = "leader"
		}
		return fmt.Sprintf("%s %d: %s, %s", f.Fault, f.Number, cli.Escape(f.Node), role)
	case chaos.EventGap:
		return fmt.Sprintf("%s %d: next message acknowledged after %s", f.Fault, f.Number, formatDuration(f.Gap))
	case chaos.EventRepair:
		return fmt.Sprintf("%s %d: %s repaired", f.Fault, f.Number, cli.Escape(f.Node))
	case chaos.EventDrain:
		return "load ended, waiting until all mail is read"
	}
	return cli.Escape(e.Detail)
}

// formatElapsed formats a duration as minutes and seconds, such as 1:05.
func formatElapsed(d time.Duration) string {
	s := int(d / time.Second)
	return fmt.Sprintf("%d:%02d", s/60, s%60)
}

// chaosVerdict is the result of a run, as --json prints it.
type chaosVerdict struct {
	check.Verdict
	Kills     int                         `json:"kills"`
	Gap       *chaosGap                   `json:"gap_ms"`
	Elections int                         `json:"elections"`
	Faults    map[chaos.Fault]*chaosFault `json:"faults"`

	Rooms         int `json:"rooms"`
	RoomDelivered int `json:"room_delivered"` // messages that members have seen in rooms
}

// chaosFault has the results of one kind of fault.
type chaosFault struct {
	Count int       `json:"count"`
	Gap   *chaosGap `json:"gap_ms"`
}

// chaosGap has percentiles of the write gap: the milliseconds after a leader's failure during which
// no message was acknowledged.
type chaosGap struct {
	P50 float64 `json:"p50"`
	P99 float64 `json:"p99"`
	Max float64 `json:"max"`
}

// gapOf returns the gaps after failures of leaders. It returns nil if no leader failed.
func gapOf(failures []chaos.Failure) *chaosGap {
	q, ok := chaos.LeaderGaps(failures)
	if !ok {
		return nil
	}
	return &chaosGap{P50: millis(q.P50), P99: millis(q.P99), Max: millis(q.Max)}
}

func newChaosVerdict(report chaos.Report) chaosVerdict {
	out := chaosVerdict{
		Verdict: report.Verdict, Kills: len(report.Failures), Gap: gapOf(report.Failures),
		Rooms: report.Rooms, RoomDelivered: report.RoomDelivered,
		Elections: report.Elections, Faults: make(map[chaos.Fault]*chaosFault),
	}
	for _, fault := range chaos.Faults() {
		if of := chaos.OfFault(report.Failures, fault); len(of) > 0 {
			out.Faults[fault] = &chaosFault{Count: len(of), Gap: gapOf(of)}
		}
	}
	return out
}

// printVerdict prints the result of a run. A non-nil err means that the run was inconclusive.
func (c *chaosCmd) printVerdict(report chaos.Report, err error) error {
	out := newChaosVerdict(report)
	if c.json {
		return cli.PrintJSON(c.Stdout, out)
	}
	var b strings.Builder
	row := func(name string, n int) { fmt.Fprintf(&b, "%-13s %10d", name, n) }
	for _, r := range []struct {
		name string
		n    int
	}{
		{"sent", out.Sent}, {"acknowledged", out.Acknowledged}, {"delivered", out.Delivered}, {"lost", out.Lost},
		{"duplicated", out.Duplicated}, {"reordered", out.Reordered}, {"phantom", out.Phantom},
		{"in rooms", out.RoomDelivered}, {"edits", out.Edits}, {"elections", out.Elections},
	} {
		row(r.name, r.n)
		b.WriteString("\n")
	}
	for _, fault := range chaos.Faults() {
		f := out.Faults[fault]
		if f == nil {
			continue
		}
		row(string(fault), f.Count)
		if f.Gap != nil {
			fmt.Fprintf(&b, "   write gap after leaders: p50 %.1f ms, p99 %.1f ms, max %.1f ms", f.Gap.P50, f.Gap.P99, f.Gap.Max)
		}
		b.WriteString("\n")
	}
	switch {
	case err != nil:
		b.WriteString("NO VERDICT\n")
	case report.OK():
		b.WriteString("OK: every promise was kept\n")
	default:
		b.WriteString("FAILED\n")
	}
	_, err = io.WriteString(c.Stdout, b.String())
	return err
}

// formatDuration formats a duration, rounded to two or three significant digits.
func formatDuration(d time.Duration) string {
	switch {
	case d < 10*time.Millisecond:
		return d.Round(100 * time.Microsecond).String()
	case d < time.Second:
		return d.Round(time.Millisecond).String()
	}
	return d.Round(10 * time.Millisecond).String()
}
