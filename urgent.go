package parley

// UrgentState says whether an urgent message is still open, and otherwise how it has ended.
type UrgentState string

// The states of an urgent message. The strings are part of the protocols.
const (
	UrgentOpen        UrgentState = "open"
	UrgentConfirmed   UrgentState = "confirmed"   // a person has taken it
	UrgentCanceled    UrgentState = "canceled"    // its sender or a moderator has stopped or deleted it
	UrgentResolved    UrgentState = "resolved"    // its webhook has reported that the alerts are over
	UrgentUnconfirmed UrgentState = "unconfirmed" // nobody has confirmed it within [UrgentFor]
	// UrgentEnded means that its sender was banned, disabled or deleted, that its webhook was revoked, or
	// that its conversation is gone.
	UrgentEnded UrgentState = "ended"
)

// Outcome is the state of an urgent message, and who has caused it.
type Outcome struct {
	State UrgentState `json:"state"`
	By    string      `json:"by,omitempty"`  // the display name of who has confirmed or canceled it
	Via   string      `json:"via,omitempty"` // the [AttrVia] of the confirmation
}

// String describes how an urgent message has ended, such as "Confirmed by Ann from ntfy". It is "" while
// the message is open.
func (o Outcome) String() string {
	switch {
	case o.State == UrgentConfirmed && o.Via != "":
		return "Confirmed by " + o.By + " from " + o.Via
	case o.State == UrgentConfirmed:
		return "Confirmed by " + o.By
	case o.State == UrgentCanceled:
		return "Canceled by " + o.By
	case o.State == UrgentResolved:
		return "Resolved"
	case o.State == UrgentUnconfirmed:
		return "Nobody has confirmed"
	case o.State == UrgentEnded:
		return "Ended without a confirmation"
	}
	return ""
}
