package files

import (
	"bytes"
	"context"
	"io"
	"sync/atomic"
	"testing"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/pause"
	"github.com/parley-chat/parley/internal/progress"
)

// slowDown makes each call of a server that moves a part of a file take a minute.
func (w *world) slowDown(s *server, reportsProgress bool) {
	s.replicator.cfg.Call = func(ctx context.Context, node string, head []byte, body *io.SectionReader) ([]byte, error) {
		if bytes.Contains(head, []byte(`"bytes"`)) {
			for range 60 {
				if !pause.For(ctx, time.Second) {
					return nil, ctx.Err()
				}
				if reportsProgress {
					progress.Report(ctx)
				}
			}
		}
		return w.call(ctx, node, head, body)
	}
}

func TestUploadOverSlowLinesSucceedsAndReportsProgress(t *testing.T) {
	inWorld(t, 3, func(w *world) {
		w.slowDown(w.servers[0], true)
		var reports atomic.Int64
		ctx := progress.WithObserver(w.t.Context(), func() { reports.Add(1) })
		_, err := w.servers[0].replicator.Upload(ctx, ofAnn(2*partSize))
		w.must(err)
		if reports.Load() == 0 {
			w.fail("the caller has heard of no progress")
		}
		time.Sleep(time.Hour) // for the other voter
	})
}

func TestUploadFailsWhenTheLinesStall(t *testing.T) {
	inWorld(t, 3, func(w *world) {
		w.slowDown(w.servers[0], false)
		began := time.Now()
		_, err := w.servers[0].replicator.Upload(w.t.Context(), ofAnn(100))
		w.refused(err, parley.CodeNoQuorum, "does not answer")
		if took := time.Since(began); took != stallTimeout {
			w.fail("the upload has failed after %v, want %v", took, stallTimeout)
		}
	})
}

func TestFileIsReadAndCopiedOverSlowLines(t *testing.T) {
	inWorld(t, 3, func(w *world) {
		lacking := w.servers[2]
		f, id := w.attach(ofAnn(2*blockSize), lacking)
		w.slowDown(lacking, true)
		got, err := w.read(lacking, id)
		w.must(err)
		if !bytes.Equal(got, content(2*blockSize)) {
			w.fail("a download has %d bytes", len(got))
		}
		w.reconcile(lacking)
		if !lacking.replicator.store.has(f.ID) {
			w.fail("the file was not copied")
		}
	})
}
