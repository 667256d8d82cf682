package parley

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// Text words the report as one line, such as "Sent to Anouk's phone. Kenji has no device. Everybody is
// notified at 03:17." All clients show this text. zone is the reader's time zone.
func (r *Report) Text(zone *time.Location) string {
	sentences := []string{
		r.Outcome.String(),
		r.describeSent(),
		r.describePending(),
		r.describe(RecipientActive, "is active, but has no working device", "are active, but have no working device"),
		r.describe(RecipientNoDevice, "has no device", "have no device"),
		r.describeFailing(zone),
		r.describe(RecipientMuted, "has muted this room", "have muted this room"),
		r.describe(RecipientNotMember, "is not in this room", "are not in this room"),
		r.describeEscalation(zone),
		r.describeUnreachable(),
	}
	sentences = slices.DeleteFunc(sentences, func(s string) bool { return s == "" })
	return strings.Join(sentences, ". ") + "."
}

func (r *Report) isPreview() bool { return r.Message == nil }
func (r *Report) hasEnded() bool  { return r.State != UrgentOpen }

// pastTense converts the verbs of the sentences above.
var pastTense = strings.NewReplacer("is ", "was ", "are ", "were ", "has ", "had ", "have ", "had ")

// describe returns a sentence about the recipients with a status, or "" if there are none. The predicate
// is given in the singular and the plural of the present tense.
func (r *Report) describe(status RecipientStatus, singular, plural string) string {
	predicate := plural
	switch r.Counts[status] {
	case 0:
		return ""
	case 1:
		predicate = singular
	}
	if r.hasEnded() {
		predicate = pastTense.Replace(predicate)
	}
	return r.list(status, func(to Recipient) string { return to.User }) + " " + predicate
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
	sentence := r.describe(RecipientFailing, "has a failing device", "have failing devices")
	i := slices.IndexFunc(r.Recipients, func(to Recipient) bool { return to.Status == RecipientFailing })
	if r.Counts[RecipientFailing] == 1 && i >= 0 {
		sentence += " (since " + r.Recipients[i].Since.In(zone).Format("Jan 2, 15:04") + ")"
	}
	return sentence
}

func (r *Report) describeEscalation(zone *time.Location) string {
	at := r.EscalatesAt.In(zone).Format("15:04")
	switch {
	case r.Escalated && r.isPreview():
		return "It will escalate to the whole room at once"
	case r.Escalated:
		return "Escalated to the whole room"
	case r.EscalatesAt.IsZero():
		return ""
	case r.isPreview():
		return "Everybody will be notified at " + at
	}
	return "Everybody is notified at " + at
}

func (r *Report) describeUnreachable() string {
	switch {
	case r.Reachable:
		return ""
	case r.hasEnded():
		return "Nobody is known to have been reached"
	}
	return "Nobody can be reached"
}
