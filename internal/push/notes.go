package push

import (
	"encoding/json"
	"slices"
	"strings"
	"time"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/fsm"
)

// key says what a note is about. Notes are of three kinds:
//
//	delivery   a device has not got an alert yet                      all fields
//	pause      a conversation has rung for a user in the last minute  user, mailbox
//	round      an urgent message has rung                             mailbox, message
type key struct {
	user    string // folded
	mailbox string // see fsm.Alerts
	message parley.MessageID
	device  string // its key in the profile
}

func (k key) isDelivery() bool { return k.device != "" }
func (k key) isPause() bool    { return k.message == 0 }
func (k key) isRound() bool    { return k.user == "" }

func (k key) String() string {
	return k.user + "\x00" + k.mailbox + "\x00" + k.message.String() + "\x00" + k.device
}

func parseKey(s string) (k key) {
	k.user, s, _ = strings.Cut(s, "\x00")
	k.mailbox, s, _ = strings.Cut(s, "\x00")
	s, k.device, _ = strings.Cut(s, "\x00")
	k.message, _ = parley.ParseMessageID(s)
	return k
}

// note is what the next leader must know. The state has it as JSON.
type note struct {
	Rung  int64 `json:"rung,omitempty"`  // when, in milliseconds since 1970
	Round int   `json:"round,omitempty"` // of an urgent message: 1 in its first minute
	More  int   `json:"more,omitempty"`  // unread messages before the message of a delivery, or before Waiting

	// Of a pause.
	Waiting []parley.MessageID `json:"waiting,omitempty"` // the newest messages that ring when it ends
	Last    parley.MessageID   `json:"last,omitempty"`    // the newest message that has waited

	// Of a delivery.
	next     *attempt // nil: not prepared yet
	started  bool
	failures int
	retryAt  time.Time
}

func (n *note) age(now time.Time) time.Duration { return now.Sub(time.UnixMilli(n.Rung)) }

// notes are those of the state, with the changes of this step.
type notes struct {
	all     map[key]*note
	ofUser  map[string]int
	changed map[key]bool
}

func readNotes(stored map[string]string) notes {
	ns := notes{make(map[key]*note), make(map[string]int), make(map[key]bool)}
	for k, value := range stored {
		n := new(note)
		_ = json.Unmarshal([]byte(value), n) // an empty note is so old that it ends
		ns.put(parseKey(k), n)
	}
	clear(ns.changed)
	return ns
}

// put adds a note, or says that it has changed.
func (ns *notes) put(k key, n *note) {
	if ns.all[k] == nil {
		ns.ofUser[k.user]++
	}
	ns.all[k], ns.changed[k] = n, true
}

func (ns *notes) remove(k key) {
	delete(ns.all, k)
	if ns.ofUser[k.user]--; ns.ofUser[k.user] == 0 {
		delete(ns.ofUser, k.user)
	}
	ns.changed[k] = true
}

// Strangers can have many users, rooms and devices. When there are half of manyNotes, only users with less than
// their share get further alerts. When there are manyNotes, the share is fewNotes. Urgent alerts have twice the share.
const (
	manyNotes   = 50_000
	notesOfUser = 1000
	fewNotes    = 3
)

func (ns *notes) haveSpace(user string, urgent bool) bool {
	share := notesOfUser
	if len(ns.all) >= manyNotes {
		share = fewNotes
	}
	if urgent {
		share *= 2
	}
	return len(ns.all) < manyNotes/2 || ns.ofUser[user] < share
}

// perCommand is how many notes one command stores. Messages wait for the entry that has it.
const perCommand = 2048

// save stores the changes of a step, if there are any. The leader can crash between two commands. So deliveries
// come before the pauses and rounds which say that they exist, and the position comes last.
func (t *term) save(upTo parley.MessageID, gone []fsm.GoneDevice) error {
	var deliveries, others []fsm.Item
	for k := range t.changed {
		var value []byte
		if n := t.all[k]; n != nil {
			value, _ = json.Marshal(n) // it has only numbers
		}
		if it := (fsm.Item{Key: k.String(), Value: string(value)}); k.isDelivery() {
			deliveries = append(deliveries, it)
		} else {
			others = append(others, it)
		}
	}
	clear(t.changed)
	var commands []fsm.NotificationProgress
	for part := range slices.Chunk(gone, perCommand/32) {
		commands = append(commands, fsm.NotificationProgress{Gone: part})
	}
	for part := range slices.Chunk(append(deliveries, others...), perCommand) {
		commands = append(commands, fsm.NotificationProgress{Deliveries: part})
	}
	if len(commands) > 0 {
		commands[len(commands)-1].UpTo = upTo
	} else if upTo != 0 {
		commands = append(commands, fsm.NotificationProgress{UpTo: upTo})
	}
	for _, p := range commands {
		if err := t.store(p); err != nil {
			return err
		}
	}
	return nil
}
