package demo

import (
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/parley-chat/parley/internal/disk"
)

// stateFile marks the directory of a cluster as that of a demo. Only its owner can read it.
const stateFile = "demo.json"

// state is what the demo needs to continue after a restart.
type state struct {
	Password string `json:"password"` // of all people of the demo; random
	Webhook  string `json:"webhook"`  // the token; "" until the history is complete
}

// Create marks dir as the directory of a new demo. Call it before the cluster first starts.
func Create(dir string) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	return state{Password: rand.Text()}.save(dir)
}

// Check returns an error unless dir was marked by [Create]. So the demo never writes into real data.
func Check(dir string) error {
	_, err := loadState(dir)
	return err
}

func loadState(dir string) (s state, err error) {
	path := filepath.Join(dir, stateFile)
	content, err := os.ReadFile(path)
	if errors.Is(err, os.ErrNotExist) {
		return s, fmt.Errorf("%s has a cluster that is not a demo: give the demo a directory of its own, "+
			"as with --dir parley-demo", dir)
	}
	if err != nil {
		return s, err
	}
	if err := json.Unmarshal(content, &s); err != nil {
		return s, fmt.Errorf("%s is damaged: %w; start a new demo with another --dir", path, err)
	}
	return s, nil
}

// save replaces the file atomically.
func (s state) save(dir string) error {
	content, err := json.Marshal(s)
	if err != nil {
		return err
	}
	path := filepath.Join(dir, stateFile)
	if err := os.WriteFile(path+".new", content, 0o600); err != nil {
		return err
	}
	return disk.Rename(path+".new", path)
}
