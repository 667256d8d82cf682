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

	"github.com/parley-chat/parley"
)

// share uploads a file and sends it to #ops.
func (w *world) share(u parley.Upload, away ...*server) (parley.File, parley.MessageID) {
	f, err := w.try(w.servers[0], u, away...)
	w.must(err)
	id := w.ask(w.servers[0], f)()
	w.catchUp(w.servers...)
	return f, id
}

func (w *world) read(s *server, id parley.MessageID) ([]byte, error) {
	defer synctest.Wait()
	f, r, err := s.keeper.Download(w.t.Context(), parley.Download{Of: "#ops", By: "bob", Message: id})
	if err != nil {
		return nil, err
	}
	return io.ReadAll(io.NewSectionReader(r, 0, f.Bytes()))
}

func (w *world) refused(err error, code parley.Code, text string) {
	if w.t.Helper(); parley.CodeOf(err) != code || !strings.Contains(err.Error(), text) {
		w.fail("got %v, want %v with %q", err, code, text)
	}
}

// flip changes a byte of a file. A negative place counts from the end.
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
				f, id := w.share(u, w.servers[2])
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
				if c, err := leader.keeper.Count(w.t.Context(), f.ID); found != (c != nil) || parley.CodeOf(err) != code {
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
			f, id := w.share(ofAnn(3 * blockSize))
			w.flip(a.dir, f, at)
			w.flip(b.dir, f, at)
			for _, s := range []*server{a, b} {
				if got, err := w.read(s, id); !bytes.Equal(got, content(3*blockSize)) || s.keeper.Health().Damaged != 1 {
					w.fail("byte %d: %s has read %d bytes: %v, %+v", at, s.ID, len(got), err, s.keeper.Health())
				}
			}
			w.rest()
		})
	}
}

func TestFailedUploadLeavesNothing(t *testing.T) {
	inWorld(t, 3, func(w *world) {
		a, b, c := w.servers[0], w.servers[1], w.servers[2]
		w.do(parley.SetPolicy{Policy: parley.Policy{FileSize: 2 * partSize}})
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
		w.refused(err, parley.CodeMailboxFull, "n1: the disk is too full")
		for _, s := range w.servers {
			if left := w.list(s); len(left) > 0 || s.keeper.pending.all != 0 {
				w.fail("%s has %v, and counts %d bytes", s.ID, left, s.keeper.pending.all)
			}
		}
	})
}

func TestUploadsWithoutMessageHaveShares(t *testing.T) {
	t.Parallel()
	inWorld(t, 1, func(w *world) {
		a := w.servers[0]
		w.do(parley.SetPolicy{Policy: parley.Policy{Files: 1e9}})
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
		_, taken := w.share(ofAnn(1))
		w.share(ofAnn(1))
		w.takeBack(taken) // its bytes stay, so it counts
		if n := fill("ann", "here"); n != minPending/minUpload-1 {
			w.fail("ann has made %d uploads", n)
		}
		fill("bob", "here")
		fill("eve", "here")
		w.refused(upload("eve", "here"), parley.CodeMailboxFull, "the address has too many")
		w.must(upload("eve", "there"))

		if w.now = w.now.Add(3 * time.Hour); !a.keeper.Reconcile(t.Context()) {
			w.fail("an idle cluster would keep the uploads")
		}
		w.rest()
		w.must(upload("ann", "here"))
	})
}

// A stranger sends as much as all uploads without a message may have, and takes it back.
func TestTakenBackFilesLeaveSpaceForOthers(t *testing.T) {
	inWorld(t, 1, func(w *world) {
		a := w.servers[0]
		takeBack := func(bytes int64) {
			f, id := w.share(parley.Upload{By: "ann", Address: "there", Body: strings.NewReader("x")})
			a.keeper.pending.uploads[f.ID].bytes = bytes
			w.tend(a)
			w.takeBack(id)
			w.catchUp(a)
			w.tend(a)
		}
		upload := func(address string) error {
			_, err := w.try(a, parley.Upload{By: "eve", Address: address, Body: strings.NewReader("x")})
			return err
		}
		takeBack(3 << 30)
		w.refused(upload("there"), parley.CodeMailboxFull, "taken back")
		w.must(upload("here"))

		w.do(parley.SetPolicy{Policy: parley.Policy{Files: 2 << 30}}) // the disk is planned for this
		w.catchUp(a)
		w.tend(a)
		w.refused(upload("here"), parley.CodeMailboxFull, "too many uploads")
	})
}

// TestBrokenUploadsDelayNobody: uploads that are broken off cost no quota, so they must not come at any rate.
func TestBrokenUploadsDelayNobody(t *testing.T) {
	inWorld(t, 1, func(w *world) {
		const many = 10 * maxStarting
		k, began := w.servers[0].keeper, time.Now()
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
		if broken.Wait(); time.Since(began) < (many/maxStarting-1)*startTime {
			w.fail("%d broken uploads took only %v", many, time.Since(began))
		}
	})
}

func TestBackupDirectory(t *testing.T) {
	inWorld(t, 1, func(w *world) {
		a, dir := w.servers[0], filepath.Join(w.dir, "backup")
		_, taken := w.share(ofAnn(10))
		f, _ := w.share(ofAnn(partSize + 10))
		referenced := w.head.Files()
		release := a.keeper.Hold()
		w.takeBack(taken)
		w.pass(3 * time.Hour)
		w.catchUp(a)
		w.tend(a)
		for _, copied := range []int{2, 0} {
			var sent bytes.Buffer
			has, err := List(dir)
			w.must(err)
			w.must(a.keeper.Export(t.Context(), &sent, referenced, has))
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
		release()
		w.rest()
	})
}

func TestCleanName(t *testing.T) {
	for name, want := range map[string]string{
		"": "file", "..": "file", "../../.bashrc": "bashrc", `C:\a\größe 1.png`: "größe 1.png", "-rf": "rf",
		"a\nkind=redacted": "akind=redacted", "a\u202egnp.exe": "agnp.exe", "a.png      .exe": "a.png .exe", "a\xff": "a\ufffd",
		strings.Repeat("ä", 200) + ".exe": strings.Repeat("ä", 88) + "…" + strings.Repeat("ä", 8) + ".exe",
	} {
		if got := cleanName(name); got != want {
			t.Errorf("%q becomes %q, want %q", name, got, want)
		}
	}
}
