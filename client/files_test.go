package client

import (
	"bufio"
	"context"
	"encoding/json"
	"io"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/parley-chat/parley/api/parley"
)

// slowAnswer is how a node answers an upload that it takes long to copy.
type slowAnswer struct {
	copying time.Duration // with a newline every 2 s
	result  any           // nil: the node falls silent
}

// serve answers one upload on nc.
func (a slowAnswer) serve(nc net.Conn, r *http.Request) {
	io.Copy(io.Discard, r.Body) // the client then fails
	if !r.URL.Query().Has("progress") {
		return
	}
	io.WriteString(nc, "HTTP/1.1 202 Accepted\r\nConnection: close\r\n\r\n") // as above
	for range a.copying / (2 * time.Second) {
		time.Sleep(2 * time.Second) // a node reports its progress this often
		io.WriteString(nc, "\n")    // as above
	}
	if a.result != nil {
		json.NewEncoder(nc).Encode(a.result) // as above
	}
	io.Copy(io.Discard, nc) // until the client closes it
}

func TestUploadWaitsForANodeThatCopiesAndLeavesOneThatDoesNot(t *testing.T) {
	stored := parley.File{ID: parley.FileID{1}, Name: "graph.png"}
	for name, tc := range map[string]struct {
		answers []slowAnswer
		took    time.Duration
		code    parley.Code
	}{
		"slow":         {[]slowAnswer{{time.Minute, stored}}, time.Minute, parley.CodeOK},
		"falls silent": {[]slowAnswer{{time.Minute, nil}, {0, stored}}, time.Minute + stallTimeout, parley.CodeOK},
		"fails late":   {[]slowAnswer{{time.Minute, refusal{Class: "NO_QUORUM"}}, {0, stored}}, time.Minute, parley.CodeOK},
		"no result":    {[]slowAnswer{{time.Minute, refusal{}}, {0, stored}}, time.Minute, parley.CodeOK},
		"refuses late": {[]slowAnswer{{time.Minute, refusal{Class: "BODY_TOO_LARGE"}}}, time.Minute, parley.CodeBodyTooLarge},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var uploads atomic.Int64
				var serving sync.WaitGroup
				defer serving.Wait()
				dial := func(context.Context, string, string) (net.Conn, error) {
					near, far := net.Pipe()
					serving.Go(func() {
						defer far.Close()
						in := bufio.NewReader(far)
						if first, _ := in.Peek(4); string(first) != "POST" { // a hello
							return
						}
						if r, err := http.ReadRequest(in); err == nil {
							tc.answers[min(int(uploads.Add(1)), len(tc.answers))-1].serve(far, r)
						}
					})
					return near, nil
				}
				c := open(t, Config{Servers: []string{"n1:3000", "n2:3000"}, Dial: dial})
				defer c.Close()
				began := time.Now()
				f, err := c.Upload(t.Context(), "graph.png", []byte("content"))
				if parley.CodeOf(err) != tc.code || err == nil && f != stored {
					t.Errorf("got %v, %v; want code %v", f, err, tc.code)
				}
				if took := time.Since(began); took != tc.took || int(uploads.Load()) != len(tc.answers) {
					t.Errorf("%d uploads in %v, want %d in %v", uploads.Load(), took, len(tc.answers), tc.took)
				}
			})
		})
	}
}
