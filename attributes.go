package parley

import (
	"maps"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"
)

// Attributes are small additions to the text of a message, such as the message that it
// answers. They are lines of the form key=value, sorted by key. "" means none, as in most
// messages. The cluster keeps attributes that it does not know.
type Attributes string

// The keys that Parley's own clients use.
const (
	AttrKind = "kind" // one of the kinds below; none: an ordinary message
	AttrRe   = "re"   // the ID of the message that this one is about
	AttrName = "name" // how a program wants to be shown, beside its room or user
	AttrTags = "tags" // the tags of an IRC client, for other IRC clients

	// AttrKey names an alert of a webhook. While the alert fires, the cluster makes a new message with its key
	// an edit. A message that repeats the text is not stored; without AttrFiring, only for 15 seconds.
	AttrKey = "key"
	// AttrFiring has two numbers, such as "2 1798156800000": how many alerts of the message fire, and when
	// the newest one began, in milliseconds since 1970.
	AttrFiring = "firing"

	// AttrUrgent, with any value, asks for a confirmation. Until then the message rings each minute, for the
	// members that it calls, or for all if it calls none. The sender needs a login.
	AttrUrgent = "urgent"

	// Only the cluster sets these. It ignores them in a new message.
	AttrMentions = "mentions" // the members that a message in a room calls, or Everybody, with spaces between them
	AttrEdited   = "edited"   // in History: the ID of the edit whose text the message has
	AttrAgain    = "again"    // the edit adds alerts, so it counts as a new message
	AttrHook     = "hook"     // the ID of the webhook's token
)

// UrgentFor is how long an urgent message rings at most.
const UrgentFor = 30 * time.Minute

// Everybody stands for all members of a room, as in "@all". No user has this name.
const Everybody = "all"

// The kinds of messages.
const (
	KindNotice    = "notice"    // from a program; no program answers it
	KindAction    = "action"    // what the sender does, as with /me
	KindReaction  = "reaction"  // the body is a sign, such as 👍, for the message in AttrRe
	KindRedaction = "redaction" // takes the message in AttrRe back
	// KindEdit has a new text for the sender's message in AttrRe. A message has at most 20 edits. An edit
	// with the present text has no effect. If the message is taken back, its edits lose their bodies.
	KindEdit = "edit"
	// KindConfirm confirms the urgent message in AttrRe. The sender needs a login. The body becomes "confirmed".
	KindConfirm = "confirm"

	// Only the cluster makes these.
	KindRedacted = "redacted" // a message that was taken back; it has no body
	KindMissing  = "missing"  // older messages of the room are no longer kept
)

const (
	maxAttributes = 512  // bytes, without those of the tags
	maxTags       = 4096 // as IRC allows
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

// With returns the attributes with these values in place of the present ones. "" removes a key.
func (a Attributes) With(changes map[string]string) Attributes {
	values := make(map[string]string)
	maps.Copy(values, a.Map())
	maps.Copy(values, changes)
	return MakeAttributes(values)
}

// Mentions returns whether the message calls a member of its room, who is given by the name as created.
func (a Attributes) Mentions(user string) bool {
	called := strings.Fields(a.Get(AttrMentions))
	return slices.Contains(called, user) || slices.Contains(called, Everybody) || len(called) == 0 && a.Urgent()
}

// Kind returns the kind of the message, "" for an ordinary message.
func (a Attributes) Kind() string { return a.Get(AttrKind) }

// IsText returns whether a message stands for itself, other than reactions or edits.
func (a Attributes) IsText() bool {
	kind := a.Kind()
	return kind == "" || kind == KindNotice || kind == KindAction
}

// Urgent returns whether a message asks for a confirmation; see [AttrUrgent].
func (a Attributes) Urgent() bool { return a.Get(AttrUrgent) != "" }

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

// Valid returns whether a client may send these attributes. A key has small letters, digits
// and hyphens. A value has no control characters.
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
	return len(a)-min(len(values[AttrTags]), maxTags) <= maxAttributes && MakeAttributes(values) == a && kind != KindRedacted && kind != KindMissing
}
