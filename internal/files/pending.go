package files

import (
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/fsm"
	"github.com/parley-chat/parley/internal/fair"
)

// pending limits the uploads that no message names. The state does not know them, so each node counts
// its own ones, since its start. A file that was taken back counts again, until it can be deleted.
type pending struct {
	state *fsm.FSM

	mu        sync.Mutex
	uploads   map[parley.FileID]*pendingUpload // that a message can still name
	counted   uint64                           // FilesChanged of the state at the last recount
	all       int64
	byOwner   map[parley.Incarnation]int64
	byAddress map[string]int64
}

type pendingUpload struct {
	owner   parley.Incarnation
	address string
	bytes   int64 // that have arrived, and not those that were announced
	touched time.Time
	syncing errgroup.Group // the previous part; only the writer uses it

	writing, whole  bool
	named, wasNamed bool
}

const (
	minPending = 100_000_000 // bytes that a user can have
	minUpload  = 100_000     // bytes for which an upload counts, because it needs memory, too
	// abandonAfter is the time after which the rest of an upload will not come. The node that sent it has died.
	abandonAfter = 5 * time.Minute
)

func newPending(state *fsm.FSM) *pending {
	return &pending{state: state, uploads: make(map[parley.FileID]*pendingUpload), byOwner: make(map[parley.Incarnation]int64), byAddress: make(map[string]int64)}
}

// begin lets the caller write to an upload, from a byte on. Nobody else can, until end.
func (p *pending) begin(f parley.File, address string, at int64) (*pendingUpload, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	u := p.uploads[f.ID]
	if u == nil && at == 0 {
		u = &pendingUpload{owner: f.Owner, address: address}
		p.uploads[f.ID] = u
	}
	if u == nil || u.writing || u.whole || at > u.bytes {
		return nil, parley.Errorf(parley.CodeInterrupted, "byte %d does not continue the upload", at)
	}
	u.writing = true
	return u, nil
}

func (p *pending) end(u *pendingUpload, whole bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	u.writing, u.whole, u.touched = false, whole, time.Now()
}

// grow lets an upload have so many bytes.
func (p *pending) grow(u *pendingUpload, bytes int64) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	more := max(bytes, minUpload) - u.bytes
	if more <= 0 {
		return nil
	}
	if p.refuse(u, more) != nil && p.counted != p.state.FilesChanged() {
		p.recount()
	}
	err := p.refuse(u, more)
	if err == nil {
		u.bytes += more
		p.count(u, more)
	}
	return err
}

// refuse returns why an upload cannot have more bytes. Addresses have shares, because a stranger can be
// many users. mu is held.
func (p *pending) refuse(u *pendingUpload, more int64) error {
	policy := p.state.Policy().WithDefaults()
	ofUser := max(minPending, 2*policy.FileSize)
	ofAll := max(policy.Files/8, 4*ofUser)
	const advice = "files count until a message names them, and again if it is taken back or dropped; try again later, after 2 hours at most"
	if p.byOwner[u.owner]+more > ofUser {
		return parley.Errorf(parley.CodeMailboxFull, "the user has too many uploads without a message: limit %s; %s", parley.FormatSize(ofUser), advice)
	}
	if most := int64(fair.Quota(u.address, int(ofAll>>10), int(p.all>>10))) << 10; p.byAddress[u.address]+more > most || p.all+more > ofAll {
		return parley.Errorf(parley.CodeMailboxFull, "the address has too many uploads without a message: limit %s at the moment; %s", parley.FormatSize(most), advice)
	}
	return nil
}

// count adds bytes of an upload. mu is held.
func (p *pending) count(u *pendingUpload, bytes int64) {
	if !u.named {
		p.all += bytes
		p.byOwner[u.owner] += bytes
		p.byAddress[u.address] += bytes
	}
}

// recount asks the state which uploads are named. mu is held.
func (p *pending) recount() {
	p.counted, p.all = p.state.FilesChanged(), 0
	clear(p.byOwner)
	clear(p.byAddress)
	var takenBack int64
	for id, u := range p.uploads {
		u.named, _ = p.state.NamesFile(id)
		if p.count(u, u.bytes); u.named {
			u.wasNamed = true
		} else if u.wasNamed {
			takenBack += u.bytes
		}
	}
	// No share has limited these bytes, so they could fill the space of all uploads. They use that of named files first.
	p.all -= min(takenBack, p.state.FreeForFiles())
}

// arrives returns whether parts of an upload are still coming.
func (p *pending) arrives(id parley.FileID) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	u := p.uploads[id]
	return u != nil && !u.whole && time.Since(u.touched) < 2*headStart
}

// forget forgets an upload. It returns false if the upload is unknown, or somebody writes to it.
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

// expire forgets old uploads, and returns those that have never become whole.
func (p *pending) expire() (abandoned []parley.FileID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := p.state.Now()
	for id, u := range p.uploads {
		switch {
		case u.whole && id.Expired(now):
			delete(p.uploads, id)
		case !u.whole && !u.writing && time.Since(u.touched) > abandonAfter:
			delete(p.uploads, id)
			abandoned = append(abandoned, id)
		}
	}
	p.recount()
	return abandoned
}
