package files

import (
	"bytes"
	"crypto/sha256"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm"
)

// attach uploads a file and sends it to #ops.
func (w *world) attach(u parley.Upload, away ...*server) (parley.File, parley.MessageID) {
	f, err := w.try(w.servers[0], u, away...)
	w.must(err)
	id := w.ask(w.servers[0], f)()
	w.catchUp(w.servers...)
	return f, id
}

func (w *world) read(s *server, id parley.MessageID) ([]byte, error) {
	defer synctest.Wait()
	f, r, err := s.replicator.Download(w.t.Context(), parley.Download{Of: "#ops", By: "bob", Message: id})
	if err != nil {
		return nil, err
	}
	return io.ReadAll(io.NewSectionReader(r, 0, f.Bytes()))
}

func (w *world) refused(err error, code parley.Code, text string) {
	w.t.Helper()
	if parley.CodeOf(err) != code || !strings.Contains(err.Error(), text) {
		w.fail("got %v, want %v with %q", err, code, text)
	}
}

// overQuota checks that err is the refusal for a quota, also in its reason.
func (w *world) overQuota(err error, reason parley.Reason, text string) {
	w.t.Helper()
	w.refused(err, parley.CodeMailboxFull, text)
	if got := parley.ReasonOf(err); got != reason {
		w.fail("%v: reason %s, want %s", err, got, reason)
	}
}

// flip changes one byte of a file. A negative offset counts from the end.
func (w *world) flip(dir string, f parley.File, at int) {
	path := newStore(dir).pathOf(f)
	b, err := os.ReadFile(path)
	w.must(err)
	b[(at+len(b))%len(b)] ^= 1
	w.must(os.WriteFile(path, b, 0o600))
}

func TestEveryNodeReadsEverySize(t *testing.T) {
	t.Parallel()
	inWorld(t, 3, func(w *world) {
		for _, size := range []int{0, 1, blockSize - 1, blockSize, partSize - 7, partSize, 2*partSize + 1} {
			for _, preview := range []string{"", "preview"} {
				u := ofAnn(size)
				u.Preview = []byte(preview)
				f, id := w.attach(u, w.servers[2])
				for _, s := range w.servers {
					if b, err := w.read(s, id); err != nil || string(b) != string(content(size))+preview || f.Hash != sha256.Sum256(b[:size]) {
						w.fail("%s has %d of %d bytes: %v", s.ID, len(b), size, err)
					}
				}
			}
		}
		w.rest()
	})
}

func TestCountFailsOnlyWithoutMajority(t *testing.T) {
	inWorld(t, 3, func(w *world) {
		leader, holder, other := w.servers[0], w.servers[1], w.servers[2]
		f := w.upload(leader, other)
		count := func(found bool, code parley.Code, away ...*server) {
			w.without(away, func() {
				if c, err := leader.replicator.Count(w.t.Context(), f.ID); found != (c != nil) || parley.CodeOf(err) != code {
					w.fail("%d voters are silent: got %v, %v", len(away), c, err)
				}
			})
		}
		count(false, parley.CodeOverloaded, holder, other)
		count(false, parley.CodeOK, holder) // retries would never end if the holder is dead
		count(true, parley.CodeOK, other)
	})
}

func TestDamageIsRepaired(t *testing.T) {
	for _, at := range []int{0, 2 * blockSize, 3*blockSize + 5, -20, -8, -1} {
		inWorld(t, 3, func(w *world) {
			a, b := w.servers[0], w.servers[1]
			f, id := w.attach(ofAnn(3 * blockSize))
			w.flip(a.dir, f, at)
			w.flip(b.dir, f, at)
			for _, s := range []*server{a, b} {
				if got, err := w.read(s, id); !bytes.Equal(got, content(3*blockSize)) || s.replicator.Health().Damaged != 1 {
					w.fail("byte %d: %s has read %d bytes: %v, %+v", at, s.ID, len(got), err, s.replicator.Health())
				}
			}
			w.rest()
		})
	}
}

func TestFailedUploadLeavesNothing(t *testing.T) {
	inWorld(t, 3, func(w *world) {
		a, b, c := w.servers[0], w.servers[1], w.servers[2]
		w.do(parley.SetPolicy{Change: parley.Policy{FileSize: 2 * partSize}.AsChange()})
		w.catchUp(a)
		cut := ofAnn(partSize + 1)
		cut.Body = io.MultiReader(cut.Body, iotest.ErrReader(io.ErrUnexpectedEOF))
		_, err := w.try(a, cut)
		w.refused(err, parley.CodeInterrupted, "did not arrive")
		_, err = w.try(a, ofAnn(2*partSize+1))
		w.refused(err, parley.CodeBodyTooLarge, "limit 2097152")
		_, err = w.try(a, ofAnn(10), b, c)
		w.refused(err, parley.CodeNoQuorum, "n2 does not answer")
		b.space = 0
		_, err = w.try(a, ofAnn(10), c)
		w.overQuota(err, parley.ReasonDiskFull, "n1: the disk is too full")
		for _, s := range w.servers {
			if left := w.list(s); len(left) > 0 || s.replicator.pending.all != 0 {
				w.fail("%s has %v, and counts %d bytes", s.ID, left, s.replicator.pending.all)
			}
		}
	})
}

func TestUnattachedUploadsHaveQuotas(t *testing.T) {
	t.Parallel()
	inWorld(t, 1, func(w *world) {
		a := w.servers[0]
		w.do(parley.SetPolicy{Change: parley.Policy{Files: 1e9}.AsChange()})
		upload := func(by, address string) error {
			_, err := w.try(a, parley.Upload{By: by, Address: address, Body: strings.NewReader("x")})
			w.trace = nil
			return err
		}
		fill := func(by, address string) (n int) {
			for w.catchUp(a); n < 2000 && upload(by, address) == nil; n++ {
			}
			return n
		}
		_, taken := w.attach(ofAnn(1))
		w.attach(ofAnn(1))
		w.redact(taken) // its bytes stay, so it counts
		if n := fill("ann", "here"); n != minPending/minUpload-1 {
			w.fail("ann has made %d uploads", n)
		}
		fill("bob", "here")
		fill("eve", "here")
		w.overQuota(upload("eve", "here"), parley.ReasonAddressUploadQuota, "the address has too many")
		w.must(upload("eve", "there"))

		w.now = w.now.Add(3 * time.Hour)
		if !a.replicator.Reconcile(t.Context()) {
			w.fail("an idle cluster would keep the uploads")
		}
		w.rest()
		w.must(upload("ann", "here"))
	})
}

// An attacker attaches as many bytes as the quota for all unattached uploads, and deletes the messages.
func TestFilesOfDeletedMessagesLeaveSpaceForOthers(t *testing.T) {
	inWorld(t, 1, func(w *world) {
		a := w.servers[0]
		redact := func(bytes int64) {
			f, id := w.attach(parley.Upload{By: "ann", Address: "there", Body: strings.NewReader("x")})
			a.replicator.pending.uploads[f.ID].bytes = bytes
			w.reconcile(a)
			w.redact(id)
			w.catchUp(a)
			w.reconcile(a)
		}
		upload := func(address string) error {
			_, err := w.try(a, parley.Upload{By: "eve", Address: address, Body: strings.NewReader("x")})
			return err
		}
		redact(3 << 30)
		w.refused(upload("there"), parley.CodeMailboxFull, "message is deleted")
		w.must(upload("here"))

		w.do(parley.SetPolicy{Change: parley.Policy{Files: 2 << 30}.AsChange()}) // the disk is planned for this
		w.catchUp(a)
		w.reconcile(a)
		w.refused(upload("here"), parley.CodeMailboxFull, "too many uploads")
	})
}

// TestBrokenUploadsDelayNobody: aborted uploads use up no quota, so they must be rate-limited.
func TestBrokenUploadsDelayNobody(t *testing.T) {
	inWorld(t, 1, func(w *world) {
		const many = 10 * maxStarting
		k, began := w.servers[0].replicator, time.Now()
		var broken sync.WaitGroup
		for range many {
			broken.Go(func() {
				k.Upload(w.t.Context(), parley.Upload{By: "eve", Address: "there", Body: iotest.ErrReader(io.ErrUnexpectedEOF)})
			})
		}
		synctest.Wait()
		for range 3 {
			asked := time.Now()
			if _, err := k.Upload(w.t.Context(), parley.Upload{By: "ann", Address: "here", Body: strings.NewReader("x")}); err != nil || time.Since(asked) > startTime {
				w.fail("ann's upload took %v, %v", time.Since(asked), err)
			}
		}
		broken.Wait()
		if time.Since(began) < (many/maxStarting-1)*startTime {
			w.fail("%d broken uploads took only %v", many, time.Since(began))
		}
	})
}

func TestBackupDirectory(t *testing.T) {
	inWorld(t, 1, func(w *world) {
		a, dir := w.servers[0], filepath.Join(w.dir, "backup")
		_, taken := w.attach(ofAnn(10))
		f, _ := w.attach(ofAnn(partSize + 10))
		referenced := w.head.Files()
		release := a.replicator.Hold()
		w.redact(taken)
		w.pass(3 * time.Hour)
		w.catchUp(a)
		w.reconcile(a)
		for _, copied := range []int{2, 0} {
			var sent bytes.Buffer
			has, err := List(dir)
			w.must(err)
			w.must(a.replicator.Export(t.Context(), &sent, referenced, has))
			if r, err := Import(dir, &sent); err != nil || r.Whole.Files != copied {
				w.fail("copy: %+v, %v", r, err)
			}
		}
		if deleted, err := Prune(dir, w.head.Files()); err != nil || deleted != (Amount{1, 10}) {
			w.fail("prune: %v, %v", deleted, err)
		}
		w.flip(dir, f, partSize)
		if r, err := Verify(dir, referenced); err != nil || r.Lost.Files != 2 || len(r.Damaged) != 1 {
			w.fail("verify: %+v, %v", r, err)
		}
		// The damaged copy may be the only one, and most of it can still be read.
		if damaged, err := Scrub(dir, time.Time{}); err != nil || damaged != 1 {
			w.fail("scrub: %d, %v", damaged, err)
		}
		if deleted, err := Prune(dir, referenced); err != nil || deleted.Files != 0 {
			w.fail("prune: %v, %v", deleted, err)
		}
		if deleted, err := Prune(dir, nil); err != nil || deleted.Files != 1 {
			w.fail("prune of the damaged copy: %v, %v", deleted, err)
		}
		release()
		w.rest()
	})
}

func TestTypeComesFromContent(t *testing.T) {
	for start, want := range map[string]string{
		"\x00\x00\x00\x1cftypavif\x00\x00\x00\x00avifmif1miaf":     "image/avif",
		"\x00\x00\x00\x18ftypmsf1\x00\x00\x00\x00mp41avis":         "image/avif",
		"\x00\x00\x00\x14ftypisom\x00\x00\x00\x00mp41avif":         "video/mp4", // avif is behind the box
		"\x00\x00\x00\x00ftypavif":                                 "application/octet-stream",
		"\xff\xff\xff\xffftypheic\x00":                             "application/octet-stream",
		"\x1a\x45\xdf\xa3\x9f\x42\x86\x81\x01\x42\x82\x84webm":     "video/webm",
		"\x1a\x45\xdf\xa3\xa3\x42\x86\x81\x01\x42\x82\x88matroska": "video/x-matroska",
	} {
		if got := typeOf([]byte(start)); got != want {
			t.Errorf("%q is %s, want %s", start, got, want)
		}
	}
}

func TestCleanName(t *testing.T) {
	for name, want := range map[string]string{
		"": "file", "..": "file", "../../.bashrc": ".bashrc", `C:\a\größe 1.png`: "größe 1.png", "-rf": "-rf",
		".gitlab-ci.yml": ".gitlab-ci.yml", ".": "file", " . ": "file", "\u200d": "file", "a\u00a0\u2003 .exe": "a .exe",
		"Screenshot at 9.41\u202fAM.png": "Screenshot at 9.41\u202fAM.png", "نامه\u200cها.txt": "نامه\u200cها.txt",
		"a\nkind=redacted": "akind=redacted", "a\u202egnp.exe": "agnp.exe", "a.png      .exe": "a.png .exe", "a\xff": "a\ufffd",
		"a.png \u200d \u200c \ufe0f .exe": "a.png .exe", "a.png\u2800\u3164\u2800.exe": "a.png .exe",
		strings.Repeat("ä", 200) + ".exe": strings.Repeat("ä", 88) + "…" + strings.Repeat("ä", 8) + ".exe",
	} {
		if got := cleanName(name); got != want {
			t.Errorf("%q becomes %q, want %q", name, got, want)
		}
	}
}

func TestAnAliasStandsForTheNewestUpload(t *testing.T) {
	t.Parallel()
	inWorld(t, 3, func(w *world) {
		alias := parley.NewFileAlias("ann", "F1")
		count := func(id parley.FileID) *fsm.ReplicatedFile {
			f, err := w.servers[2].replicator.Count(w.t.Context(), id)
			w.must(err)
			return f
		}
		for size := range 2 {
			u := ofAnn(size)
			u.Alias = alias
			f, err := w.try(w.servers[0], u, w.servers[2])
			w.must(err)
			if got := count(alias); got == nil || got.File != f {
				w.fail("the alias stands for %v, want %v", got, f)
			}
			w.now = w.now.Add(time.Second)
		}
		w.upload(w.servers[0])
		for _, id := range []parley.FileID{parley.NewFileAlias("bob", "F1"), {}} {
			if got := count(id); got != nil {
				w.fail("%v stands for %v", id, got)
			}
		}
	})
}

func TestStaleBackupSurvivesADamagedFile(t *testing.T) {
	inWorld(t, 3, func(w *world) {
		last := w.servers[0]
		damaged, _ := w.attach(ofAnn(2 * partSize))
		whole, _ := w.attach(ofAnn(10))
		w.catchUp(last)
		w.flip(last.dir, damaged, partSize)
		w.without(w.servers[1:], func() {
			ctx, reads := parley.WithStale(t.Context())
			reads.Record(time.Now())
			var sent bytes.Buffer
			w.must(last.replicator.Export(ctx, &sent, []parley.File{damaged, whole}, nil))
			if r, err := Import(filepath.Join(w.dir, "backup"), &sent); err != nil || r.Whole.Files != 1 || r.Lost.Files != 1 {
				w.fail("copy: %+v, %v", r, err)
			}
		})
	})
}
