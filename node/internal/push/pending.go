package push

import (
	"encoding/json"
	"slices"
	"strings"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm"
	"github.com/parley-chat/parley/internal/stopwatch"
)

// key identifies a record of pending work. The fields that are set tell the kinds apart:
//
//	kind      meaning                                                 fields
//	delivery  a device has yet to receive a notification              all
//	cooldown  a conversation has notified a user in the last minute   user, mailbox
//	reminder  an urgent message has notified, and will do so again    mailbox, message
//	receipt   a device shows an urgent message; see withdraw.go       all, and receipt
//	stream    what a device was last told of a webhook's alerts       all, and stream
type key struct {
	user    string // the case-folded name
	mailbox string // the conversation, as fsm.NotificationState names it
	message parley.MessageID
	device  string // the key of the device's item in the user's profile
	receipt bool
	stream  bool
	alerts  bool // the record is for alerts, and message is the ID of their table
}

func (k key) isDelivery() bool { return k.device != "" && !k.receipt && !k.stream }
func (k key) isCooldown() bool { return k.message == 0 }
func (k key) isReminder() bool { return k.user == "" }

func (k key) String() string {
	s := k.user + "\x00" + k.mailbox + "\x00" + k.message.String() + "\x00" + k.device
	if k.alerts {
		s = alertsPrefix + s
	}
	switch {
	case k.receipt:
		return receiptPrefix + s
	case k.stream:
		return streamPrefix + s
	}
	return s
}

// streamKey returns the key of the stream that belongs to a delivery.
func (k key) streamKey() key {
	k.stream = true
	return k
}

// These stand for the flags of a key. No name begins with them.
const (
	receiptPrefix = "\x01"
	streamPrefix  = "\x02"
	alertsPrefix  = "\x03"
)

func parseKey(s string) (k key) {
	s, k.receipt = strings.CutPrefix(s, receiptPrefix)
	s, k.stream = strings.CutPrefix(s, streamPrefix)
	s, k.alerts = strings.CutPrefix(s, alertsPrefix)
	k.user, s, _ = strings.Cut(s, "\x00")
	k.mailbox, s, _ = strings.Cut(s, "\x00")
	s, k.device, _ = strings.Cut(s, "\x00")
	k.message, _ = parley.ParseMessageID(s)
	return k
}

// record is a pending delivery, a cooldown, a reminder, a receipt or a stream. Its exported fields are replicated as
// JSON, so that the next leader can continue where this one stops.
type record struct {
	// Time is when a delivery was queued or a cooldown began, in Unix milliseconds of the cluster's time.
	Time int64 `json:"rung,omitempty"`
	// age measures the time since then.
	age stopwatch.Stopwatch
	// Reminder numbers the notifications of an urgent message, from 1 in its first minute.
	// It is 0 for other messages. For alerts, see queueStream.
	Reminder int `json:"round,omitempty"`
	// More counts the earlier unread messages, which a notification sums up as "(and 3 more)".
	More int `json:"more,omitempty"`

	// Only a reminder has this: the fsm.Urgent.Revision for which its deliveries were queued, plus 1.
	examined uint64

	// Only a cooldown has these.
	Waiting []parley.MessageID `json:"waiting,omitempty"` // the newest messages that it holds back
	Last    parley.MessageID   `json:"last,omitempty"`    // high-water mark, so that no message is added twice

	// Only a receipt has these. Its Time is that of the last notification, and then of the message's end.
	Shown        []int  `json:"shown,omitempty"`        // the reminders that the device has got, oldest first
	Conversation string `json:"conversation,omitempty"` // as the notifications have named it
	Outcome      string `json:"outcome,omitempty"`      // how the message has ended; "" while it is open

	// Only a stream has these. The receipt of a stream has Counted, too.
	Counted counted       `json:"counted,omitzero"`
	SentAt  time.Duration `json:"sent_at,omitempty"` // on the alert clock
	Button  string        `json:"button,omitempty"`  // see buttonOf

	// Only a delivery for alerts has these: whether it is more than a reminder, and of which alert.
	isNews bool
	newsOf fsm.AlertID

	// Only a delivery or a receipt has these. A new leader starts without them.
	next      *attempt // the prepared next attempt, or nil
	started   bool     // an attempt is in flight
	failures  int
	throttled bool // the last failure was a 429
	retryAt   time.Time
}

// isRetry reports whether the last attempt has failed for a reason of its own. Others can cause a 429.
func (n *record) isRetry() bool { return n.failures > 0 && !n.throttled }

// restart sets the time of a record to the present, and returns the record.
func (t *term) restart(n *record) *record {
	n.Time = t.stamp
	n.age = stopwatch.Start()
	return n
}

// pending is the leader's working copy of the replicated records, including the changes of the
// current step.
type pending struct {
	records  map[key]*record
	perUser  map[string]int // the number of records of each user, without receipts and those for alerts
	receipts int            // the number of receipts
	changed  map[key]bool   // the records that were put or removed since the last save

	alertsPerUser map[string]int // the number of streams and their deliveries of each user
	alertRecords  int            // their total
}

func newPending() pending {
	return pending{
		records: make(map[key]*record),
		perUser: make(map[string]int),
		changed: make(map[key]bool),

		alertsPerUser: make(map[string]int),
	}
}

// loadPending decodes the records that earlier leaders have stored. now is the cluster's time.
func loadPending(stored map[string]string, now time.Time) pending {
	p := newPending()
	for k, value := range stored {
		n := new(record)
		_ = json.Unmarshal([]byte(value), n) // a damaged record stays empty, so it soon expires
		// However old a delivery seems, it has time left for some attempts.
		n.age = stopwatch.Resume(now.Sub(time.UnixMilli(n.Time)), 0, retryFor-notifyInterval)
		p.put(parseKey(k), n)
	}
	clear(p.changed)
	return p
}

// put adds or replaces a record, and marks it for the next save.
func (p *pending) put(k key, n *record) {
	if p.records[k] == nil {
		p.addToCount(k, 1)
	}
	p.records[k] = n
	p.changed[k] = true
}

func (p *pending) remove(k key) {
	delete(p.records, k)
	p.addToCount(k, -1)
	p.changed[k] = true
}

func (p *pending) addToCount(k key, n int) {
	if k.receipt {
		p.receipts += n
		return
	}
	perUser := p.perUser
	if k.alerts {
		perUser = p.alertsPerUser
		p.alertRecords += n
	}
	perUser[k.user] += n
	if perUser[k.user] == 0 {
		delete(perUser, k.user)
	}
}

// Quotas for pending records, because an attacker can create many users, rooms and devices. Below
// half of maxRecords, no quota applies. From there on, each user may have userQuota records, and
// from maxRecords on only reducedUserQuota. Urgent messages get twice the quota.
const (
	maxRecords       = 50_000
	userQuota        = 1000
	reducedUserQuota = 3
)

// withinQuota reports whether another notification may be queued for a user.
func (p *pending) withinQuota(user string, urgent bool) bool {
	records, quota := len(p.records)-p.receipts-p.alertRecords, userQuota
	if records >= maxRecords {
		quota = reducedUserQuota
	}
	if urgent {
		quota *= 2
	}
	return records < maxRecords/2 || p.perUser[user] < quota
}

// userAlertQuota is how many records for alerts each user may have, once there are half of maxRecords of them. They
// have a quota of their own, so that chat cannot stop an alert, nor alerts a person's urgent message.
const userAlertQuota = 100

func (p *pending) withinAlertQuota(user string) bool {
	return p.alertRecords < maxRecords/2 || p.alertsPerUser[user] < userAlertQuota
}

// These limit the size of one command, because chat messages wait behind it in the log.
const (
	recordsPerCommand  = 2048
	devicesPerCommand  = 64
	verdictsPerCommand = 16
)

// saveDevices replicates which devices have begun or ceased to fail.
func (t *term) saveDevices(devices []fsm.DeviceReport) error {
	for part := range slices.Chunk(devices, devicesPerCommand) {
		if err := t.store(fsm.NotificationProgress{Devices: part}); err != nil {
			return err
		}
	}
	return nil
}

// save replicates the changes of a step, if there are any. That may take several commands, and the
// leader can crash between two of them. So the order matters: first the deliveries, then the
// cooldowns and reminders that rely on them, and last the high-water mark upTo.
func (t *term) save(upTo parley.MessageID) error {
	var deliveries, others []fsm.Item
	for k := range t.changed {
		var value []byte
		if n := t.records[k]; n != nil {
			value, _ = json.Marshal(n) // cannot fail: a record has only numbers and strings
		}
		it := fsm.Item{Key: k.String(), Value: string(value)}
		if k.isDelivery() {
			deliveries = append(deliveries, it)
		} else {
			others = append(others, it)
		}
	}
	clear(t.changed)
	var commands []fsm.NotificationProgress
	for part := range slices.Chunk(append(deliveries, others...), recordsPerCommand) {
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
