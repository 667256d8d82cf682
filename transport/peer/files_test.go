package peer

import (
	"bytes"
	"context"
	"io"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/parley-chat/parley/internal/progress"
	"github.com/parley-chat/parley/internal/wait"
)

const stallTimeout = 10 * time.Second

// slowLine is one end of a connection that reads 16 KiB a second, and nothing after limit bytes.
type slowLine struct {
	net.Conn
	limit int
}

func (s *slowLine) Read(b []byte) (int, error) {
	if s.limit <= 0 {
		time.Sleep(time.Hour)
		return 0, io.ErrUnexpectedEOF
	}
	n, err := s.Conn.Read(b[:min(len(b), 16<<10)])
	s.limit -= n
	time.Sleep(time.Duration(n) * time.Second / (16 << 10))
	return n, err
}

func TestFileCallLastsAsLongAsItMakesProgress(t *testing.T) {
	content := bytes.Repeat([]byte("x"), maxFileFrame) // takes 128 s each way
	for name, tc := range map[string]struct {
		arrives  int // bytes that reach the callee
		succeeds bool
		within   time.Duration
	}{
		"slow":    {2 * len(content), true, 5 * time.Minute},
		"stalled": {20 * 16 << 10, false, 22*time.Second + stallTimeout},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				caller, callee := net.Pipe()
				var serving sync.WaitGroup
				defer serving.Wait()
				serving.Go(func() {
					echo := func(_ []byte, body io.Reader) []byte {
						b, _ := io.ReadAll(body)
						return b
					}
					if err := serveFileCall(&slowLine{callee, tc.arrives}, echo); tc.succeeds && err != nil {
						t.Error(err)
					}
				})
				ctx, cancel := progress.WithTimeout(t.Context(), stallTimeout)
				defer cancel()
				context.AfterFunc(ctx, func() { caller.Close() })
				began := time.Now()
				body := io.NewSectionReader(bytes.NewReader(content), 0, int64(len(content)))
				answer, err := exchange(ctx, &slowLine{caller, 2 * len(content)}, func() error { return nil }, nil, body)
				succeeded := err == nil && bytes.Equal(answer, content)
				if took := time.Since(began); succeeded != tc.succeeds || took > tc.within {
					t.Errorf("%d bytes after %v: %v", len(answer), took, err)
				}
			})
		})
	}
}

func TestWaitingFileCallSharesTheProgressOfThoseAhead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		lane := newFileLane(1)
		must(t, lane.enter(t.Context()))
		go func() {
			for range 60 {
				time.Sleep(time.Second)
				lane.reportToWaiting()
			}
		}()
		ctx, cancel := progress.WithTimeout(t.Context(), stallTimeout)
		defer cancel()
		began := time.Now()
		if err := lane.enter(ctx); err == nil || time.Since(began) != time.Minute+stallTimeout {
			t.Errorf("after %v: %v; want an error when the call ahead has stalled", time.Since(began), err)
		}
	})
}

func TestFileCallWithDeadlineDoesNotWaitBehindTransfers(t *testing.T) {
	n1, _ := listen(t, "n1", patient)
	n2, _ := listen(t, "n2", patient)
	introduced(n1, n2)
	handler := fake()
	handler.Files = func(head []byte, _ io.Reader) []byte { return head }
	n2.Serve(handler)
	connected(t, n1, "n2")
	for range transferConns {
		must(t, n1.Peer("n2").files.transfers.enter(t.Context()))
	}
	ctx, cancel := context.WithTimeout(t.Context(), wait.Timeout)
	defer cancel()
	answer, err := n1.Peer("n2").CallFiles(ctx, []byte("head"), io.NewSectionReader(bytes.NewReader(nil), 0, 0))
	if string(answer) != "head" || err != nil {
		t.Errorf("got %q, %v", answer, err)
	}
}
