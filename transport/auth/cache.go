package auth

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"sync"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/evict"
)

// loginCache holds the services of successful logins, because some clients send their password
// with every call and hashing it each time would be slow. It stores no secrets, only their HMAC
// under a random key. The caller must check that a cached login is still valid.
type loginCache struct {
	key [sha256.Size]byte

	mu  sync.Mutex
	all map[[sha256.Size]byte]*service
}

const maxCachedLogins = 4096

func newLoginCache() *loginCache {
	lc := &loginCache{all: make(map[[sha256.Size]byte]*service)}
	rand.Read(lc.key[:])
	return lc
}

func (lc *loginCache) sum(c parley.Credentials) (sum [sha256.Size]byte) {
	m := hmac.New(sha256.New, lc.key[:])
	for _, s := range []string{c.User, string(c.Password), string(c.Token), c.Address} {
		fmt.Fprintf(m, "%d %s", len(s), s)
	}
	return [sha256.Size]byte(m.Sum(nil))
}

func (lc *loginCache) find(c parley.Credentials) *service {
	sum := lc.sum(c)
	lc.mu.Lock()
	defer lc.mu.Unlock()
	return lc.all[sum]
}

func (lc *loginCache) add(c parley.Credentials, s *service) {
	sum := lc.sum(c)
	lc.mu.Lock()
	defer lc.mu.Unlock()
	lc.all = evict.Random(lc.all, maxCachedLogins)
	lc.all[sum] = s
}
