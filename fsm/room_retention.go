package fsm

import (
	"time"

	"go.etcd.io/bbolt"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm/internal/checkpoint"
)

// Retention bounds a room's history by count, size and age. A new message makes the room drop its
// oldest ones when it is over the count or the size. For age, the leader periodically asks
// RoomsPastRetention, and proposes a command that runs applyRetention.

// capacity returns how much a room can hold, without edits.
func (st *state) capacity(r *room) volume {
	limits := volume{st.limits.MailboxMessages, st.limits.MailboxBytes}
	if keep := uint64(r.settings.RetentionMessages); keep > 0 {
		limits.messages = min(limits.messages, keep)
	}
	return limits
}

// countOverRetention returns how many of its oldest messages a room must drop, so that new
// messages of the given count and total size fit its retention setting and the mailbox limits.
// Edits do not count against these.
func (st *state) countOverRetention(box *mailbox, r *room, messages, size uint64) int {
	limit := st.capacity(r).messages
	_, bytes := st.sizeWithoutEdits(box, int(box.count()))
	l := st.editIndexes[box.incarnation]
	n := l.countOverLimit(box, limit-messages)
	for {
		_, dropped := st.sizeWithoutEdits(box, n)
		if bytes-dropped+size <= st.limits.MailboxBytes {
			return n
		}
		// Also drop the next message that is not an edit.
		n = l.indexOfNonEdit(box, n-l.editsAmongFirst(box, n)) + 1
	}
}

// dropOldest deletes a room's n oldest messages. It remembers the position of the last one, so
// that a watch can tell a member who had not seen it that messages are missing.
func (st *state) dropOldest(box *mailbox, n int) {
	box.lastDropped = st.directory.position(box, n-1)
	st.removeOldest(box, n)
}

// maxRetentionBatch is the maximum number of messages that one command deletes because of their age.
const maxRetentionBatch = 1000

// applyRetention deletes up to maxRetentionBatch messages that are older than a room's retention
// period.
func (st *state) applyRetention(name string) {
	r, box := st.rooms[name], st.directory.get(name)
	if r == nil || r.settings.RetentionDays == 0 {
		return
	}
	cutoff := st.now - r.retention()
	limit := min(int(box.count()), maxRetentionBatch)
	n := 0
	for n < limit && st.loadMessage(st.directory.position(box, n), nil).time < cutoff {
		n++
	}
	if n > 0 {
		st.dropOldest(box, n)
	}
}

// retention returns the room's retention period in nanoseconds, or 0 if it has none.
func (r *room) retention() int64 {
	return min(int64(r.settings.RetentionDays), maxRetentionDays) * int64(24*time.Hour)
}

// RoomsPastRetention returns the folded names of up to max rooms whose oldest message has outlived
// the room's retention period. It goes by [Config.Now], because the state's time stands still while the
// cluster is idle.
func (f *FSM) RoomsPastRetention(max int) (names []string) {
	now := f.cfg.Now().UnixNano()
	type oldest struct {
		name   string
		cutoff int64 // messages from before this time have expired
		page   page
	}
	var rooms []oldest
	answer := f.query(func(st *state) {
		for name, r := range st.rooms {
			if box := st.directory.get(name); r.settings.RetentionDays > 0 && box.count() > 0 {
				o := oldest{name: name, cutoff: now - r.retention(), page: page{limit: 1}}
				o.page.add(st, box, 0, 1, "")
				o.page.copyRecent(st)
				rooms = append(rooms, o)
			}
		}
	}, func(tx *bbolt.Tx) (parley.Result, error) {
		mail := checkpoint.Mail.Cursor(tx)
		for _, o := range rooms {
			m, err := o.page.message(mail, &o.page.items[0])
			if err != nil || len(names) == max {
				return parley.Result{}, err
			}
			if m.time < o.cutoff {
				names = append(names, o.name)
			}
		}
		return parley.Result{}, nil
	})
	if !answer.Code.IsAnswer() {
		return nil
	}
	return names
}

// AddApplyRetention appends a command that deletes messages which are older than the retention of
// their room allows. room is a name from [FSM.RoomsPastRetention].
func (b *Batch) AddApplyRetention(room string) { b.addLeaderCommand(&applyRetentionCmd{room}) }

// applyRetentionCmd deletes a room's expired messages. It carries no cut-off time, so that the
// retention setting in force when it is applied decides.
type applyRetentionCmd struct{ Room string }

func (c *applyRetentionCmd) apply(st *state, _ origin) reply {
	st.applyRetention(c.Room)
	return reply{}
}
