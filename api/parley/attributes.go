package parley

import (
	"maps"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"
)

// Attributes are the metadata of a message, such as the message that it replies to. They are
// encoded as lines of the form key=value, sorted by key. Most messages have none, which is "".
// The cluster preserves keys that it does not know.
type Attributes string

// The keys that Parley's own clients use.
const (
	AttrKind = "kind" // one of the kinds below; none: an ordinary message
	AttrRe   = "re"   // the ID of the message that this one replies to, edits, reacts to and so on
	AttrName = "name" // the name that a bot wants shown, next to its room or user
	AttrTags = "tags" // the tags of an IRC client, for other IRC clients
	AttrOf   = "of"   // what a redaction deletes: "message" or "reaction"; optional

	// AttrKey deduplicates a webhook's messages: one with the key and the text of a message of the last
	// 15 seconds is a retry, and is dropped.
	AttrKey = "key"
	// AttrAlert is [AlertFiring] or [AlertResolved] if a webhook's or a bot's message reports an alert.
	// An edit replaces the value, or removes it.
	AttrAlert = "alert"

	// AttrUrgent, set to "true", makes the message urgent: until somebody confirms it, it notifies every
	// minute. In a room, it notifies those whom it names with an @, or else the member who is on call, or
	// else all members. See [RoomSettings] for the escalation, and [Report]. The sender needs a login.
	// The cluster drops a value that [ParseFlag] reads as off. Any other value counts as "true", because a
	// missed page is worse than a needless one.
	AttrUrgent = "urgent"

	// Only the cluster sets these. It ignores them in a new message.
	AttrMentions = "mentions" // the space-separated members that a message in a room mentions, or Everybody
	AttrEdited   = "edited"   // in History: the ID of the edit that supplied the message's text
	AttrAgain    = "again"    // the edit adds newly firing alerts, so it counts as a new message
	AttrHook     = "hook"     // the ID of the webhook's token
	AttrVia      = "via"      // the service whose Confirm button has caused this confirmation, such as "ntfy"

	// AttrSystem is "true" on a [KindNotice] that the cluster itself has written. Its AttrName is
	// [SystemName]. Its sender only tells the conversation: it is the room, or in direct messages the
	// other user, or "" if the notice belongs to no conversation. Nobody can edit or delete it.
	AttrSystem = "system"

	// AttrAddedMentions is on an edit, and lists those of its AttrMentions that the message did not have
	// just before. For these members the edit is news, even if they have read the message.
	AttrAddedMentions = "added-mentions"

	// AttrDeletedBy is on a message of [KindRedacted], and on its emptied edits, unless its sender
	// deleted it. It is the display name of the moderator who did, or [Administrator].
	AttrDeletedBy = "deleted-by"
)

// Administrator is the value of [AttrDeletedBy] for a message that an administrator has erased. No
// user has this name, because it has a space.
const Administrator = "an administrator"

// SystemName is the [AttrName] of the cluster's own notices. A bot can use it too, so only
// [AttrSystem] proves who wrote a message.
const SystemName = "Parley"

// The values of [AttrAlert].
const (
	AlertFiring   = "firing"
	AlertResolved = "resolved"
)

// UrgentFor is how long a person's unconfirmed urgent message keeps sending reminders. Alerts have no such limit.
const UrgentFor = 30 * time.Minute

// Everybody stands for all members of a room, as in "@all". No user has this name.
const Everybody = "all"

// The kinds of messages.
const (
	KindNotice   = "notice"   // sent by a bot; other bots must not reply to it
	KindAction   = "action"   // what the sender does, as with /me
	KindReaction = "reaction" // the body is an emoji, such as 👍, for the message in AttrRe
	// KindRedaction deletes the message in AttrRe. Its body is an optional reason, which is dropped if its
	// sender may not speak in the room. Redacting a redaction deletes only that reason. It keeps no other
	// attribute but AttrOf.
	KindRedaction = "redaction"
	// KindEdit replaces the text of the sender's message in AttrRe. A message has at most 20 edits.
	// An edit that changes nothing is ignored. When a message is deleted or no longer retained, its edits
	// lose their bodies.
	KindEdit = "edit"
	// KindConfirm confirms the urgent message in AttrRe. The sender needs a login. The body becomes "confirmed".
	KindConfirm = "confirm"
	// KindCancel ends the open urgent message in AttrRe without a confirmation. Its sender may, and the
	// moderators of its room. A KindConfirm of its sender becomes this, too. The body becomes "canceled".
	KindCancel = "cancel"

	// Only the cluster creates these.
	KindRedacted = "redacted" // the placeholder of a deleted message; it has no body
	KindMissing  = "missing"  // marks a gap: older messages of the room are no longer retained
)

const (
	maxAttributes = 512  // bytes, not counting AttrTags
	maxTags       = 4096 // bytes of AttrTags, as IRC allows
)

// MakeAttributes returns the attributes with these keys and values. It leaves out empty
// values.
func MakeAttributes(values map[string]string) Attributes {
	var b strings.Builder
	for _, key := range slices.Sorted(maps.Keys(values)) {
		if v := values[key]; v != "" {
			b.WriteString(key + "=" + v + "\n")
		}
	}
	return Attributes(b.String())
}

// Get returns the value of a key, or "".
func (a Attributes) Get(key string) string {
	for line := range strings.Lines(string(a)) {
		if k, value, _ := strings.Cut(line, "="); k == key {
			return strings.TrimSuffix(value, "\n")
		}
	}
	return ""
}

// With returns a copy of the attributes with the changes applied. An empty value removes its key.
func (a Attributes) With(changes map[string]string) Attributes {
	values := make(map[string]string)
	maps.Copy(values, a.Map())
	maps.Copy(values, changes)
	return MakeAttributes(values)
}

// Mentions reports whether the message mentions the room member with this display name. An urgent
// message without mentions is addressed to everybody.
func (a Attributes) Mentions(user string) bool {
	mentioned := strings.Fields(a.Get(AttrMentions))
	if len(mentioned) == 0 {
		return a.Urgent()
	}
	return slices.Contains(mentioned, user) || slices.Contains(mentioned, Everybody)
}

// Kind returns the kind of the message, "" for an ordinary message.
func (a Attributes) Kind() string { return a.Get(AttrKind) }

// IsText reports whether the message is shown on its own, unlike a reaction or an edit.
func (a Attributes) IsText() bool {
	kind := a.Kind()
	return kind == "" || kind == KindNotice || kind == KindAction
}

// Urgent reports whether the message asks to be confirmed; see [AttrUrgent].
func (a Attributes) Urgent() bool {
	value := a.Get(AttrUrgent)
	if on, known := ParseFlag(value); known {
		return on
	}
	return value != ""
}

// ParseFlag reads a truth value in an attribute or a URL, without regard to case. "true", "t",
// "yes", "y", "on" and "1" are on. "false", "f", "no", "n", "off" and "0" are off, and so are "null" and
// "none", which scripts print for a missing value. For any other text, both results are false.
func ParseFlag(value string) (on, known bool) {
	switch strings.ToLower(strings.TrimSpace(value)) {
	case "true", "t", "yes", "y", "on", "1":
		return true, true
	case "false", "f", "no", "n", "off", "0", "null", "none":
		return false, true
	}
	return false, false
}

// IsSystem reports whether the cluster itself has written the message; see [AttrSystem].
func (a Attributes) IsSystem() bool { return a.Get(AttrSystem) != "" }

// Map returns all values by their keys.
func (a Attributes) Map() map[string]string {
	if a == "" {
		return nil
	}
	values := make(map[string]string)
	for line := range strings.Lines(string(a)) {
		key, value, _ := strings.Cut(strings.TrimSuffix(line, "\n"), "=")
		values[key] = value
	}
	return values
}

// Valid reports whether a client may send these attributes. They must be in canonical form and
// within the size limit. Keys consist of lower-case letters, digits and hyphens, and values are
// UTF-8 without control characters.
func (a Attributes) Valid() bool {
	if a == "" {
		return true
	}
	values := a.Map()
	for key, value := range values {
		if key == "" || strings.Trim(key, "abcdefghijklmnopqrstuvwxyz0123456789-") != "" ||
			!utf8.ValidString(value) || strings.ContainsFunc(value, unicode.IsControl) {
			return false
		}
	}
	kind := values[AttrKind]
	if kind == KindRedacted || kind == KindMissing {
		return false
	}
	size := len(a) - min(len(values[AttrTags]), maxTags)
	return size <= maxAttributes && MakeAttributes(values) == a
}
