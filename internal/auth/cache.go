package auth

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"sync"

	"github.com/parley-chat/parley"
)

// loginCache keeps the services of successful logins. Some clients send their password with
// every call, and hashing it each time would be slow. The cache has no secrets, only their
// HMAC with a random key. The caller must check that a service is still valid.
type loginCache struct {
	key [sha256.Size]byte

	mu  sync.Mutex
	all map[[sha256.Size]byte]*service
}

const maxCachedLogins = 4096

func newLoginCache() *loginCache {
	k := &loginCache{all: make(map[[sha256.Size]byte]*service)}
	rand.Read(k.key[:]) //nolint:errcheck // it never fails
	return k
}

func (k *loginCache) sum(c parley.Credentials) (sum [sha256.Size]byte) {
	m := hmac.New(sha256.New, k.key[:])
	for _, s := range []string{c.User, string(c.Password), string(c.Token), c.Address} {
		fmt.Fprintf(m, "%d %s", len(s), s) //nolint:errcheck // it never fails
	}
	return [sha256.Size]byte(m.Sum(nil))
}

func (k *loginCache) find(c parley.Credentials) *service {
	sum := k.sum(c)
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.all[sum]
}

func (k *loginCache) add(c parley.Credentials, s *service) {
	sum := k.sum(c)
	k.mu.Lock()
	defer k.mu.Unlock()
	for old := range k.all { // any one
		if len(k.all) < maxCachedLogins {
			break
		}
		delete(k.all, old)
	}
	k.all[sum] = s
}
