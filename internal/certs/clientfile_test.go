package certs_test

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/parley-chat/parley/internal/certs"
)

// servedNames returns the names of the certificate that a node would serve from f.
func servedNames(t *testing.T, f certs.ClientFile) []string {
	t.Helper()
	source, err := certs.NewSource(f.Files(), nil)
	if err != nil {
		t.Fatal(err)
	}
	return certs.Names(source.Leaf())
}

// Clients pin the self-signed certificate, so it changes only if it has to.
func TestSelfSignedCertificateChangesOnlyForNewHosts(t *testing.T) {
	f := certs.ClientFile(filepath.Join(t.TempDir(), certs.ClientFileName))
	ensure := func(hosts ...string) []byte {
		t.Helper()
		err := f.Ensure("n1", hosts)
		data, readErr := os.ReadFile(string(f))
		if err := errors.Join(err, readErr); err != nil {
			t.Fatal(err)
		}
		return data
	}
	first := ensure("*.example.org", "0::1")
	if !bytes.Equal(first, ensure("*.example.org", "0::1")) {
		t.Error("the certificate changed at a restart")
	}
	ensure("example.org", "::1")
	if got := servedNames(t, f); !slices.Equal(got, []string{"example.org", "::1"}) {
		t.Errorf("names after a change of hosts: %v", got)
	}
}

func TestClientFileNeverGoesBack(t *testing.T) {
	f := certs.ClientFile(filepath.Join(t.TempDir(), certs.ClientFileName))
	store := func(index uint64, name string) func() error {
		return func() error {
			chain, key, err := certs.SelfSign("n1", []string{name}, time.Now(), time.Now().Add(time.Hour))
			return errors.Join(err, f.Store(index, chain, key))
		}
	}
	ensure := func() error { return f.Ensure("n1", []string{"own"}) }
	for i, step := range []struct {
		do   func() error
		want string
	}{
		{ensure, "own"},
		{store(20, "twenty"), "twenty"},
		{ensure, "twenty"},
		{store(10, "ten"), "twenty"},
		{store(30, "thirty"), "thirty"},
		{func() error { return errors.Join(os.Truncate(string(f), 100), ensure()) }, "own"},
		{store(30, "thirty"), "thirty"},
	} {
		if err := step.do(); err != nil {
			t.Fatalf("step %d: %v", i, err)
		}
		if got := servedNames(t, f); !slices.Equal(got, []string{step.want}) {
			t.Fatalf("step %d: the file is for %v, want %s", i, got, step.want)
		}
	}
}
