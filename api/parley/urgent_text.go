package parley

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// Text words the report as one line, such as "Sent to Anouk's phone. Kenji has no device. Everybody
// reachable is notified at 03:17." All clients show this text. zone is the reader's time zone.
func (r *Report) Text(zone *time.Location) string {
	sentences := []string{
		r.Outcome.String(),
		r.describe(RecipientNotMember), // first, because the sender can correct a mistyped name
		r.describeSent(),
		r.describeFailingAfterSent(zone),
		r.describePending(),
		r.describe(RecipientActive),
		r.describe(RecipientNoDevice),
		r.describeFailing(zone),
		r.describe(RecipientMuted),
		r.describeEscalation(zone),
		r.describeUnreachable(),
		r.describeNotJoined(),
	}
	sentences = slices.DeleteFunc(sentences, func(s string) bool { return s == "" })
	return strings.Join(sentences, ". ") + "."
}

func (r *Report) isPreview() bool { return r.Message == nil }
func (r *Report) hasEnded() bool  { return r.State != UrgentOpen }

// predicate is what a sentence says about one recipient or several, in the present and in the past tense.
type predicate struct{ singular, plural, pastSingular, pastPlural string }

var predicates = map[RecipientStatus]predicate{
	RecipientActive: {
		"is active, but has no working device", "are active, but have no working device",
		"was active, but had no working device", "were active, but had no working device",
	},
	RecipientNoDevice: {
		"has no device", "have no device",
		"had no device", "had no device",
	},
	RecipientFailing: {
		"has a failing device", "have failing devices",
		"had a failing device", "had failing devices",
	},
	RecipientMuted: {
		"has muted this room", "have muted this room",
		"had muted this room", "had muted this room",
	},
	RecipientNotMember: {
		"is not in this room", "are not in this room",
		"was not in this room", "were not in this room",
	},
}

// describe returns a sentence about the recipients with a status, or "" if there are none.
func (r *Report) describe(status RecipientStatus) string {
	if r.Counts[status] == 0 {
		return ""
	}
	p := predicates[status]
	singular, plural := p.singular, p.plural
	if r.hasEnded() {
		singular, plural = p.pastSingular, p.pastPlural
	}
	names := r.list(status, func(to Recipient) string { return to.User })
	if r.Counts[status] == 1 {
		return names + " " + singular
	}
	return names + " " + plural
}

// list enumerates the recipients with a status, such as "Ann, Bob and 3 others".
func (r *Report) list(status RecipientStatus, name func(Recipient) string) string {
	var items []string
	for _, to := range r.Recipients {
		if to.Status == status {
			items = append(items, name(to))
		}
	}
	switch rest := r.Counts[status] - len(items); {
	case rest <= 0:
	case rest == 1 && len(items) == 0:
		items = append(items, "1 person")
	case len(items) == 0:
		items = append(items, fmt.Sprint(rest, " people"))
	case rest == 1:
		items = append(items, "1 other")
	default:
		items = append(items, fmt.Sprint(rest, " others"))
	}
	last := len(items) - 1
	if last < 1 {
		return strings.Join(items, "")
	}
	return strings.Join(items[:last], ", ") + " and " + items[last]
}

func (r *Report) describeSent() string {
	if r.Counts[RecipientSent] == 0 {
		return ""
	}
	return "Sent to " + r.list(RecipientSent, func(to Recipient) string {
		if to.Browser {
			return to.User + "'s browser"
		}
		return to.User + "'s phone"
	})
}

func (r *Report) describePending() string {
	names := r.list(RecipientPending, func(to Recipient) string { return to.User })
	switch {
	case names == "":
		return ""
	case r.isPreview():
		return "Will be sent to " + names
	case r.hasEnded():
		return "It had not been sent to " + names + " yet"
	}
	return "Sending to " + names
}

// describeFailing names the recipients whose devices fail. If that is only one, it says since when.
func (r *Report) describeFailing(zone *time.Location) string {
	sentence := r.describe(RecipientFailing)
	i := slices.IndexFunc(r.Recipients, func(to Recipient) bool { return to.Status == RecipientFailing })
	if r.Counts[RecipientFailing] == 1 && i >= 0 {
		sentence += describeSince(r.Recipients[i], zone)
	}
	return sentence
}

// describeFailingAfterSent names the recipients who were notified, but whom reminders no longer reach.
func (r *Report) describeFailingAfterSent(zone *time.Location) string {
	verb := "is failing now"
	if r.hasEnded() {
		verb = "was failing at the end"
	}
	var sentences []string
	for _, to := range r.Recipients {
		if to.Status == RecipientSent && !to.Since.IsZero() {
			sentences = append(sentences, to.User+"'s device "+verb+describeSince(to, zone))
		}
	}
	return strings.Join(sentences, ". ")
}

func describeSince(to Recipient, zone *time.Location) string {
	return " (since " + to.Since.In(zone).Format("Jan 2, 15:04") + ")"
}

func (r *Report) describeEscalation(zone *time.Location) string {
	switch {
	case r.Escalated && r.isPreview():
		return "It will escalate to the whole room at once"
	case r.Escalated:
		return "Escalated to the whole room"
	case r.EscalatesAt.IsZero():
		return ""
	case r.isPreview():
		return "Without a confirmation, everybody reachable would be notified after " + describeDelay(r.EscalatesAfter)
	}
	return "Everybody reachable is notified at " + r.EscalatesAt.In(zone).Format("15:04")
}

// describeDelay returns a text such as "5 minutes" or "90 seconds".
func describeDelay(d time.Duration) string {
	count, unit := int64(d/time.Second), "second"
	if d%time.Minute == 0 {
		count, unit = int64(d/time.Minute), "minute"
	}
	if count != 1 {
		unit += "s"
	}
	return fmt.Sprintf("%d %s", count, unit)
}

func (r *Report) describeUnreachable() string {
	switch {
	case r.Reachable, r.hasEnded() && r.Alerts > 0:
		return ""
	case r.hasEnded():
		return "Nobody is known to have been reached"
	}
	return "Nobody can be reached"
}

func (r *Report) describeNotJoined() string {
	switch r.NotJoined {
	case 0:
		return ""
	case 1:
		return "1 invited person has not joined; name them with @ to reach them"
	}
	return fmt.Sprint(r.NotJoined, " invited people have not joined; name them with @ to reach them")
}
