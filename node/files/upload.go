package files

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"io"
	"io/fs"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/fair"
)

// upload is a new file on the node that receives it from the client. The node writes it to its own disk,
// and sends it to the other voters from there. So a slow client or voter takes no memory, and delays
// nobody else.
type upload struct {
	replicator *Replicator
	from       parley.Upload
	id         parley.FileID
	owner      parley.Incarnation
	pending    *pendingUpload
	ahead      chan struct{} // semaphore for the voters that get a head start

	size  int64  // bytes received from the client
	start []byte // the first bytes, for detecting the content type

	mu      sync.Mutex
	stored  int64         // bytes on disk that are ready to be sent
	file    parley.File   // its Hash is set once the file is complete
	changed chan struct{} // closed when stored and file change
}

// maxLingering limits the uploads that are still being sent to slow voters after the client has got its
// answer. A voter that misses a file fetches it later.
const maxLingering = 64

var errDiskFull = parley.Errorf(parley.CodeMailboxFull, "the disk is too full for files; messages without a file can still be sent").
	WithReason(parley.ReasonDiskFull)

// Upload implements [parley.Files].
func (r *Replicator) Upload(ctx context.Context, from parley.Upload) (f parley.File, err error) {
	u := &upload{replicator: r, from: from, id: parley.NewFileID(r.cfg.Now()), changed: make(chan struct{})}
	if u.owner, err = r.cfg.State.MayUpload(from.By, from.Size); err != nil {
		return f, err
	}
	if len(from.Preview) > parley.MaxPreview {
		return f, parley.Errorf(parley.CodeBodyTooLarge, "the preview has %d bytes: limit %d", len(from.Preview), parley.MaxPreview).
			WithReason(parley.ReasonPreviewTooLarge)
	}
	leave, err := r.awaitStart(ctx, from.Address)
	if err != nil {
		return f, err
	}
	servers, _ := r.cfg.State.Servers()
	voters := votersOf(servers)
	others := slices.DeleteFunc(slices.Clone(voters), func(s raft.Server) bool { return s.ID == r.cfg.Server })
	need := majority(voters) - (len(voters) - len(others)) // other voters that must store the file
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
			sent = append(sent, a)
			if a.err == nil {
				need--
			}
		case <-ctx.Done():
			err = noMajority(sent)
		}
	}
	if err != nil {
		cancel()
		r.drop(u.id)
		f = parley.File{}
	} else {
		leave()
	}
	go r.finish(u.id, err == nil, sent, len(others), answers, cancel)
	return f, err
}

// At most maxStarting uploads may be in their first startTime. A failed upload holds its slot for all of
// that time, which rate-limits failures.
const (
	maxStarting = 16
	startTime   = 500 * time.Millisecond
)

// awaitStart waits for a slot to start an upload; the address with the fewest slots goes first. Aborted
// uploads use up no quota, so without this, hundreds of them could saturate the disks and the network.
// The slot is released after startTime at the latest, so that slow uploads do not block others.
func (r *Replicator) awaitStart(ctx context.Context, address string) (leave func(), err error) {
	if err := r.starting.Acquire(ctx, address, 1); err != nil {
		return nil, parley.Errorf(parley.CodeOverloaded, "%v", err)
	}
	release := func() { r.starting.Release(address, 1) }
	timer := time.AfterFunc(startTime, release)
	return func() {
		if timer.Stop() {
			release()
		}
	}, nil
}

// finish waits for the remaining voters to answer. If the upload has failed, it tells them to delete their parts.
func (r *Replicator) finish(id parley.FileID, ok bool, sent []answer[int64], others int, answers <-chan answer[int64], cancel func()) {
	defer cancel()
	select {
	case r.lingering <- struct{}{}:
		defer func() { <-r.lingering }()
	default:
		cancel()
	}
	for len(sent) < others {
		sent = append(sent, <-answers)
	}
	for _, a := range sent {
		if !ok && a.value > 0 {
			_, _ = r.ask(context.Background(), a.from, call{Method: callDrop, File: parley.File{ID: id}}, nil) // they expire anyway
		}
	}
}

// noMajority returns the error for an upload that too few voters have stored.
func noMajority(sent []answer[int64]) error {
	failure := parley.Errorf(parley.CodeNoQuorum, "no majority of the nodes has stored the file")
	for _, a := range sent {
		e, ok := errors.AsType[*parley.Error](a.err)
		if !ok {
			continue
		}
		failure.Detail += "; " + e.Detail
		if e.Code < failure.Code { // prefer a refusal, whose code is lower and more specific
			failure.Code, failure.Reason = e.Code, e.Reason
		}
	}
	return failure
}

// receive stores what the client sends.
func (u *upload) receive() (f parley.File, err error) {
	r := u.replicator
	f = parley.File{ID: u.id, Owner: u.owner}
	if u.pending, err = r.pending.begin(f, u.from.Alias, u.from.Address, 0); err != nil {
		return f, err
	}
	defer func() { r.pending.end(u.pending, err == nil) }()
	if err := r.reserve(u.pending, 0, u.from.Size); err != nil {
		return f, err
	}
	sum := sha256.New()
	w := writer{s: r.store, path: r.store.path(u.id, extPart), onPart: func(size int64) { u.publish(size, f) }}
	if err := w.write(io.MultiReader(io.TeeReader(u, sum), bytes.NewReader(u.from.Preview))); err != nil {
		return f, r.clientError(err)
	}
	f.Hash = parley.FileHash(sum.Sum(nil))
	f.Name = cleanName(u.from.Name)
	f.Size = u.size
	f.Preview = int64(len(u.from.Preview))
	f.Type = typeOf(u.start)
	if err := w.footer(f); err != nil {
		return f, r.clientError(err)
	}
	u.publish(w.size, f)
	return f, r.clientError(r.store.commit(w.path, f))
}

// Read reads from the client, and fails once the upload exceeds a quota or the free disk space.
func (u *upload) Read(b []byte) (int, error) {
	const sniffed = 512 // by http.DetectContentType
	n, err := u.from.Body.Read(b)
	if err != nil && err != io.EOF {
		return 0, parley.Errorf(parley.CodeInterrupted, "the file did not arrive, after %d bytes: %v", u.size, err)
	}
	u.start = append(u.start, b[:min(n, sniffed-len(u.start))]...)
	before := u.size
	u.size += int64(n)
	if err == nil && u.size/blockSize == before/blockSize { // the checks take locks, so run them once per block
		return n, nil
	}
	if _, err := u.replicator.cfg.State.MayUpload(u.from.By, u.size); err != nil {
		return 0, err
	}
	return n, cmp.Or(u.replicator.reserve(u.pending, u.size+int64(len(u.from.Preview)), stepSize), err)
}

// reserve charges an upload for size bytes, after checking that the disk has room for the next bytes.
func (r *Replicator) reserve(u *pendingUpload, size, next int64) error {
	if r.cfg.Space() < next {
		return errDiskFull
	}
	return r.pending.grow(u, size)
}

// clientError turns a disk error into one that is fit for a client, who must not see paths.
func (r *Replicator) clientError(err error) error {
	switch {
	case err == nil, errors.As(err, new(*parley.Error)):
		return err
	case isFull(err):
		return errDiskFull
	}
	r.cfg.Logger.Warn("cannot store a file, refusing the upload", "error", err)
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

// send streams the upload to a voter, part by part. It returns how many bytes the voter may have received.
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
		c := call{Method: callPut, File: f, At: at, Bytes: min(stored-at, partSize), Address: u.from.Address, Alias: u.from.Alias}
		if at += c.Bytes; at < stored {
			c.File = parley.File{ID: f.ID, Owner: f.Owner}
		}
		if _, err := u.replicator.ask(context.WithoutCancel(ctx), to, c, io.NewSectionReader(from, c.At, c.Bytes)); err != nil || c.last() {
			return at, err
		}
		if c.At == 0 {
			defer u.awaitTurn()()
		}
	}
	return at, ctx.Err()
}

// headStart is how long a large file goes only to a bare majority: the voters that stored its first part
// soonest. They get all the bandwidth, and the others keep their disks free for the Raft log.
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

// source reads an upload from disk for the one goroutine that sends it to a voter.
type source struct {
	*upload
	yielder fair.Yielder
}

// ReadAt reads from the temporary file or, if the upload has been committed since, from the final one.
func (u *source) ReadAt(b []byte, at int64) (int, error) {
	u.yielder.Yield()
	defer u.yielder.Yield()
	s := u.replicator.store
	err := s.readAt(s.path(u.id, extPart), b, at)
	if errors.Is(err, fs.ErrNotExist) {
		_, f, _ := u.progress()
		err = s.readAt(s.pathOf(f), b, at)
	}
	if err != nil {
		return 0, err
	}
	return len(b), nil
}

// put stores a part of an upload that another node is receiving from its client.
func (r *Replicator) put(c call, body io.Reader) (err error) {
	id := c.File.ID
	if now := r.cfg.Now(); id.Expired(now) || id.Time().After(now.Add(time.Minute)) { // with such an ID, it might never be deleted
		return parley.Errorf(parley.CodeNoQuorum, "the upload is from %v, but the cluster's time is %v", id.Time().UTC(), now.UTC())
	}
	u, err := r.pending.begin(c.File, c.Alias, c.Address, c.At)
	if err != nil {
		return err
	}
	defer func() { r.pending.end(u, err == nil && c.last()) }()
	size, end := c.At+c.Bytes, c.At+c.Bytes
	if c.last() { // as on the receiving node, the footer is not charged
		size = c.File.Bytes()
	}
	if err := r.reserve(u, size, c.Bytes); err != nil {
		return err
	}
	path := r.store.path(id, extPart)
	step := steps.Get().(*[stepSize]byte)
	defer steps.Put(step)
	var yielder fair.Yielder
	for at := c.At; at < end; at += stepSize {
		b := step[:min(stepSize, end-at)]
		if _, err := io.ReadFull(body, b); err != nil {
			return err
		}
		yielder.Yield()
		if err := r.store.writeAt(path, b, at); err != nil {
			return r.clientError(err)
		}
		yielder.Yield()
	}
	if err := u.syncing.Wait(); err != nil {
		return r.clientError(err)
	}
	if c.last() {
		return r.clientError(r.store.commit(path, c.File))
	}
	u.syncing.Go(func() error { return r.store.flushPart(path, end) }) // while the next part arrives
	return nil
}

// drop deletes a failed upload. No message can refer to it, because the client never got its ID.
func (r *Replicator) drop(id parley.FileID) {
	if r.pending.forget(id) {
		_ = os.Remove(r.store.path(id, extPart)) // the next start deletes what is left
		_ = r.store.remove(id)                   // the next start finds it
	}
}

// typeOf detects a file's MIME type from its first bytes.
func typeOf(start []byte) string {
	if bytes.HasPrefix(bytes.TrimSpace(start), []byte("<")) && bytes.Contains(start, []byte("<svg")) {
		return "image/svg+xml"
	}
	if isAVIF(start) {
		return "image/avif"
	}
	kind, _, _ := strings.Cut(http.DetectContentType(start), ";")
	// net/http takes every Matroska file for WebM. The document type in the EBML header tells them apart.
	const headerLen = 64
	if kind == "video/webm" && !bytes.Contains(start[:min(len(start), headerLen)], []byte("webm")) {
		return "video/x-matroska"
	}
	return kind
}

// isAVIF reports whether a file begins with an "ftyp" box (ISO/IEC 14496-12) that has the brand of an
// AVIF image or image sequence. net/http does not know this format.
func isAVIF(start []byte) bool {
	if len(start) < 8 || string(start[4:8]) != "ftyp" {
		return false
	}
	end := min(binary.BigEndian.Uint32(start), uint32(len(start)))
	for brand := range slices.Chunk(start[8:max(8, end)], 4) {
		if string(brand) == "avif" || string(brand) == "avis" {
			return true
		}
	}
	return false
}

// maxName is the maximum size of a file's name in bytes.
const maxName = 200

// spaces matches a run of spaces, which could push an extension out of sight. Blank letters count as
// spaces, and so do joiners and marks after one.
var spaces = regexp.MustCompile(`[` + blanks + `][` + blanks + `\x{200c}\x{200d}\p{Mn}]+`)

const blanks = `\pZ\x{115f}\x{1160}\x{2800}\x{3164}\x{ffa0}` // with Hangul's fillers, and the empty cell of Braille

// cleanName returns a name that is safe to show: it has no directory, and cannot disguise its
// extension. An ordinary name stays as it is, also if it begins with a dot or a dash. So whoever
// saves a file under this name must consider that its sender chose it.
func cleanName(name string) string {
	const zeroWidthNonJoiner, zeroWidthJoiner = '\u200c', '\u200d' // Persian and emoji need them
	name = strings.Map(func(r rune) rune {
		if !unicode.IsGraphic(r) && r != zeroWidthNonJoiner && r != zeroWidthJoiner {
			return -1
		}
		return r
	}, name[strings.LastIndexAny(name, `/\`)+1:])
	name = strings.TrimSpace(spaces.ReplaceAllString(name, " "))
	if len(name) > maxName {
		name = strings.ToValidUTF8(name[:maxName-23]+"…"+name[len(name)-20:], "")
	}
	if strings.Trim(name, ". \u200c\u200d") == "" { // such as "..", which is a directory
		return "file"
	}
	return name
}
