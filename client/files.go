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

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/internal/pause"
)

// Files use HTTP on connections of their own, so that no message waits behind them. They need
// [Config].Credentials. A transfer can take any time, as long as it goes on.
const (
	stallTimeout = 20 * time.Second // without a byte; then another node is tried
	fileRetries  = 10 * time.Second // from the first failure to the last round over all nodes
)

// Upload stores a file. Send a message with its ID in [parley.AttrFile] within two hours. If that is refused
// with [parley.CodeUploadAgain], do both again.
func (c *Client) Upload(ctx context.Context, name string, content []byte) (f parley.File, err error) {
	err = c.tryNodes(ctx, func(site string) error {
		r, err := http.NewRequestWithContext(ctx, http.MethodPost, site+"/files?name="+url.QueryEscape(name), bytes.NewReader(content))
		if err != nil {
			return err
		}
		if len(content) > 256<<10 { // otherwise a refusal could look like a broken connection
			r.Header.Set("Expect", "100-continue")
		}
		return c.request(r, func(answer *http.Response) error { return json.NewDecoder(answer.Body).Decode(&f) })
	})
	return f, err
}

// Download writes the file of a message, and checks its hash. If a node fails, another one sends the rest.
func (c *Client) Download(ctx context.Context, conversation string, id parley.MessageID, w io.Writer) error {
	sum, have := sha256.New(), int64(0)
	return c.tryNodes(ctx, func(site string) error {
		of := strings.ReplaceAll(url.PathEscape(conversation), ".", "%2E") // a name is no directory
		r, err := http.NewRequestWithContext(ctx, http.MethodGet, site+"/files/"+of+"/"+id.String(), nil)
		if err != nil {
			return err
		}
		if have > 0 {
			r.Header.Set("Range", "bytes="+strconv.FormatInt(have, 10)+"-")
		}
		return c.request(r, func(answer *http.Response) error {
			n, err := io.Copy(io.MultiWriter(output{w}, sum), answer.Body)
			if have += n; err == nil && !strings.Contains(answer.Header.Get("Etag"), parley.FileHash(sum.Sum(nil)).String()) {
				return finalError{errors.New("the file has changed on its way: its SHA-256 does not match")}
			}
			return err
		})
	})
}

// finalError is one with which no other node can help.
type finalError struct{ error }

type output struct{ io.Writer }

func (o output) Write(b []byte) (int, error) {
	n, err := o.Writer.Write(b)
	if err != nil {
		err = finalError{err}
	}
	return n, err
}

// tryNodes calls try with one node after the other, until one has answered.
func (c *Client) tryNodes(ctx context.Context, try func(site string) error) (err error) {
	scheme := "http://"
	if c.cfg.TLS != nil {
		scheme = "https://"
	}
	var failed time.Time
	for round := 0; ; round++ {
		c.mu.Lock()
		targets := c.addrs.targets()
		c.mu.Unlock()
		var full, said error
		for _, t := range targets {
			err = try(scheme + t.addr)
			final, isFinal := errors.AsType[finalError](err)
			switch code := parley.CodeOf(err); {
			case isFinal:
				return final.error
			case code == parley.CodeMailboxFull: // perhaps only the disk of this node
				full = err
			case !code.Retryable(), ctx.Err() != nil:
				return err
			case errors.As(err, new(*parley.Error)):
				said = err
			}
		}
		if round == 0 {
			failed = time.Now()
		}
		if full != nil || time.Since(failed) > fileRetries || !pause.For(ctx, pause.Backoff(round, 100*time.Millisecond, time.Second)) {
			return cmp.Or[error](full, said, parley.Errorf(parley.CodeNoQuorum, "no node answers: %v", err))
		}
	}
}

// request makes a request as the user of the client. A refusal is an error.
func (c *Client) request(r *http.Request, read func(*http.Response) error) error {
	if c.cfg.Credentials != nil {
		who, err := c.cfg.Credentials(r.Context())
		if err != nil {
			return finalError{err}
		}
		if r.SetBasicAuth(who.User, string(who.Password)); who.Token != "" {
			r.Header.Set("Authorization", "Bearer "+string(who.Token))
		}
	}
	answer, err := c.http.RoundTrip(r)
	if err != nil {
		return err
	}
	defer answer.Body.Close()
	if answer.StatusCode < 300 {
		return read(answer)
	}
	var refusal struct{ Reason, Message string }
	json.NewDecoder(io.LimitReader(answer.Body, 1<<16)).Decode(&refusal) //nolint:errcheck // a proxy sends no JSON
	for code := parley.CodeOK + 1; code <= parley.CodeOutcomeUnknown; code++ {
		if refusal.Reason == code.Name() {
			return parley.Errorf(code, "%s", refusal.Message)
		}
	}
	return parley.Errorf(parley.CodeInterrupted, "%s: %s %s", r.URL.Host, answer.Status, refusal.Message)
}

func (c *Client) newHTTP() *http.Transport {
	return &http.Transport{
		TLSClientConfig: c.cfg.TLS.Clone(), DisableCompression: true,
		MaxIdleConnsPerHost: 16, IdleConnTimeout: stallTimeout / 2, ExpectContinueTimeout: time.Second,
		DialContext: func(ctx context.Context, _, addr string) (net.Conn, error) {
			nc, err := c.dial(ctx, addr)
			return steadyConn{nc}, err
		},
	}
}

// steadyConn fails if nothing moves in either direction.
type steadyConn struct{ net.Conn }

func (c steadyConn) Read(b []byte) (int, error) {
	c.SetDeadline(time.Now().Add(stallTimeout)) //nolint:errcheck // Read fails then
	return c.Conn.Read(b)
}

func (c steadyConn) Write(b []byte) (int, error) {
	c.SetDeadline(time.Now().Add(stallTimeout)) //nolint:errcheck // Write fails then
	return c.Conn.Write(b)
}
