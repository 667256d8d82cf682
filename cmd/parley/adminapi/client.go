package adminapi

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/parley-chat/parley/api/parley"
)

// Client runs actions of the admin API on the node of this machine.
type Client struct {
	Socket  string            // path of the node's Unix socket
	Timeout time.Duration     // maximum time to wait for an answer
	Warn    func(text string) // if set, it is called for each [WarningHeader] of an answer
}

const maxResponse = 16 << 20

// Call runs the action on the node of c, within c.Timeout. A refusal is a [*parley.Error].
func (a Action[Request, Result]) Call(ctx context.Context, c Client, request Request) (result Result, err error) {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	answer, err := c.post(ctx, a.Name, request)
	if err != nil {
		return result, err
	}
	defer answer.Close()
	err = json.NewDecoder(io.LimitReader(answer, maxResponse)).Decode(&result)
	return result, err
}

// Open starts the stream on the node of c, and returns its bytes. The caller must close it. c.Timeout
// limits only the wait for the first byte. A refusal is a [*parley.Error].
func (s Stream[Request]) Open(ctx context.Context, c Client, request Request) (io.ReadCloser, error) {
	return c.post(ctx, s.Name, request)
}

// Status returns the status of the cluster, as the node sees it.
func (c Client) Status(ctx context.Context) (ClusterStatus, error) {
	status, err := GetStatus.Call(ctx, c, None{})
	return status.ClusterStatus, err
}

// post sends a request and returns the response body, which the caller must close.
func (c Client) post(ctx context.Context, action string, request any) (io.ReadCloser, error) {
	body, err := json.Marshal(request)
	if err != nil {
		return nil, err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://node"+PathPrefix+action, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	res, err := c.httpClient().Do(req)
	if err != nil {
		return nil, c.explainNoAnswer(err)
	}
	if c.Warn != nil {
		for _, text := range res.Header.Values(WarningHeader) {
			c.Warn(text)
		}
	}
	if res.StatusCode == http.StatusOK {
		return res.Body, nil
	}
	defer res.Body.Close()
	answer, err := io.ReadAll(io.LimitReader(res.Body, maxResponse))
	if err != nil {
		return nil, err
	}
	var e ErrorReply
	if err := json.Unmarshal(answer, &e); err != nil {
		return nil, fmt.Errorf("%s: %.200s", res.Status, answer)
	}
	detail := strings.TrimPrefix(e.Error.Detail, e.Error.Name+": ") // Error adds the name again
	return nil, &parley.Error{Code: e.Error.Code, Reason: e.Error.Reason, Detail: detail}
}

// httpClient returns an HTTP client that connects to the node's socket, whatever the host in the URL.
func (c Client) httpClient() *http.Client {
	return &http.Client{Transport: &http.Transport{
		DisableKeepAlives:     true,
		ResponseHeaderTimeout: c.Timeout,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", c.Socket)
		},
	}}
}

// explainNoAnswer turns a transport error into one that says what to do, and whether the action may
// still take effect.
func (c Client) explainNoAnswer(err error) error {
	var dial *net.OpError
	switch {
	case !errors.As(err, &dial) || dial.Op != "dial":
		return parley.Errorf(parley.CodeNoQuorum, "the node has not answered, and may still carry out the command: %v", err)
	case errors.Is(err, fs.ErrPermission):
		return fmt.Errorf("only root and the node's user can use %s: run the command with sudo", c.Socket)
	}
	return noNodeError(fmt.Sprintf(
		"no node answers at %s: start the node of this machine, or name the file %s in the data directory of a "+
			"running node with --admin-socket; if the node is in a container, run this command there", c.Socket, SocketName))
}

// noNodeError says that nothing listens on the admin socket. It has the code and the exit status of a
// missing quorum, but not its words, because the cluster may be healthy.
type noNodeError string

func (e noNodeError) Error() string { return string(e) }
func (e noNodeError) Unwrap() error {
	return &parley.Error{Code: parley.CodeNoQuorum, Detail: string(e)}
}
