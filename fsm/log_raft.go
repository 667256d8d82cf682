package fsm

import (
	"errors"
	"fmt"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley"
)

var (
	_ raft.BatchingFSM        = (*FSM)(nil)
	_ raft.ConfigurationStore = (*FSM)(nil)
)

// ErrApplied is the response to an entry that is already part of the state. Its results
// are not known any more.
var ErrApplied = errors.New("entry was applied before")

// applySome holds the lock for about this many commands or bytes. Then queries get a turn.
const (
	maxOpsPerLock   = 2048
	maxBytesPerLock = 4 << 20
)

// Apply implements raft.FSM. The response is a []parley.Result with one result for each
// command of the entry. It is an error if the entry was applied before (ErrApplied) or if
// the FSM has failed.
func (f *FSM) Apply(l *raft.Log) any { return f.ApplyBatch([]*raft.Log{l})[0] }

// ApplyBatch implements raft.BatchingFSM. The responses are those of Apply, and nil for
// configurations.
func (f *FSM) ApplyBatch(logs []*raft.Log) []any {
	responses := make([]any, len(logs))
	for i := 0; i < len(logs); {
		n, err := f.applySome(logs[i:], responses[i:])
		if i += n; err != nil {
			for ; i < len(logs); i++ {
				responses[i] = err
			}
		}
	}
	return responses
}

// StoreConfiguration implements raft.ConfigurationStore.
func (f *FSM) StoreConfiguration(index uint64, c raft.Configuration) {
	f.ApplyBatch([]*raft.Log{{Index: index, Term: f.term(), Type: raft.LogConfiguration, Data: raft.EncodeConfiguration(c)}})
}

func (f *FSM) term() uint64 {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return f.st.term
}

// decoded is a decoded entry. Its commands are f.ops[from:to].
type decoded struct {
	log      *raft.Log
	stamp    int64
	from, to int
}

// applySome applies the first entries and returns their number. An error means that the
// FSM has failed.
func (f *FSM) applySome(logs []*raft.Log, responses []any) (n int, err error) {
	if err := f.applyBackpressure(); err != nil {
		return 0, err
	}
	entries, decodeErr := f.decode(logs)
	f.mu.Lock()
	st := f.st
	for i, e := range entries {
		if responses[i], err = f.applyEntry(st, e); err != nil {
			break
		}
		n++
	}
	if st.endReadTx(); err == nil {
		err = st.err
	}
	events, index := st.events, st.index
	if f.checkpointDue(st.active) {
		f.requestCheckpoint()
	}
	f.mu.Unlock()

	if err == nil {
		err = decodeErr
	}
	if len(events) > 0 {
		f.cfg.OnEvents(events)
		clear(events)
		st.events = events[:0] // only this goroutine uses it
	}
	f.applied.advance(index)
	if err != nil {
		f.fail(err)
	}
	return n, err
}

// decode decodes as many entries as applySome may apply. An error belongs to the entry
// after the returned ones.
func (f *FSM) decode(logs []*raft.Log) (entries []decoded, err error) {
	clear(f.ops) // frees the previous entries
	f.ops = f.ops[:0]
	clear(f.entries)
	entries = f.entries[:0]
	defer func() { f.entries = entries }()
	size := 0
	for _, l := range logs {
		if size += len(l.Data); len(entries) > 0 && (len(f.ops) >= maxOpsPerLock || size > maxBytesPerLock) {
			break
		}
		e := decoded{log: l, from: len(f.ops)}
		if l.Type == raft.LogCommand {
			if e.stamp, f.ops, err = decodeEntry(l.Data, l.Index, f.ops); err != nil {
				return entries, fmt.Errorf("log entry %d of term %d: %w", l.Index, l.Term, err)
			}
		}
		e.to = len(f.ops)
		entries = append(entries, e)
	}
	return entries, nil
}

// applyEntry applies one entry. The lock is held.
func (f *FSM) applyEntry(st *state, e decoded) (response any, err error) {
	defer func() {
		if p := recover(); p != nil { // every node will end here, and people need to find the entry
			panic(fmt.Sprintf("log entry %d of term %d: %v", e.log.Index, e.log.Term, p))
		}
	}()
	if e.log.Index <= st.index {
		return ErrApplied, nil
	}
	if e.log.Type == raft.LogConfiguration {
		st.confIndex, st.conf = e.log.Index, string(e.log.Data)
	} else {
		st.now = max(st.now, e.stamp)
		results := make([]parley.Result, e.to-e.from)
		for i := range results {
			results[i] = apply(st, &f.ops[e.from+i]).result()
			if st.err != nil {
				return nil, st.err
			}
		}
		response = results
	}
	st.index, st.term = e.log.Index, e.log.Term
	st.active.logged += int64(len(e.log.Data))
	return response, nil
}
