package fsm

import (
	"container/heap"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm/internal/ngram"
)

const (
	planMessages = 256  // messages that are planned for one step of a search
	planSample   = 2048 // messages that a search plans before it judges whether the index helps
	lookupCost   = 5    // looking up one message takes about as long as scanning this many
)

// searchPlan lists the messages that the search index cannot exclude, newest first. It is a k-way merge
// over the searched histories, which consults the index only as far as the search gets.
type searchPlan struct {
	index *searchIndex
	query ngram.Query
	end   uint64 // the plan covers the messages with a lower ID; the others must be scanned

	unopened  []*searchRun // runs that are not in the heap yet
	runs      runHeap
	positions []uint64 // what to read next, newest first

	// These estimate whether a scan would be faster.
	share           float64 // the searched histories' part of all stored messages
	checked, passed uint64  // messages that the index was asked about, and those that it did not exclude
	planned         int
}

// searchRun yields the positions to read in one history.
type searchRun struct {
	history   parley.Incarnation
	positions []uint64 // oldest first
	end       uint64   // the index has yet to be asked about the messages with a lower number
}

func newSearchPlan(x *searchIndex, words []string) searchPlan {
	return searchPlan{index: x, query: ngram.NewQuery(words), end: x.next.Load() &^ copyMask}
}

// add includes the n oldest messages of a history, as far as the index covers them.
func (p *searchPlan) add(st *state, box *mailbox, n int) {
	if p.end == 0 {
		return
	}
	n = min(n, st.directory.countUpTo(box, p.end-1))
	if n == 0 {
		return
	}
	p.share += float64(box.count()) / float64(st.messages)
	p.unopened = append(p.unopened, &searchRun{history: box.incarnation, end: box.removed + uint64(n) + 1})

	// A message whose edit is not indexed yet must be read, whatever its filter says.
	var edited []uint64
	edits := st.editIndexes[box.incarnation]
	for _, edit := range edits.byOriginal[:edits.countEditsUpTo(st.directory.position(box, n-1))] {
		if edit.pos >= p.end {
			edited = append(edited, edit.original|edit.pos&copyMask)
		}
	}
	if len(edited) > 0 {
		p.unopened = append(p.unopened, &searchRun{positions: edited})
	}
}

// extend fills up p.positions with messages whose ID is less than before. If it stays empty, none are left.
func (p *searchPlan) extend(f *FSM, before uint64) {
	p.index.mu.RLock() // only once, because each time may mean waiting for a step of the indexer
	defer p.index.mu.RUnlock()
	for _, run := range p.unopened {
		if pos, ok := p.take(f, run); ok {
			heap.Push(&p.runs, runHead{pos, run})
		}
	}
	p.unopened = nil
	if n := len(p.positions); n > 0 {
		before = p.positions[n-1]
	}
	for len(p.runs) > 0 && len(p.positions) < planMessages {
		head := &p.runs[0]
		if head.pos < before { // an edited message can come up more than once
			before = head.pos
			p.positions = append(p.positions, head.pos)
			p.planned++
		}
		if pos, ok := p.take(f, head.run); ok {
			head.pos = pos
			heap.Fix(&p.runs, 0)
		} else {
			heap.Pop(&p.runs)
		}
	}
}

// take removes the newest position from a run. It returns false if the run is exhausted.
func (p *searchPlan) take(f *FSM, run *searchRun) (pos uint64, ok bool) {
	if len(run.positions) == 0 && run.end > 0 {
		p.refill(f, run)
	}
	last := len(run.positions) - 1
	if last < 0 {
		return 0, false
	}
	pos, run.positions = run.positions[last], run.positions[:last]
	return pos, true
}

// refill asks the index for the next messages of a run. If the history has dropped them, it has no older ones either.
func (p *searchPlan) refill(f *FSM, run *searchRun) {
	span := p.index.previous(run.history, p.query, run.end)
	f.mu.RLock()
	defer f.mu.RUnlock()
	box := f.st.directory.history(run.history)
	if box == nil {
		return
	}
	oldest := box.removed + 1
	from := max(span.From, oldest)
	for number := from; number < min(span.To, box.added+1); number++ {
		run.positions = append(run.positions, f.st.directory.position(box, int(number-oldest)))
	}
	p.passed += uint64(len(run.positions))
	p.checked += run.end - min(from, run.end)
	run.end = span.From
}

// isSlowerThanScan reports whether the index excludes too little, as it does for very short or common words.
func (p *searchPlan) isSlowerThanScan() bool {
	return p.planned >= planSample && lookupCost*p.share*float64(p.passed) > float64(p.checked)
}

// runHead is a run with the position that was last taken from it.
type runHead struct {
	pos uint64
	run *searchRun
}

// runHeap implements [heap.Interface], with the newest position on top.
type runHeap []runHead

func (h runHeap) Len() int           { return len(h) }
func (h runHeap) Less(i, j int) bool { return h[i].pos > h[j].pos }
func (h runHeap) Swap(i, j int)      { h[i], h[j] = h[j], h[i] }
func (h *runHeap) Push(head any)     { *h = append(*h, head.(runHead)) }

func (h *runHeap) Pop() any {
	last := (*h)[len(*h)-1]
	*h = (*h)[:len(*h)-1]
	return last
}
