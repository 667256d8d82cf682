package cli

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
	"github.com/parley-chat/parley/cmd/parley/server"
)

// AdminClient runs actions of the admin API on the node of this machine.
type AdminClient struct {
	Socket  string        // path of the node's Unix socket
	Timeout time.Duration // maximum time to wait for an answer
}

const maxAdminResponse = 16 << 20

// Call runs an action, within the timeout, and decodes its JSON response into result.
func (c AdminClient) Call(ctx context.Context, action string, args server.AdminArgs, result any) error {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	answer, err := c.Post(ctx, action, args)
	if err != nil {
		return err
	}
	defer answer.Close()
	b, err := io.ReadAll(io.LimitReader(answer, maxAdminResponse))
	if err != nil {
		return err
	}
	return json.Unmarshal(b, result)
}

// Post sends a request for an action and returns the response body, which the caller must close. It
// converts an error response to a *parley.Error.
func (c AdminClient) Post(ctx context.Context, action string, args any) (io.ReadCloser, error) {
	body, err := json.Marshal(args)
	if err != nil {
		return nil, err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://node/v1/"+action, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	res, err := c.httpClient().Do(req)
	if err != nil {
		return nil, c.explainNoAnswer(err)
	}
	if res.StatusCode == http.StatusOK {
		return res.Body, nil
	}
	defer res.Body.Close()
	answer, err := io.ReadAll(io.LimitReader(res.Body, maxAdminResponse))
	if err != nil {
		return nil, err
	}
	var e server.ErrorReply
	if err := json.Unmarshal(answer, &e); err != nil {
		return nil, fmt.Errorf("%s: %.200s", res.Status, answer)
	}
	detail := strings.TrimPrefix(e.Error.Detail, e.Error.Name+": ") // Error adds the name again
	return nil, &parley.Error{Code: e.Error.Code, Reason: e.Error.Reason, Detail: detail}
}

// httpClient returns an HTTP client that connects to the node's socket, whatever the host in the URL.
func (c AdminClient) httpClient() *http.Client {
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
func (c AdminClient) explainNoAnswer(err error) error {
	var dial *net.OpError
	switch {
	case !errors.As(err, &dial) || dial.Op != "dial":
		return parley.Errorf(parley.CodeNoQuorum, "the node has not answered, and may still carry out the command: %v", err)
	case errors.Is(err, fs.ErrPermission):
		return fmt.Errorf("only root and the node's user can use %s: run the command with sudo", c.Socket)
	}
	return noNodeError(fmt.Sprintf(
		"no node answers at %s: start the node of this machine, or name the file %s in the data directory of a "+
			"running node with --admin-socket; if the node is in a container, run this command there", c.Socket, server.AdminSocketName))
}

// noNodeError says that nothing listens on the admin socket. It has the code and the exit status of a
// missing quorum, but not its words, because the cluster may be healthy.
type noNodeError string

func (e noNodeError) Error() string { return string(e) }
func (e noNodeError) Unwrap() error {
	return &parley.Error{Code: parley.CodeNoQuorum, Detail: string(e)}
}

// Status returns the status of the cluster, as the node sees it.
func (c AdminClient) Status(ctx context.Context) (server.ClusterStatus, error) {
	var status server.AdminStatus
	err := c.Call(ctx, "status", server.AdminArgs{}, &status)
	return status.ClusterStatus, err
}
