package cli

import "testing"

func TestSize(t *testing.T) {
	for _, c := range []struct {
		in, shown string
		want      uint64
	}{
		{"0", "0", 0}, {"65536", "64KiB", 65536}, {"64KiB", "64KiB", 65536}, {"1000", "1000", 1000},
		{"256 MiB", "256MiB", 256 << 20}, {"2GiB", "2GiB", 2 << 30},
	} {
		var v Size
		if err := v.Set(c.in); err != nil || uint64(v) != c.want || v.String() != c.shown {
			t.Errorf("%q: %d %q %v, want %d %q", c.in, uint64(v), v.String(), err, c.want, c.shown)
		}
	}
	for _, in := range []string{"", "x", "-1", "64kb", "9223372036854775807KiB", "1.5MiB"} {
		if err := new(Size).Set(in); err == nil {
			t.Errorf("%q accepted", in)
		}
	}
}
