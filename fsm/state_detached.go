package fsm

import (
	"bytes"
	"slices"

	"github.com/parley-chat/parley/api/parley"
)

// detachedFile is an upload that has lost its last message before it expired. A new message may still
// attach it, so nodes keep its bytes until it expires or is revoked. The quotas for uploads bound their
// number. See ADR 123.
type detachedFile struct {
	id      parley.FileID
	revoked bool // no message can attach it any more
}

// searchDetached returns the index at which a file is or belongs in x.detached.
func (x *fileIndex) searchDetached(id parley.FileID) (i int, found bool) {
	return slices.BinarySearchFunc(x.detached, id, func(d detachedFile, id parley.FileID) int {
		return bytes.Compare(d.id[:], id[:])
	})
}

// mayAttach reports whether a new message can attach an upload. If not, it never can again.
func (st *state) mayAttach(id parley.FileID) bool {
	if i, found := st.files.searchDetached(id); found && st.files.detached[i].revoked {
		return false
	}
	return !id.Expired(timeOf(st.now))
}

// addDetached records that a file has lost its last message.
func (st *state) addDetached(id parley.FileID) {
	i, _ := st.files.searchDetached(id)
	st.files.detached = slices.Insert(st.files.detached, i, detachedFile{id: id})
	st.putDetached(st.files.detached[i])
	st.forgetExpiredDetached()
}

// removeDetached records that a file has a message again.
func (st *state) removeDetached(id parley.FileID) {
	if i, found := st.files.searchDetached(id); found {
		st.files.detached = slices.Delete(st.files.detached, i, i+1)
		st.setRecord(detachedKey(id), "")
	}
}

// forgetExpiredDetached drops the files that have expired. They come first, because an ID begins with its time.
func (st *state) forgetExpiredDetached() {
	x := &st.files
	for len(x.detached) > 0 && x.detached[0].id.Expired(timeOf(st.now)) {
		st.setRecord(detachedKey(x.detached[0].id), "")
		x.detached = x.detached[1:]
	}
}

func detachedKey(id parley.FileID) string { return prefixDetached + string(id[:]) }

func (st *state) putDetached(d detachedFile) {
	st.setRecord(detachedKey(d.id), string(appendBool(nil, d.revoked)))
}

// detachedRecord loads a detachedFile from a checkpoint, and reports whether it is well-formed.
func (c *contents) detachedRecord(key, payload string) bool {
	r := reader{s: payload}
	d := detachedFile{revoked: r.bool()}
	copy(d.id[:], key[len(prefixDetached):])
	c.files.detached = append(c.files.detached, d)
	return r.done() && key == detachedKey(d.id)
}

// AddRevokeDetachedFiles appends a command after which no message can attach the files that have lost
// their last message. Nodes may then delete them at once. Uploads that never had a message are not affected.
func (b *Batch) AddRevokeDetachedFiles() { b.addLeaderCommand(new(revokeDetachedFilesCmd)) }

type revokeDetachedFilesCmd struct{}

func (*revokeDetachedFilesCmd) apply(st *state, _ origin) reply {
	st.forgetExpiredDetached()
	for i := range st.files.detached {
		if d := &st.files.detached[i]; !d.revoked {
			d.revoked = true
			st.putDetached(*d)
			st.filesChanged = st.index + 1
		}
	}
	return reply{}
}
