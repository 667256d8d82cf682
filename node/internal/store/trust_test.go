package store

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"reflect"
	"testing"

	"github.com/parley-chat/parley/internal/trust"
)

// joinedDir returns a data directory of n1 with an identity file and a list of nodes, and its server ID.
func joinedDir(t *testing.T, list trust.List) (path, server string) {
	t.Helper()
	path = t.TempDir()
	d, err := OpenDir(path, "n1")
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(d.SetNodes(list), d.Commit(), d.Close()); err != nil {
		t.Fatal(err)
	}
	return path, d.Server
}

func readTrust(path string) (server string, list trust.List, err error) {
	d, err := OpenDir(path, "n1")
	if err != nil {
		return "", list, err
	}
	defer d.Close()
	list, err = d.Nodes()
	return d.Key.ID(), list, err
}

// A changed byte in the key or the list is reported as damage, unless it changes nothing.
func TestKeyAndNodesAreChecked(t *testing.T) {
	list := trust.List{Index: 7, Nodes: []trust.Node{{Name: "n1", Key: "one", Addr: "h:7000"}}}
	path, server := joinedDir(t, list)
	for _, name := range []string{keyFile, nodesFile} {
		file := filepath.Join(path, firstData, name)
		good, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for i := range len(good) + 1 { // the last round restores the file
			changed := bytes.Clone(good)
			if i < len(good) {
				changed[i] ^= 1
			}
			if err := os.WriteFile(file, changed, 0o600); err != nil {
				t.Fatal(err)
			}
			gotServer, gotList, err := readTrust(path)
			unchanged := err == nil && gotServer == server && reflect.DeepEqual(gotList, list)
			if !unchanged && (i == len(good) || !errors.Is(err, ErrDamaged)) {
				t.Fatalf("byte %d of %s: %s, %+v, %v", i, name, gotServer, gotList, err)
			}
		}
	}
	if err := os.Remove(filepath.Join(path, firstData, keyFile)); err != nil {
		t.Fatal(err)
	}
	if _, _, err := readTrust(path); !errors.Is(err, ErrDamaged) {
		t.Errorf("without the key: %v", err)
	}
}

func TestKeyIsMadePrivate(t *testing.T) {
	path, _ := joinedDir(t, trust.List{})
	file := filepath.Join(path, firstData, keyFile)
	if err := os.Chmod(file, 0o644); err != nil {
		t.Fatal(err)
	}
	if _, _, err := readTrust(path); err != nil {
		t.Fatal(err)
	}
	if info, err := os.Stat(file); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("%v, %v", info.Mode(), err)
	}
}
