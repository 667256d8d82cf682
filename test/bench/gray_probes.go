package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/parley-chat/parley/internal/pause"
)

const (
	grayWindow   = 24 * time.Second       // is measured, from the start of the fault
	attemptEvery = 250 * time.Millisecond // each probe begins an attempt, whether or not earlier ones have ended
	slowAfter    = 500 * time.Millisecond // an attempt that takes longer is as bad as a failed one
	giveUpAfter  = 5 * time.Second        // an attempt that takes longer has failed
	alertAfter   = time.Second            // from the start of the fault until the alert is sent

	attemptsPerProbe = int(grayWindow / attemptEvery)
)

// figure names one way in which users can be without service. README.md defines them.
type figure string

const (
	writeHealthy figure = "write"
	readHealthy  figure = "read"
	clientWrite  figure = "client"
	readerDelay  figure = "reader"
	writeSick    figure = "sick write"
	readSick     figure = "sick read"
	longestPause figure = "pause"
	alertDelay   figure = "alert"
)

var allFigures = []figure{writeHealthy, readHealthy, clientWrite, readerDelay, writeSick, readSick, longestPause, alertDelay}

// figures are the seconds without service in one run.
type figures map[figure]float64

func (m figures) String() string {
	var parts []string
	for _, f := range allFigures {
		if seconds, ok := m[f]; ok {
			parts = append(parts, fmt.Sprintf("%s %.1f", f, seconds))
		}
	}
	return strings.Join(parts, ", ")
}

// attempt is the outcome of one attempt of a probe. Its times count from the start of the fault.
type attempt struct {
	began, ended time.Duration
	failed       bool
}

// sumBadTime returns the time that the failed and the slow attempts stand for.
func sumBadTime(attempts []attempt) (sum time.Duration) {
	for _, a := range attempts {
		if a.failed || a.ended-a.began > slowAfter {
			sum += attemptEvery
		}
	}
	return sum
}

// findLongestPause returns the longest part of the window in which no attempt ended with success.
func findLongestPause(attempts []attempt) (longest time.Duration) {
	ends := []time.Duration{0, grayWindow}
	for _, a := range attempts {
		if !a.failed {
			ends = append(ends, min(a.ended, grayWindow))
		}
	}
	slices.Sort(ends)
	for i := 1; i < len(ends); i++ {
		longest = max(longest, ends[i]-ends[i-1])
	}
	return longest
}

// probe makes the attempt with a number, which counts from 0.
type probe func(ctx context.Context, number int) error

// runProbe makes all attempts of a probe in the window that begins at start, and waits for them.
func runProbe(ctx context.Context, start time.Time, p probe) []attempt {
	attempts := make([]attempt, attemptsPerProbe)
	var running sync.WaitGroup
	for number := range attempts {
		if !pause.For(ctx, time.Duration(number)*attemptEvery-time.Since(start)) {
			break
		}
		running.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, giveUpAfter)
			defer cancel()
			began := time.Since(start)
			err := p(ctx, number)
			attempts[number] = attempt{began: began, ended: time.Since(start), failed: err != nil}
		})
	}
	running.Wait()
	return attempts
}

// checkPunctuality returns an error if so many attempts began late that the figures say more about this
// machine than about the system.
func checkPunctuality(attempts []attempt) error {
	late := 0
	for number, a := range attempts {
		if a.began-time.Duration(number)*attemptEvery > attemptEvery {
			late++
		}
	}
	if time.Duration(late)*attemptEvery > time.Second {
		return fmt.Errorf("the machine is too busy: %d attempts began over %v late; lower -parallel", late, attemptEvery)
	}
	return nil
}

// probeText returns a message that begins with a word for its label and number. Every fourth one needs
// more than one packet.
func probeText(label string, number int) string {
	size := messageBytes
	if number%4 == 0 {
		size = 2000
	}
	return fmt.Sprintf("%s-%d %s", label, number, randomText(size))
}

// The labels of the messages that the reader waits for.
const healthyLabel, greetingLabel = "healthy", "greeting"

// grayReader watches the messages, and records which have arrived. It is safe for concurrent use.
type grayReader struct {
	moves atomic.Int64 // the number of streams that have ended

	mu       sync.Mutex
	arrivals map[string]chan struct{} // by the first word of a message; closed when it has arrived
}

// follow watches a node until ctx is done. When the stream ends, it goes on at the next node.
func (r *grayReader) follow(ctx context.Context, c *grayCluster, node int) {
	for {
		err := c.direct.watch(ctx, node, r.deliver)
		if !pause.For(ctx, 50*time.Millisecond) {
			return
		}
		if r.moves.Add(1) == 1 {
			c.logf("the reader has left %s: %.150v", farHosts[node], err)
		}
		node = nextNode(node)
	}
}

// arrivalOf returns the channel for a message. mu is held.
func (r *grayReader) arrivalOf(body string) chan struct{} {
	word, _, _ := strings.Cut(body, " ")
	if r.arrivals[word] == nil {
		r.arrivals[word] = make(chan struct{})
	}
	return r.arrivals[word]
}

func (r *grayReader) deliver(body string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	arrival := r.arrivalOf(body)
	select {
	case <-arrival:
	default:
		close(arrival)
	}
}

// await waits until the message with a label and a number has arrived.
func (r *grayReader) await(ctx context.Context, label string, number int) error {
	r.mu.Lock()
	arrival := r.arrivalOf(probeText(label, number))
	r.mu.Unlock()
	select {
	case <-arrival:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// checkReader returns an error unless the reader gets a new message, and is still at the sick node.
func (c *grayCluster) checkReader(ctx context.Context, reader *grayReader) error {
	ctx, cancel := context.WithTimeoutCause(ctx, time.Minute, errors.New("the reader got no message within a minute"))
	defer cancel()
	if err := c.direct.write(ctx, c.healthy, probeText(greetingLabel, 0)); err != nil {
		return fmt.Errorf("writing before the fault: %w", err)
	}
	if err := reader.await(ctx, greetingLabel, 0); err != nil {
		return err
	}
	if reader.moves.Load() > 0 {
		return errors.New("the reader has left its node before the fault")
	}
	return nil
}

// checkRoles returns an error if the leader has changed since assignRoles.
func (c *grayCluster) checkRoles(ctx context.Context) error {
	want := c.third
	if c.row.sickLeader {
		want = c.sick
	}
	leader, _, err := c.awaitLeader(ctx, initialNodes)
	if err == nil && leader != want {
		return fmt.Errorf("%s has replaced the leader %s before the fault", farHosts[leader], farHosts[want])
	}
	return err
}

// listProbes returns the probes. All run in every row, so that the load is always the same.
func (c *grayCluster) listProbes(reader *grayReader) map[figure]probe {
	return map[figure]probe{
		writeHealthy: func(ctx context.Context, n int) error {
			return c.direct.write(ctx, c.healthy, probeText(healthyLabel, n))
		},
		writeSick:   func(ctx context.Context, n int) error { return c.direct.write(ctx, c.sick, probeText("sick", n)) },
		readHealthy: func(ctx context.Context, _ int) error { return c.direct.read(ctx, c.healthy) },
		readSick:    func(ctx context.Context, _ int) error { return c.direct.read(ctx, c.sick) },
		readerDelay: func(ctx context.Context, n int) error { return reader.await(ctx, healthyLabel, n) },
		clientWrite: func(ctx context.Context, _ int) error {
			return c.library.send(ctx, bulkRoom, randomText(messageBytes))
		},
	}
}

// measure injects the fault, and returns the figures of the window that follows.
func (c *grayCluster) measure(ctx context.Context) (figures, error) {
	// An error in the background cancels ctx, and so spoils the measurement.
	ctx, cancel := context.WithCancelCause(ctx)
	var background sync.WaitGroup
	defer background.Wait()
	defer cancel(nil)

	reader := &grayReader{arrivals: make(map[string]chan struct{})}
	background.Go(func() { reader.follow(ctx, c, c.sick) })
	if err := c.checkReader(ctx, reader); err != nil {
		return nil, err
	}
	if err := c.checkRoles(ctx); err != nil {
		return nil, err
	}
	if err := c.injectFault(); err != nil {
		return nil, err
	}
	for _, i := range initialNodes {
		background.Go(func() {
			if err := c.supervise(ctx, i); err != nil {
				cancel(err)
			}
		})
	}
	return c.runProbes(ctx, c.listProbes(reader))
}

// runProbes runs the probes and the alert side by side, and returns their figures.
func (c *grayCluster) runProbes(ctx context.Context, probes map[figure]probe) (figures, error) {
	start := time.Now()
	var running sync.WaitGroup
	var mu sync.Mutex
	attempts := make(map[figure][]attempt)
	for f, p := range probes {
		running.Go(func() {
			made := runProbe(ctx, start, p)
			mu.Lock()
			defer mu.Unlock()
			attempts[f] = made
		})
	}
	measured := make(figures)
	if c.has(alertDelay) {
		measured[alertDelay] = c.timeAlert(ctx).Seconds()
	}
	running.Wait()
	if err := context.Cause(ctx); err != nil {
		return nil, err
	}
	for f, made := range attempts {
		measured[f] = sumBadTime(made).Seconds()
	}
	measured[longestPause] = findLongestPause(attempts[writeHealthy]).Seconds()
	return measured, checkPunctuality(attempts[writeHealthy])
}

// timeAlert returns how long an alert takes that begins at the sick node, but at most grayWindow.
func (c *grayCluster) timeAlert(ctx context.Context) time.Duration {
	pause.For(ctx, alertAfter) // if ctx is done, the alert fails at once
	ctx, cancel := context.WithTimeout(ctx, grayWindow)
	defer cancel()
	began := time.Now()
	if c.direct.(alertSender).sendAlert(ctx, c.sick) != nil {
		return grayWindow
	}
	return time.Since(began)
}
