package auth

import (
	"cmp"
	"context"
	"hash/maphash"
	"sync"
	"time"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/internal/name"
	"github.com/parley-chat/parley/internal/pause"
)

// rateLimiter delays logins after failed ones from the same address or for the same user.
// The delay is at most maxDelay, so a user is never locked out while someone else guesses
// the password.
//
// It also limits how many passwords are checked or wait for it. Half of these places are only
// for logins whose address or user has no failed logins. So guesses and new users cannot take
// the places of users with the right password.
//
// It counts in a table of fixed size. An address or a user with the same hash as another one
// shares its delay.
type rateLimiter struct {
	maxDelay time.Duration
	forget   time.Duration
	max      int // maximum of pending
	seed     maphash.Seed
	began    time.Time

	mu       sync.Mutex
	counts   *[2 * tableSize]counters // the second half is for names that do not exist
	pending  int                      // logins and new passwords that have a place
	suspects int                      // those that may have only half of the places
}

// counters has no pointer, not even that of a time.Time. So the garbage collector skips the table, and
// unused parts of it need no memory. Its times count from rateLimiter.began.
type counters struct {
	failed   int // since the last pause of forget
	last     time.Duration
	pending  int
	users    tokenBucket // new users of the address
	sessions tokenBucket // new sessions of the address or user
}

const (
	tableSize    = 1 << 14
	freeFailures = 3 // failures without a delay
	firstDelay   = 100 * time.Millisecond

	// An address can create so many users at once, and then one more each newUserEvery. The burst
	// is enough for 'parley bench --users 10000' and another one. Without a limit, one stranger
	// uses up all names in seconds.
	newUserBurst = 20_000
	newUserEvery = 100 * time.Millisecond

	// The same for new sessions of an address or a user. Without a limit, one stranger makes the
	// cluster forget the sessions of all other strangers in seconds.
	newSessionBurst = 20_000
	newSessionEvery = 10 * time.Millisecond
)

func newRateLimiter(cfg Config) *rateLimiter {
	return &rateLimiter{
		maxDelay: cfg.MaxDelay, forget: cfg.Forget, max: cfg.MaxWaiting, seed: maphash.MakeSeed(),
		began: time.Now(), counts: new([2 * tableSize]counters),
	}
}

func (l *rateLimiter) now() time.Duration { return time.Since(l.began) }

// enter waits for the delay of a login or a new password. known says that the user exists and
// has a password. The User of a new user is "".
//
// The caller then checks or hashes the password, and calls leave with whether it was right.
// Every other login counts as failed, also if it was canceled. Otherwise a client could cancel
// each guess that is not answered at once.
//
// If suspect is true, the hash of the password must not delay those for known users. See hasher.
func (l *rateLimiter) enter(ctx context.Context, c parley.Credentials, known bool) (leave func(ok bool), suspect bool, err error) {
	keys := l.keys(c)
	if !known { // otherwise strangers fill the table with names that do not exist, and delay all users
		keys.user += tableSize
		keys.both += tableSize
	}
	l.mu.Lock()
	now := l.now()
	ofUser, ofAddress := l.delay(keys.user, now), l.delay(keys.address, now)
	known = known && l.quiet(keys.user, now)
	suspect = !known && (c.User == "" || !l.quiet(keys.address, now))
	limit := l.max / 4 // for the address
	switch {
	case c.Address == "": // it may be any number of clients
		limit, ofAddress = l.max, 0
	case known:
		limit = l.max / 2
	case ofAddress > 0:
		limit /= 4
	}
	if l.counts[keys.address].pending >= max(1, limit) || suspect && l.suspects >= l.max/2 || l.pending >= l.max {
		l.add(now, keys.both)
		l.mu.Unlock()
		return nil, suspect, parley.Errorf(parley.CodeOverloaded, "too many logins and new passwords at the same time: limit %d for %s, and %d for this node", max(1, limit), describeAddress(c.Address), l.max)
	}
	l.take(keys, suspect, 1)
	l.mu.Unlock()
	leave = func(ok bool) {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.take(keys, suspect, -1)
		if ok {
			l.counts[keys.both].failed = 0
		} else {
			l.add(l.now(), keys.user, keys.address, keys.both)
		}
	}
	if delay := max(ofUser, ofAddress); delay > 0 && !pause.For(ctx, delay) {
		leave(false)
		return nil, suspect, parley.Errorf(parley.CodeOverloaded, "canceled while the login was delayed because of failed ones: %v", context.Cause(ctx))
	}
	return leave, suspect, nil
}

// describeAddress names an address in a refusal.
func describeAddress(address string) string { return cmp.Or(address, "an unknown address") }

// take takes n places. mu is held.
func (l *rateLimiter) take(keys loginKeys, suspect bool, n int) {
	l.pending += n
	if suspect {
		l.suspects += n
	}
	l.counts[keys.user].pending += n
	l.counts[keys.address].pending += n
}

// tokenBucket limits how often something happens. It is the time at which the whole burst is
// available again.
type tokenBucket struct{ full time.Duration }

// take uses one of the allowance. If there is none left, it returns the time until the next one.
func (a *tokenBucket) take(now time.Duration, burst int, every time.Duration) (wait time.Duration) {
	next := max(a.full, now) + every
	if wait = next - now - time.Duration(burst)*every; wait > 0 {
		return wait
	}
	a.full = next
	return 0
}

// newUser counts a new user of an address. If there are too many, it returns how long the
// address must wait.
func (l *rateLimiter) newUser(address string) (wait time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.counts[l.keys(parley.Credentials{Address: address}).address].users.take(l.now(), newUserBurst, newUserEvery)
}

// newSession counts a new session of an address, and of a user if there was a login. It returns
// false if there are too many.
func (l *rateLimiter) newSession(user, address string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	keys := l.keys(parley.Credentials{User: user, Address: address})
	return l.counts[keys.address].sessions.take(l.now(), newSessionBurst, newSessionEvery) == 0 &&
		(user == "" || l.counts[keys.user].sessions.take(l.now(), newSessionBurst, newSessionEvery) == 0)
}

// guessed returns whether logins of this user from this address have failed. Then a right
// password must wait like a wrong one, also if the node knows it.
func (l *rateLimiter) guessed(user, address string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.delay(l.keys(parley.Credentials{User: user, Address: address}).both, l.now()) > 0
}

// failed returns how many logins have failed lately. mu is held.
func (l *rateLimiter) failed(k uint64, now time.Duration) int {
	if now-l.counts[k].last > l.forget {
		return 0
	}
	return l.counts[k].failed
}

// delay returns the delay for one of the keys of a login. mu is held.
func (l *rateLimiter) delay(k uint64, now time.Duration) time.Duration {
	n := l.failed(k, now)
	if n <= freeFailures {
		return 0
	}
	return min(firstDelay<<min(n-freeFailures-1, 20), l.maxDelay)
}

// quiet returns whether there would be no delay if all pending logins failed. mu is held.
func (l *rateLimiter) quiet(k uint64, now time.Duration) bool {
	return l.failed(k, now)+l.counts[k].pending <= freeFailures
}

// add records a failed login. mu is held.
func (l *rateLimiter) add(now time.Duration, keys ...uint64) {
	for _, k := range keys {
		l.counts[k].failed = l.failed(k, now) + 1
		l.counts[k].last = now
	}
}

// loginKeys are the places of a login in the table.
type loginKeys struct {
	user, address uint64
	both          uint64 // of the user at the address
}

func (l *rateLimiter) keys(c parley.Credentials) loginKeys {
	user := c.User
	if c.Token != "" {
		user, _, _ = parley.ParseToken(c.Token)
	}
	key := func(kind, who string) uint64 { return maphash.String(l.seed, kind+" "+who) % tableSize }
	user = name.Key(user)
	return loginKeys{key("user", user), key("address", c.Address), key("both", user+" "+c.Address)}
}
