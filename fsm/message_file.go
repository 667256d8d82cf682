package fsm

import (
	"bytes"
	"encoding/binary"
	"slices"
	"strconv"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm/internal/checkpoint"
)

// The replicated state decides which uploaded files exist: those attached to a stored message. It
// holds only their metadata. Package files stores and replicates their contents. See ADR 102.

// ReplicatedFile is an uploaded file that a majority of Raft's voters has written to disk.
type ReplicatedFile struct {
	parley.File
	Configuration uint64 // log index of the Raft configuration that defined those voters
}

// fileIndex tracks the files that are attached to messages, and their use of the storage quotas.
// It is rebuilt from checkpoint.Records, which has a record for each copy of a message with a file.
type fileIndex struct {
	at     map[uint64]*attachedFile // keyed by the position of the message
	byID   map[parley.FileID]*attachedFile
	usedBy map[parley.Incarnation]fileUse // quota use of each uploader
	used   fileUse                        // quota use of the whole cluster

	detached []detachedFile // sorted by ID
}

// attachedFile is a file with a reference count.
type attachedFile struct {
	parley.File     // without file name and media type, which are attributes of the message
	messages    int // how many stored copies of messages refer to the file
}

// fileUse is what files count against a quota. A file's bytes count once, and each message that
// refers to it counts separately, because it needs memory.
type fileUse struct{ bytes, messages int64 }

func newFileIndex() fileIndex {
	return fileIndex{
		at:     make(map[uint64]*attachedFile),
		byID:   make(map[parley.FileID]*attachedFile),
		usedBy: make(map[parley.Incarnation]fileUse),
	}
}

func (x *fileIndex) add(pos uint64, file parley.File) {
	f := x.byID[file.ID]
	if f == nil {
		f = &attachedFile{File: file}
		x.byID[f.ID] = f
		x.count(f.Owner, f.Bytes(), 0)
	}
	f.messages++
	x.at[pos] = f
	x.count(f.Owner, 0, 1)
}

// count adjusts the quota use of an uploader and of the cluster. The amounts may be negative.
func (x *fileIndex) count(owner parley.Incarnation, bytes, messages int64) {
	x.used = fileUse{x.used.bytes + bytes, x.used.messages + messages}
	use := fileUse{x.usedBy[owner].bytes + bytes, x.usedBy[owner].messages + messages}
	x.usedBy[owner] = use
	if use == (fileUse{}) {
		delete(x.usedBy, owner)
	}
}

// attachFile records that a file is attached to the message at pos.
func (st *state) attachFile(pos uint64, f parley.File) {
	st.files.add(pos, f)
	st.removeDetached(f.ID)
	st.filesChanged = st.index + 1
	st.setRecord(fileKey(pos), string(appendFile(nil, f)))
}

// detachFile releases the file of a message that is removed or redacted, if it has one.
func (st *state) detachFile(pos uint64) {
	x := &st.files
	f := x.at[pos]
	if f == nil {
		return
	}
	delete(x.at, pos)
	x.count(f.Owner, 0, -1)
	f.messages--
	if f.messages == 0 {
		delete(x.byID, f.ID)
		x.count(f.Owner, -f.Bytes(), 0)
		st.addDetached(f.ID)
	}
	st.filesChanged = st.index + 1
	st.setRecord(fileKey(pos), "")
}

// checkFileQuotas checks a file against the policy's size limit, its owner's quota and the
// cluster's quota. It returns the refusal, or the zero reply if the file fits.
func (st *state) checkFileQuotas(as *actor, f parley.File) reply {
	p := st.policy.WithDefaults()
	switch {
	case min(p.FileSize, p.FilesPerUser, p.Files) < 0:
		return refusedFilesDisabled
	case f.Size > p.FileSize:
		return refusedFileTooLarge.withValue(uint64(p.FileSize))
	}
	own := st.files.usedBy[f.Owner]
	if rep := own.checkQuota(f, p.FilesPerUser, refusedUserFileQuota); rep.code != parley.CodeOK {
		return rep
	}
	return st.files.used.checkQuota(f, as.fileQuota(p, own), refusedClusterFileQuota)
}

func (u fileUse) checkQuota(f parley.File, limit int64, refusal reply) reply {
	maxMessages := fileMessageQuota(limit)
	if u.bytes+f.Bytes() > limit || u.messages >= maxMessages {
		return refusal.withValue(uint64(limit)).withSize(int(maxMessages))
	}
	return reply{}
}

// fileKey returns the key in checkpoint.Records for the file that is attached to the message at pos.
func fileKey(pos uint64) string { return string(mailKey([]byte(prefixFile), pos)) }

func appendFile(dst []byte, f parley.File) []byte {
	dst = append(append(dst, f.ID[:]...), f.Hash[:]...)
	for _, v := range [...]uint64{uint64(f.Owner), uint64(f.Size), uint64(f.Preview)} {
		dst = binary.AppendUvarint(dst, v)
	}
	return dst
}

func readFile(r *reader) (f parley.File) {
	copy(f.ID[:], r.bytes(uint64(len(f.ID))))
	copy(f.Hash[:], r.bytes(uint64(len(f.Hash))))
	f.Owner = parley.Incarnation(r.uvarint())
	f.Size = int64(r.uvarintAtMost(parley.MaxFileSize))
	f.Preview = int64(r.uvarintAtMost(parley.MaxPreview))
	return f
}

// fileRecord loads a file attachment from a checkpoint, and reports whether it is well-formed.
func (c *contents) fileRecord(key, payload string) bool {
	r := reader{s: payload}
	c.files.add(beUint64([]byte(key[1:])), readFile(&r))
	return r.done() && len(key) == len(fileKey(0))
}

// fileSet collects the files that the messages in a backup refer to.
type fileSet map[parley.File]bool

// add is a checkpoint.Visitor that collects file attachments, and ignores all other records.
func (s fileSet) add(b *checkpoint.Bucket, key, payload []byte) error {
	if b != checkpoint.Records || !bytes.HasPrefix(key, []byte(prefixFile)) {
		return nil
	}
	s[readFile(&reader{s: string(payload)})] = true
	return nil
}

func (x *fileIndex) list() []parley.File {
	all := make([]parley.File, 0, len(x.byID))
	for _, f := range x.byID {
		all = append(all, f.File)
	}
	return all
}

// Files returns all files that are attached to stored messages, without file names and media types.
func (f *FSM) Files() []parley.File {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return f.st.files.list()
}

// FilesChanged returns a log index since which the result of Files has not changed.
func (f *FSM) FilesChanged() uint64 {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return f.st.filesChanged
}

// FreeForFiles returns how many bytes remain of the cluster's storage quota for files.
func (f *FSM) FreeForFiles() int64 {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return max(0, f.st.policy.WithDefaults().Files-f.st.files.used.bytes)
}

// NamesFile reports whether a stored message refers to a file now, and whether one ever can. Once
// an upload has expired or is revoked, no new message can attach it.
func (f *FSM) NamesFile(id parley.FileID) (now, ever bool) {
	f.mu.RLock()
	defer f.mu.RUnlock()
	now = f.st.files.byID[id] != nil
	return now, now || f.st.mayAttach(id)
}

// MayUpload checks the quotas before a user uploads a file of the given size. It returns the
// user's incarnation, which will own the file, and the refusal that sending the file would get now.
func (f *FSM) MayUpload(user string, size int64) (parley.Incarnation, error) {
	key, _ := foldConversation(user)
	f.mu.RLock()
	defer f.mu.RUnlock()
	box := f.st.directory.get(key)
	if box == nil {
		return 0, NoSuchUser(user)
	}
	uploader := &actor{kind: asUser, name: key}
	rep := f.st.checkFileQuotas(uploader, parley.File{Owner: box.incarnation, Size: size})
	return box.incarnation, rep.result().Err()
}

// FileOf returns the file attached to a message, without file name and media type. It returns
// parley.ErrNoSuchFile if there is none, or if the user may not read the message.
func (f *FSM) FileOf(d parley.Download) (parley.File, error) {
	of, _ := foldConversation(d.Of)
	by, _, _ := foldName(d.By, parley.CodeNoSuchUser)
	f.mu.RLock()
	defer f.mu.RUnlock()
	st := f.st
	boxes := []*mailbox{st.mailboxOf(by, of)}
	if !isRoom(of) { // the DM history may have dropped a message that is still in the user's mailbox
		boxes = append(boxes, st.directory.get(by))
	}
	for _, box := range boxes {
		for copy := range uint64(copyMask) {
			pos := uint64(d.Message) | copy
			if file := st.files.at[pos]; file != nil && box != nil && st.directory.has(box, pos) {
				return file.File, nil
			}
		}
	}
	return parley.File{}, parley.ErrNoSuchFile
}

// Servers returns the latest Raft configuration that the state has applied, and its log index.
// Commands may depend on that index, because it is the same on all nodes at any point of the log.
func (f *FSM) Servers() (servers []raft.Server, index uint64) {
	f.mu.RLock()
	meta := f.st.raftMeta
	f.mu.RUnlock()
	return meta.servers(), meta.confIndex
}

// admitFile refuses a message whose attached file is not a usable upload of its sender, or exceeds
// a file quota. A message without a file passes.
func (st *state) admitFile(send *sendCmd) reply {
	f := send.file
	if f == nil {
		return reply{}
	}
	sender := st.directory.get(send.sender())
	switch {
	case sender == nil || sender.incarnation != f.Owner:
		// Answer as for an unknown file, so as not to reveal that another user's upload exists.
		return refusedUploadAgain
	case f.Configuration != st.confIndex:
		// Raft's configuration has changed, so the nodes with the file may no longer be a majority.
		return refusedUploadAgain
	case !st.mayAttach(f.ID):
		// Nodes may already have deleted an upload that has expired or is revoked.
		return refusedUploadAgain
	case st.files.byID[f.ID] != nil:
		// The file is already attached to another message, so its bytes are not charged again.
		return st.checkFileQuotas(&send.as, parley.File{Owner: f.Owner})
	}
	return st.checkFileQuotas(&send.as, f.File)
}

// checkFile refuses a message that refers to a file if its kind cannot have one, or if the leader
// has not found the upload on a majority of the voters. In that case, f is nil.
func checkFile(a parley.Attributes, f *ReplicatedFile) reply {
	switch kind := a.Kind(); {
	case a.Get(parley.AttrFile) == "":
	case kind != "" && kind != parley.KindNotice && kind != parley.KindAction:
		return refusedFileNotAllowed
	case f == nil:
		return refusedUploadAgain
	}
	return reply{}
}

// addFileAttributes adds the attributes that describe a file, such as its name and size, to a set of
// changes, and returns that set. If f is nil, it adds empty values, which remove those attributes.
func addFileAttributes(changes map[string]string, f *ReplicatedFile) map[string]string {
	var id, hash, name, mediaType, size, preview string
	if f != nil {
		id = f.ID.String()
		hash = f.Hash.String()
		name = f.Name
		mediaType = f.Type
		size = strconv.FormatInt(f.Size, 10)
		if f.Preview > 0 {
			preview = strconv.FormatInt(f.Preview, 10)
		}
	}
	changes[parley.AttrFile] = id
	changes[parley.AttrFileHash] = hash
	changes[parley.AttrFileName] = name
	changes[parley.AttrFileType] = mediaType
	changes[parley.AttrFileSize] = size
	changes[parley.AttrFilePreview] = preview
	return changes
}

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
