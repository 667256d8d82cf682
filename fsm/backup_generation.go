package fsm

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"
	"go.etcd.io/bbolt"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/internal/disk"
)

// Generation returns the log index at which the state was recovered last, or 0. Nodes and
// clients that know a later generation do not use this state.
func (f *FSM) Generation() uint64 {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return f.st.generation
}

// Copy copies the state in a directory to a new directory. No FSM may have opened it.
func Copy(to, from string) error {
	in, err := os.Open(filepath.Join(from, checkpointName))
	if err != nil {
		return err
	}
	defer in.Close()
	if err := os.MkdirAll(to, 0o700); err != nil {
		return err
	}
	out, err := os.OpenFile(filepath.Join(to, checkpointName), os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	_, err = io.Copy(out, in)
	return errors.Join(err, out.Sync(), out.Close(), disk.Sync(to))
}

// A new generation must begin after all log indexes that the cluster has ever used. The recovered
// data does not have the last ones. But the milliseconds since 1970, times 16, are greater than all
// of them, because no cluster writes 16,000 entries a second for long.
const (
	indexesPerMilli = 16
	// maxGeneration leaves half of the 48 bits of an index to the new generation.
	maxGeneration = 1 << 47
	// indexGap is used if a clock is wrong, or was wrong at the previous recovery.
	indexGap = 1 << 36
)

func (st *state) nextGeneration(now time.Time) uint64 {
	if index := uint64(now.UnixMilli()) * indexesPerMilli; index > st.index {
		return index
	}
	return st.index + indexGap + rand.Uint64N(indexGap) // random, because the same data may be recovered again
}

// BeginGeneration makes the state the beginning of a new cluster, whose only node is server.
// The log of that cluster is empty and begins after the new generation. See docs/adr/0072.
func (f *FSM) BeginGeneration(server raft.Server, now time.Time, revokeTokens bool) error {
	if err := f.checkpoint(); err != nil { // revokeTokens reads only the checkpoint
		return err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	st := f.st
	index := st.nextGeneration(now)
	if index > maxGeneration {
		return fmt.Errorf("fsm: the new generation would be %d, the maximum is %d: the clock shows %s, check it", index, uint64(maxGeneration), now.UTC().Format(time.DateTime))
	}
	if revokeTokens {
		if err := st.revokeTokens(); err != nil {
			return err
		}
	}
	for id := range st.sessions {
		st.active.sessions[id] = nil
	}
	st.classes = [numClasses]sessionClass{}
	st.loadSessions(make(map[parley.SessionID]*session))
	for i := range st.sessionFloors {
		st.sessionFloors[i] = index
	}
	for id, m := range st.mutableNodes() {
		if st.nodes[id] = (parley.Node{ID: id, Barred: m.Barred}); m.Barred.IsZero() {
			delete(st.nodes, id)
		}
	}
	st.ticketKey = "" // the first leader sets a new one, so tickets of the previous generation end
	st.now = now.UnixNano()
	st.generation = index
	conf := raft.Configuration{Servers: []raft.Server{server}}
	st.raftMeta = raftMeta{index: index, term: 1, confIndex: index, conf: string(raft.EncodeConfiguration(conf))}
	st.resetNotifications() // the previous cluster has sent them
	f.applied.advance(index)
	return nil
}

// revokeTokens deletes the tokens of all users. All logins must be in the checkpoint.
func (st *state) revokeTokens() error {
	revoked := make(map[string]*login)
	err := st.readCheckpoint(func(tx *bbolt.Tx) error {
		return tx.Bucket(bucketRecords.name).ForEach(func(k, v []byte) error {
			name, ok := strings.CutPrefix(string(k), loginKey(""))
			if !ok {
				return nil
			}
			payload, err := bucketRecords.open(k, v)
			if err != nil {
				return err
			}
			l, ok := readLogin(string(payload))
			if !ok {
				return bucketRecords.malformed(k)
			}
			if len(l.tokens) > 0 {
				for _, t := range l.tokens {
					st.dropItem(name, parley.ItemDevice+t.hash.ID().String())
				}
				l.tokens = nil
				revoked[name] = l
			}
			return nil
		})
	})
	st.endReadTx()
	for _, name := range slices.Sorted(maps.Keys(revoked)) {
		st.putLogin(name, revoked[name])
	}
	return err
}
