package parley

import "time"

// ListAlerts asks for the alerts of all webhooks of a room. Its members may ask. An [EventUrgent] without a
// message says when to ask again.
//
// Result: [CodeOK] with Alerts and More, [CodeNoSuchUser], [CodePermissionDenied].
type ListAlerts struct {
	Room       string
	By         string // the asking user. The [Service] of a login sets it
	Skip       uint32 `cbor:",omitzero"` // how many alerts to leave out at the beginning, to get the next page
	CountsOnly bool   `cbor:",omitzero"` // leave out all alerts, which is much cheaper
}

func (ListAlerts) query() {}

// MaxListedAlerts is the maximum number of alerts in an [AlertList].
const MaxListedAlerts = 100

// AlertList has the alerts of a room. Those that need nobody are forgotten 24 hours after their last post.
type AlertList struct {
	Firing      int    // the alerts that are not resolved
	Unconfirmed int    // those of them that page
	OnCall      string // the display name of the member on call, or ""
	// Problems are up to ten sentences that say why the room cannot page as it should.
	Problems []string
	// Alerts are sorted by their status, in the order of its constants, and then newest first.
	Alerts []ListedAlert
	// Selection stands for all alerts that Unconfirmed counts, including those on other pages.
	Selection AlertSelection
}

// ListedAlert is one outage in an [AlertList].
type ListedAlert struct {
	ID        string // 8 hexadecimal digits by which people can name it; very rarely, two have the same
	Title     string
	Webhook   string // the label of its webhook
	Status    AlertStatus
	Since     time.Time // when the cluster learned that it fires
	Message   MessageID // the message that shows it, or 0; the room may have dropped it
	Escalated bool      // it pages, and has gone to the whole room

	ConfirmedBy string // a display name, or ""; a resolved alert can have it, too
	ConfirmedAt time.Time
	CanUndo     bool // undoing its confirmation would make it page

	Selection AlertSelection // stands for this alert alone
}

// AlertStatus says whether a [ListedAlert] needs somebody.
type AlertStatus string

// The statuses of an alert. It fires in all but the last. The strings are part of the protocols.
const (
	AlertStatusPaging    AlertStatus = "paging"
	AlertStatusFlapping  AlertStatus = "flapping" // it was just confirmed twice, and pages within 5 minutes
	AlertStatusConfirmed AlertStatus = "confirmed"
	AlertStatusSilent    AlertStatus = "silent" // its sender has not asked to page, or its webhook may not
	AlertStatusResolved  AlertStatus = "resolved"
)

// AlertSelection stands for the alerts that a list, a report or a notification has counted, as they were
// at that moment. It is opaque, has at most 64 bytes, and is not a secret.
type AlertSelection string

// ConfirmAlerts says that a user takes care of some alerts, which then stop paging. That covers those that
// were resolved since the selection was made, but not those that have begun to page since. It needs a login.
// Members may confirm any alert. An invited user may confirm those that name them, and so joins the room.
//
// The room gets a message of [KindConfirm], such as "confirmed 8 alerts", unless a quota is used up.
//
// Result: [CodeOK] with Count; [CodeBadRequest] with [ReasonUrgentMessageEnded] if nothing is left to change,
// with [ReasonAlertsPageAgain] if only newer alerts are, or with [ReasonBadAlert]; [CodeNoSuchUser]; [CodePermissionDenied].
type ConfirmAlerts struct {
	Room      string
	Selection AlertSelection
	// Undo removes the confirmation of one [ListedAlert] instead, so that it pages at once. Any member may.
	Undo bool `cbor:",omitzero"`
}

// Key implements [Command].
func (c ConfirmAlerts) Key() string { return c.Room }

func (ConfirmAlerts) command() {}
