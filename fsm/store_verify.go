package fsm

import (
	"fmt"
	"io"
	"log/slog"
	"os"
	"strings"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm/internal/checkpoint"
	"github.com/parley-chat/parley/internal/name"
)

// verify loads a checkpoint file and checks all of it: bbolt's page structure, the checksum of
// each value, and that no record is missing. The file must not be open for writing. A large file
// takes a while, so verify logs its progress.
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

// progress is an io.ReaderAt that logs how far verification has come. disk.BoltFile reads the file
// once sequentially, and then each page in use again. So the total is twice the file's size, and
// unused pages keep the percentage below 100.
type progress struct {
	f           io.ReaderAt
	log         *slog.Logger
	done, total int64 // bytes read so far, and at most in total
	every       time.Duration
	next        time.Time // earliest time for the next log line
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
	v := newVerifier()
	if err := checkpoint.Walk(f, size, v.load); err != nil {
		return nil, err
	}
	return &v.contents, v.complete()
}

// verifier checks the records of a checkpoint and collects the contents.
type verifier struct {
	contents
	found counts                          // records counted so far; must match the stored counts at the end
	meta  map[string]bool                 // keys seen so far in checkpoint.Meta
	boxes map[parley.Incarnation]*mailbox // mailboxes by incarnation, which is how messages refer to them
	users map[string]userID               // cache for userID, by display name
}

func newVerifier() *verifier {
	return &verifier{
		contents: newContents(),
		meta:     make(map[string]bool),
		boxes:    make(map[parley.Incarnation]*mailbox),
		users:    map[string]userID{parley.Everybody: allUsers},
	}
}

// load is the checkpoint.Visitor that checks a record and loads it.
func (v *verifier) load(b *checkpoint.Bucket, key, payload []byte) error {
	t, err := findRecordType(b, key)
	if err != nil {
		return err
	}
	if !t.load(v, key, payload) {
		return b.Malformed(key)
	}
	if v.loadedVersion > Version {
		return TooOld(v.loadedVersion)
	}
	if b == checkpoint.Meta {
		v.meta[string(key)] = true
	}
	return nil
}

// complete compares the records found with the stored counts, to detect missing ones.
func (v *verifier) complete() error {
	v.found.now, v.found.sessionFloors = v.now, v.sessionFloors
	v.found.generation = v.generation
	switch {
	case len(v.meta) != numMetaKeys:
		return damaged("%d of %d keys of bucket meta are missing", numMetaKeys-len(v.meta), numMetaKeys)
	case v.found.accounts != v.accounts || v.found.invites != v.invites:
		return damaged("found %d accounts and %d invitations instead of %d and %d",
			v.found.accounts, v.found.invites, v.accounts, v.invites)
	case v.found != v.counts:
		return damaged("found %d mailboxes, %d messages, %d sessions and %d nodes instead of %d, %d, %d and %d",
			v.found.mailboxes, v.found.messages, v.found.sessions, v.found.nodes,
			v.mailboxes, v.messages, v.counts.sessions, v.counts.nodes)
	}
	return nil
}

func (c *contents) formatRecord(payload string) bool {
	if len(payload) != 1 {
		return false
	}
	c.loadedVersion = uint64(payload[0])
	return c.loadedVersion >= firstVersion
}

func (c *contents) limitsRecord(payload string) bool { return decodeRecord(payload, &c.limits) }

func (c *contents) raftRecord(payload string) (ok bool) {
	c.raftMeta, ok = readRaftMeta([]byte(payload))
	return ok
}

func (c *contents) countsRecord(payload string) (ok bool) {
	c.counts, ok = readCounts([]byte(payload))
	return ok
}

// mailboxRecord loads a mailbox, and reports whether it is valid. Its messages follow later.
func (v *verifier) mailboxRecord(key, payload []byte) bool {
	v.found.mailboxes++
	name := string(key)
	meta, displayName, ok := readMailbox(name, payload)
	if user, peer, isDM := splitDMName(name); isDM {
		v.dmIndex.add(user, peer)
	}
	if !ok || name == "" || len(name) > maxDMName || len(displayName) > maxName || v.boxes[meta.incarnation] != nil {
		return false
	}
	v.boxes[meta.incarnation] = v.directory.add(name, string(displayName), meta)
	return true
}

// messageRecord adds a message to its mailbox. It reports whether the message directly follows the
// previous one in that mailbox, and is not newer than the checkpoint.
func (v *verifier) messageRecord(key, payload []byte) bool {
	v.found.messages++
	h, text, ok := readHeader(payload)
	size := chargedSize(len(text), int(h.mentions))
	box := v.boxes[h.box]
	if !ok || len(key) != 8 || box == nil || h.number != box.added+1 || h.end != box.addedBytes+size {
		return false
	}
	pos := beUint64(key)
	box.added, box.addedBytes = h.number, h.end
	v.found.textBytes += size
	v.directory.push(box, pos)
	if v.directory.isHistory(box) {
		v.historySpace += space(1, size)
		v.addUnread(box, &h, text)
		v.editCount += v.editIndexes.add(pos, &h, size)
	}
	return pos < position(v.index+1, 0)
}

// addUnread adds a message of a room or a DM history to its unreadIndex.
func (v *verifier) addUnread(box *mailbox, h *messageHeader, text []byte) {
	var attrs parley.Attributes
	if !h.redacted {
		attrs = parley.Attributes(text[h.senderLen:][:h.attrLen])
	}
	var who participants
	if v.directory.isRoom(box) {
		who.author = v.userID(text[:h.senderLen])
		for displayName := range strings.FieldsSeq(attrs.Get(parley.AttrMentions)) {
			who.mentioned = append(who.mentioned, v.userID([]byte(displayName)))
		}
	}
	histories{v.directory, v.editIndexes, v.unreadIndexes}.addUnread(box, h, attrs, who)
}

// userID returns the ID of the user with a display name. It folds each name only once, because
// that is slow.
func (v *verifier) userID(displayName []byte) userID {
	id, ok := v.users[string(displayName)]
	if !ok {
		id = v.directory.userID(name.Key(string(displayName)))
		v.users[string(displayName)] = id
	}
	return id
}

// beUint64 decodes a big-endian number from the first eight bytes of b, or returns 0 if b is
// shorter.
func beUint64(b []byte) uint64 {
	r := reader{s: string(b)}
	return uint64(r.int64())
}
