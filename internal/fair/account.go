package fair

// Account charges one connection's unsent output to a memory budget that all connections share.
// Clients that keep up cost nothing, because small buffers are free. It is not safe for concurrent
// use; the connection guards it with its own lock.
type Account struct {
	Budget *Semaphore
	Who    string // the address of the client

	held int64
}

const (
	// firstBuffer is the size up to which a buffer is free. The limit on connections bounds the total.
	firstBuffer = 16 << 10
	accountStep = 16 << 10
)

// Cover reserves enough of the budget for a buffer of n bytes. It reports false if that would
// exceed the budget or the address's quota.
func (a *Account) Cover(n int) bool {
	more := cost(n) - a.held
	if more <= 0 {
		return true
	}
	if !a.Budget.TryAcquire(a.Who, more) {
		return false
	}
	a.held += more
	return true
}

// Settle releases whatever is reserved beyond the cost of a buffer of n bytes.
func (a *Account) Settle(n int) {
	if less := a.held - cost(n); less > 0 {
		a.Budget.Release(a.Who, less)
		a.held -= less
	}
}

// Err returns the error that explains why Cover(n) failed.
func (a *Account) Err(n int) error { return a.Budget.Refusal(a.Who, cost(n)-a.held) }

// cost returns the charge for a buffer of n bytes. It rounds up, so that not every message has to
// lock the budget.
func cost(n int) int64 {
	if n <= firstBuffer {
		return 0
	}
	return int64((n + accountStep - 1) / accountStep * accountStep)
}
