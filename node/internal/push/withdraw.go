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

// maxShown is how many notifications a receipt lists. The reminders of an alert never end, so older ones stay.
const maxShown = 2 * lastReminder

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
	receipt.Shown = append(lastN(receipt.Shown, maxShown-1), a.id.reminder)
	receipt.Counted = a.answer.Counted
	receipt.next = nil
	t.put(k, receipt)
}

// queueWithdrawals makes the receipts of urgent messages that have ended due, or drops them.
func (t *term) queueWithdrawals() {
	for k, receipt := range t.records {
		if !k.receipt || receipt.Outcome != "" || t.isPaging(k) {
			continue
		}
		receipt.Outcome = t.describeOutcome(k, receipt)
		t.restart(receipt)
		if receipt.Outcome == "" {
			t.remove(k)
		} else {
			t.put(k, receipt)
		}
	}
}

// describeOutcome returns the text that replaces the notifications of an urgent message or a stream that
// has ended. It returns "" if they stay, because nobody has attended to the message.
func (s *Sender) describeOutcome(k key, receipt *record) string {
	outcome := s.State.UrgentOutcome(k.message)
	if k.alerts {
		outcome = s.State.AlertOutcome(k.message, receipt.Counted.Newest)
	}
	switch outcome.State {
	case parley.UrgentOpen:
		return "No longer meant for you"
	case parley.UrgentConfirmed, parley.UrgentCanceled, parley.UrgentResolved:
		return outcome.String()
	}
	return ""
}

// reopenReceipt stops the withdrawals of a stream that is about to notify again, because in a browser they would
// replace the new notification. It returns false while one is in flight.
func (t *term) reopenReceipt(delivery key) bool {
	receipt := t.records[delivery.receiptKey()]
	if receipt == nil || receipt.Outcome == "" {
		return true
	}
	if receipt.started {
		return false
	}
	receipt.Outcome, receipt.next = "", nil
	t.put(delivery.receiptKey(), receipt)
	return true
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
	if json.Unmarshal([]byte(s.State.PendingDelivery(j.key().receiptKey().String())), &receipt) != nil || receipt.Outcome == "" {
		return nil
	}
	return &Notification{
		Tag:          j.Message,
		Title:        receipt.Outcome,
		Body:         "The urgent message needs you no more",
		Conversation: receipt.Conversation,
		Alerts:       j.Alerts,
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
