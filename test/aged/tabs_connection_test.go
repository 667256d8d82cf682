package aged

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/coder/websocket"
	"github.com/coder/websocket/wsjson"

	"github.com/parley-chat/parley/internal/pause"
)

// This file imitates web/api/cluster.js and web/api/watch.js, whose names it uses. It leaves out what they do
// without a majority, and when a socket stays silent: a killed node closes its connections.

const (
	callTimeout = 10 * time.Second
	slowCall    = time.Second
	hedgeAfter  = 1500 * time.Millisecond
	stableAfter = time.Second
)

// object is a request in JSON.
type object = map[string]any

// connection is how one tab reaches the cluster. Like a browser, it has its own IP address, connections,
// TLS sessions and cache of CORS preflights.
type connection struct {
	account
	ctx         context.Context // ends when the tab is closed
	spawn       func(func())    // runs a function in a goroutine of the tab's owner
	isBaseline  bool            // it imitates the web client of the baseline commit
	home        string          // the node that has served the web client
	nodes       []string        // in the order in which they are tried
	calls       *http.Client
	sockets     *http.Client // a browser opens a new connection for each WebSocket
	preflighted sync.Map     // by URL
	checking    sync.Mutex   // held during checkCluster

	mu          sync.Mutex
	serving     string
	whileServes context.Context // ends when another node takes over
	replace     context.CancelFunc
}

// connect returns a connection to the node home. All its work ends with ctx.
func (o *office) connect(ctx context.Context, spawn func(func()), a account, home string) *connection {
	c := &connection{account: a, ctx: ctx, spawn: spawn, isBaseline: o.isBaseline, home: home, serving: home}
	c.whileServes, c.replace = context.WithCancel(ctx)
	others := slices.DeleteFunc(o.cluster.Servers(), func(node string) bool { return node == home })
	if !c.isBaseline {
		rand.Shuffle(len(others), func(i, j int) { others[i], others[j] = others[j], others[i] })
	}
	c.nodes = append([]string{home}, others...)

	number := o.connections.Add(1)
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 1, byte(number>>8), byte(number))}}
	secure := o.trust.Clone()
	secure.ClientSessionCache = tls.NewLRUClientSessionCache(len(c.nodes))
	transport := &http.Transport{DialContext: dialer.DialContext, TLSClientConfig: secure, MaxConnsPerHost: 6, MaxIdleConnsPerHost: 6}
	c.calls, c.sockets = &http.Client{Transport: transport}, &http.Client{Transport: transport.Clone()}
	context.AfterFunc(ctx, c.calls.CloseIdleConnections)
	context.AfterFunc(ctx, c.sockets.CloseIdleConnections)
	return c
}

func (c *connection) nodeAfter(node string) string {
	return c.nodes[(slices.Index(c.nodes, node)+1)%len(c.nodes)]
}

func (c *connection) servingNode() (node string, whileServes context.Context) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.serving, c.whileServes
}

func (c *connection) useNode(node string) (whileServes context.Context) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if node != c.serving {
		c.replace()
		c.serving = node
		c.whileServes, c.replace = context.WithCancel(c.ctx)
	}
	return c.whileServes
}

// backOff waits after a failure at a node, and returns the node for the next attempt.
func (c *connection) backOff(attempts int, node string, wasReplaced bool) string {
	delay := min(20*time.Millisecond<<min(attempts, 6), time.Second)
	pause.For(c.ctx, delay/2+rand.N(delay))
	if wasReplaced {
		node, _ = c.servingNode()
		return node
	}
	return c.nodeAfter(node)
}

var errRefused = errors.New("the cluster has refused the call")

// post makes one attempt at a call. answer may be nil.
func (c *connection) post(node, method string, request object, answer any) error {
	serving, ctx := c.servingNode()
	if node != serving {
		ctx = c.ctx
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	url := "https://" + node + "/parley.v1.ChatService/" + method
	if _, known := c.preflighted.Load(url); !known && node != c.home {
		if _, err := c.fetch(ctx, http.MethodOptions, url, nil); err != nil {
			return err
		}
		c.preflighted.Store(url, true)
	}
	body, _ := json.Marshal(request) // strings and numbers always encode
	body, err := c.fetch(ctx, http.MethodPost, url, body)
	if err != nil || answer == nil {
		return err
	}
	return json.Unmarshal(body, answer)
}

func (c *connection) fetch(ctx context.Context, method, url string, body []byte) ([]byte, error) {
	request, err := http.NewRequestWithContext(ctx, method, url, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	request.Header.Set("Content-Type", "application/json")
	request.Header.Set("Origin", "https://"+c.home)
	if c.authorization != "" {
		request.Header.Set("Authorization", c.authorization)
	}
	response, err := c.calls.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	body, err = io.ReadAll(response.Body)
	switch status := response.StatusCode; {
	case status >= http.StatusTooManyRequests:
		return nil, fmt.Errorf("%s: %s", url, body)
	case status >= http.StatusBadRequest:
		return nil, fmt.Errorf("%w: %s: %s", errRefused, url, body)
	}
	return body, err
}

// call tries one node after the other, until one answers or refuses, or the tab is closed.
func (c *connection) call(method string, request object, answer any) error {
	node, _ := c.servingNode()
	for attempts := 0; c.ctx.Err() == nil; attempts++ {
		slow := time.AfterFunc(slowCall, c.checkCluster)
		err := c.post(node, method, request, answer)
		slow.Stop()
		if err == nil || errors.Is(err, errRefused) {
			c.useNode(node)
			return err
		}
		node = c.backOff(attempts, node, errors.Is(err, context.Canceled))
	}
	return c.ctx.Err()
}

// clusterStatus is the answer to ClusterStatus.
type clusterStatus struct {
	Node    string
	Members []member
}

type member struct {
	Name, Role, Sick string
	Term             int `json:",string"`
	Reachable        bool
}

// isGood reports whether a node answers, reaches a majority and is not sick.
func (c *connection) isGood(node string) bool {
	var status clusterStatus
	if c.post(node, "ClusterStatus", object{}, &status) != nil {
		return false
	}
	up := slices.DeleteFunc(status.Members, func(m member) bool { return !m.Reachable })
	if 2*len(up) <= len(c.nodes) && c.post(node, "GetPolicy?stale", object{}, nil) != nil {
		return false
	}
	return !slices.ContainsFunc(up, func(m member) bool { return m.Name == status.Node && m.Sick != "" })
}

// checkCluster sends hedged requests for the status, and moves to the first good node.
func (c *connection) checkCluster() {
	if !c.checking.TryLock() {
		return
	}
	defer c.checking.Unlock()
	answers := make(chan string, len(c.nodes)) // a good node, or ""
	next, _ := c.servingNode()
	for asked, failed := 0, 0; failed < len(c.nodes); {
		node := next
		if asked < len(c.nodes) {
			go func() { // it ends with c.ctx at the latest
				if !c.isGood(node) {
					node = ""
				}
				answers <- node
			}()
			asked, next = asked+1, c.nodeAfter(next)
		}
		select {
		case node := <-answers:
			if node != "" {
				c.useNode(node)
				return
			}
			failed++
		case <-time.After(hedgeAfter):
		}
	}
}

// frame is what a watch receives.
type frame struct {
	Message   struct{ ID, Kind, Body string }
	Event     event
	KeepAlive *struct{ Nodes string }
	Error     any
}

type event struct {
	ID, Kind, MessageID string
	Alarms              []alarm
}

type alarm struct{ Message struct{ Body string } }

// watch passes on all frames after an ID, across failovers, until the tab is closed.
func (c *connection) watch(after string, onFrame func(frame)) {
	node, digest := c.home, ""
	for attempts := 0; c.ctx.Err() == nil; {
		began := time.Now()
		opened, whileServes := c.runSocket(node, after, func(f frame) {
			after = max(after, f.Message.ID, f.Event.ID)
			if f.KeepAlive != nil && f.KeepAlive.Nodes != digest {
				digest = f.KeepAlive.Nodes
				c.spawn(c.checkCluster)
			}
			onFrame(f)
		})
		attempts++
		if opened && time.Since(began) > stableAfter {
			attempts = 0
		}
		node = c.backOff(attempts, node, whileServes.Err() != nil)
	}
}

// runSocket runs one WebSocket until it closes, or another node takes over.
func (c *connection) runSocket(node, after string, onFrame func(frame)) (opened bool, whileServes context.Context) {
	slowOpen := slowCall
	if c.isBaseline {
		slowOpen = 5500 * time.Millisecond
	}
	slow := time.AfterFunc(slowOpen, c.checkCluster)
	_, whileServes = c.servingNode()
	socket, _, err := websocket.Dial(whileServes, "wss://"+node+"/watch", &websocket.DialOptions{HTTPClient: c.sockets})
	slow.Stop()
	if err != nil {
		return false, whileServes
	}
	defer func() { _ = socket.CloseNow() }() // it may be closed already
	whileServes = c.useNode(node)
	request := object{"authorization": c.authorization, "user": c.user, "after": after, "own": true, "events": true}
	if wsjson.Write(whileServes, socket, request) != nil {
		return true, whileServes
	}
	c.spawn(c.checkCluster)
	for {
		var f frame
		if wsjson.Read(whileServes, socket, &f) != nil || f.Error != nil {
			return true, whileServes
		}
		onFrame(f)
	}
}
