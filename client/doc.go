// Package client is the Go client for a Parley cluster. It implements [parley.Service] over
// the framed protocol.
//
//	c, err := client.New(client.Config{Servers: []string{"a:3000", "b:3000", "c:3000"}})
//	if err != nil { … }
//	defer c.Close()
//	s := c.Session()
//	r, err := s.Do(ctx, parley.Send{From: "ann", To: "bob", Body: "hello"})
//
// # After a failure
//
// Commands are pipelined over one connection. When the connection or the leader fails,
// the client connects to the next leader. There a [parley.Session] retries all unanswered
// commands, in order and with the same sequence numbers, so that each takes effect once.
// Watches resume after their last message. Commands without a session are not retried,
// because the cluster could not deduplicate them.
//
// # The search for the leader
//
// The client asks any server that it knows, and a follower redirects it to the leader.
// The client refreshes its list of addresses from the cluster, so it does not depend on
// the configured ones. If the follower is near and the leader far away, the client stays at the
// follower, which forwards its commands.
//
// # Timeouts
//
// Every call keeps trying until its context is done. Its error then includes the last
// failure. Retries use exponential backoff with jitter, up to a second. [Config.Window]
// limits the pending commands; beyond it, Start blocks.
package client
