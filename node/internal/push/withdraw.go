package push

import (
	"encoding/json"
	"slices"

	"github.com/parley-chat/parley/api/parley"
)

// When an urgent message is confirmed, canceled or resolved, its notifications are withdrawn, so that
// nobody gets up for it later. For that, a receipt records which of them a device has got. Once the
// message has ended, the receipt is handled like a delivery, until it lists nothing any more.

// maxReceipts bounds the receipts, which count against no user's quota: they stay for as long as the
// message is open, and must not keep new notifications out. Beyond it, notifications are not withdrawn.
const maxReceipts = 25_000

// receiptKey returns the key of the receipt that belongs to a delivery.
func (k key) receiptKey() key {
	k.receipt = true
	return k
}

// addReceipt records that a device has got a notification of an urgent message.
func (t *term) addReceipt(a *attempt) {
	k := a.receiptKey()
	receipt := t.records[k]
	if receipt == nil {
		if t.receipts >= maxReceipts {
			return
		}
		receipt = &record{Conversation: a.answer.Conversation}
	}
	t.restart(receipt)
	receipt.Shown = append(receipt.Shown, a.id.reminder)
	receipt.next = nil
	t.put(k, receipt)
}

// queueWithdrawals makes the receipts of urgent messages that have ended due, or drops them.
func (t *term) queueWithdrawals() {
	for k, receipt := range t.records {
		if !k.receipt || receipt.Outcome != "" {
			continue
		}
		if _, open := t.State.OpenUrgent(k.message); open {
			continue
		}
		receipt.Outcome = t.describeOutcome(k.message)
		t.restart(receipt)
		if receipt.Outcome == "" {
			t.remove(k)
		} else {
			t.put(k, receipt)
		}
	}
}

// describeOutcome returns the text that replaces the notifications of an urgent message that has
// ended. It returns "" if they stay, because nobody has attended to the message.
func (s *Sender) describeOutcome(id parley.MessageID) string {
	switch outcome := s.State.UrgentOutcome(id); outcome.State {
	case parley.UrgentConfirmed, parley.UrgentCanceled, parley.UrgentResolved:
		return outcome.String()
	}
	return ""
}

// prepareWithdrawal returns the next attempt for a receipt, or nil if its device cannot withdraw a
// notification. The user need not be a subscriber any more.
func (t *term) prepareWithdrawal(k key, receipt *record) *attempt {
	device, found := t.State.Device(k.user, k.device)
	if !found || len(receipt.Shown) == 0 {
		return nil
	}
	a := t.newAttempt(k, receipt, device.Item, device.Incarnation)
	if a == nil || a.id.device.Service() == parley.ServiceGotify {
		return nil
	}
	a.withdraws = slices.Clone(receipt.Shown)
	if !a.id.device.IsBrowser() { // ntfy needs a request for each reminder; a browser shows only the newest
		a.withdraws = lastN(a.withdraws, 1)
	}
	a.id.withdrawn = a.withdraws[len(a.withdraws)-1]
	a.turn = lastTurn
	return a
}

// composeWithdrawal returns the silent notification that replaces those of an urgent message in a
// browser, or nil if its receipt is gone.
func (s *Sender) composeWithdrawal(j job) *Notification {
	var receipt record
	if json.Unmarshal([]byte(s.State.PendingDelivery(j.key().receiptKey().String())), &receipt) != nil {
		return nil
	}
	return &Notification{
		Tag:          j.Message,
		Title:        receipt.Outcome,
		Body:         "The urgent message needs you no more",
		Conversation: receipt.Conversation,
		Silent:       true,
		reminder:     j.Reminder,
		withdraws:    true,
	}
}

// finishWithdrawal handles a withdrawal that is not to be retried. Unless it has succeeded, the others
// of its receipt are dropped, too: the URL may not be ntfy's at all.
func (t *term) finishWithdrawal(a *attempt) {
	receipt := a.record
	if t.records[a.key] != receipt {
		return
	}
	receipt.started = false
	receipt.Shown = slices.DeleteFunc(receipt.Shown, func(reminder int) bool { return slices.Contains(a.withdraws, reminder) })
	if len(receipt.Shown) == 0 || a.outcome != sent {
		t.remove(a.key)
	} else {
		t.put(a.key, receipt)
	}
}
