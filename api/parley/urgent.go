package parley

import "time"

// UrgentState says whether an urgent message is still open, and otherwise how it has ended.
type UrgentState string

// The states of an urgent message. The strings are part of the protocols.
const (
	UrgentOpen        UrgentState = "open"
	UrgentConfirmed   UrgentState = "confirmed"   // a person has taken it
	UrgentCanceled    UrgentState = "canceled"    // its sender or a moderator has stopped or deleted it
	UrgentResolved    UrgentState = "resolved"    // its webhook has reported that the alerts are over
	UrgentUnconfirmed UrgentState = "unconfirmed" // nobody has confirmed it within [UrgentFor]
	// UrgentEnded means that its sender was banned, disabled or deleted, that its conversation is gone, or
	// that its alerts still fire but may not page.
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

// Alarm is an urgent message, or some alerts of one webhook, as a client shows and confirms it. Unlike a
// [Report], it says nothing about the recipients, so its cost does not depend on the size of the room.
type Alarm struct {
	Conversation string   // the room, or the other user of direct messages
	Message      *Message // with the latest text, cut after 200 bytes
	Invited      bool     // the asker is only invited to the room, and must join it to read more

	Alerts    int            `cbor:",omitzero"` // only for a webhook: how many alerts it is about
	Selection AlertSelection `cbor:",omitzero"` // of those alerts, while they page
}

// Confirmation returns the command with which a user confirms what the alarm is about.
func (a *Alarm) Confirmation(user string) Command {
	if a.Selection != "" {
		return ConfirmAlerts{Room: a.Conversation, Selection: a.Selection}
	}
	return Confirmation(user, a.Conversation, a.Message.ID)
}

// Report says whom an urgent message has reached, whom not, and why. [Report.Text] words it. It says
// something only about members of the conversation and users who are invited to it.
//
// The report of a webhook is open while any of its alerts pages, and then counts only those. It has no
// recipients afterwards, and can open again.
type Report struct {
	// Alarm is what the report is about. Its Message is nil in a preview. Once the message has ended, its
	// body is "" unless the asker can read it in [History].
	Alarm
	Outcome

	Recipients []Recipient             // at most [MaxReportNames]: those who were named, then those who were not reached
	Counts     map[RecipientStatus]int // of all recipients, including those in Recipients
	Reachable  bool                    // somebody at all can be reached, or was
	// NotJoined is the number of invited users, who are notified only if they are named. It is set only for
	// members of the room, and only while a message that names nobody can reach nobody.
	NotJoined int `cbor:",omitzero"`

	Escalated   bool      // it was meant for some members, and now goes to all
	EscalatesAt time.Time // when it will escalate unless it ends before; zero if it will not

	// EscalatesAfter is set only in a preview: the time from the message to EscalatesAt.
	EscalatesAfter time.Duration `cbor:",omitzero"`
}

// MaxReportNames is how many recipients a [Report] names. It only counts the others.
const MaxReportNames = 10

// Recipient is somebody whom an urgent message is meant for.
type Recipient struct {
	User    string // the display name; in lower case if there is no such user
	Status  RecipientStatus
	Browser bool      `cbor:",omitzero"` // RecipientSent: only to a browser, and not to the app of a push service
	Since   time.Time `cbor:",omitzero"` // RecipientFailing, RecipientSent: since when all devices are failing, if they are
}

// RecipientStatus says whether a [Recipient] has been notified, or why not.
type RecipientStatus string

// The statuses of a recipient. The strings are part of the protocols.
const (
	// RecipientSent means that a push service has accepted a notification for a device of the recipient.
	// Only a confirmation shows that a person has seen it.
	RecipientSent RecipientStatus = "sent"
	// RecipientPending has a device that is not known to fail, but no push service has accepted the
	// notification yet. In a preview, it will be tried. After the end, it no longer is.
	RecipientPending RecipientStatus = "pending"
	// RecipientActive has no device that works, but has used a client within [ActiveFor].
	RecipientActive RecipientStatus = "active"
	// RecipientNoDevice has no device that the cluster may notify. A recipient who has muted the sender has
	// this status too, so that the sender does not learn of it.
	RecipientNoDevice  RecipientStatus = "no-device"
	RecipientFailing   RecipientStatus = "failing"    // all devices of the recipient are failing
	RecipientMuted     RecipientStatus = "muted"      // has muted the room, and is neither named nor on call
	RecipientNotMember RecipientStatus = "not-member" // is neither a member nor invited, and may not exist
)

// Reachable reports whether a recipient with this status has been reached, or can be.
func (s RecipientStatus) Reachable() bool {
	return s == RecipientSent || s == RecipientPending || s == RecipientActive
}

// ActiveFor is how long a person counts as reachable after using a client: after a [Mark], or a
// [Presence] with Active.
const ActiveFor = 5 * time.Minute

// Confirmation returns the command with which a user confirms an urgent message; see [KindConfirm].
func Confirmation(user, conversation string, id MessageID) Send {
	return Send{From: user, To: conversation, Attributes: MakeAttributes(map[string]string{AttrKind: KindConfirm, AttrRe: id.String()})}
}

// UrgentNeedsLogin is the refusal of an urgent message, or of its preview, for a client without a login.
var UrgentNeedsLogin = Result{
	Code:   CodePermissionDenied,
	Reason: ReasonUrgentNeedsLogin,
	Detail: "an urgent message needs a login with a password or a token: set a password with 'parley passwd'",
}

// GetReport asks for the report of an urgent message. The members of its room may, and the invited users
// whom it names; for a direct message, the two users. The cluster keeps the reports of all open
// messages, and of the newest 4,096 that have ended. That of a webhook lasts as long as its alerts.
//
// Result: [CodeOK] with one of Reports, [CodeNoSuchUser] with [ReasonNoSuchReport].
type GetReport struct {
	Conversation string // a room, or the other user of direct messages
	// ID is the message. 0 means the newest open one that is meant for the asker, or else the newest open one,
	// or else the newest.
	ID MessageID
	By string // the asking user. The [Service] of a login sets it
	// SentWith is the caller's token if that can only send. Such a caller gets only the reports of messages
	// that were sent with it. The [Service] of a login sets it.
	SentWith TokenID `cbor:"-"`
}

// PreviewReport asks what would happen if a text were sent as an urgent message now. It needs a login.
//
// Result: [CodeOK] with one of Reports, or the refusal that [Send] would get for the sender's role or
// quota of urgent messages.
type PreviewReport struct {
	Conversation string
	Body         string
	By           string // as in GetReport
}

// ListUrgent asks for the open urgent messages of others that are currently meant for a user, who has not
// muted them. It returns at most [MaxListedUrgent], oldest first. If there are more, their senders take
// turns. Up to as many alarms of webhooks follow, one for each. Their messages sum up the alerts, as in
// "DiskFull on db-1, and 7 more", and have the ID of the newest. [EventUrgent] reports the changes.
//
// Result: [CodeOK] with Alarms and Incarnation, [CodeNoSuchUser].
type ListUrgent struct{ User string }

// MaxListedUrgent is the maximum number of alarms that [ListUrgent] returns of people, and of webhooks.
const MaxListedUrgent = 50

func (GetReport) query()     {}
func (PreviewReport) query() {}
func (ListUrgent) query()    {}
