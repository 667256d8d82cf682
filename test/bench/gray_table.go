package main

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"sync"
)

// grayGoal is the most that Parley's sum of seconds without service may be, as a fraction of another system's.
const grayGoal = 0.4

// grayTable collects the figures of all runs, and scores them. add is safe for concurrent use.
type grayTable struct {
	rows    []grayRow
	systems []farSystem
	runs    int // that each cell must have

	mu      sync.Mutex
	results map[[2]string][]figures // by the ID of the row and the name of the system
}

func newGrayTable(rows []grayRow, systems []farSystem, runs int) *grayTable {
	return &grayTable{rows: rows, systems: systems, runs: runs, results: make(map[[2]string][]figures)}
}

func (t *grayTable) add(row grayRow, sys farSystem, measured figures) {
	t.mu.Lock()
	defer t.mu.Unlock()
	key := [2]string{row.id, sys.name}
	t.results[key] = append(t.results[key], measured)
}

// score takes the worst of some figures in each run of a cell, and returns the median. ok is false
// if a run is missing.
func (t *grayTable) score(row grayRow, sys farSystem, among ...figure) (seconds float64, ok bool) {
	runs := t.results[[2]string{row.id, sys.name}]
	if len(runs) < t.runs {
		return 0, false
	}
	worst := make([]float64, len(runs))
	for i, measured := range runs {
		for _, f := range among {
			worst[i] = max(worst[i], measured[f])
		}
	}
	return sortedMedian(worst), true
}

// comparison has the sums of Parley and another system, over the rows that both can run.
type comparison struct {
	ours, theirs float64  // seconds without service
	rows         int      // in the sums
	lost         []string // the rows in which Parley is worse
	missing      []string // the rows that could not be measured
}

func (t *grayTable) compare(parley, other farSystem) (c comparison) {
	for _, row := range t.rows {
		shared := row.judgedIn(parley, other)
		if len(shared) == 0 {
			continue
		}
		ours, haveOurs := t.score(row, parley, shared...)
		theirs, haveTheirs := t.score(row, other, shared...)
		if !haveOurs || !haveTheirs {
			c.missing = append(c.missing, row.id)
			continue
		}
		c.ours += ours
		c.theirs += theirs
		c.rows++
		if ours > theirs {
			c.lost = append(c.lost, row.id)
		}
	}
	return c
}

// verdict says whether the goal is met.
func (c comparison) verdict() string {
	switch {
	case len(c.missing) > 0:
		return "unknown without " + strings.Join(c.missing, ", ")
	case c.rows == 0:
		return "–"
	case c.ours <= grayGoal*c.theirs:
		return "yes"
	}
	return "**no**"
}

// String returns three tables in Markdown: all figures, the score of each cell, and the ratios.
func (t *grayTable) String() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	var b strings.Builder
	fmt.Fprintf(&b, "Seconds without service, out of %.0f. Runs for each cell: %d.\n", grayWindow.Seconds(), t.runs)
	t.writeFigures(&b)
	t.writeScores(&b)
	t.writeRatios(&b)
	return b.String()
}

func (t *grayTable) writeFigures(b *strings.Builder) {
	b.WriteString("\nAll figures. Those in parentheses are not judged in their row.\n\n")
	header := []string{"fault", "system"}
	for _, f := range allFigures {
		header = append(header, string(f))
	}
	writeMarkdownHeader(b, 2, header...)
	for _, row := range t.rows {
		for _, sys := range t.systems {
			if len(row.judgedIn(sys)) == 0 {
				continue
			}
			cells := []string{"`" + row.id + "`", sys.name}
			for _, f := range allFigures {
				switch {
				case !sys.has(f):
					cells = append(cells, "–")
				case slices.Contains(row.judged, f):
					cells = append(cells, t.formatScore(row, sys, f))
				default:
					cells = append(cells, "("+t.formatScore(row, sys, f)+")")
				}
			}
			writeMarkdownRow(b, cells...)
		}
	}
}

func (t *grayTable) writeScores(b *strings.Builder) {
	b.WriteString("\nThe worst judged figure.\n\n")
	header := []string{"fault"}
	for _, sys := range t.systems {
		header = append(header, sys.name)
	}
	writeMarkdownHeader(b, 1, header...)
	for _, row := range t.rows {
		cells := []string{"`" + row.id + "`"}
		for _, sys := range t.systems {
			cells = append(cells, t.formatScore(row, sys, row.judgedIn(sys)...))
		}
		writeMarkdownRow(b, cells...)
	}
}

func (t *grayTable) formatScore(row grayRow, sys farSystem, among ...figure) string {
	if len(among) == 0 {
		return "no equivalent"
	}
	seconds, ok := t.score(row, sys, among...)
	if !ok {
		return "NOT MEASURED"
	}
	return fmt.Sprintf("%.1f", seconds)
}

// writeRatios compares each binary of Parley with each other system.
func (t *grayTable) writeRatios(b *strings.Builder) {
	var lines strings.Builder
	for _, parley := range t.systems {
		for _, other := range t.systems {
			if parley.id != "parley" || other.id == "parley" {
				continue
			}
			c := t.compare(parley, other)
			ratio := "–"
			if c.theirs > 0 {
				ratio = fmt.Sprintf("%.2f", c.ours/c.theirs)
			}
			writeMarkdownRow(&lines, parley.name+" ÷ "+other.name, cmp.Or(strings.Join(c.lost, ", "), "none"),
				fmt.Sprint(c.rows), fmt.Sprintf("%.1f ÷ %.1f", c.ours, c.theirs), ratio, fmt.Sprint("≤ ", grayGoal), c.verdict())
		}
	}
	if lines.Len() > 0 {
		b.WriteString("\nThe sums over the rows that both systems can run.\n\n")
		writeMarkdownHeader(b, 2, "systems", "Parley is worse in", "rows", "seconds", "ratio", "goal", "met")
		b.WriteString(lines.String())
	}
}

// writeMarkdownHeader begins a table whose first textColumns are aligned left, and the others right.
func writeMarkdownHeader(b *strings.Builder, textColumns int, titles ...string) {
	writeMarkdownRow(b, titles...)
	fmt.Fprintf(b, "|%s%s\n", strings.Repeat("---|", textColumns), strings.Repeat("--:|", len(titles)-textColumns))
}

func writeMarkdownRow(b *strings.Builder, cells ...string) {
	fmt.Fprintf(b, "| %s |\n", strings.Join(cells, " | "))
}
