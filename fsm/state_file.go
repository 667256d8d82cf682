package fsm

import (
	"bytes"
	"encoding/binary"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley"
)

// The state says which files exist: those that a kept message names. Package files has their bytes. See ADR 102.

// ReplicatedFile is a file that a majority of the voters has on disk.
type ReplicatedFile struct {
	parley.File
	Configuration uint64 // the log index that has made them the voters; see FSM.Servers
}

// fileIndex finds the named files. bucketRecords has a record for each copy of a message with a file.
type fileIndex struct {
	at     map[uint64]*attachedFile // by the position of the message
	byID   map[parley.FileID]*attachedFile
	usedBy map[parley.Incarnation]fileUse
	used   fileUse
}

type attachedFile struct {
	parley.File // without name and type, which the message has
	messages    int
}

// fileUse is what counts against a limit. A file needs its bytes only once, but memory for each message.
type fileUse struct{ bytes, messages int64 }

func newFileIndex() fileIndex {
	return fileIndex{at: make(map[uint64]*attachedFile), byID: make(map[parley.FileID]*attachedFile), usedBy: make(map[parley.Incarnation]fileUse)}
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

func (x *fileIndex) count(owner parley.Incarnation, bytes, messages int64) {
	x.used = fileUse{x.used.bytes + bytes, x.used.messages + messages}
	use := fileUse{x.usedBy[owner].bytes + bytes, x.usedBy[owner].messages + messages}
	if x.usedBy[owner] = use; use == (fileUse{}) {
		delete(x.usedBy, owner)
	}
}

// attachFile records that the message at a position has a file.
func (st *state) attachFile(pos uint64, f parley.File) {
	st.files.add(pos, f)
	st.filesChanged = st.index + 1
	st.setRecord(fileKey(pos), string(appendFile(nil, f)))
}

// detachFile forgets the file of a message that is deleted or taken back, if it has one.
func (st *state) detachFile(pos uint64) {
	x := &st.files
	f := x.at[pos]
	if f == nil {
		return
	}
	delete(x.at, pos)
	x.count(f.Owner, 0, -1)
	if f.messages--; f.messages == 0 {
		delete(x.byID, f.ID)
		x.count(f.Owner, -f.Bytes(), 0)
	}
	st.filesChanged = st.index + 1
	st.setRecord(fileKey(pos), "")
}

// refuseFileSpace returns why the policy has no space for a file.
func (st *state) refuseFileSpace(as *actor, f parley.File) reply {
	p := st.policy.WithDefaults()
	switch {
	case min(p.FileSize, p.FilesPerUser, p.Files) < 0:
		return reply{code: parley.CodePermissionDenied, reason: reasonNoFiles}
	case f.Size > p.FileSize:
		return reply{code: parley.CodeBodyTooLarge, reason: reasonFileSize, value: uint64(p.FileSize)}
	}
	own := st.files.usedBy[f.Owner]
	if rep := own.refuse(f, p.FilesPerUser, reasonFilesOfUser); rep.code != parley.CodeOK {
		return rep
	}
	return st.files.used.refuse(f, as.fileQuota(p, own), reasonFiles)
}

func (u fileUse) refuse(f parley.File, limit int64, why reason) reply {
	if u.bytes+f.Bytes() > limit || u.messages >= fileMessageQuota(limit) {
		return reply{code: parley.CodeMailboxFull, reason: why, value: uint64(limit), size: clip(int(fileMessageQuota(limit)))}
	}
	return reply{}
}

func fileKey(pos uint64) string { return string(mailKey([]byte("f"), pos)) }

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
	f.Owner, f.Size, f.Preview = parley.Incarnation(r.uvarint()), int64(r.small(parley.MaxFileSize)), int64(r.small(parley.MaxPreview))
	return f
}

// fileRecord adds a record of a checkpoint to the contents.
func (c *contents) fileRecord(key, payload string) bool {
	r := reader{s: payload}
	c.files.add(beUint64([]byte(key[1:])), readFile(&r))
	return r.done() && len(key) == len(fileKey(0))
}

// fileSet collects the files of a backup.
type fileSet map[parley.File]bool

// add is a recordVisitor.
func (s fileSet) add(b bucket, key, value []byte) error {
	if b.seed != bucketRecords.seed || !bytes.HasPrefix(key, []byte("f")) {
		return nil
	}
	payload, err := b.open(key, value)
	s[readFile(&reader{s: string(payload)})] = true
	return err
}

func (x *fileIndex) list() []parley.File {
	all := make([]parley.File, 0, len(x.byID))
	for _, f := range x.byID {
		all = append(all, f.File)
	}
	return all
}

// Files returns the files that messages name, without names and types.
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

// FreeForFiles returns how many bytes of the policy's limit for all files no message uses.
func (f *FSM) FreeForFiles() int64 {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return max(0, f.st.policy.WithDefaults().Files-f.st.files.used.bytes)
}

// NamesFile returns whether a message names a file. ever says whether one does, or can do so later.
func (f *FSM) NamesFile(id parley.FileID) (now, ever bool) {
	f.mu.RLock()
	defer f.mu.RUnlock()
	now = f.st.files.byID[id] != nil
	return now, now || !id.Expired(timeOf(f.st.now))
}

// MayUpload returns the owner of a user's uploads, or the refusal that a message with such a file would get now.
func (f *FSM) MayUpload(user string, size int64) (parley.Incarnation, error) {
	key, _ := foldConversation(user)
	f.mu.RLock()
	defer f.mu.RUnlock()
	box := f.st.directory.get(key)
	if box == nil {
		return 0, NoSuchUser(user)
	}
	return box.incarnation, f.st.refuseFileSpace(&actor{kind: asUser, name: key}, parley.File{Owner: box.incarnation, Size: size}).result().Err()
}

// FileOf returns the file of a message that the reader can read, without name and type.
func (f *FSM) FileOf(d parley.Download) (parley.File, error) {
	of, _ := foldConversation(d.Of)
	by, _, _ := foldName(d.By, parley.CodeNoSuchUser)
	f.mu.RLock()
	defer f.mu.RUnlock()
	st := f.st
	boxes := []*mailbox{st.mailboxOf(by, of)}
	if !isRoom(of) { // the talk may have dropped a message that is still unread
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

// Servers returns Raft's configuration as far as the state has come, and its log index. That index is the
// same on all nodes at each position.
func (f *FSM) Servers() (servers []raft.Server, index uint64) {
	f.mu.RLock()
	conf, index := f.st.conf, f.st.confIndex
	f.mu.RUnlock()
	if conf == "" {
		return nil, 0
	}
	return raft.DecodeConfiguration([]byte(conf)).Servers, index
}
