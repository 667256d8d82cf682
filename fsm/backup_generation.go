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

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm/internal/checkpoint"
	"github.com/parley-chat/parley/internal/disk"
)

// Generation returns the log index at which the cluster was last restored or recovered, or 0 if it
// never was. Nodes and clients that know a later generation refuse to use this state.
func (f *FSM) Generation() uint64 {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return f.st.generation
}

// Copy copies the checkpoint in directory from to the new directory to. No FSM may have it open.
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

// A new generation must begin after every log index that the old cluster ever used, although the
// recovered data lacks the latest entries. So the first index comes from the clock: Unix
// milliseconds times 16. That is high enough, because no cluster sustains 16,000 entries a second.
const (
	indexesPerMilli = 16
	// maxGeneration leaves half of the 48-bit range of log indexes for the new generation to use.
	maxGeneration = 1 << 47
	// indexGap is the minimum jump in the log index if the clock gives no usable one, because it is
	// wrong now or was wrong at the previous recovery.
	indexGap = 1 << 36
)

// nextGeneration returns the log index at which a new generation begins.
func (st *state) nextGeneration(now time.Time) uint64 {
	if index := uint64(now.UnixMilli()) * indexesPerMilli; index > st.index {
		return index
	}
	// The random part keeps two recoveries of the same data from getting the same generation.
	return st.index + indexGap + rand.Uint64N(indexGap)
}

// BeginGeneration turns the state into that of a new cluster whose only node is server. It ends
// all sessions and tickets, deletes the join tokens, and optionally revokes the tokens of users. The new
// cluster's log is empty, and continues after the index of the new generation. See ADR 72.
func (f *FSM) BeginGeneration(server raft.Server, now time.Time, revokeTokens bool) error {
	if err := f.checkpoint(); err != nil { // so that revokeTokens finds every login in the checkpoint
		return err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	st := f.st
	index := st.nextGeneration(now)
	if index > maxGeneration {
		return fmt.Errorf("fsm: the new generation would be %d, the maximum is %d: the clock shows %s, check it",
			index, uint64(maxGeneration), now.UTC().Format(time.DateTime))
	}
	if revokeTokens {
		if err := st.revokeTokens(); err != nil {
			return err
		}
	}
	st.dropTakeoverLinks()
	for id := range st.sessions {
		st.active.sessions[id] = nil
	}
	st.classes = [numClasses]sessionClass{}
	st.loadSessions(make(map[parley.SessionID]*session))
	for i := range st.sessionFloors {
		st.sessionFloors[i] = index
	}
	clear(st.mutableNodes())
	st.keepOnlyKey(string(server.ID), index)
	st.putTicketKey("") // invalidates all tickets; the first leader sets a new key
	st.dropOutdatedAlerts(now.Sub(timeOf(st.now)), revokeTokens)
	st.now = now.UnixNano()
	st.endOutdatedUrgent(now)
	st.generation = index
	conf := raft.Configuration{Servers: []raft.Server{server}}
	st.raftMeta = raftMeta{index: index, term: 1, confIndex: index, conf: string(raft.EncodeConfiguration(conf))}
	st.resetNotifications() // the previous cluster has already notified about these messages
	f.applied.advance(index)
	return nil
}

// endOutdatedUrgent ends the urgent messages whose time has run out since the data was saved. The first leader
// would continue them where they have stopped, and so wake people for an outage that may be weeks old.
func (st *state) endOutdatedUrgent(now time.Time) {
	for _, u := range slices.Clone(st.urgent) {
		if now.Sub(u.Time) >= parley.UrgentFor {
			st.endUrgent(u.ID, parley.Outcome{State: parley.UrgentUnconfirmed})
		}
	}
	st.unannounced = nil // the new cluster has no watches yet
}

// dropOutdatedAlerts forgets all alerts if their webhooks are revoked, or if the data is so old that they are
// probably over. After a shorter time they go on paging, because some senders never repeat an alert.
func (st *state) dropOutdatedAlerts(age time.Duration, revoked bool) {
	for _, t := range st.alerts.tables {
		if revoked {
			st.dropTable(t)
		} else if age >= forgetAlertAfter {
			st.clearTable(t)
		}
	}
	for name, r := range st.rooms {
		if r.onCall != "" && !st.hasWorkingDevice(r.onCall) {
			r.told.NoDevice = true // so that the list of alerts says so; there is no log entry for a notice
			st.putRoom(name, r)
		}
	}
	st.unsettled, st.changedAlertRooms = nil, nil
}

// keepOnlyKey treats all nodes but one as removed at the given index, because they may have been stolen.
func (st *state) keepOnlyKey(key string, index uint64) {
	removed := slices.DeleteFunc(st.allKeys(), func(other string) bool { return other == key })
	st.joinMeta = joinMeta{RemovedKeys: removed, ExposedAt: index}
	st.nodesChanged = index
}

// allKeys returns the IDs of the keys of all former and present nodes, in a new slice.
func (st *state) allKeys() []string {
	keys := slices.Clone(st.RemovedKeys)
	for _, s := range st.servers() {
		keys = append(keys, string(s.ID))
	}
	return keys
}

// revokeTokens deletes all tokens and webhooks, and the devices registered with those tokens. It
// reads only the checkpoint, which must be up to date.
func (st *state) revokeTokens() error {
	revoked := make(map[string]*login)
	err := st.readCheckpoint(func(tx *bbolt.Tx) error {
		return checkpoint.Records.ForEach(tx, func(k, payload []byte) error {
			name, ok := strings.CutPrefix(string(k), loginKey(""))
			if !ok {
				return nil
			}
			l, ok := readLogin(string(payload))
			if !ok {
				return checkpoint.Records.Malformed(k)
			}
			if len(l.tokens) > 0 {
				for _, t := range l.tokens {
					st.dropDevicesOf(name, t)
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
