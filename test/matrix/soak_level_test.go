package matrix

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

// A gauge is a resource whose use must level off.
type gauge struct {
	name string
	// allowance is how much the use may rise after the early third. It is absolute, so that a large
	// constant, such as a buffer, hides no leak.
	allowance float64
	samples   []float64 // oldest first, without the warm-up
}

// minSamples is how many samples a gauge needs: three in each third, so that a median means something.
const minSamples = 9

// thirds returns the medians of the early, the middle and the late third of the samples. Medians
// ignore spikes, and the phase of a sawtooth. There must be at least minSamples.
func (g *gauge) thirds() (early, middle, late float64) {
	n := len(g.samples)
	return median(g.samples[:n/3]), median(g.samples[n/3 : n-n/3]), median(g.samples[n-n/3:])
}

func median(values []float64) float64 { return slices.Sorted(slices.Values(values))[len(values)/2] }

// check returns an error unless the use has levelled off.
func (g *gauge) check() error {
	if len(g.samples) < minSamples {
		return fmt.Errorf("%s: %d samples after the warm-up, want at least %d: choose a longer DURATION",
			g.name, len(g.samples), minSamples)
	}
	early, _, late := g.thirds()
	if late > early+g.allowance {
		return fmt.Errorf("%s: does not level off: %.1f early, %.1f late, want at most %.1f", g.name, early, late, early+g.allowance)
	}
	return nil
}

// formatGauges returns a table of the gauges that have enough samples.
func formatGauges(gauges []*gauge) string {
	var b strings.Builder
	fmt.Fprintf(&b, "%-34s %8s %8s %8s %8s\n", "median", "early", "middle", "late", "limit")
	for _, g := range gauges {
		if len(g.samples) >= minSamples {
			early, middle, late := g.thirds()
			fmt.Fprintf(&b, "%-34s %8.1f %8.1f %8.1f %8.1f\n", g.name, early, middle, late, early+g.allowance)
		}
	}
	return b.String()
}

func TestGaugeTellsLeaksFromNoise(t *testing.T) {
	sawtooth := func(i int) float64 { return float64(i % 13 * 5) }
	for _, c := range []struct {
		name    string
		samples int
		use     func(i int) float64
		want    string // a part of the error; "" for none
	}{
		{"flat", 180, func(int) float64 { return 100 }, ""},
		{"sawtooth", 180, func(i int) float64 { return 100 + sawtooth(i) }, ""},
		{"falling", 180, func(i int) float64 { return float64(200 - i) }, ""},
		{"spike at the end", 180, func(i int) float64 { return float64(100 + i/175*1000) }, ""},
		{"bound reached early", 180, func(i int) float64 { return float64(min(i, 20) * 10) }, ""},
		{"slow leak", 180, func(i int) float64 { return 100 + float64(i)/10 }, "does not level off"},
		{"slow leak beside a large constant", 180, func(i int) float64 { return 1e6 + float64(i)/10 }, "does not level off"},
		{"slow leak under a sawtooth", 180, func(i int) float64 { return sawtooth(i) + float64(i)/6 }, "does not level off"},
		{"leak that begins late", 180, func(i int) float64 { return float64(max(i-120, 0)) }, "does not level off"},
		{"too short", minSamples - 1, func(int) float64 { return 100 }, "longer DURATION"},
	} {
		g := gauge{name: c.name, allowance: 10}
		for i := range c.samples {
			g.samples = append(g.samples, c.use(i))
		}
		err := g.check()
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: got %v, want %q", c.name, err, c.want)
		}
	}
}
