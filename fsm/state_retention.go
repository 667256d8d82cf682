package fsm

import (
	"time"

	"go.etcd.io/bbolt"

	"github.com/parley-chat/parley"
)

// countOverRetention returns how many of the oldest messages a room must drop, so that new ones of this size fit.
// Edits do not count.
func (st *state) countOverRetention(box *mailbox, r *room, messages, size uint64) int {
	most := st.limits.MailboxMessages
	if keep := uint64(r.settings.RetentionMessages); keep > 0 {
		most = min(most, keep)
	}
	_, bytes := st.sizeWithoutEdits(box, int(box.count()))
	l := st.editIndexes[box.incarnation]
	for n := l.countOverLimit(box, most-messages); ; n = l.indexOfNonEdit(box, n-l.editsAmongFirst(box, n)) + 1 {
		if _, dropped := st.sizeWithoutEdits(box, n); bytes-dropped+size <= st.limits.MailboxBytes {
			return n
		}
	}
}

// dropOldest deletes messages of a room, and keeps the position of the last of them. So a
// member that has not seen it learns that something is missing.
func (st *state) dropOldest(box *mailbox, n int) {
	box.lastDropped = st.directory.position(box, n-1)
	st.removeOldest(box, n)
}

// maxRetentionBatch is the maximum number of messages that one command deletes because of their age.
const maxRetentionBatch = 1000

// applyRetention deletes the oldest messages of a room that are older than its settings say.
func (st *state) applyRetention(name string) {
	r, box := st.rooms[name], st.directory.get(name)
	if r == nil || r.settings.RetentionDays == 0 {
		return
	}
	n, oldest := 0, st.now-r.retention()
	for n < min(int(box.count()), maxRetentionBatch) && st.loadMessage(st.directory.position(box, n), nil).time < oldest {
		n++
	}
	if n > 0 {
		st.dropOldest(box, n)
	}
}

// retention returns how long a room keeps its messages, in nanoseconds.
func (r *room) retention() int64 {
	return min(int64(r.settings.RetentionDays), maxRetentionDays) * int64(24*time.Hour)
}

// RoomsPastRetention returns rooms that keep messages for longer than their settings say, at most max.
func (f *FSM) RoomsPastRetention(max int) (names []string) {
	type oldest struct {
		name string
		time int64
		page page
	}
	var rooms []oldest
	answer := f.query(func(st *state) {
		for name, r := range st.rooms {
			if box := st.directory.get(name); r.settings.RetentionDays > 0 && box.count() > 0 {
				o := oldest{name: name, time: st.now - r.retention(), page: page{limit: 1}}
				o.page.add(st, box, 0, 1, "")
				o.page.copyRecent(st)
				rooms = append(rooms, o)
			}
		}
	}, func(tx *bbolt.Tx) (parley.Result, error) {
		mail := tx.Bucket(bucketMail.name).Cursor()
		for _, o := range rooms {
			m, err := o.page.message(mail, &o.page.items[0])
			if err != nil || len(names) == max {
				return parley.Result{}, err
			}
			if m.time < o.time {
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
