package certs_test

import (
	"bytes"
	"crypto/x509"
	"log/slog"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/parley-chat/parley/internal/certs"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// replaceFile renames a new file over path, so that a Source notices it however coarse file times are.
func replaceFile(t *testing.T, path string, data []byte) {
	t.Helper()
	must(t, os.WriteFile(path+".new", data, 0o600))
	must(t, os.Rename(path+".new", path))
}

// writeFiles writes a new certificate for host, and its key, to dir.
func writeFiles(t *testing.T, dir, host string) certs.Files {
	t.Helper()
	chain, key, err := certs.SelfSign("n1", []string{host}, time.Now().Add(-time.Hour), time.Now().Add(time.Hour))
	must(t, err)
	f := certs.Files{Cert: filepath.Join(dir, "cert.pem"), Key: filepath.Join(dir, "key.pem")}
	replaceFile(t, f.Cert, chain)
	replaceFile(t, f.Key, key)
	return f
}

func TestSourceFollowsFiles(t *testing.T) {
	dir := t.TempDir()
	s, err := certs.NewSource(writeFiles(t, dir, "old"), nil)
	must(t, err)
	before := s.Leaf()
	if s.Leaf() != before {
		t.Error("read again although nothing changed")
	}
	writeFiles(t, dir, "new")
	if err := s.Leaf().VerifyHostname("new"); err != nil {
		t.Errorf("after the files were replaced: %v", err)
	}
}

// Bad files keep a node from starting. A node that runs logs them once, and keeps its certificate.
func TestSourceRefusesBadFiles(t *testing.T) {
	cases := map[string]func(*testing.T, certs.Files){
		"garbage": func(t *testing.T, f certs.Files) { replaceFile(t, f.Cert, []byte("-----BEGIN")) },
		"gone":    func(t *testing.T, f certs.Files) { must(t, os.Remove(f.Key)) },
		"another key": func(t *testing.T, f certs.Files) {
			must(t, os.Rename(writeFiles(t, t.TempDir(), "other").Key, f.Key))
		},
	}
	if runtime.GOOS != "windows" { // which has no file modes
		cases["readable key"] = func(t *testing.T, f certs.Files) {
			must(t, os.Chmod(writeFiles(t, filepath.Dir(f.Key), "other").Key, 0o644))
		}
	}
	for name, spoil := range cases {
		t.Run(name, func(t *testing.T) {
			var log bytes.Buffer
			dir := t.TempDir()
			files := writeFiles(t, dir, "old")
			s, err := certs.NewSource(files, slog.New(slog.NewTextHandler(&log, nil)))
			must(t, err)
			spoil(t, files)
			if _, err := certs.NewSource(files, nil); err == nil {
				t.Error("a new Source accepts the files")
			}
			for range 3 {
				must(t, s.Leaf().VerifyHostname("old"))
			}
			if n := strings.Count(log.String(), "level=ERROR"); n != 1 {
				t.Errorf("%d lines logged, want 1:\n%s", n, &log)
			}
			writeFiles(t, dir, "fixed.example.org") // a longer name, because the files may reuse the inodes and times of the first ones
			if got := s.Leaf().DNSNames; got[0] == "old" {
				t.Error("not read again after it was fixed")
			}
		})
	}
}

func TestClientTrustsOnlyItsFile(t *testing.T) {
	own, other := writeFiles(t, t.TempDir(), "host"), writeFiles(t, t.TempDir(), "host")
	s, err := certs.NewSource(own, nil)
	must(t, err)
	for file, want := range map[string]bool{own.Cert: true, other.Cert: false, "": false} {
		cfg, err := certs.ClientConfig(file)
		must(t, err)
		if _, err := s.Leaf().Verify(x509.VerifyOptions{Roots: cfg.RootCAs, DNSName: "host"}); (err == nil) != want {
			t.Errorf("with the file %q: %v, want trust: %v", file, err, want)
		}
	}
	if _, err := certs.ClientConfig(own.Key); err == nil {
		t.Error("a key passed for a certificate")
	}
}
