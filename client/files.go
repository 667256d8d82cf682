package client

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"io"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/pause"
)

// Files are transferred over separate HTTP connections, so that no message waits behind them. They
// need [Config].Credentials. A transfer has no overall timeout, as long as it makes progress.
const (
	stallTimeout = 20 * time.Second // time without progress after which another node is tried
	fileRetries  = 10 * time.Second // how long to keep retrying after all nodes have failed once
)

// Upload stores a file. To attach it, send a message with its ID in [parley.AttrFile] within two hours.
// If that is refused with [parley.CodeUploadAgain], repeat both steps.
func (c *Client) Upload(ctx context.Context, name string, content []byte) (f parley.File, err error) {
	err = c.tryNodes(ctx, func(site string) error {
		r, err := http.NewRequestWithContext(ctx, http.MethodPost, site+"/files?progress&name="+url.QueryEscape(name), bytes.NewReader(content))
		if err != nil {
			return err
		}
		if len(content) > 256<<10 { // otherwise a refusal could look like a broken connection
			r.Header.Set("Expect", "100-continue")
		}
		return c.request(r, func(answer *http.Response) (err error) {
			f, err = readUploadResult(answer.Body)
			return err
		})
	})
	return f, err
}

// readUploadResult reads the answer to an upload. A node that takes long to copy the file sends its
// status early, and newlines while it makes progress. So a successful status can have a refusal.
func readUploadResult(body io.Reader) (parley.File, error) {
	var result struct {
		parley.File
		refusal
	}
	if err := json.NewDecoder(body).Decode(&result); err != nil {
		return parley.File{}, err
	}
	if err := result.refusal.err(); err != nil {
		return parley.File{}, err
	}
	if result.ID == (parley.FileID{}) {
		return parley.File{}, parley.Errorf(parley.CodeInterrupted, "the upload has failed: %s", result.Message)
	}
	return result.File, nil
}

// refusal is an error of the HTTP API.
type refusal struct {
	Class, Message string
	Reason         parley.Reason
}

// err returns the refusal as an error, or nil if it has no known class.
func (r refusal) err() error {
	if code, ok := parley.CodeNamed(r.Class); ok && code != parley.CodeOK {
		return &parley.Error{Code: code, Reason: r.Reason, Detail: r.Message}
	}
	return nil
}

// Download writes the file attached to a message to w, and verifies its hash. If a node fails, the
// download resumes on another one. It works without a majority if ctx comes from [parley.WithStale].
func (c *Client) Download(ctx context.Context, conversation string, id parley.MessageID, w io.Writer) error {
	sum, have := sha256.New(), int64(0)
	tryNodes, query := c.tryNodes, ""
	if parley.StaleReadsOf(ctx) != nil {
		tryNodes, query = c.tryStaleNodes, "?stale"
	}
	return tryNodes(ctx, func(site string) error {
		of := strings.ReplaceAll(url.PathEscape(conversation), ".", "%2E") // so that a name such as ".." is not taken for a path segment
		r, err := http.NewRequestWithContext(ctx, http.MethodGet, site+"/files/"+of+"/"+id.String()+query, nil)
		if err != nil {
			return err
		}
		if have > 0 {
			r.Header.Set("Range", "bytes="+strconv.FormatInt(have, 10)+"-")
		}
		return c.request(r, func(answer *http.Response) error {
			n, err := io.Copy(io.MultiWriter(output{w}, sum), answer.Body)
			have += n
			if err == nil && !strings.Contains(answer.Header.Get("Etag"), parley.FileHash(sum.Sum(nil)).String()) {
				return finalError{errors.New("the file was corrupted in transit: its SHA-256 does not match")}
			}
			return err
		})
	})
}

// finalError marks an error that trying another node cannot fix.
type finalError struct{ error }

// output marks the errors of the caller's writer as final.
type output struct{ io.Writer }

func (o output) Write(b []byte) (int, error) {
	n, err := o.Writer.Write(b)
	if err != nil {
		err = finalError{err}
	}
	return n, err
}

// tryNodes calls try with the base URL of one node after another, until one succeeds or gives a
// definite refusal. If all fail, it starts over with backoff, for up to fileRetries.
func (c *Client) tryNodes(ctx context.Context, try func(site string) error) (err error) {
	var failed time.Time
	for round := 0; ; round++ {
		c.mu.Lock()
		targets := c.addrs.targets()
		c.mu.Unlock()
		var full, nodeErr error
		for _, t := range targets {
			err = try(c.scheme() + t.addr)
			final, isFinal := errors.AsType[finalError](err)
			switch code := parley.CodeOf(err); {
			case isFinal:
				return final.error
			case code == parley.CodeMailboxFull: // may be just this node's disk
				full = err
			case !code.Retryable(), ctx.Err() != nil:
				return err
			case errors.As(err, new(*parley.Error)):
				nodeErr = err
			}
		}
		if round == 0 {
			failed = time.Now()
		}
		if full != nil || time.Since(failed) > fileRetries || !pause.For(ctx, pause.Backoff(round, 100*time.Millisecond, time.Second)) {
			return cmp.Or[error](full, nodeErr, parley.Errorf(parley.CodeNoQuorum, "no node answers: %v", err))
		}
	}
}

// scheme returns the beginning of a node's URL.
func (c *Client) scheme() string {
	if c.cfg.TLS != nil {
		return "https://"
	}
	return "http://"
}

// request sends an HTTP request with the client's credentials, and passes a successful response to
// read. It returns a refusal as an error.
func (c *Client) request(r *http.Request, read func(*http.Response) error) error {
	if c.cfg.Credentials != nil {
		who, err := c.cfg.Credentials(r.Context())
		if err != nil {
			return finalError{err}
		}
		if who.Token != "" {
			r.Header.Set("Authorization", "Bearer "+string(who.Token))
		} else {
			r.SetBasicAuth(who.User, string(who.Password))
		}
	}
	answer, err := c.http.RoundTrip(r)
	if err != nil {
		return err
	}
	defer answer.Body.Close()
	recordAsOf(r.Context(), answer)
	if answer.StatusCode < 300 {
		return read(answer)
	}
	var refused refusal
	_ = json.NewDecoder(io.LimitReader(answer.Body, 1<<16)).Decode(&refused) // a proxy sends no JSON
	if err := refused.err(); err != nil {
		return err
	}
	return parley.Errorf(parley.CodeInterrupted, "%s: %s %s", r.URL.Host, answer.Status, refused.Message)
}

func (c *Client) newHTTP() *http.Transport {
	return &http.Transport{
		TLSClientConfig: c.cfg.TLS.Clone(), DisableCompression: true,
		MaxIdleConnsPerHost: 16, IdleConnTimeout: stallTimeout / 2, ExpectContinueTimeout: time.Second,
		DialContext: func(ctx context.Context, _, addr string) (net.Conn, error) {
			nc, err := c.dial(ctx, addr)
			return stallTimeoutConn{nc}, err
		},
	}
}

// stallTimeoutConn is a connection that fails after stallTimeout without traffic in either direction.
type stallTimeoutConn struct{ net.Conn }

func (c stallTimeoutConn) Read(b []byte) (int, error) {
	c.SetDeadline(time.Now().Add(stallTimeout))
	return c.Conn.Read(b)
}

func (c stallTimeoutConn) Write(b []byte) (int, error) {
	c.SetDeadline(time.Now().Add(stallTimeout))
	return c.Conn.Write(b)
}
