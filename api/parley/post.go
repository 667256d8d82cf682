package parley

import (
	"crypto/sha256"
	"encoding/binary"
)

// Post is a webhook's post: a message for its room, and the alerts that the message reports. Only webhooks
// can use it. The cluster stores the alerts, and derives from them who is paged. See ADR 135.
//
// The message is urgent exactly if one of its alerts begins to page, whatever [AttrUrgent] says. Otherwise it
// edits the message that shows the same alerts, if there is one. A webhook's urgent [Send] is a Post with one
// [KeylessAlert].
//
// No quota refuses a post that pages or ends a page. If its message does not fit, only the alerts are stored.
//
// Result: [CodeOK] with Warning, Unreachable and Message, which is 0 if no message shows the post;
// [CodeBadRequest] with [ReasonBadAlert]; or a refusal of [Send].
type Post struct {
	// Message may have an empty body if the post only resolves alerts. Their message then keeps its text.
	Message Send
	Alerts  []Alert `cbor:",omitzero"` // at most MaxAlerts; of several with one fingerprint, the first counts
	// Group identifies the set of alerts that the sender reports together, as Alertmanager's groupKey does.
	Group uint64 `cbor:",omitzero"`
	// SkipUnknown drops the post if the cluster knows none of its alerts. It is for senders that resolve
	// alerts which they have never triggered.
	SkipUnknown bool `cbor:",omitzero"`
}

// Key implements [Command].
func (c Post) Key() string { return c.Message.To }

func (Post) command() {}

// MessageOf returns the message of a [Send] or a [Post]. ok is false for other commands.
func MessageOf(c Command) (message Send, ok bool) {
	switch c := c.(type) {
	case Send:
		return c, true
	case Post:
		return c.Message, true
	}
	return Send{}, false
}

// The limits of a [Post].
const (
	MaxAlerts        = 1000     // alerts in one post
	MaxAlertTitle    = 120      // bytes of Alert.Title
	MaxAlertMentions = 120      // bytes of Alert.Mentions
	MaxAlertTime     = 1e13 - 1 // milliseconds since 1970, which is in the year 2286

	// MaxAlertsSize is how many bytes the alerts of a post can add to a frame.
	MaxAlertsSize = MaxAlerts * (MaxAlertTitle + MaxAlertMentions + 40)
)

// Alert is what a [Post] says about one alert.
type Alert struct {
	// As an array, it does not repeat the field names in long lists.
	_ struct{} `cbor:",toarray"`

	Fingerprint uint64 // from [Fingerprint]; identifies the alert among those of its webhook
	State       AlertState
	// Keyless means that the sender has no way to resolve the alert, so a confirmation does that.
	Keyless bool
	// StartsAt and EndsAt are milliseconds since 1970, or 0 if unknown. StartsAt tells two outages of an
	// alert apart. An end does not resolve an outage that has started after it.
	StartsAt, EndsAt int64
	// Title is plain text for lists and notifications, such as "DiskFull on db-1". The cluster makes one line
	// of it, and cuts it to MaxAlertTitle. If it is empty, the first line of the message is used.
	Title string
	// Mentions has the words with an @ from the alert's own text, such as "@ann @timestamp". The only alert
	// of a post needs none, because it names whomever the message does.
	Mentions string
}

// AlertState says whether an [Alert] fires, and whether it should page.
type AlertState byte

// The states of an alert. The values are part of the protocols.
const (
	AlertStateFiring   AlertState = 'f' // it fires, but should not page
	AlertStateUrgent   AlertState = 'u' // it fires, and should page
	AlertStateResolved AlertState = 'r'
	// AlertStateUnknown changes nothing but the message. It is for an end that cannot be trusted.
	AlertStateUnknown AlertState = '?'
)

// Fingerprint hashes the key by which a sender identifies an alert or a group. It is never 0.
func Fingerprint(key string) uint64 {
	sum := sha256.Sum256([]byte(key))
	return max(binary.BigEndian.Uint64(sum[:]), 1)
}

// KeylessAlert returns the alert for a post that should page, but has no key. Posts with the same title and
// text are the same alert. The title may be empty.
func KeylessAlert(title, text string) Alert {
	return Alert{Fingerprint: Fingerprint(title + "\x00" + text), State: AlertStateUrgent, Keyless: true, Title: title}
}
