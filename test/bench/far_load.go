package main

import (
	"context"
	crand "crypto/rand"
	"encoding/base64"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/parley-chat/parley/internal/pause"
)

// operationTimeout is how long a measured send or read may take before it counts as failed.
const operationTimeout = 20 * time.Second

// samples collects durations. It is safe for concurrent use.
type samples struct {
	mu        sync.Mutex
	durations []time.Duration
	failures  int
	lastError error
}

// add records a duration. A failed operation counts with the time until it failed.
func (s *samples) add(d time.Duration, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.durations = append(s.durations, d)
	if err != nil {
		s.failures++
		s.lastError = err
	}
}

// measure calls an operation and records its duration.
func (s *samples) measure(ctx context.Context, operation func(context.Context) error) {
	ctx, cancel := context.WithTimeout(ctx, operationTimeout)
	defer cancel()
	began := time.Now()
	err := operation(ctx)
	s.add(time.Since(began), err)
}

// counts returns the number of samples, and how many of them are failures.
func (s *samples) counts() (all, failed int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.durations), s.failures
}

// percentile returns the pth percentile, or 0 if there are no samples.
func (s *samples) percentile(p int) time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.durations) == 0 {
		return 0
	}
	slices.Sort(s.durations)
	return s.durations[min(len(s.durations)-1, len(s.durations)*p/100)]
}

func (s *samples) String() string {
	all, failed := s.counts()
	text := fmt.Sprintf("p50 %s, p99 %s, %d samples", formatTime(s.percentile(50)), formatTime(s.percentile(99)), all)
	if failed > 0 {
		s.mu.Lock()
		defer s.mu.Unlock()
		text += fmt.Sprintf(", %d FAILED (%.100s)", failed, s.lastError)
	}
	return text
}

// openLoop calls each operation rate times a second for a duration, at random times (a Poisson
// process), whether or not earlier calls have returned. It waits for all calls.
func openLoop(ctx context.Context, rate float64, duration time.Duration, operations []func()) {
	ctx, cancel := context.WithTimeout(ctx, duration)
	defer cancel()
	var calls sync.WaitGroup
	for _, operation := range operations {
		calls.Go(func() {
			for pause.For(ctx, time.Duration(rand.ExpFloat64()/rate*float64(time.Second))) {
				calls.Go(operation)
			}
		})
	}
	calls.Wait()
}

// chatLoad sends and reads at some nodes, and keeps the latencies by node.
type chatLoad struct {
	sends, reads [3]samples
}

// readersPerNode is the number of connections over which the reads at a node are spread. They stand
// for different people, and a server may limit the concurrent queries of one connection.
const readersPerNode = 12

// runChatLoad sends and reads rate times a second at each of the nodes. A message begins with its
// node and the time at which it was sent. The first seconds open connections and are not measured.
func (c *farCluster) runChatLoad(
	ctx context.Context, nodes []int, rate float64, duration time.Duration,
) (*chatLoad, error) {
	var readers [3][]farClient
	for _, i := range nodes {
		for range readersPerNode {
			reader, err := c.newClient(i)
			if err != nil {
				return nil, err
			}
			readers[i] = append(readers[i], reader)
		}
	}
	run := func(duration time.Duration, body func(node int) string) *chatLoad {
		load := new(chatLoad)
		var operations []func()
		for _, i := range nodes {
			send := func(ctx context.Context) error { return c.clients[i].send(ctx, chatRoom, body(i)) }
			operations = append(operations,
				func() { load.sends[i].measure(ctx, send) },
				func() { load.reads[i].measure(ctx, readers[i][rand.N(readersPerNode)].read) },
			)
		}
		openLoop(ctx, rate, duration, operations)
		return load
	}
	run(farWarmup, func(int) string { return randomText(messageBytes) })
	return run(duration, stampedText), context.Cause(ctx)
}

const farWarmup = 3 * time.Second

// processStart is the origin of the stamps in messages, which use the monotonic clock.
var processStart = time.Now()

// stampedText returns the body of a message that is sent now at a node.
func stampedText(node int) string {
	stamp := fmt.Sprintf("sent %d %d ", node, time.Since(processStart))
	return stamp + randomText(messageBytes-len(stamp))
}

// parseStamp returns where a message of stampedText was sent, and how long ago.
func parseStamp(body string) (node int, age time.Duration, ok bool) {
	var sent time.Duration
	_, err := fmt.Sscanf(body, "sent %d %d", &node, &sent)
	return node, time.Since(processStart) - sent, err == nil
}

func randomBytes(size int) []byte {
	b := make([]byte, size)
	_, _ = crand.Read(b) // never fails
	return b
}

// randomText returns text that no system can compress much.
func randomText(size int) string { return base64.StdEncoding.EncodeToString(randomBytes(size))[:size] }

// timePlainTCP returns how long it takes to connect from one node's host to another's, send size bytes,
// and learn that they have arrived.
func (c *farCluster) timePlainTCP(ctx context.Context, from, to, size int) (time.Duration, error) {
	ln, err := c.wan.Listen(farHosts[to])
	if err != nil {
		return 0, err
	}
	defer ln.Close()
	go func() {
		conn, err := ln.Accept()
		if err != nil {
			return
		}
		defer conn.Close()
		if _, err := io.CopyN(io.Discard, conn, int64(size)); err == nil {
			_, _ = conn.Write([]byte{1}) // if this fails, the sender's read fails
		}
	}()
	content := make([]byte, size)
	began := time.Now()
	conn, err := c.wan.Dial(ctx, farHosts[from], "tcp", ln.Addr().String())
	if err != nil {
		return 0, err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	if _, err := conn.Write(content); err != nil {
		return 0, err
	}
	_, err = io.ReadFull(conn, make([]byte, 1))
	return time.Since(began), err
}
