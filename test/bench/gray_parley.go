package main

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/parley-chat/parley/cmd/parley/local"
	"github.com/parley-chat/parley/internal/pause"
)

// grayParley is a grayClient for Parley. It uses webhooks and the HTTP API, because the Go client
// would leave the chosen node. Each request has a new connection, as with most senders of webhooks.
type grayParley struct {
	nodes         []*local.Node
	transport     *http.Transport
	authorization string   // header for calls of the API
	webhooks      []string // tokens
	posts         atomic.Uint64
	lastID        string // of the last message that watch has delivered
}

const (
	webhookUser, webhookRoom = "monitor", "#alerts"
	// webhookCount is how many webhooks take turns, so that none reaches its rate limit.
	webhookCount = 8
)

// fields is the JSON object of a request.
type fields map[string]any

// connectGrayParley creates a user with a room and its webhooks.
func connectGrayParley(ctx context.Context, c *grayCluster) (_ grayClient, err error) {
	p := &grayParley{nodes: c.Nodes(), transport: &http.Transport{DialContext: c.dial, DisableKeepAlives: true}}
	password := randomText(20)
	if err := p.call(ctx, n1, "CreateUser", fields{"name": webhookUser, "password": password}, nil); err != nil {
		return nil, err
	}
	p.authorization = "Basic " + base64.StdEncoding.EncodeToString([]byte(webhookUser+":"+password))
	token, err := p.issueToken(ctx, fields{"scope": "SCOPE_FULL"})
	if err != nil {
		return nil, err
	}
	p.authorization = "Bearer " + token
	if err := p.call(ctx, n1, "CreateRoom", fields{"name": webhookRoom}, nil); err != nil {
		return nil, err
	}
	for i := range webhookCount {
		token, err := p.issueToken(ctx, fields{"scope": "SCOPE_SEND_ONLY", "room": webhookRoom, "label": fmt.Sprint("hook", i)})
		if err != nil {
			return nil, err
		}
		p.webhooks = append(p.webhooks, token)
	}
	return p, nil
}

func (p *grayParley) issueToken(ctx context.Context, request fields) (string, error) {
	var answer struct{ Token string }
	err := p.call(ctx, n1, "IssueToken", request, &answer)
	return answer.Token, err
}

// post posts a request to a node, and returns the body of the answer. A status other than 200 is an
// error. It follows redirects, which Parley sends only to Alertmanager.
func (p *grayParley) post(ctx context.Context, node int, path string, header http.Header, request fields) (io.ReadCloser, error) {
	body, err := json.Marshal(request)
	if err != nil {
		return nil, err
	}
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+p.nodes[node].Client+path, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	r.Header = header
	r.Header.Set("Content-Type", "application/json")
	response, err := (&http.Client{Transport: p.transport}).Do(r)
	if err != nil {
		return nil, err
	}
	if response.StatusCode != http.StatusOK {
		defer response.Body.Close()
		text, _ := io.ReadAll(response.Body) // only explains the status
		return nil, fmt.Errorf("%s: %s", response.Status, bytes.TrimSpace(text))
	}
	return response.Body, nil
}

// openCall begins a call of the API, and returns the body of the answer.
func (p *grayParley) openCall(ctx context.Context, node int, method string, request fields) (io.ReadCloser, error) {
	header := make(http.Header)
	if p.authorization != "" {
		header.Set("Authorization", p.authorization)
	}
	body, err := p.post(ctx, node, "/parley.v1.ChatService/"+method, header, request)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", method, err)
	}
	return body, nil
}

// call makes a call of the API, and decodes its answer, unless answer is nil.
func (p *grayParley) call(ctx context.Context, node int, method string, request fields, answer any) error {
	body, err := p.openCall(ctx, node, method, request)
	if err != nil {
		return err
	}
	defer body.Close()
	return json.NewDecoder(body).Decode(&answer)
}

// postWebhook posts a text to the webhook whose turn it is.
func (p *grayParley) postWebhook(ctx context.Context, node int, userAgent, text string) error {
	token := p.webhooks[p.posts.Add(1)%webhookCount]
	body, err := p.post(ctx, node, "/hooks/"+token, http.Header{"User-Agent": {userAgent}}, fields{"text": text})
	if err != nil {
		return err
	}
	return body.Close()
}

func (p *grayParley) write(ctx context.Context, node int, body string) error {
	return p.postWebhook(ctx, node, "bench", body)
}

func (p *grayParley) read(ctx context.Context, node int) error {
	return p.call(ctx, node, "GetRoom", fields{"name": webhookRoom}, nil)
}

func (p *grayParley) watch(ctx context.Context, node int, deliver func(string)) error {
	body, err := p.openCall(ctx, node, "Watch", fields{"after": p.lastID, "own": true})
	if err != nil {
		return err
	}
	defer body.Close()
	for lines := json.NewDecoder(body); ; {
		var line struct {
			Message struct{ ID, Body string }
			Error   json.RawMessage
		}
		if err := lines.Decode(&line); err != nil {
			return err
		}
		if line.Message.ID == "" {
			return fmt.Errorf("the watch has ended: %s", line.Error)
		}
		p.lastID = line.Message.ID
		deliver(line.Message.Body)
	}
}

// sendAlert behaves like Alertmanager with a host name that has the addresses of all nodes: it retries
// at the same node, unless that refuses the connection.
func (p *grayParley) sendAlert(ctx context.Context, node int) error {
	for {
		attempt, cancel := context.WithTimeout(ctx, 10*time.Second)
		err := p.postWebhook(attempt, node, "Alertmanager/0.25.0", "alert")
		cancel()
		if err == nil || !pause.For(ctx, 500*time.Millisecond) {
			return err
		}
		if errors.Is(err, syscall.ECONNREFUSED) {
			node = nextNode(node)
		}
	}
}
