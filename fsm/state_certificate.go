package fsm

import (
	"slices"
	"time"

	"github.com/parley-chat/parley/internal/codec"
)

// keyCertificates is the key in bucketRecords of the encoded [Certificates]. Backups omit it.
const keyCertificates = "tls"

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
	payload, err := codec.Marshal(&st.certificates)
	if err != nil {
		st.err = err
		return
	}
	st.setRecord(keyCertificates, string(payload))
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
	return codec.Entries.Unmarshal([]byte(payload), &v.certificates) == nil
}
