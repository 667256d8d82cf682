package parley

import (
	"cmp"
	"crypto/ecdh"
	"encoding/base64"
	"encoding/json"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"
)

// The keys of the [Profile] items that say where and when the cluster notifies a user.
// Conversations are given by their display names.
const (
	// ItemDevice is followed by an ID that the client chooses. The value is a [Device] as JSON. A
	// device that is added with a token is removed when that token is revoked; see [RevokeToken]. The
	// other devices are notified of a new one, and a removed one gets a last notification.
	ItemDevice    = "device:"
	ItemMuted     = "muted:"      // followed by a conversation that never notifies
	ItemNotifyAll = "notify-all:" // followed by a room in which every message notifies
	ItemQuiet     = "quiet"       // quiet hours, in the format of [ParseQuietHours]
)

// Device is a destination for push notifications. With keys, it is a browser's Web Push
// subscription, as PushSubscription.toJSON returns it. Without keys, it is the URL of a topic
// of ntfy, or of an application of Gotify; see [Device.Service].
type Device struct {
	Endpoint string `json:"endpoint"` // secret: knowing it is often enough to read or send notifications
	Keys     struct {
		Auth   string `json:"auth"`
		P256dh string `json:"p256dh"`
	} `json:"keys,omitzero"`
	Label string `json:"label,omitempty"` // a name to show in the list of devices
}

const maxDevice = 2048 // bytes

// ParseDevice parses and validates the value of an [ItemDevice].
func ParseDevice(value string) (d Device, ok bool) {
	if len(value) > maxDevice || json.Unmarshal([]byte(value), &d) != nil || d.Host() == "" {
		return d, false
	}
	if !d.IsBrowser() {
		return d, true
	}
	auth, badAuth := base64.RawURLEncoding.DecodeString(strings.TrimRight(d.Keys.Auth, "="))
	point, badPoint := base64.RawURLEncoding.DecodeString(strings.TrimRight(d.Keys.P256dh, "="))
	_, badKey := ecdh.P256().NewPublicKey(point)
	return d, len(auth) == 16 && cmp.Or(badAuth, badPoint, badKey) == nil
}

// IsBrowser reports whether the device uses Web Push.
func (d Device) IsBrowser() bool { return d.Keys.Auth != "" || d.Keys.P256dh != "" }

// The kinds of push service.
const (
	ServiceBrowser = "browser" // Web Push
	ServiceNtfy    = "ntfy"    // plain text, with the headers of ntfy
	ServiceGotify  = "gotify"  // the JSON of Gotify
)

// Service returns the kind of the device's push service. A URL that ends in /message?token=… is
// Gotify's. Any other URL is treated as a topic of ntfy.
func (d Device) Service() string {
	u, err := url.Parse(d.Endpoint)
	switch {
	case d.IsBrowser():
		return ServiceBrowser
	case err == nil && strings.HasSuffix(u.Path, "/message") && u.Query().Has("token"):
		return ServiceGotify
	}
	return ServiceNtfy
}

// DeviceStatus describes a device to its owner. It has no secret.
type DeviceStatus struct {
	ID      string  // the key of its item, without [ItemDevice]
	Label   string  // see [Device]
	Service string  // see [Device.Service]
	Host    string  // see [Device.Host]
	Token   TokenID // the token that added it, or 0; revoking that removes the device
	// FailingSince is zero unless the push service has refused the last notification, or has not
	// answered for some time. The next notification or test that it accepts ends the failure.
	FailingSince time.Time
	// Problem says why the device gets no notifications, such as "404 Not Found". It is also set if
	// the policy no longer allows the host.
	Problem string
}

// TestDevice sends a test notification to a device, and waits up to 4 seconds for the answer of its
// push service. The outcome becomes the state of the device; see [DeviceStatus]. A user can send 10
// tests at once, and then one each 30 seconds.
//
// Result: [CodeOK] with Test, [CodeBadRequest] if there is no such device or the rate limit is
// exceeded, [CodePermissionDenied] if the policy does not allow the device's host.
type TestDevice struct {
	User string
	ID   string // see [DeviceStatus]
}

func (TestDevice) query() {}

// DeviceTest is the outcome of [TestDevice].
type DeviceTest struct {
	Accepted bool   // the push service has taken the notification
	Status   string // its HTTP status, such as "200 OK", or why there is none; never its response body
}

// ConfirmByLink confirms an urgent message or alerts with the secret that a notification has brought to one
// device, in the name of that device's owner. It needs no login. The secret ends with the message
// and with the device, and does not work while the owner is disabled or banned from the room.
//
// Result: [CodeOK] with Message, [CodePermissionDenied], [CodeBadRequest] if the message has ended. For alerts, it
// is that of [ConfirmAlerts].
type ConfirmByLink struct {
	Secret Secret `log:"secret"`
}

// Key returns "": only the cluster can tell whom the secret is for.
func (ConfirmByLink) Key() string { return "" }

func (ConfirmByLink) command() {}

// validHost is compiled lazily, because compiling it takes a tenth of a short CLI command's run time.
var validHost = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^([a-z0-9_][a-z0-9_.-]{0,240}|\[[0-9a-f:.]{2,45}\])(:[0-9]{1,5})?$`)
})

// Host returns the host of the endpoint, with its port if the URL has one. It returns "" if the URL is not valid.
func (d Device) Host() string {
	u, err := url.Parse(d.Endpoint)
	if err != nil || u.Scheme != "https" && u.Scheme != "http" || !validHost().MatchString(u.Host) {
		return ""
	}
	return u.Host
}

// UsesTLS reports whether the endpoint is an https URL.
func (d Device) UsesTLS() bool {
	u, err := url.Parse(d.Endpoint)
	return err == nil && u.Scheme == "https"
}

// PushHosts is the space-separated allowlist of hosts to which the cluster may send notifications.
// Each host is written as in a URL, with or without a port. "*.example.org" matches all names below
// example.org, and "browsers" matches the push services of the known browsers.
//
// "public:ntfy.example.org" allows that host only with https on port 443, and only while all its addresses
// are public. Administrators can add such entries; see [AllowPushHost] and ADR 137.
type PushHosts string

const publicPrefix = "public:"

// publicHostName needs a last label that begins with a letter, because resolvers take names such as
// 127.1 and 0x7f.0x1 for addresses.
var publicHostName = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^([a-z0-9][a-z0-9-]*\.)+[a-z][a-z0-9-]*$`)
})

// IsPublicHostName reports whether host can be the name of a host on the internet: a DNS name in lower
// case with a dot, without a port or a wildcard, and outside the domains that are reserved for local use.
func IsPublicHostName(host string) bool {
	topLevel := host[strings.LastIndexByte(host, '.')+1:]
	isLocal := slices.Contains([]string{"localhost", "local", "internal", "arpa"}, topLevel)
	return !isLocal && validHost().MatchString(host) && publicHostName().MatchString(host)
}

// publicHostOf returns the host of an entry for a public host, and "" for other entries. One of those is
// "public:8080", which is a host with a port.
func publicHostOf(entry string) string {
	if host, ok := strings.CutPrefix(entry, publicPrefix); ok && strings.Contains(host, ".") {
		return host
	}
	return ""
}

// MaxPushHosts is the maximum size of PushHosts in bytes.
const MaxPushHosts = 2048

// browserHosts are the push services of Chrome, Chromium, Firefox, Safari and Edge. Changing the
// list needs a new version of the state, because all nodes must accept the same devices.
const browserHosts PushHosts = "fcm.googleapis.com jmt17.google.com updates.push.services.mozilla.com *.push.apple.com *.notify.windows.com"

// Valid reports whether every entry is well-formed and the list fits into [MaxPushHosts].
func (h PushHosts) Valid() bool {
	for word := range strings.SplitSeq(string(h), " ") {
		if h != "" && !validHost().MatchString(strings.TrimPrefix(word, "*.")) && !IsPublicHostName(publicHostOf(word)) {
			return false
		}
	}
	return len(h) <= MaxPushHosts
}

// HasBrowsers reports whether the list has the entry "browsers".
func (h PushHosts) HasBrowsers() bool {
	return slices.Contains(strings.Split(string(h), " "), "browsers")
}

// WithBrowsers returns the list with the entry "browsers". It may exceed [MaxPushHosts].
func (h PushHosts) WithBrowsers() PushHosts {
	if h.HasBrowsers() {
		return h
	}
	return h.with("browsers")
}

// WithPublic returns the list with an entry for a public host, unless it allows that host already. It may
// exceed [MaxPushHosts].
func (h PushHosts) WithPublic(host string) PushHosts {
	if h.Service(host) != "" {
		return h
	}
	return h.with(publicPrefix + host)
}

func (h PushHosts) with(entry string) PushHosts {
	return PushHosts(strings.TrimPrefix(string(h)+" "+entry, " "))
}

// Service returns the host or the wildcard in the list that allows host, a [Device.Host], or "" if none does.
func (h PushHosts) Service(host string) string {
	if service := h.trustedService(host); service != "" {
		return service
	}
	for word := range strings.SplitSeq(string(h), " ") {
		if publicHostOf(word) == host {
			return host
		}
	}
	return ""
}

// Trusts reports whether the list allows a [Device.Host] without the restrictions for public hosts.
func (h PushHosts) Trusts(host string) bool { return h.trustedService(host) != "" }

// Allows reports whether the list allows the host of a device, and its scheme.
func (h PushHosts) Allows(d Device) bool {
	return h.Trusts(d.Host()) || d.UsesTLS() && h.Service(d.Host()) != ""
}

func (h PushHosts) trustedService(host string) string {
	for word := range strings.SplitSeq(string(h), " ") {
		if word == "browsers" {
			word = browserHosts.trustedService(host)
		}
		if suffix, all := strings.CutPrefix(word, "*"); word == host || all && strings.HasSuffix(host, suffix) {
			return word
		}
	}
	return ""
}

// PushText says what notifications show besides the sender and the conversation.
type PushText uint8

// The values of PushText. The numbers are part of the protocols.
const (
	// PushTextTitles shows the titles of alerts and the cluster's own notices on all devices, and the texts of
	// other messages only in browsers, whose push services cannot read them.
	PushTextTitles PushText = 0
	PushTextOn     PushText = 1 // shows titles and texts on all devices
	PushTextOff    PushText = 2 // shows neither
)

// String returns "titles", "on" or "off".
func (t PushText) String() string { return nameOf(t, "titles", "on", "off") }

// ShowsMessagesOn reports whether the notifications of a device quote the beginning of a message.
func (t PushText) ShowsMessagesOn(d Device) bool {
	return t == PushTextOn || t == PushTextTitles && d.IsBrowser()
}

// QuietHours is a daily period during which only urgent messages notify.
type QuietHours struct {
	from, until string // such as "07:00", so they compare as strings
	zone        *time.Location
}

var quietHours = regexp.MustCompile(`^((?:[01]\d|2[0-3]):[0-5]\d)-((?:[01]\d|2[0-3]):[0-5]\d) ([\w/+-]{1,64})$`)

// ParseQuietHours reads a text such as "22:00-07:00 Europe/Berlin".
func ParseQuietHours(value string) (q QuietHours, ok bool) {
	parts := quietHours.FindStringSubmatch(value)
	if parts == nil || parts[1] == parts[2] || parts[3] == "Local" { // "Local" would be the node's time zone
		return q, false
	}
	zone, err := time.LoadLocation(parts[3])
	return QuietHours{parts[1], parts[2], zone}, err == nil
}

// Include reports whether t falls within the quiet hours.
func (q QuietHours) Include(t time.Time) bool {
	now := t.In(q.zone).Format("15:04")
	if q.from < q.until {
		return q.from <= now && now < q.until
	}
	return q.from <= now || now < q.until
}
