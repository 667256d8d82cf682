package files

import (
	"bytes"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm"
	"github.com/parley-chat/parley/internal/fair"
)

// pending enforces the quotas for uploads that no message refers to. The replicated state does not know
// about them, so each node counts its own, in memory. If a file's message is deleted, the file counts
// again until it can be removed from disk.
type pending struct {
	state *fsm.FSM

	mu        sync.Mutex
	uploads   map[parley.FileID]*pendingUpload // uploads that have not expired yet
	counted   uint64                           // the state's FilesChanged at the last recount
	all       int64
	byOwner   map[parley.Incarnation]int64
	byAddress map[string]int64
}

type pendingUpload struct {
	owner   parley.Incarnation
	address string
	alias   parley.FileID
	bytes   int64 // received so far, rather than announced
	touched time.Time
	syncing errgroup.Group // fsync of the previous part; only the writer uses it

	writing, complete         bool
	referenced, wasReferenced bool
}

const (
	minPending = 100_000_000 // lower bound of a user's quota, in bytes
	minUpload  = 100_000     // minimum charge for an upload in bytes, because it also takes memory
	// abandonAfter is how long an incomplete upload may be idle before its sender is presumed dead.
	abandonAfter = 5 * time.Minute
)

func newPending(state *fsm.FSM) *pending {
	return &pending{
		state:     state,
		uploads:   make(map[parley.FileID]*pendingUpload),
		byOwner:   make(map[parley.Incarnation]int64),
		byAddress: make(map[string]int64),
	}
}

// begin gives the caller the exclusive right to write to an upload from offset at, until it calls end.
func (p *pending) begin(f parley.File, alias parley.FileID, address string, at int64) (*pendingUpload, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	u := p.uploads[f.ID]
	if u == nil && at == 0 {
		u = &pendingUpload{owner: f.Owner, address: address, alias: alias}
		p.uploads[f.ID] = u
	}
	if u == nil || u.writing || u.complete || at > u.bytes {
		return nil, parley.Errorf(parley.CodeInterrupted, "byte %d does not continue the upload", at)
	}
	u.writing = true
	return u, nil
}

func (p *pending) end(u *pendingUpload, complete bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	u.writing, u.complete, u.touched = false, complete, time.Now()
}

// grow raises an upload's size to bytes, or returns an error if that exceeds a quota.
func (p *pending) grow(u *pendingUpload, bytes int64) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	more := max(bytes, minUpload) - u.bytes
	if more <= 0 {
		return nil
	}
	if p.checkQuota(u, more) != nil && p.counted != p.state.FilesChanged() {
		p.recount()
	}
	err := p.checkQuota(u, more)
	if err == nil {
		u.bytes += more
		p.count(u, more)
	}
	return err
}

// checkQuota returns an error if more bytes would exceed the quota of the upload's user or address.
// Addresses have quotas because an attacker can create many users. mu is held.
func (p *pending) checkQuota(u *pendingUpload, more int64) error {
	policy := p.state.Policy().WithDefaults()
	userQuota := max(minPending, 2*policy.FileSize)
	totalQuota := max(policy.Files/8, 4*userQuota)
	const advice = "a file counts until it is attached to a message, and again once that message is deleted or expires; try again later, after 2 hours at most"
	if p.byOwner[u.owner]+more > userQuota {
		return parley.Errorf(parley.CodeMailboxFull, "the user has too many uploads without a message: limit %s; %s", parley.FormatSize(userQuota), advice).
			WithReason(parley.ReasonUserUploadQuota)
	}
	addressQuota := int64(fair.Quota(u.address, int(totalQuota>>10), int(p.all>>10))) << 10 // in KiB, to fit an int
	if p.byAddress[u.address]+more > addressQuota || p.all+more > totalQuota {
		return parley.Errorf(parley.CodeMailboxFull, "the address has too many uploads without a message: limit %s at the moment; %s", parley.FormatSize(addressQuota), advice).
			WithReason(parley.ReasonAddressUploadQuota)
	}
	return nil
}

// count charges bytes to the quotas, unless a message refers to the upload. mu is held.
func (p *pending) count(u *pendingUpload, bytes int64) {
	if !u.referenced {
		p.all += bytes
		p.byOwner[u.owner] += bytes
		p.byAddress[u.address] += bytes
	}
}

// recount recomputes the totals, after asking the state which uploads are referenced. mu is held.
func (p *pending) recount() {
	p.counted, p.all = p.state.FilesChanged(), 0
	clear(p.byOwner)
	clear(p.byAddress)
	var redacted int64
	for id, u := range p.uploads {
		u.referenced, _ = p.state.NamesFile(id)
		p.count(u, u.bytes)
		if u.referenced {
			u.wasReferenced = true
		} else if u.wasReferenced {
			redacted += u.bytes
		}
	}
	// The files of deleted messages come back without passing a quota, so they could crowd out all new
	// uploads. They are charged to the unused space for referenced files first.
	p.all -= min(redacted, p.state.FreeForFiles())
}

// resolve returns the ID of the newest complete upload with this alias. Anything else is returned as it is.
func (p *pending) resolve(alias parley.FileID) parley.FileID {
	if !alias.IsAlias() {
		return alias
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	newest := alias
	for id, u := range p.uploads {
		if u.alias == alias && u.complete && bytes.Compare(id[:], newest[:]) > 0 {
			newest = id
		}
	}
	return newest
}

// isArriving reports whether an upload is incomplete, and receives a part or has recently done so.
func (p *pending) isArriving(id parley.FileID) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	u := p.uploads[id]
	return u != nil && !u.complete && (u.writing || time.Since(u.touched) < 2*headStart)
}

// forget stops counting an upload. It reports false if the upload is unknown or is being written.
func (p *pending) forget(id parley.FileID) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	u := p.uploads[id]
	if u == nil || u.writing {
		return false
	}
	p.count(u, -u.bytes)
	delete(p.uploads, id)
	return true
}

// expire forgets expired and abandoned uploads, and returns the abandoned ones.
func (p *pending) expire() (abandoned []parley.FileID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := p.state.Now()
	for id, u := range p.uploads {
		switch {
		case u.complete && id.Expired(now):
			delete(p.uploads, id)
		case !u.complete && !u.writing && time.Since(u.touched) > abandonAfter:
			delete(p.uploads, id)
			abandoned = append(abandoned, id)
		}
	}
	p.recount()
	return abandoned
}
