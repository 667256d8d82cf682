package harness

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/cmd/parley/chaos/check"
	"github.com/parley-chat/parley/internal/pause"
	"github.com/parley-chat/parley/internal/wait"
)

// Load sends and reads messages through the client library, and logs them so that their delivery
// can be checked. Each sender writes to the mailboxes round-robin, with up to inFlight messages
// pending. Each mailbox has one reader.
type Load struct {
	t          *testing.T
	Log        *check.Log    // what was sent, acknowledged and delivered
	Client     client.Config // configuration of the senders
	prefix     string        // prepended to the names of users and senders
	Users      []string      // owners of the mailboxes
	NumClients int           // number of senders and readers

	senders, readers         sync.WaitGroup
	stopSending, stopReading context.CancelFunc
	Acked                    atomic.Int64    // number of acknowledged messages
	Latency                  LatencyRecorder // time until a message is acknowledged
	every                    time.Duration   // interval between two messages of one sender; 0 means no pause
	Strict                   atomic.Bool     // while set, a message that times out or has an unknown outcome fails the test
}

// inFlight is how many messages of one sender may be pending.
const inFlight = 16

// StartLoad creates the mailboxes, and starts senders and readers. rate is the number of
// messages per second of all senders together; 0: as many as possible.
func StartLoad(t *testing.T, cfg client.Config, prefix string, senders, mailboxes, rate int) *Load {
	t.Helper()
	l := &Load{t: t, Log: check.NewLog(), Client: cfg, prefix: prefix, NumClients: senders + mailboxes}
	if rate > 0 {
		l.every = time.Duration(senders) * time.Second / time.Duration(rate)
	}
	s := NewClientWith(t, cfg).Session()
	for i := range mailboxes {
		u := fmt.Sprintf("%sbox%d", prefix, i)
		MustDo(t, s, parley.CreateUser{Name: u, Password: l.credentials().Password})
		l.Users = append(l.Users, u)
	}
	l.startReaders()
	ctx, cancel := context.WithCancel(context.WithoutCancel(t.Context()))
	l.stopSending = cancel
	for i := range senders {
		l.senders.Go(func() { l.send(ctx, fmt.Sprintf("%ssender%d", prefix, i)) })
	}
	t.Cleanup(func() {
		l.stopSending()
		l.senders.Wait()
		l.stopReading()
		l.readers.Wait()
	})
	return l
}

// credentials returns the senders' login, or the zero value if they are anonymous.
func (l *Load) credentials() (who parley.Credentials) {
	if l.Client.Credentials != nil {
		who, _ = l.Client.Credentials(l.t.Context())
	}
	return who
}

// ConfigFor returns the client configuration for a user. If the senders log in, the user does so
// too, with the same password.
func (l *Load) ConfigFor(user string) client.Config {
	cfg, who := l.Client, l.credentials()
	if who.User != "" {
		who.User = user
		cfg.Credentials = client.Static(who)
	}
	return cfg
}

// startReaders starts one reader for each mailbox.
func (l *Load) startReaders() {
	ctx, cancel := context.WithCancel(context.WithoutCancel(l.t.Context()))
	l.stopReading = cancel
	for _, u := range l.Users {
		r := l.Log.Reader("reader", u)
		c := NewClientWith(l.t, l.ConfigFor(u))
		l.readers.Go(func() {
			for m, err := range c.Receive(ctx, u, 0) {
				if err != nil {
					if ctx.Err() == nil {
						l.t.Errorf("reading %s: %v", u, err)
					}
					return
				}
				r.Deliver(m)
			}
		})
	}
}

func (l *Load) send(ctx context.Context, from string) {
	c := NewClientWith(l.t, l.Client)
	s := c.Session()
	slots := make(chan struct{}, inFlight)
	next := time.Now()
	for i := 0; ; i++ {
		pause.For(ctx, time.Until(next))
		next = next.Add(l.every)
		select {
		case slots <- struct{}{}:
		case <-ctx.Done():
			for range inFlight { // wait until all pending messages have completed
				slots <- struct{}{}
			}
			return
		}
		began, strict := time.Now(), l.Strict.Load()
		sctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), wait.Timeout)
		l.Log.Start(sctx, s, check.Stream{From: from, To: l.Users[i%len(l.Users)]}, func(err error) {
			defer func() { cancel(); <-slots }()
			switch {
			case err == nil:
				l.Acked.Add(1)
				l.Latency.add(time.Since(began))
			case strict && l.Strict.Load() || parley.CodeOf(err).IsAnswer():
				l.t.Errorf("%s after %v: %v", time.Now().Format("15:04:05.000"), time.Since(began), err)
			}
		})
	}
}

// LatencyRecorder collects the latencies of acknowledged messages, from Reset until Percentile.
type LatencyRecorder struct {
	mu   sync.Mutex
	took []time.Duration // nil while not recording
}

// Reset discards the samples and starts recording.
func (l *LatencyRecorder) Reset() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.took = make([]time.Duration, 0, 1<<16)
}

func (l *LatencyRecorder) add(d time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.took != nil {
		l.took = append(l.took, d)
	}
}

// Percentile stops recording and returns the pth percentile. There must be at least one sample.
func (l *LatencyRecorder) Percentile(p int) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	slices.Sort(l.took)
	d := l.took[len(l.took)*p/100]
	l.took = nil
	return d
}

// AcksWithin reports whether another message is acknowledged within d.
func (l *Load) AcksWithin(d time.Duration) bool {
	before := l.Acked.Load()
	for deadline := time.Now().Add(d); ; time.Sleep(10 * time.Millisecond) { // between polls
		if l.Acked.Load() > before {
			return true
		}
		if time.Now().After(deadline) {
			return false
		}
	}
}

// AwaitAcks waits until n more messages have been acknowledged.
func (l *Load) AwaitAcks(n int64) {
	l.t.Helper()
	goal := l.Acked.Load() + n
	Eventually(l.t, func() error {
		if have := l.Acked.Load(); have < goal {
			return fmt.Errorf("%d of %d acknowledgements", have, goal)
		}
		return nil
	})
}

// Finish stops the senders, waits until the readers have every acknowledged message, and returns
// the verdict. It fails the test if the verdict is bad or nothing was acknowledged.
func (l *Load) Finish() check.Verdict {
	l.t.Helper()
	l.stopSending()
	l.senders.Wait()
	deadline := time.Now().Add(wait.Timeout)
	for l.Log.Missing() > 0 && time.Now().Before(deadline) {
		time.Sleep(20 * time.Millisecond) // between polls
	}
	l.stopReading()
	l.readers.Wait()
	v := l.Log.Verdict()
	if !v.OK() || v.Acknowledged == 0 {
		l.t.Errorf("%v", v)
		for _, p := range l.Log.Problems() {
			l.t.Log(p)
		}
	}
	return v
}
