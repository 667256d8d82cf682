package auth

import (
	"cmp"
	"context"
	"hash/maphash"
	"sync"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/fair"
	"github.com/parley-chat/parley/internal/name"
	"github.com/parley-chat/parley/internal/pause"
)

// rateLimiter enforces the rate limits on logins, new users and new sessions.
//
// Failed logins delay later ones from the same address or for the same user, with exponential
// backoff. The delay is capped at maxDelay, so an attacker cannot lock a user out.
//
// It also limits how many passwords are being checked or are waiting for it. Half of these slots
// are reserved for logins whose address or user has no recent failures, so guesses and sign-ups
// cannot crowd out users with the right password.
//
// New users and new sessions are limited by token buckets.
//
// The counters are found by a hash with a fixed range, so that an attacker cannot make them grow without bound.
// Addresses or users whose hashes collide share their limits.
type rateLimiter struct {
	maxDelay time.Duration
	forget   time.Duration
	max      int // number of slots
	seed     maphash.Seed
	began    time.Time

	mu       sync.Mutex
	counts   map[uint64]*counters // three tables of tableSize keys each; see tableOf
	pending  int                  // logins and new passwords that hold a slot
	suspects int                  // suspect ones among them, which may hold only half of the slots
}

// counters is the rate limit state of one address, one user, or one user at one address. Its times
// are relative to rateLimiter.began, because a time.Time contains a pointer, which the garbage
// collector would have to follow.
type counters struct {
	failed   int              // failed logins; reset after rateLimiter.forget without one
	last     time.Duration    // time of the last failure
	pending  int              // slots held
	users    fair.TokenBucket // new users of the address
	sessions fair.TokenBucket // new sessions of the address or user
	commands fair.TokenBucket // commands of the user as an administrator
	sso      fair.TokenBucket // steps of an SSO login from the address
}

const (
	tableSize    = 1 << 14
	freeFailures = 3 // failures without a delay
	firstDelay   = 100 * time.Millisecond
)

var (
	// The token bucket for new users: an address can create many users at once, and then
	// ten a second. The burst allows two runs of 'parley bench --users 10000'. Without
	// a rate limit, one attacker could fill the cluster's user table in seconds.
	newUserRate = fair.Rate{Burst: 20_000, Every: 100 * time.Millisecond}

	// The token bucket for new sessions of an address or a user. Without a rate limit, one attacker
	// could evict the sessions of all other anonymous clients in seconds.
	newSessionRate = fair.Rate{Burst: 20_000, Every: 10 * time.Millisecond}

	// The token bucket for the commands of an administrator, each of which writes a line to the log.
	administerRate = fair.Rate{Burst: 500, Every: time.Second}

	// The token bucket for the steps of an SSO login from an address, which make the node ask the provider.
	// A login has three steps, and a whole office can share one address.
	ssoLoginRate = fair.Rate{Burst: 600, Every: 200 * time.Millisecond}
)

func newRateLimiter(cfg Config) *rateLimiter {
	return &rateLimiter{
		maxDelay: cfg.MaxDelay, forget: cfg.Forget, max: cfg.MaxWaiting, seed: maphash.MakeSeed(),
		began: time.Now(), counts: make(map[uint64]*counters),
	}
}

func (l *rateLimiter) now() time.Duration { return time.Since(l.began) }

// countersOf returns the counters of a key, and allocates them on first use. Allocating all of them
// in advance would more than double the live heap of a small node. mu is held.
func (l *rateLimiter) countersOf(k uint64) *counters {
	c := l.counts[k]
	if c == nil {
		c = new(counters)
		l.counts[k] = c
	}
	return c
}

// enter takes a slot for a login or a new password, and waits out the delay that earlier failures
// have earned. known says that the user exists and has a password. For a new user, c.User is "".
//
// The caller then checks or hashes the password, and calls leave with whether it was right.
// Anything else counts as a failure, even a canceled login. Otherwise a client could dodge the
// delay by canceling each guess that is not answered at once.
//
// If suspect is true, hashing this password must not delay the logins of known users; see hasher.
func (l *rateLimiter) enter(ctx context.Context, c parley.Credentials, known bool) (leave func(ok bool), suspect bool, err error) {
	keys := l.keys(c)
	table := tableOf(c, known)
	keys.user += table
	keys.both += table
	l.mu.Lock()
	now := l.now()
	ofUser, ofAddress := l.delay(keys.user, now), l.delay(keys.address, now)
	known = known && l.quiet(keys.user, now)
	suspect = !known && (c.User == "" || !l.quiet(keys.address, now))
	limit := l.max / 4 // slots that this address may hold
	switch {
	case c.Address == "": // an unknown address may stand for any number of clients
		limit, ofAddress = l.max, 0
	case known:
		limit = l.max / 2
	case ofAddress > 0:
		limit /= 4
	}
	if l.countersOf(keys.address).pending >= max(1, limit) || suspect && l.suspects >= l.max/2 || l.pending >= l.max {
		l.recordFailure(now, keys.both)
		l.mu.Unlock()
		return nil, suspect, parley.Errorf(parley.CodeOverloaded,
			"too many logins and new passwords at the same time: limit %d for %s, and %d for this node",
			max(1, limit), describeAddress(c.Address), l.max).WithReason(parley.ReasonLoginRateLimit)
	}
	l.take(keys, suspect, 1)
	l.mu.Unlock()
	leave = func(ok bool) {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.take(keys, suspect, -1)
		if ok {
			l.countersOf(keys.both).failed = 0
		} else {
			l.recordFailure(l.now(), keys.user, keys.address, keys.both)
		}
	}
	if delay := max(ofUser, ofAddress); delay > 0 && !pause.For(ctx, delay) {
		leave(false)
		return nil, suspect, parley.Errorf(parley.CodeOverloaded, "canceled while the login was delayed because of failed ones: %v", context.Cause(ctx)).
			WithReason(parley.ReasonLoginRateLimit)
	}
	return leave, suspect, nil
}

// tableOf returns the offset of the table that counts a login for its user's name.
//
// Made-up names have their own table, or they would collide with real users and delay them. Tokens and reset
// links, which must not delay a user either, have a third one. If they shared the second, they would delay the
// passwords of only those names that do not exist, and so reveal which do.
func tableOf(c parley.Credentials, known bool) uint64 {
	switch {
	case known:
		return 0
	case c.Token == "" && c.Password != "":
		return tableSize
	}
	return 2 * tableSize
}

// describeAddress returns an address as it appears in an error message.
func describeAddress(address string) string { return cmp.Or(address, "an unknown address") }

// take takes n slots, or releases them if n is negative. mu is held.
func (l *rateLimiter) take(keys loginKeys, suspect bool, n int) {
	l.pending += n
	if suspect {
		l.suspects += n
	}
	l.countersOf(keys.user).pending += n
	l.countersOf(keys.address).pending += n
}

// newUser charges a new user to an address. If that exceeds the rate limit, it returns how long
// the address must wait.
func (l *rateLimiter) newUser(address string) (wait time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	keys := l.keys(parley.Credentials{Address: address})
	return l.countersOf(keys.address).users.Take(time.Now(), newUserRate)
}

// newSession charges a new session to an address, and to the user if there is one. It reports
// whether both are within their rate limits.
func (l *rateLimiter) newSession(user, address string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	keys := l.keys(parley.Credentials{User: user, Address: address})
	return l.countersOf(keys.address).sessions.Take(time.Now(), newSessionRate) == 0 &&
		(user == "" || l.countersOf(keys.user).sessions.Take(time.Now(), newSessionRate) == 0)
}

// administer charges a command to an administrator. It reports whether that is within the rate limit.
func (l *rateLimiter) administer(user string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	keys := l.keys(parley.Credentials{User: user})
	return l.countersOf(keys.user).commands.Take(time.Now(), administerRate) == 0
}

// ssoLogin charges a step of an SSO login to an address. It reports whether that is within the rate limit.
func (l *rateLimiter) ssoLogin(address string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	keys := l.keys(parley.Credentials{Address: address})
	return l.countersOf(keys.address).sso.Take(time.Now(), ssoLoginRate) == 0
}

// hasFailures reports whether logins of this user from this address have failed often enough to be
// delayed. Then even a cached, correct password must wait, or the timing would give it away.
func (l *rateLimiter) hasFailures(user, address string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.delay(l.keys(parley.Credentials{User: user, Address: address}).both, l.now()) > 0
}

// failed returns the number of recent failed logins for a key. mu is held.
func (l *rateLimiter) failed(k uint64, now time.Duration) int {
	if now-l.countersOf(k).last > l.forget {
		return 0
	}
	return l.countersOf(k).failed
}

// delay returns the backoff that the failures of a key have earned. mu is held.
func (l *rateLimiter) delay(k uint64, now time.Duration) time.Duration {
	n := l.failed(k, now)
	if n <= freeFailures {
		return 0
	}
	return min(firstDelay<<min(n-freeFailures-1, 20), l.maxDelay)
}

// quiet reports whether a key would still have no delay if all its pending logins failed. mu is held.
func (l *rateLimiter) quiet(k uint64, now time.Duration) bool {
	return l.failed(k, now)+l.countersOf(k).pending <= freeFailures
}

// recordFailure counts a failed login for each key. mu is held.
func (l *rateLimiter) recordFailure(now time.Duration, keys ...uint64) {
	for _, k := range keys {
		l.countersOf(k).failed = l.failed(k, now) + 1
		l.countersOf(k).last = now
	}
}

// loginKeys are the indexes of a login's counters in the table.
type loginKeys struct {
	user, address uint64
	both          uint64 // this user at this address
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
