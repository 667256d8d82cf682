package fsm

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"

	"go.etcd.io/bbolt"

	"github.com/parley-chat/parley/fsm/internal/checkpoint"
	"github.com/parley-chat/parley/internal/disk"
)

// Digest returns a SHA-256 of the whole state, and the index of the last entry in it. All nodes
// have the same digest at the same index, so comparing them detects divergence. Digest is
// expensive: it writes a checkpoint, and reads all of it.
func (f *FSM) Digest() (index uint64, sum string, err error) {
	if err := f.Checkpoint(context.Background()); err != nil {
		return 0, "", err
	}
	tx, m, err := f.snaps.begin()
	if err != nil {
		return 0, "", err
	}
	err = disk.CatchPanic(func() error {
		defer tx.Rollback()
		sum, err = digest(tx)
		return err
	})
	if err != nil {
		f.fail(err)
	}
	return m.index, sum, err
}

func digest(tx *bbolt.Tx) (string, error) {
	h := sha256.New()
	var head []byte
	for _, b := range checkpoint.Buckets {
		err := b.ForEach(tx, func(k, payload []byte) error {
			// Of Raft's metadata, only confIndex affects what commands do.
			if b == checkpoint.Meta && string(k) == keyRaft {
				m, _ := readRaftMeta(payload)
				payload = binary.AppendUvarint(nil, m.confIndex)
			}
			head = appendString(head[:0], b.String())
			head = appendString(head, string(k))
			head = binary.AppendUvarint(head, uint64(len(payload)))
			h.Write(head)
			h.Write(payload)
			return nil
		})
		if err != nil {
			return "", err
		}
	}
	return hex.EncodeToString(h.Sum(nil)), nil
}
