package check

import (
	"context"
	"crypto/sha256"
	"fmt"
	"maps"
	"math/rand/v2"
	"sync"

	"github.com/parley-chat/parley/api/parley"
)

// Files checks that every file of an acknowledged message can be read, and has its hash. It is safe for
// concurrent use.
type Files struct {
	mu   sync.Mutex
	sent map[parley.MessageID]parley.FileHash
}

// Send uploads random bytes, and sends a message with them.
func (c *Files) Send(ctx context.Context, s *parley.Session, m parley.Send, size int, upload func([]byte) (parley.File, error)) error {
	content := make([]byte, size)
	_, _ = rand.NewChaCha8(sha256.Sum256(fmt.Append(nil, rand.Uint64()))).Read(content) // never fails
	f, err := upload(content)
	if err != nil {
		return err
	}
	m.Attributes = m.Attributes.With(map[string]string{parley.AttrFile: f.ID.String()})
	r, err := s.Do(ctx, m)
	if err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.sent == nil {
		c.sent = make(map[parley.MessageID]parley.FileHash)
	}
	if r.Code == parley.CodeOK {
		c.sent[r.Message] = sha256.Sum256(content)
	}
	return r.Err()
}

// Len returns the number of acknowledged messages.
func (c *Files) Len() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.sent)
}

// Check reads all files. It returns the first problem.
func (c *Files) Check(read func(parley.MessageID) ([]byte, error)) error {
	c.mu.Lock()
	sent := maps.Clone(c.sent)
	c.mu.Unlock()
	for id, hash := range sent {
		switch content, err := read(id); {
		case err != nil:
			return fmt.Errorf("the file of message %v: %w", id, err)
		case sha256.Sum256(content) != hash:
			return fmt.Errorf("the file of message %v has other bytes", id)
		}
	}
	return nil
}
