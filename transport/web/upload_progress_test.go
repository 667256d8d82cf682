package web

import (
	"bufio"
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/progress"
)

// slowFiles reads an upload, and then copies it to other nodes.
type slowFiles struct {
	parley.Files
	copying time.Duration // with progress
	stalled time.Duration // after that, without
	err     error
}

func (s slowFiles) Upload(ctx context.Context, u parley.Upload) (parley.File, error) {
	progress.Report(ctx)
	time.Sleep(time.Minute + progressInterval/4) // the client sends slowly
	if _, err := io.Copy(io.Discard, u.Body); err != nil {
		return parley.File{}, err
	}
	for range s.copying / time.Second {
		progress.Report(ctx)
		time.Sleep(time.Second)
	}
	time.Sleep(s.stalled)
	return parley.File{Name: "graph.png"}, s.err
}

func TestUploadShowsProgressWhileTheNodeCopies(t *testing.T) {
	noQuorum := parley.Errorf(parley.CodeNoQuorum, "no majority")
	for name, tc := range map[string]struct {
		query    string
		files    slowFiles
		status   int
		newlines int
		result   string
	}{
		"fast":      {"?progress", slowFiles{copying: 2 * time.Second}, http.StatusCreated, 0, "graph.png"},
		"slow":      {"?progress", slowFiles{copying: time.Minute}, http.StatusAccepted, 29, "graph.png"},
		"not asked": {"", slowFiles{copying: time.Minute}, http.StatusCreated, 0, "graph.png"},
		"stalls": {
			"?progress", slowFiles{copying: 10 * time.Second, stalled: time.Minute, err: noQuorum},
			http.StatusAccepted, 4, `"class":"NO_QUORUM"`,
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := httptest.NewRecorder()
				r := httptest.NewRequest("POST", "/files"+tc.query, strings.NewReader("content"))
				if err := new(Gateway).upload(w, r, tc.files, "ann"); err != nil {
					t.Fatal(err)
				}
				result := strings.TrimLeft(w.Body.String(), "\n")
				newlines := w.Body.Len() - len(result)
				if w.Code != tc.status || newlines != tc.newlines || !strings.Contains(result, tc.result) {
					t.Errorf("status %d, %d newlines, %s; want %d, %d, %s", w.Code, newlines, result, tc.status, tc.newlines, tc.result)
				}
			})
		})
	}
}

// deadlineRecorder records the read deadline that a handler sets.
type deadlineRecorder struct {
	*httptest.ResponseRecorder
	deadline time.Time
}

func (d *deadlineRecorder) SetReadDeadline(t time.Time) error {
	d.deadline = t
	return nil
}

// slowBody delivers 16 KiB a second, and keeps the deadline of a connection.
type slowBody struct {
	io.Reader
	conn *deadlineRecorder
}

func (s slowBody) Read(b []byte) (int, error) {
	time.Sleep(time.Second)
	if !s.conn.deadline.IsZero() && time.Now().After(s.conn.deadline) {
		return 0, context.DeadlineExceeded
	}
	return s.Reader.Read(b[:min(len(b), 16<<10)])
}

func TestLargePostMayTakeLongerThanTheRequestTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := &Gateway{cfg: Config{RequestTimeout: 5 * time.Second}}
		w := &deadlineRecorder{httptest.NewRecorder(), time.Now().Add(g.cfg.RequestTimeout)}
		post := strings.Repeat("x", 1<<20)
		body := bufio.NewReaderSize(slowBody{strings.NewReader(post), w}, 16<<10)
		p := &postRequest{g: g, w: w, r: httptest.NewRequest("POST", "/hooks/token", body)}
		if got, err := p.body(maxPost); string(got) != post || err != nil {
			t.Errorf("got %d bytes, %v", len(got), err)
		}
	})
}
