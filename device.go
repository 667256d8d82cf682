package parley

import (
	"cmp"
	"crypto/ecdh"
	"encoding/base64"
	"encoding/json"
	"net/url"
	"regexp"
	"strings"
	"sync"
	"time"
)

// The items of a [Profile] that say where and when the cluster alerts a user. Names are as created.
const (
	// ItemDevice stands before an ID that the client chooses. The value is a [Device] as JSON. If the ID is that
	// of a token, the device ends when the token is revoked.
	ItemDevice    = "device:"
	ItemMuted     = "muted:"      // before a conversation that never rings
	ItemNotifyAll = "notify-all:" // before a room in which every message rings
	ItemQuiet     = "quiet"       // the value is for [ParseQuietHours]
)

// Device is where the cluster sends alerts. With keys, it is the subscription of a browser, as
// PushSubscription.toJSON returns it. Without keys, it gets plain text, as ntfy takes it.
type Device struct {
	Endpoint string `json:"endpoint"` // a secret: who knows it can often read or send alerts
	Keys     struct {
		Auth   string `json:"auth"`
		P256dh string `json:"p256dh"`
	} `json:"keys,omitzero"`
	Label string `json:"label,omitempty"` // for people
}

const maxDevice = 2048 // bytes

// ParseDevice reads the value of an [ItemDevice].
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

// IsBrowser returns whether the device gets Web Push.
func (d Device) IsBrowser() bool { return d.Keys.Auth != "" || d.Keys.P256dh != "" }

// validHost is compiled at its first use, because that takes a tenth of the time of a short command.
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

// PushHosts are the hosts to which the cluster may send alerts, with spaces between them. Each is written as in
// a URL, with or without a port. "*.example.org" stands for all names below example.org, and "browsers" for the
// push services of the known browsers.
type PushHosts string

// MaxPushHosts is the maximum size of PushHosts in bytes.
const MaxPushHosts = 2048

// browserHosts are those of Chrome, Chromium, Firefox, Safari and Edge. Another list needs a new version of the
// state, because all nodes must accept the same devices.
const browserHosts PushHosts = "fcm.googleapis.com jmt17.google.com updates.push.services.mozilla.com *.push.apple.com *.notify.windows.com"

// Valid returns whether all words are hosts.
func (h PushHosts) Valid() bool {
	for word := range strings.SplitSeq(string(h), " ") {
		if h != "" && !validHost().MatchString(strings.TrimPrefix(word, "*.")) {
			return false
		}
	}
	return len(h) <= MaxPushHosts
}

// Service returns the host or the pattern that allows a [Device.Host], or "" if none does.
func (h PushHosts) Service(host string) string {
	for word := range strings.SplitSeq(string(h), " ") {
		if word == "browsers" {
			word = browserHosts.Service(host)
		}
		if suffix, all := strings.CutPrefix(word, "*"); word == host || all && strings.HasSuffix(host, suffix) {
			return word
		}
	}
	return ""
}

// QuietHours are the time of each day in which only urgent messages ring.
type QuietHours struct {
	from, until string // such as "07:00", so they sort
	zone        *time.Location
}

var quietHours = regexp.MustCompile(`^((?:[01]\d|2[0-3]):[0-5]\d)-((?:[01]\d|2[0-3]):[0-5]\d) ([\w/+-]{1,64})$`)

// ParseQuietHours reads a text such as "22:00-07:00 Europe/Berlin".
func ParseQuietHours(value string) (q QuietHours, ok bool) {
	parts := quietHours.FindStringSubmatch(value)
	if parts == nil || parts[1] == parts[2] || parts[3] == "Local" { // that would be the zone of a node
		return q, false
	}
	zone, err := time.LoadLocation(parts[3])
	return QuietHours{parts[1], parts[2], zone}, err == nil
}

// Include returns whether a time is in the quiet hours.
func (q QuietHours) Include(t time.Time) bool {
	now := t.In(q.zone).Format("15:04")
	if q.from < q.until {
		return q.from <= now && now < q.until
	}
	return q.from <= now || now < q.until
}
