package fsm

import (
	"errors"
	"fmt"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/pause"
)

var (
	_ raft.BatchingFSM        = (*FSM)(nil)
	_ raft.ConfigurationStore = (*FSM)(nil)
)

// ErrApplied is the response to a log entry that the state already includes, as in a replay after
// a restart. The entry is skipped, and its original results are no longer known.
var ErrApplied = errors.New("entry was applied before")

// Roughly how much work is applied under one acquisition of the state's lock. Releasing it in
// between keeps a large batch from starving queries.
const (
	maxOpsPerLock   = 2048
	maxBytesPerLock = 4 << 20
)

// Results has the results of the commands of one log entry, in order. It keeps them in compact form: a
// parley.Result has hundreds of bytes, and only the leader needs it.
type Results []reply

// At returns the result of the i-th command.
func (r Results) At(i int) parley.Result { return r[i].result() }

// Apply implements raft.FSM. The response is the entry's [Results]. It is an error if the entry was
// applied before (ErrApplied), or if the FSM has failed.
func (f *FSM) Apply(l *raft.Log) any { return f.ApplyBatch([]*raft.Log{l})[0] }

// ApplyBatch implements raft.BatchingFSM. The responses are those of Apply, and nil for
// configurations.
func (f *FSM) ApplyBatch(logs []*raft.Log) []any {
	responses, _ := f.ApplyEntries(logs)
	return responses
}

// ApplyEntries is ApplyBatch. It also reports whether the entries had no other commands than Send, Post and Ack,
// which change nobody's rights.
func (f *FSM) ApplyEntries(logs []*raft.Log) (responses []any, onlyMessages bool) {
	responses = make([]any, len(logs))
	onlyMessages = true
	for i := 0; i < len(logs); {
		n, err := f.applySome(logs[i:], responses[i:])
		onlyMessages = onlyMessages && areMessages(f.ops)
		i += n
		if err != nil {
			for ; i < len(logs); i++ {
				responses[i] = err
			}
		}
	}
	return responses, onlyMessages
}

func areMessages(ops []op) bool {
	for i := range ops {
		switch ops[i].command.(type) {
		case nil, *postCmd, *ackCmd: // nil is a Send
		default:
			return false
		}
	}
	return true
}

// StoreConfiguration implements raft.ConfigurationStore.
func (f *FSM) StoreConfiguration(index uint64, c raft.Configuration) {
	l := &raft.Log{Index: index, Term: f.term(), Type: raft.LogConfiguration, Data: raft.EncodeConfiguration(c)}
	f.ApplyBatch([]*raft.Log{l})
}

func (f *FSM) term() uint64 {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return f.st.term
}

// decoded is a decoded log entry. Its commands are FSM.ops[from:to].
type decoded struct {
	log      *raft.Log
	stamp    int64 // the leader's timestamp of the entry, in Unix nanoseconds
	from, to int
}

// applySome applies as many of the entries as fit one acquisition of the lock, and returns how
// many. An error means that the FSM has failed.
func (f *FSM) applySome(logs []*raft.Log, responses []any) (n int, err error) {
	if err := f.applyBackpressure(); err != nil {
		return 0, err
	}
	entries, decodeErr := f.decode(logs)
	f.mu.Lock()
	st := f.st
	urgentChanges := st.urgentChanges
	for i, e := range entries {
		if responses[i], err = f.applyEntry(st, e); err != nil {
			break
		}
		n++
	}
	st.endReadTx()
	if err == nil {
		err = st.err
	}
	events, index := st.events, st.index
	if st.urgentChanges != urgentChanges {
		pause.Notify(f.urgentChanged)
	}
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
		st.events = events[:0] // safe without the lock, because only this goroutine uses the slice
	}
	f.applied.advance(index)
	if err != nil {
		f.fail(err)
	}
	return n, err
}

// decode decodes entries until maxOpsPerLock or maxBytesPerLock is reached. If an entry cannot be
// decoded, it returns the entries before that one, and the error.
func (f *FSM) decode(logs []*raft.Log) (entries []decoded, err error) {
	clear(f.ops) // let the garbage collector free the previous batch's data
	f.ops = f.ops[:0]
	clear(f.entries)
	entries = f.entries[:0]
	defer func() { f.entries = entries }()
	size := 0
	for _, l := range logs {
		size += len(l.Data)
		if len(entries) > 0 && (len(f.ops) >= maxOpsPerLock || size > maxBytesPerLock) {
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

// applyEntry applies one log entry, and returns the response for Raft. The caller must hold f.mu.
func (f *FSM) applyEntry(st *state, e decoded) (response any, err error) {
	defer func() {
		if p := recover(); p != nil { // every node will crash on this entry, so tell the operator which it is
			panic(fmt.Sprintf("log entry %d of term %d: %v", e.log.Index, e.log.Term, p))
		}
	}()
	if e.log.Index <= st.index {
		return ErrApplied, nil
	}
	if e.log.Type == raft.LogConfiguration {
		st.applyConfiguration(e.log.Index, string(e.log.Data))
	} else {
		st.inFirstEntry = st.now == 0
		st.now = max(st.now, e.stamp)
		results := make(Results, e.to-e.from)
		for i := range results {
			results[i] = apply(st, &f.ops[e.from+i])
			if st.err != nil {
				return nil, st.err
			}
		}
		st.runFollowUps(e.log.Index, len(results))
		if st.err != nil {
			return nil, st.err
		}
		response = results
	}
	st.index, st.term = e.log.Index, e.log.Term
	st.active.logged += int64(len(e.log.Data))
	f.appliedBytes.Add(int64(len(e.log.Data)))
	return response, nil
}
