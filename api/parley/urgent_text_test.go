package parley_test

import (
	"testing"
	"time"

	"github.com/parley-chat/parley/api/parley"
)

var failingSince = time.Date(2026, time.March, 4, 3, 12, 0, 0, time.UTC)

// reportOf returns the report of an open message.
func reportOf(recipients ...parley.Recipient) parley.Report {
	r := parley.Report{
		Alarm:      parley.Alarm{Message: &parley.Message{}},
		Outcome:    parley.Outcome{State: parley.UrgentOpen},
		Recipients: recipients,
		Counts:     make(map[parley.RecipientStatus]int),
		Reachable:  true,
	}
	for _, to := range recipients {
		r.Counts[to.Status]++
	}
	return r
}

func wantReportText(t *testing.T, r parley.Report, want string) {
	t.Helper()
	if got := r.Text(time.UTC); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestReportTextOfEachStatus(t *testing.T) {
	for _, c := range []struct {
		status      parley.RecipientStatus
		count       int
		open, ended string
		preview     string // "" if it is the same as open
	}{
		{parley.RecipientSent, 1, "Sent to Chris's phone.", "Sent to Chris's phone.", ""},
		{parley.RecipientSent, 2, "Sent to Chris's phone and Clare's phone.", "Sent to Chris's phone and Clare's phone.", ""},
		{parley.RecipientPending, 1, "Sending to Chris.", "It had not been sent to Chris yet.", "Will be sent to Chris."},
		{parley.RecipientPending, 2, "Sending to Chris and Clare.", "It had not been sent to Chris and Clare yet.",
			"Will be sent to Chris and Clare."},
		{parley.RecipientActive, 1, "Chris is active, but has no working device.", "Chris was active, but had no working device.", ""},
		{parley.RecipientActive, 2, "Chris and Clare are active, but have no working device.",
			"Chris and Clare were active, but had no working device.", ""},
		{parley.RecipientNoDevice, 1, "Chris has no device.", "Chris had no device.", ""},
		{parley.RecipientNoDevice, 2, "Chris and Clare have no device.", "Chris and Clare had no device.", ""},
		{parley.RecipientFailing, 1, "Chris has a failing device (since Mar 4, 03:12).",
			"Chris had a failing device (since Mar 4, 03:12).", ""},
		{parley.RecipientFailing, 2, "Chris and Clare have failing devices.", "Chris and Clare had failing devices.", ""},
		{parley.RecipientMuted, 1, "Chris has muted this room.", "Chris had muted this room.", ""},
		{parley.RecipientMuted, 2, "Chris and Clare have muted this room.", "Chris and Clare had muted this room.", ""},
		{parley.RecipientNotMember, 1, "Chris is not in this room.", "Chris was not in this room.", ""},
		{parley.RecipientNotMember, 2, "Chris and Clare are not in this room.", "Chris and Clare were not in this room.", ""},
	} {
		var recipients []parley.Recipient
		for _, user := range []string{"Chris", "Clare"}[:c.count] {
			to := parley.Recipient{User: user, Status: c.status}
			if c.status == parley.RecipientFailing {
				to.Since = failingSince
			}
			recipients = append(recipients, to)
		}
		open := reportOf(recipients...)
		preview, ended := open, open
		preview.Message, ended.State = nil, parley.UrgentResolved
		if c.preview == "" {
			c.preview = c.open
		}
		wantReportText(t, preview, c.preview)
		wantReportText(t, open, c.open)
		wantReportText(t, ended, "Resolved. "+c.ended)
	}
}

func TestReportTextBeginsWithNamesThatReachNobody(t *testing.T) {
	r := reportOf(
		parley.Recipient{User: "Ann", Status: parley.RecipientSent},
		parley.Recipient{User: "benn", Status: parley.RecipientNotMember},
	)
	wantReportText(t, r, "benn is not in this room. Sent to Ann's phone.")
	r.Outcome = parley.Outcome{State: parley.UrgentConfirmed, By: "Ann"}
	wantReportText(t, r, "Confirmed by Ann. benn was not in this room. Sent to Ann's phone.")
}
