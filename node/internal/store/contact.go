package store

import (
	"encoding/binary"
	"errors"
	"fmt"
	"time"
)

// keyContact is the key of the [Contact] in the stable store. The value is the time in Unix seconds
// (8 bytes), and 1 if the node was replaced or else 0 (1 byte).
const keyContact = "Contact"

// Contact is what a node last learned from the cluster about its own data. A node that restarts alone
// has nobody to ask.
type Contact struct {
	// UpToDate is a time, in the cluster's clock, at which the node had applied every acknowledged
	// command. It is zero if unknown, and is stored in whole seconds.
	UpToDate time.Time
	// Replaced is set if the cluster goes on without this data: the node was removed or replaced, or
	// the cluster was restored.
	Replaced bool
}

// Contact returns what SetContact has stored, or the zero Contact.
func (s *Store) Contact() (Contact, error) {
	v, err := s.stable.read(keyContact)
	switch {
	case errors.Is(err, errNotFound):
		return Contact{}, nil
	case err != nil:
		return Contact{}, err
	case len(v) != 9:
		return Contact{}, fmt.Errorf("%w: value of %s has %d bytes", ErrDamaged, keyContact, len(v))
	}
	return Contact{UpToDate: time.Unix(int64(binary.BigEndian.Uint64(v)), 0), Replaced: v[8] != 0}, nil
}

// SetContact stores c durably. It first flushes the mark of the applied entries, so that after a power
// loss c.UpToDate does not promise entries that the node would not apply again.
func (s *Store) SetContact(c Contact) error {
	if err := s.FlushCommitted(); err != nil {
		return err
	}
	replaced := byte(0)
	if c.Replaced {
		replaced = 1
	}
	v := binary.BigEndian.AppendUint64(nil, uint64(c.UpToDate.Unix()))
	return s.stable.write(keyContact, append(v, replaced))
}
