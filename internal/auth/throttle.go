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

// loginThrottle delays logins after failed ones from the same address or for the same user.
// The delay is at most maxDelay, so a user is never locked out while someone else guesses
// the password.
//
// It also limits how many passwords are checked or wait for it. Half of these places are only
// for logins whose address or user has no failed logins. So guesses and new users cannot take
// the places of users with the right password.
//
// It counts in a table of fixed size. An address or a user with the same hash as another one
// shares its delay.
type loginThrottle struct {
	maxDelay time.Duration
	forget   time.Duration
	max      int // maximum of pending
	seed     maphash.Seed
	began    time.Time

	mu       sync.Mutex
	counts   *[2 * tableSize]count // the second half is for names that do not exist
	pending  int                   // logins and new passwords that have a place
	suspects int                   // those that may have only half of the places
}

// count has no pointer, not even that of a time.Time. So the garbage collector skips the table, and
// unused parts of it need no memory. Its times count from loginThrottle.began.
type count struct {
	failed   int // since the last pause of forget
	last     time.Duration
	pending  int
	users    allowance // new users of the address
	sessions allowance // new sessions of the address or user
}

const (
	tableSize  = 1 << 14
	free       = 3 // failures without a delay
	firstDelay = 100 * time.Millisecond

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

func newLoginThrottle(cfg Config) *loginThrottle {
	return &loginThrottle{
		maxDelay: cfg.MaxDelay, forget: cfg.Forget, max: cfg.MaxWaiting, seed: maphash.MakeSeed(),
		began: time.Now(), counts: new([2 * tableSize]count),
	}
}

func (f *loginThrottle) now() time.Duration { return time.Since(f.began) }

// enter waits for the delay of a login or a new password. known says that the user exists and
// has a password. The User of a new user is "".
//
// The caller then checks or hashes the password, and calls leave with whether it was right.
// Every other login counts as failed, also if it was canceled. Otherwise a client could cancel
// each guess that is not answered at once.
//
// If suspect is true, the hash of the password must not delay those for known users. See hasher.
func (f *loginThrottle) enter(ctx context.Context, c parley.Credentials, known bool) (leave func(ok bool), suspect bool, err error) {
	keys := f.keys(c)
	if !known { // otherwise strangers fill the table with names that do not exist, and delay all users
		keys.user += tableSize
		keys.both += tableSize
	}
	f.mu.Lock()
	now := f.now()
	ofUser, ofAddress := f.delay(keys.user, now), f.delay(keys.address, now)
	known = known && f.quiet(keys.user, now)
	suspect = !known && (c.User == "" || !f.quiet(keys.address, now))
	limit := f.max / 4 // for the address
	switch {
	case c.Address == "": // it may be any number of clients
		limit, ofAddress = f.max, 0
	case known:
		limit = f.max / 2
	case ofAddress > 0:
		limit /= 4
	}
	if f.counts[keys.address].pending >= max(1, limit) || suspect && f.suspects >= f.max/2 || f.pending >= f.max {
		f.add(now, keys.both)
		f.mu.Unlock()
		return nil, suspect, parley.Errorf(parley.CodeOverloaded, "too many logins and new passwords at the same time: limit %d for %s, and %d for this node", max(1, limit), place(c.Address), f.max)
	}
	f.take(keys, suspect, 1)
	f.mu.Unlock()
	leave = func(ok bool) {
		f.mu.Lock()
		defer f.mu.Unlock()
		f.take(keys, suspect, -1)
		if ok {
			f.counts[keys.both].failed = 0
		} else {
			f.add(f.now(), keys.user, keys.address, keys.both)
		}
	}
	if delay := max(ofUser, ofAddress); delay > 0 && !pause.For(ctx, delay) {
		leave(false)
		return nil, suspect, parley.Errorf(parley.CodeOverloaded, "canceled while the login was delayed because of failed ones: %v", context.Cause(ctx))
	}
	return leave, suspect, nil
}

// place names an address in a refusal.
func place(address string) string { return cmp.Or(address, "an unknown address") }

// take takes n places. mu is held.
func (f *loginThrottle) take(keys loginKeys, suspect bool, n int) {
	f.pending += n
	if suspect {
		f.suspects += n
	}
	f.counts[keys.user].pending += n
	f.counts[keys.address].pending += n
}

// allowance limits how often something happens. It is the time at which the whole burst is
// available again.
type allowance struct{ full time.Duration }

// take uses one of the allowance. If there is none left, it returns the time until the next one.
func (a *allowance) take(now time.Duration, burst int, every time.Duration) (wait time.Duration) {
	next := max(a.full, now) + every
	if wait = next - now - time.Duration(burst)*every; wait > 0 {
		return wait
	}
	a.full = next
	return 0
}

// newUser counts a new user of an address. If there are too many, it returns how long the
// address must wait.
func (f *loginThrottle) newUser(address string) (wait time.Duration) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.counts[f.keys(parley.Credentials{Address: address}).address].users.take(f.now(), newUserBurst, newUserEvery)
}

// newSession counts a new session of an address, and of a user if there was a login. It returns
// false if there are too many.
func (f *loginThrottle) newSession(user, address string) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	keys := f.keys(parley.Credentials{User: user, Address: address})
	return f.counts[keys.address].sessions.take(f.now(), newSessionBurst, newSessionEvery) == 0 &&
		(user == "" || f.counts[keys.user].sessions.take(f.now(), newSessionBurst, newSessionEvery) == 0)
}

// guessed returns whether logins of this user from this address have failed. Then a right
// password must wait like a wrong one, also if the node knows it.
func (f *loginThrottle) guessed(user, address string) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.delay(f.keys(parley.Credentials{User: user, Address: address}).both, f.now()) > 0
}

// failed returns how many logins have failed lately. mu is held.
func (f *loginThrottle) failed(k uint64, now time.Duration) int {
	if now-f.counts[k].last > f.forget {
		return 0
	}
	return f.counts[k].failed
}

// delay returns the delay for one of the keys of a login. mu is held.
func (f *loginThrottle) delay(k uint64, now time.Duration) time.Duration {
	n := f.failed(k, now)
	if n <= free {
		return 0
	}
	return min(firstDelay<<min(n-free-1, 20), f.maxDelay)
}

// quiet returns whether there would be no delay if all pending logins failed. mu is held.
func (f *loginThrottle) quiet(k uint64, now time.Duration) bool {
	return f.failed(k, now)+f.counts[k].pending <= free
}

// add records a failed login. mu is held.
func (f *loginThrottle) add(now time.Duration, keys ...uint64) {
	for _, k := range keys {
		f.counts[k].failed = f.failed(k, now) + 1
		f.counts[k].last = now
	}
}

// loginKeys are the places of a login in the table.
type loginKeys struct {
	user, address uint64
	both          uint64 // of the user at the address
}

func (f *loginThrottle) keys(c parley.Credentials) loginKeys {
	user := c.User
	if c.Token != "" {
		user, _, _ = parley.ParseToken(c.Token)
	}
	key := func(kind, who string) uint64 { return maphash.String(f.seed, kind+" "+who) % tableSize }
	user = name.Key(user)
	return loginKeys{key("user", user), key("address", c.Address), key("both", user+" "+c.Address)}
}
