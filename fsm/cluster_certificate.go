package fsm

import (
	"slices"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/codec"
)

// maxRetired is the maximum length of Certificates.Previous and of Certificates.ExposedAccounts. The
// oldest element gives way.
const maxRetired = 16

// Certificates is the cluster's certificate for clients, with all that the leader needs to order the
// next one. The state machine only stores it; package acme gives it meaning. See ADR 119.
//
// It has private keys, so no query returns it. Its slices are immutable.
type Certificates struct {
	// Revision counts the changes, except those of Requests. The commands of an order name the
	// revision that they are based on, so an order cannot outlast an upload or a node's removal.
	Revision uint64

	Current  Certificate   // zero if there is none
	Previous []Certificate // ordered ones that were replaced before they expired, oldest first

	Account         string   // the private key of the ACME account as PEM, or ""
	ExposedAccounts []string // keys of accounts that a removed node knows, and that are still active

	Progress OrderProgress
	Requests uint64 // how often root has asked for an attempt
}

// Certificate is a certificate for clients with its private key.
type Certificate struct {
	Chain     []byte    // PEM, the leaf first
	Key       []byte    `log:"secret"` // PEM
	Directory string    // URL of the ACME authority that has issued it; "" if it was uploaded
	Expires   time.Time // of the leaf

	// The state machine sets these.
	Index     uint64    // of the log entry that stored it
	Stored    time.Time // of that entry
	OfAccount bool      // Certificates.Account has ordered it
	Exposed   bool      // a removed node may know Key
}

// OrderProgress is what the next leader, and 'parley status', must know about the latest orders.
type OrderProgress struct {
	Ordering    bool      // an attempt has begun, and has not recorded its end
	Interrupted int       // attempts that never recorded their end, since the last success
	Failures    int       // failed attempts since the last success
	Tried       []string  // all names in the attempts since the last success
	Error       string    // why the last attempt failed, and what to do
	NextAttempt time.Time // no attempt begins earlier
	Refused     []RefusedName
	Requests    uint64 // Certificates.Requests when the last attempt began
}

// RefusedName is the name of a node that the authority could not validate. Orders leave it out
// for some time.
type RefusedName struct {
	Name, Reason string
	Until        time.Time
}

// Certificates returns the certificate for clients and the state of its orders.
func (f *FSM) Certificates() Certificates {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return f.st.certificates
}

// storeCertificates records a change of st.certificates for the next checkpoint.
func (st *state) storeCertificates() {
	st.setRecord(keyCertificates, encodeRecord(&st.certificates))
}

// exposeCertificates marks all private keys as known to a removed node. That includes those of
// previous certificates, which may still be in that node's log.
func (st *state) exposeCertificates() {
	c := &st.certificates
	if c.Revision == 0 {
		return
	}
	c.Current.Exposed, c.Current.OfAccount = c.Current.Index != 0, false
	c.Previous = slices.Clone(c.Previous)
	for i := range c.Previous {
		c.Previous[i].Exposed = true
	}
	if c.Account != "" {
		c.ExposedAccounts = appendRetired(c.ExposedAccounts, c.Account)
	}
	c.Account, c.Progress = "", OrderProgress{Requests: c.Requests}
	c.Revision++
	st.storeCertificates()
}

// appendRetired returns a new list with v at its end, and at most maxRetired elements.
func appendRetired[T any](list []T, v T) []T {
	return append(slices.Clone(list[max(0, len(list)+1-maxRetired):]), v)
}

// certificatesRecord loads the record keyCertificates, and reports whether it is well-formed.
func (v *verifier) certificatesRecord(payload string) bool {
	return decodeRecord(payload, &v.certificates)
}

// The commands that change [Certificates]. Those with a revision are a compare-and-swap: their result
// is CodeBadRequest unless it equals Certificates.Revision, which they then increment.

// changeCertificates runs change if the state has this revision.
func (st *state) changeCertificates(revision uint64, change func(*Certificates)) reply {
	if st.certificates.Revision != revision {
		return reply{code: parley.CodeBadRequest}
	}
	change(&st.certificates)
	st.certificates.Revision++
	st.storeCertificates()
	return reply{}
}

// AddSetCertificate appends a command that makes c the current certificate, and forgets the failures
// of orders. revision is ignored if c was uploaded.
func (b *Batch) AddSetCertificate(revision uint64, c Certificate) {
	b.addLeaderCommand(&setCertificateCmd{revision, codec.ClampTimes(c)})
}

type setCertificateCmd struct {
	Revision uint64
	Certificate
}

func (c *setCertificateCmd) apply(st *state, from origin) reply {
	revision, now := c.Revision, timeOf(st.now)
	if c.Directory == "" {
		revision = st.certificates.Revision
	}
	return st.changeCertificates(revision, func(all *Certificates) {
		if all.Current.Directory != "" {
			all.Previous = appendRetired(all.Previous, all.Current)
		}
		all.Previous = slices.DeleteFunc(slices.Clone(all.Previous), func(p Certificate) bool { return p.Expires.Before(now) })
		all.Current = Certificate{
			Chain: c.Chain, Key: c.Key, Directory: c.Directory, Expires: c.Expires,
			Index: from.pos >> 16, Stored: now, OfAccount: c.Directory != "",
		}
		all.Progress = OrderProgress{Refused: all.Progress.Refused, Requests: all.Progress.Requests}
	})
}

// AddSetACMEAccount appends a command that replaces the private key of the ACME account.
func (b *Batch) AddSetACMEAccount(revision uint64, key string) {
	b.addLeaderCommand(&setACMEAccountCmd{revision, key})
}

type setACMEAccountCmd struct {
	Revision uint64
	Key      string `log:"secret"`
}

func (c *setACMEAccountCmd) apply(st *state, _ origin) reply {
	return st.changeCertificates(c.Revision, func(all *Certificates) { all.Account, all.Current.OfAccount = c.Key, false })
}

// AddSetOrderProgress appends a command that replaces Certificates.Progress.
func (b *Batch) AddSetOrderProgress(revision uint64, p OrderProgress) {
	p.NextAttempt = codec.ClampTime(p.NextAttempt)
	p.Refused = slices.Clone(p.Refused)
	for i := range p.Refused {
		p.Refused[i].Until = codec.ClampTime(p.Refused[i].Until)
	}
	b.addLeaderCommand(&setOrderProgressCmd{revision, p})
}

type setOrderProgressCmd struct {
	Revision uint64
	OrderProgress
}

func (c *setOrderProgressCmd) apply(st *state, _ origin) reply {
	return st.changeCertificates(c.Revision, func(all *Certificates) { all.Progress = c.OrderProgress })
}

// AddForgetExposed appends a command that deletes secrets which the authority no longer accepts: the
// exposed account with this key, and the previous certificate with this index. Either may be zero.
func (b *Batch) AddForgetExposed(revision uint64, account string, index uint64) {
	b.addLeaderCommand(&forgetExposedCmd{revision, account, index})
}

type forgetExposedCmd struct {
	Revision uint64
	Account  string `log:"secret"`
	Index    uint64
}

func (c *forgetExposedCmd) apply(st *state, _ origin) reply {
	return st.changeCertificates(c.Revision, func(all *Certificates) {
		all.ExposedAccounts = slices.DeleteFunc(slices.Clone(all.ExposedAccounts), func(key string) bool { return key == c.Account })
		all.Previous = slices.DeleteFunc(slices.Clone(all.Previous), func(p Certificate) bool { return p.Index == c.Index })
	})
}

// AddRequestOrder appends a command that increments Certificates.Requests. It leaves the revision as
// it is, so that it does not spoil an order in progress.
func (b *Batch) AddRequestOrder() { b.addLeaderCommand(&requestOrderCmd{}) }

type requestOrderCmd struct{}

func (*requestOrderCmd) apply(st *state, _ origin) reply {
	st.certificates.Requests++
	st.storeCertificates()
	return reply{}
}
