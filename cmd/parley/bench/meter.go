package bench

import (
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"
)

// kind is a kind of command. Mode Mixed reports each kind separately.
type kind int

const (
	kindSend kind = iota
	kindRead
	kinds
)

// Histograms record microseconds, up to an hour, with three significant digits.
const (
	unit    = time.Microsecond
	longest = int64(time.Hour / unit)
)

func newHistogram() *hdrhistogram.Histogram { return hdrhistogram.New(1, longest, 3) }

// meter is the clock of a run and records the results. Its times count from the
// beginning of the load.
type meter struct {
	epoch  time.Time
	begun  atomic.Int64  // when the load began, a time.Duration since epoch
	from   time.Duration // when the measured part begins
	to     atomic.Int64  // when it ends, a time.Duration; earlier after an interruption
	shards []*shard
	series []Point
}

// shard records the results of some of the senders. Sharding reduces lock contention.
type shard struct {
	m *meter

	mu     sync.Mutex
	recent *hdrhistogram.Histogram        // completed since the last point
	total  [kinds]*hdrhistogram.Histogram // begun in the measured part
	done   [kinds]int64                   // completed in the measured part
	errors int64
	late   int64 // commands that were due and never begun
}

func newMeter(from, to time.Duration) *meter {
	m := &meter{epoch: time.Now(), from: from}
	m.to.Store(int64(to))
	for range 2 * runtime.GOMAXPROCS(0) {
		s := &shard{m: m, recent: newHistogram()}
		for k := range s.total {
			s.total[k] = newHistogram()
		}
		m.shards = append(m.shards, s)
	}
	return m
}

// shard returns the shard of the nth sender.
func (m *meter) shard(n int) *shard { return m.shards[n%len(m.shards)] }

// begin starts the clock.
func (m *meter) begin() { m.begun.Store(int64(time.Since(m.epoch))) }

func (m *meter) now() time.Duration { return time.Since(m.epoch) - time.Duration(m.begun.Load()) }

func (m *meter) end() time.Duration { return time.Duration(m.to.Load()) }

// cut ends the measured part now, unless it has ended already.
func (m *meter) cut() {
	now := m.now()
	if now < m.end() {
		m.to.Store(int64(now))
	}
}

// measured reports whether t is in the measured part.
func (m *meter) measured(t time.Duration) bool { return t >= m.from && t < m.end() }

// count returns the value of d in a histogram.
func count(d time.Duration) int64 { return min(int64(d/unit), longest) }

// completed records a completed command.
func (s *shard) completed(k kind, start, end time.Duration) {
	v := count(end - start)
	s.mu.Lock()
	defer s.mu.Unlock()
	if end < s.m.end() {
		_ = s.recent.RecordValue(v) // fails only for values out of range
	}
	if s.m.measured(start) {
		_ = s.total[k].RecordValue(v)
	}
	if s.m.measured(end) {
		s.done[k]++
	}
}

// failed records a command that failed.
func (s *shard) failed(start time.Duration) {
	if !s.m.measured(start) {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.errors++
}

// behind records a command that was due and not begun before the end.
func (s *shard) behind(k kind, due time.Duration) {
	if !s.m.measured(due) {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.late++
	_ = s.total[k].RecordValue(count(s.m.end() - due))
}

// follow records a Point every second, and passes it to progress. The returned function ends the
// measured part and records a last Point.
func (m *meter) follow(progress func(Point)) (stop func()) {
	stopped := make(chan struct{})
	var done sync.WaitGroup
	done.Go(func() {
		last := time.Duration(0)
		for {
			next := last - (last-m.from)%time.Second // a full second, seen from m.from
			if next <= last {
				next += time.Second
			}
			t := time.NewTimer(next - m.now())
			select {
			case <-t.C:
				last = m.point(last, m.now(), progress)
			case <-stopped:
				t.Stop()
				if end := m.end(); end-last > time.Second/10 || len(m.series) == 0 {
					m.point(last, end, progress)
				}
				return
			}
		}
	})
	return func() {
		m.cut()
		close(stopped)
		done.Wait()
	}
}

// point records the Point for the interval from last to now, and returns now.
func (m *meter) point(last, now time.Duration, progress func(Point)) time.Duration {
	h := newHistogram()
	for _, s := range m.shards {
		s.mu.Lock()
		h.Merge(s.recent)
		s.recent.Reset()
		s.mu.Unlock()
	}
	p := Point{T: now - m.from, P50: quantile(h, 50), P99: quantile(h, 99)}
	if d := now - last; d > 0 {
		p.Rate = float64(h.TotalCount()) / d.Seconds()
	}
	if last >= m.from {
		m.series = append(m.series, p)
	} else {
		p.T = min(p.T, 0)
	}
	if progress != nil {
		progress(p)
	}
	return now
}

// quantile returns 0 for an empty histogram.
func quantile(h *hdrhistogram.Histogram, percent float64) time.Duration {
	return time.Duration(h.ValueAtPercentile(percent)) * unit
}

func latency(h *hdrhistogram.Histogram) Latency {
	return Latency{
		P50: quantile(h, 50), P90: quantile(h, 90), P99: quantile(h, 99), P999: quantile(h, 99.9),
		Max: time.Duration(h.Max()) * unit,
	}
}

// report returns the results after the run.
func (m *meter) report() Report {
	r := Report{Elapsed: max(0, m.end()-m.from), Series: m.series}
	all := newHistogram()
	var parts [kinds]Part
	for k := range kinds {
		h := newHistogram()
		var done int64
		for _, s := range m.shards {
			s.mu.Lock()
			h.Merge(s.total[k])
			done += s.done[k]
			s.mu.Unlock()
		}
		parts[k] = Part{Rate: perSecond(done, r.Elapsed), Latency: latency(h)}
		r.Done += done
		all.Merge(h)
	}
	for _, s := range m.shards {
		s.mu.Lock()
		r.Errors += s.errors
		r.Behind += s.late
		s.mu.Unlock()
	}
	r.Rate, r.Latency = perSecond(r.Done, r.Elapsed), latency(all)
	r.Sends, r.Reads = &parts[kindSend], &parts[kindRead]
	return r
}

func perSecond(n int64, d time.Duration) float64 {
	if d <= 0 {
		return 0
	}
	return float64(n) / d.Seconds()
}
