package fsm

import (
	"fmt"
	"io"
	"log/slog"
	"os"
	"time"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/internal/disk"
)

// contents is what the state keeps in memory of a checkpoint.
type contents struct {
	raftMeta
	counts
	policyMeta
	version      uint64
	limits       Limits
	nodes        map[string]parley.Node
	sessions     map[parley.SessionID]*session
	directory    *directory
	rooms        map[string]*room
	members      int
	historySpace uint64
	joined       map[string][]string
	roomsCreated map[parley.Incarnation]int
	editIndexes  editIndexes
	files        fileIndex
	editCount    uint64
	profiles     profiles
	dmIndex
	notifications
}

func newContents() contents {
	return contents{
		profiles:      profiles{of: make(map[string]profile), devices: make(map[string]int)},
		notifications: notifications{deliveries: make(map[string]string)},
		nodes:         make(map[string]parley.Node), sessions: make(map[parley.SessionID]*session),
		directory: newDirectory(), rooms: make(map[string]*room), joined: make(map[string][]string),
		editIndexes: make(editIndexes), roomsCreated: make(map[parley.Incarnation]int), dmIndex: dmIndex{dmPeers: make(map[string][]string)},
		files: newFileIndex(),
	}
}

// verify reads a checkpoint file and checks everything in it: the pages, the checksum of
// each value, and whether records are missing. The file must not be open for writing. A large
// file takes long, so the log shows the progress.
func verify(path string, log *slog.Logger) (*contents, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	c, err := verifyPages(newProgress(f, info.Size(), log, time.Second), info.Size())
	if err != nil {
		return nil, fmt.Errorf("verify %s: %w", path, err)
	}
	return c, nil
}

// progress logs how much of a file has been read. disk.BoltFile reads it from front to back, and
// then each page that is in use. Not all are, so the last logged share can be less than 100 %.
type progress struct {
	f           io.ReaderAt
	log         *slog.Logger
	done, total int64 // bytes
	every       time.Duration
	next        time.Time // when to log
}

func newProgress(f io.ReaderAt, size int64, log *slog.Logger, every time.Duration) *progress {
	return &progress{f: f, log: log, total: 2 * size, every: every, next: time.Now().Add(every)}
}

func (p *progress) ReadAt(b []byte, at int64) (int, error) {
	p.done += int64(len(b))
	if now := time.Now(); now.After(p.next) {
		p.next = now.Add(p.every)
		p.log.Info("reading the state", "done", fmt.Sprintf("%d%%", 100*p.done/p.total), "megabytes", p.total/2>>20)
	}
	return p.f.ReadAt(b, at)
}

func verifyPages(f io.ReaderAt, size int64) (*contents, error) {
	file, err := disk.ReadBolt(f, size)
	if err != nil {
		return nil, err
	}
	v := newVerifier()
	if err := walkFile(file, v.value); err != nil {
		return nil, err
	}
	return &v.contents, v.complete()
}

// verifier checks the records of a checkpoint and collects the contents.
type verifier struct {
	contents
	found counts                          // must be equal to counts in the end
	meta  map[string]bool                 // keys that were found in bucket meta
	boxes map[parley.Incarnation]*mailbox // by their incarnation

	foundAccounts, foundInvites uint64 // numbers that were found
}

func newVerifier() *verifier {
	return &verifier{contents: newContents(), meta: make(map[string]bool), boxes: make(map[parley.Incarnation]*mailbox)}
}

// recordVisitor is called with a record of a checkpoint, and checks its checksum.
type recordVisitor func(b bucket, key, value []byte) error

// walkFile calls visit with all records of a checkpoint, and checks its pages.
func walkFile(file *disk.BoltFile, visit recordVisitor) error {
	var sum uint32 // of the checksums of all values
	walk := func(b bucket) error {
		return file.Walk(string(b.name), func(key, value []byte) error {
			err := visit(b, key, value)
			if err == nil {
				sum += checksum(value)
			}
			return err
		})
	}
	if err := walk(bucketMeta); err != nil { // its first key has the version, and another version can have other buckets
		return err
	}
	var names []string
	for _, b := range buckets {
		names = append(names, string(b.name))
	}
	if err := file.CheckBuckets(names...); err != nil {
		return err
	}
	// Mailboxes come before their records and their mail.
	for _, b := range [...]bucket{bucketMailboxes, bucketRecords, bucketMail, bucketNodes, bucketSessions} {
		if err := walk(b); err != nil {
			return err
		}
	}
	if file.Sequence(string(bucketMeta.name)) != checkpointStamp(file.Tx(), sum) {
		return damaged("some pages are older versions")
	}
	return nil
}

func (v *verifier) value(b bucket, key, value []byte) error {
	payload, err := b.open(key, value)
	if err != nil {
		return err
	}
	ok, err := v.record(b, key, payload)
	if err == nil && !ok {
		err = b.malformed(key)
	}
	return err
}

// complete checks that no record is missing.
func (v *verifier) complete() error {
	v.found.now, v.found.sessionFloors = v.now, v.sessionFloors
	v.found.generation = v.generation
	switch {
	case len(v.meta) != 5:
		return damaged("%d of 5 keys of bucket meta are missing", 5-len(v.meta))
	case v.foundAccounts != v.policyMeta.accounts || v.foundInvites != v.policyMeta.invites:
		return damaged("found %d accounts and %d invitations instead of %d and %d",
			v.foundAccounts, v.foundInvites, v.policyMeta.accounts, v.policyMeta.invites)
	case v.found != v.counts:
		return damaged("found %d mailboxes, %d messages, %d sessions and %d nodes instead of %d, %d, %d and %d",
			v.found.mailboxes, v.found.messages, v.found.sessions, v.found.nodes, v.mailboxes, v.messages, v.counts.sessions, v.counts.nodes)
	}
	return nil
}

// record checks a value and returns whether it is well-formed.
func (v *verifier) record(b bucket, key, payload []byte) (ok bool, err error) {
	switch string(b.name) {
	case "users":
		v.found.mailboxes++
		return v.mailbox(string(key), payload), nil
	case "accounts":
		return v.keyedRecord(string(key), string(payload)), nil
	case "mail":
		v.found.messages++
		h, text, ok := readHeader(payload)
		return ok && v.mail(key, h, uint64(len(text))), nil
	case "sessions":
		v.found.sessions++
		s, ok := readSession(key, payload)
		if ok {
			v.sessions[s.id] = s
		}
		return ok, nil
	case "nodes":
		v.found.nodes++
		r := reader{s: string(payload)}
		v.nodes[string(key)] = readNode(string(key), &r)
		return r.done(), nil
	}
	return v.metaRecord(string(key), payload)
}

func (v *verifier) metaRecord(key string, payload []byte) (ok bool, err error) {
	switch v.meta[key] = true; key {
	case string(keyFormat):
		if len(payload) != 1 || payload[0] == 0 {
			return false, nil
		}
		if v.version = uint64(payload[0]); v.version > Version {
			return false, TooOld(v.version)
		}
		return true, nil
	case string(keyPolicy):
		v.policyMeta, ok = readPolicyMeta(string(payload))
		return ok, nil
	case string(keyLimits):
		r := reader{s: string(payload)}
		v.limits = readLimits(&r)
		return r.done(), nil
	case string(keyRaft):
		v.raftMeta, ok = readRaftMeta(payload)
		return ok, nil
	case string(keyState):
		v.counts, ok = readCounts(payload)
		return ok, nil
	}
	return false, nil
}

// mailbox adds a mailbox, still without mail.
func (v *verifier) mailbox(name string, payload []byte) bool {
	u, displayName, ok := readMailbox(name, payload)
	if one, other, isTalk := splitDMName(name); isTalk {
		v.dmIndex.add(one, other)
	}
	if !ok || name == "" || len(name) > maxDMName || len(displayName) > maxName || v.boxes[u.incarnation] != nil {
		return false
	}
	v.boxes[u.incarnation] = v.directory.add(name, string(displayName), u)
	return true
}

// mail adds a message to its mailbox. The messages of a mailbox must be complete and in
// order.
func (v *verifier) mail(key []byte, h messageHeader, size uint64) bool {
	box := v.boxes[h.box]
	if len(key) != 8 || box == nil || h.number != box.added+1 || h.end != box.addedBytes+size {
		return false
	}
	pos := beUint64(key)
	box.added, box.addedBytes = h.number, h.end
	v.found.textBytes += size
	v.directory.push(box, pos)
	if v.directory.isHistory(box) {
		v.historySpace += space(1, size)
		v.editCount += v.editIndexes.add(pos, &h, size)
	}
	return pos < position(v.index+1, 0)
}

func beUint64(b []byte) uint64 {
	r := reader{s: string(b)}
	return uint64(r.int64())
}
