package store

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"sync"

	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
)

// The keys under which Raft stores its current term and its last vote.
const (
	keyTerm     = "CurrentTerm"
	keyVoteTerm = "LastVoteTerm"
	keyVoteCand = "LastVoteCand"

	keyVote = "Vote" // our own key, for the term and the candidate of a vote in a single value
)

// stableKeys are all keys that the stable store can have on disk.
var stableKeys = []string{keyTerm, keyVote, keyStage, keyContact}

// errNotFound is returned for a missing key. Raft recognizes it by this exact text.
var errNotFound = errors.New("not found")

// stable is a raft.StableStore whose values have checksums.
//
// Raft stores a vote as two values, first the term and then the candidate. A crash in between
// would leave a vote for the previous candidate in the new term (hashicorp/raft #661). So stable
// keeps the term in memory until it gets the candidate, and stores both as one value.
type stable struct {
	s *Store

	mu          sync.Mutex
	voted       bool   // a vote has been stored
	term        uint64 // the term of the stored vote
	cand        []byte // the candidate of the stored vote
	pendingTerm uint64 // the term of a vote whose candidate Raft has yet to set
}

// load verifies the stored term, and reads the stored vote into memory.
func (t *stable) load() error {
	if _, err := t.read(keyTerm); err != nil && !errors.Is(err, errNotFound) {
		return err
	}
	v, err := t.read(keyVote)
	switch {
	case errors.Is(err, errNotFound):
		return nil
	case err != nil:
		return err
	case len(v) < 8:
		return fmt.Errorf("%w: the stored vote has %d bytes", ErrDamaged, len(v))
	}
	t.voted, t.term, t.cand = true, binary.BigEndian.Uint64(v), v[8:]
	return nil
}

func (t *stable) read(key string) ([]byte, error) {
	t.s.log.replacing.RLock()
	defer t.s.log.replacing.RUnlock()
	var value []byte
	err := t.s.failStop.do("reading "+key, func() error {
		sealed, err := t.s.log.bolt.Get([]byte(key))
		if errors.Is(err, raftboltdb.ErrKeyNotFound) {
			return errNotFound
		}
		if err != nil {
			return err
		}
		value, err = openValue([]byte(key), sealed)
		return err
	})
	return value, err
}

func (t *stable) write(key string, value []byte) error {
	t.s.log.replacing.RLock()
	defer t.s.log.replacing.RUnlock()
	return t.s.failStop.do("writing "+key, func() error {
		return t.s.log.bolt.Set([]byte(key), sealValue([]byte(key), value))
	})
}

// Set implements raft.StableStore.
func (t *stable) Set(key, value []byte) error {
	if string(key) != keyVoteCand {
		return t.write(string(key), value)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	vote := append(binary.BigEndian.AppendUint64(nil, t.pendingTerm), value...)
	if err := t.write(keyVote, vote); err != nil {
		return err
	}
	t.voted, t.term, t.cand = true, t.pendingTerm, vote[8:]
	return nil
}

// Get implements raft.StableStore.
func (t *stable) Get(key []byte) ([]byte, error) {
	if string(key) != keyVoteCand {
		return t.read(string(key))
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.voted {
		return nil, errNotFound
	}
	return append([]byte(nil), t.cand...), nil
}

// SetUint64 implements raft.StableStore.
func (t *stable) SetUint64(key []byte, value uint64) error {
	if string(key) == keyTerm {
		// A leader syncs its entries in the background. They must be on disk before it enters a new term.
		if err := t.s.log.waitSynced(math.MaxUint64); err != nil {
			return err
		}
	}
	if string(key) != keyVoteTerm {
		return t.write(string(key), binary.BigEndian.AppendUint64(nil, value))
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.pendingTerm = value
	return nil
}

// GetUint64 implements raft.StableStore.
func (t *stable) GetUint64(key []byte) (uint64, error) {
	if string(key) == keyVoteTerm {
		t.mu.Lock()
		defer t.mu.Unlock()
		if !t.voted {
			return 0, errNotFound
		}
		return t.term, nil
	}
	v, err := t.read(string(key))
	if err != nil {
		return 0, err
	}
	if len(v) != 8 {
		return 0, fmt.Errorf("%w: value of %s has %d bytes", ErrDamaged, key, len(v))
	}
	return binary.BigEndian.Uint64(v), nil
}
