package fsm

import (
	"slices"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/codec"
)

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
