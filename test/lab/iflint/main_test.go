package main

import (
	"os"
	"path/filepath"
	"testing"
)

func TestOnlyUnrelatedStatementsAreReported(t *testing.T) {
	for statement, want := range map[string]int{
		`if err := f(); err != nil {}`:           0,
		`if _, ok := m[k]; !ok {}`:               0,
		`if a.n++; a.n > limit {}`:               0,
		`if a.b = f(); a.b.Valid() {}`:           0,
		`if m[k] += n; m[k] == 0 {}`:             0,
		`switch n := f(); { case n > 0: }`:       0,
		`switch v := f(); v.(type) {}`:           0,
		`if a.Body = "text"; a.Urgent {}`:        1,
		`if r.SetBasicAuth(u, p); t != "" {}`:    1,
		`if n := f(); a.n > 0 { g(n) }`:          1,
		`if n++; done {}`:                        1,
		`if ch <- v; done {}`:                    1,
		`if x {} else if a = 1; b {}`:            1,
		`switch mu.Lock(); state { case open: }`: 1,
		`go func() { if a = 1; b {} }()`:         1,
	} {
		dir := t.TempDir()
		source := "package p\nfunc _() {\n" + statement + "\n}\n"
		if err := os.WriteFile(filepath.Join(dir, "p.go"), []byte(source), 0o600); err != nil {
			t.Fatal(err)
		}
		if got, err := checkDir(dir); err != nil || len(got) != want {
			t.Errorf("%s: %d reports, want %d; error %v", statement, len(got), want, err)
		}
	}
}
