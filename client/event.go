package client

import (
	"fmt"
	"time"
)

// EventKind is a kind of [Event].
type EventKind uint8

// The kinds of events.
const (
	Connected  EventKind = iota + 1 // to Node at Addr
	Lost                            // the connection to Node at Addr, because of Err
	Redirected                      // a server names Node at Addr as the leader; repeats are left out
	Retrying                        // all servers failed, because of Err; the next attempt is in Wait
)

// Event is a change of the connection, for logs and people.
type Event struct {
	Kind EventKind
	Time time.Time
	Node string        // node id
	Addr string        // host:port
	Err  error         // Lost, Retrying
	Wait time.Duration // Retrying

	// FailedAt says, for Connected, when the previous connection was lost, or since when it had left
	// requests unanswered. It is zero for the first connection, and if the previous one still worked.
	FailedAt time.Time
}

// String describes the event in a few words.
func (e Event) String() string {
	switch e.Kind {
	case Connected:
		return fmt.Sprintf("connected to %s (%s)", e.Node, e.Addr)
	case Lost:
		return fmt.Sprintf("lost %s (%s): %v", e.Node, e.Addr, e.Err)
	case Redirected:
		return fmt.Sprintf("redirected to %s (%s)", e.Node, e.Addr)
	case Retrying:
		return fmt.Sprintf("retrying in %v: %v", e.Wait.Round(time.Millisecond), e.Err)
	}
	return fmt.Sprintf("event %d", e.Kind)
}

// emit logs the event and calls the callback.
func (c *Client) emit(e Event) {
	e.Time = time.Now()
	c.eventMu.Lock()
	defer c.eventMu.Unlock()
	switch {
	case e.Kind == Connected:
		c.lastRedirect = ""
	case e.Kind == Redirected && c.lastRedirect == e.Node:
		return // followers name a dead leader until they have elected another
	case e.Kind == Redirected:
		c.lastRedirect = e.Node
	}
	c.log.Debug("client: " + e.String())
	if c.cfg.Events != nil {
		c.cfg.Events(e)
	}
}
