package files

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"io"
	"io/fs"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/internal/fair"
)

// upload is a new file on the node that the client has reached. The node writes it to its own disk, and
// sends the parts from there. So a slow client or a slow voter needs no memory, and delays nobody else.
type upload struct {
	k       *Replicator
	from    parley.Upload
	id      parley.FileID
	owner   parley.Incarnation
	pending *pendingUpload
	ahead   chan struct{} // has a token for each voter that gets the file first

	size  int64  // of what the client has sent
	start []byte // of that, for the type

	mu      sync.Mutex
	stored  int64         // bytes that can be sent
	file    parley.File   // has its hash when no more bytes follow
	changed chan struct{} // closed when these change
}

// maxLingering is how many uploads can go on after their answer. A voter that misses one copies it later.
const maxLingering = 64

var errDiskFull = parley.Errorf(parley.CodeMailboxFull, "the disk is too full for files; messages without a file can still be sent")

// Upload implements [parley.Files].
func (k *Replicator) Upload(ctx context.Context, from parley.Upload) (f parley.File, err error) {
	u := &upload{k: k, from: from, id: parley.NewFileID(k.cfg.Now()), changed: make(chan struct{})}
	if u.owner, err = k.cfg.State.MayUpload(from.By, from.Size); err != nil {
		return f, err
	}
	if len(from.Preview) > parley.MaxPreview {
		return f, parley.Errorf(parley.CodeBodyTooLarge, "the preview has %d bytes: limit %d", len(from.Preview), parley.MaxPreview)
	}
	leave, err := k.awaitStart(ctx, from.Address)
	if err != nil {
		return f, err
	}
	servers, _ := k.cfg.State.Servers()
	voters := votersOf(servers)
	others := slices.DeleteFunc(slices.Clone(voters), func(s raft.Server) bool { return s.ID == k.cfg.Server })
	need := majority(voters) - (len(voters) - len(others)) // of the others
	u.ahead = make(chan struct{}, need)
	sending, cancel := context.WithCancel(context.WithoutCancel(ctx))
	answers := askAll(others, func(s raft.Server) (int64, error) { return u.send(sending, s) })

	f, err = u.receive()
	var sent []answer[int64]
	for err == nil && need > 0 {
		if len(others)-len(sent) < need {
			err = noMajority(sent)
			break
		}
		select {
		case a := <-answers:
			if sent = append(sent, a); a.err == nil {
				need--
			}
		case <-ctx.Done():
			err = noMajority(sent)
		}
	}
	if err != nil {
		cancel()
		k.drop(u.id)
		f = parley.File{}
	} else {
		leave()
	}
	go k.finish(u.id, err == nil, sent, len(others), answers, cancel)
	return f, err
}

// Only maxStarting uploads are in their first startTime. One that has failed keeps its place for all that time.
const (
	maxStarting = 16
	startTime   = 500 * time.Millisecond
)

// awaitStart waits for a place, which the address with the fewest gets first. Uploads that are broken off use
// up no quota, and hundreds of them would fill all queues of the disks and the network. A slow upload costs
// little, so it keeps nobody waiting for long.
func (k *Replicator) awaitStart(ctx context.Context, address string) (leave func(), err error) {
	if err := k.starting.Acquire(ctx, address, 1); err != nil {
		return nil, parley.Errorf(parley.CodeOverloaded, "%v", err)
	}
	release := func() { k.starting.Release(address, 1) }
	timer := time.AfterFunc(startTime, release)
	return func() {
		if timer.Stop() {
			release()
		}
	}, nil
}

// finish waits for the answers of all other voters. If the upload has failed, they delete their parts.
func (k *Replicator) finish(id parley.FileID, ok bool, sent []answer[int64], others int, answers <-chan answer[int64], cancel func()) {
	defer cancel()
	select {
	case k.lingering <- struct{}{}:
		defer func() { <-k.lingering }()
	default:
		cancel()
	}
	for len(sent) < others {
		sent = append(sent, <-answers)
	}
	for _, a := range sent {
		if !ok && a.value > 0 {
			k.ask(context.Background(), a.from, call{Method: callDrop, File: parley.File{ID: id}}, nil) //nolint:errcheck // they expire anyway
		}
	}
}

// noMajority returns the error for an upload that too few voters have stored.
func noMajority(sent []answer[int64]) error {
	code, text := parley.CodeNoQuorum, "no majority of the nodes has stored the file"
	for _, a := range sent {
		if e, ok := errors.AsType[*parley.Error](a.err); ok {
			code, text = min(code, e.Code), text+"; "+e.Detail // a refusal says more
		}
	}
	return parley.Errorf(code, "%s", text)
}

// receive stores what the client sends.
func (u *upload) receive() (f parley.File, err error) {
	k := u.k
	f = parley.File{ID: u.id, Owner: u.owner}
	if u.pending, err = k.pending.begin(f, u.from.Address, 0); err != nil {
		return f, err
	}
	defer func() { k.pending.end(u.pending, err == nil) }()
	if err := k.makeSpace(u.pending, 0, u.from.Size); err != nil {
		return f, err
	}
	sum := sha256.New()
	w := writer{s: k.store, path: k.store.path(u.id, extPart), onPart: func(size int64) { u.publish(size, f) }}
	if err := w.write(io.MultiReader(io.TeeReader(u, sum), bytes.NewReader(u.from.Preview))); err != nil {
		return f, k.explain(err)
	}
	f.Hash, f.Name, f.Size, f.Preview = parley.FileHash(sum.Sum(nil)), cleanName(u.from.Name), u.size, int64(len(u.from.Preview))
	f.Type = typeOf(u.start)
	if err := w.footer(f); err != nil {
		return f, k.explain(err)
	}
	u.publish(w.size, f)
	return f, k.explain(k.store.commit(w.path, f))
}

// Read reads from the client, as long as the limits allow it.
func (u *upload) Read(b []byte) (int, error) {
	const sniffed = 512 // by http.DetectContentType
	n, err := u.from.Body.Read(b)
	if err != nil && err != io.EOF {
		return 0, parley.Errorf(parley.CodeInterrupted, "the file did not arrive, after %d bytes: %v", u.size, err)
	}
	u.start = append(u.start, b[:min(n, sniffed-len(u.start))]...)
	before := u.size
	if u.size += int64(n); err == nil && u.size/blockSize == before/blockSize { // the checks need locks
		return n, nil
	}
	if _, err := u.k.cfg.State.MayUpload(u.from.By, u.size); err != nil {
		return 0, err
	}
	return n, cmp.Or(u.k.makeSpace(u.pending, u.size+int64(len(u.from.Preview)), stepSize), err)
}

// makeSpace lets an upload grow to a size, if the disk has space for the next bytes.
func (k *Replicator) makeSpace(u *pendingUpload, size, next int64) error {
	if k.cfg.Space() < next {
		return errDiskFull
	}
	return k.pending.grow(u, size)
}

// explain returns an error for a client, who must not see paths.
func (k *Replicator) explain(err error) error {
	switch {
	case err == nil, errors.As(err, new(*parley.Error)):
		return err
	case isFull(err):
		return errDiskFull
	}
	k.cfg.Logger.Warn("cannot store a file, refusing the upload", "error", err)
	return parley.Errorf(parley.CodeInterrupted, "this node cannot store the file: try again")
}

func (u *upload) publish(stored int64, f parley.File) {
	u.mu.Lock()
	defer u.mu.Unlock()
	close(u.changed)
	u.stored, u.file, u.changed = stored, f, make(chan struct{})
}

func (u *upload) progress() (stored int64, f parley.File, changed <-chan struct{}) {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.stored, u.file, u.changed
}

// send sends the upload to a voter. It returns how many bytes the voter may have got.
func (u *upload) send(ctx context.Context, to raft.Server) (at int64, err error) {
	from := &source{upload: u}
	for ctx.Err() == nil {
		stored, f, changed := u.progress()
		if at == stored {
			select {
			case <-changed:
			case <-ctx.Done():
			}
			continue
		}
		c := call{Method: callPut, File: f, At: at, Bytes: min(stored-at, partSize), Address: u.from.Address}
		if at += c.Bytes; at < stored {
			c.File = parley.File{ID: f.ID, Owner: f.Owner}
		}
		if _, err := u.k.ask(context.WithoutCancel(ctx), to, c, io.NewSectionReader(from, c.At, c.Bytes)); err != nil || c.last() {
			return at, err
		}
		if c.At == 0 {
			defer u.awaitTurn()()
		}
	}
	return at, ctx.Err()
}

// headStart is for how long only a majority gets a large file: those who were quickest with its first part.
// They have the network for themselves, and the others have their disks for the log.
const headStart = 500 * time.Millisecond

func (u *upload) awaitTurn() (done func()) {
	select {
	case u.ahead <- struct{}{}:
		return func() { <-u.ahead }
	case <-time.After(headStart):
		return func() {}
	}
}

func (c *call) last() bool { return c.File.Hash != parley.FileHash{} }

// source is an upload for the one goroutine that sends it to a voter.
type source struct {
	*upload
	others fair.Yielder
}

// ReadAt reads what this node has stored.
func (u *source) ReadAt(b []byte, at int64) (int, error) {
	u.others.Yield()
	defer u.others.Yield()
	s := u.k.store
	err := s.readAt(s.path(u.id, extPart), b, at)
	if _, f, _ := u.progress(); errors.Is(err, fs.ErrNotExist) {
		err = s.readAt(s.pathOf(f), b, at)
	}
	if err != nil {
		return 0, err
	}
	return len(b), nil
}

// put stores a part of an upload that has reached another node.
func (k *Replicator) put(c call, body io.Reader) (err error) {
	id := c.File.ID
	if now := k.cfg.Now(); id.Expired(now) || id.Time().After(now.Add(time.Minute)) { // it might never be deleted
		return parley.Errorf(parley.CodeNoQuorum, "the upload is of %v, but the cluster's time is %v", id.Time().UTC(), now.UTC())
	}
	u, err := k.pending.begin(c.File, c.Address, c.At)
	if err != nil {
		return err
	}
	defer func() { k.pending.end(u, err == nil && c.last()) }()
	size, end := c.At+c.Bytes, c.At+c.Bytes
	if c.last() { // as on the first node, the footer does not count
		size = c.File.Bytes()
	}
	if err := k.makeSpace(u, size, c.Bytes); err != nil {
		return err
	}
	path, step := k.store.path(id, extPart), steps.Get().(*[stepSize]byte)
	defer steps.Put(step)
	var others fair.Yielder
	for at := c.At; at < end; at += stepSize {
		b := step[:min(stepSize, end-at)]
		if _, err := io.ReadFull(body, b); err != nil {
			return err
		}
		others.Yield()
		if err := k.store.writeAt(path, b, at); err != nil {
			return k.explain(err)
		}
		others.Yield()
	}
	if err := u.syncing.Wait(); err != nil {
		return k.explain(err)
	}
	if c.last() {
		return k.explain(k.store.commit(path, c.File))
	}
	u.syncing.Go(func() error { return k.store.flushPart(path, end) }) // while the next part arrives
	return nil
}

// drop deletes an upload that has failed. No message can name it, because the client never got its ID.
func (k *Replicator) drop(id parley.FileID) {
	if k.pending.forget(id) {
		os.Remove(k.store.path(id, extPart))
		k.store.remove(id) //nolint:errcheck // the next start finds it
	}
}

// typeOf returns the type of a file that begins with these bytes.
func typeOf(start []byte) string {
	if bytes.HasPrefix(bytes.TrimSpace(start), []byte("<")) && bytes.Contains(start, []byte("<svg")) {
		return "image/svg+xml"
	}
	kind, _, _ := strings.Cut(http.DetectContentType(start), ";")
	return kind
}

// maxName is the maximum size of a file's name in bytes.
const maxName = 200

// cleanName returns a name that is safe to show, and to save a file under. It has no directory, is not
// hidden, and cannot disguise its extension.
func cleanName(name string) string {
	name = strings.Map(func(r rune) rune {
		if !unicode.IsGraphic(r) {
			return -1
		}
		return r
	}, name[strings.LastIndexAny(name, `/\`)+1:])
	name = strings.Join(strings.Fields(name), " ")
	if len(name) > maxName {
		name = strings.ToValidUTF8(name[:maxName-23]+"…"+name[len(name)-20:], "")
	}
	return cmp.Or(strings.TrimLeft(name, ".- "), "file")
}
