package post

import (
	"cmp"
	"net/url"

	"github.com/tidwall/gjson"

	"github.com/parley-chat/parley/api/parley"
)

// This file reads what Uptime Kuma sends for a notification of the type Webhook.

// The values of heartbeat.status. Only the first two change an alert.
const (
	heartbeatDown        = "0"
	heartbeatUp          = "1"
	heartbeatPending     = "2"
	heartbeatMaintenance = "3"
)

// unwrapHeartbeat returns the JSON that Uptime Kuma has put into a form, or else m.
func unwrapHeartbeat(m gjson.Result) gjson.Result {
	if inner := gjson.Parse(m.Get("data").Str); isHeartbeat(inner) {
		return inner
	}
	return m
}

// isHeartbeat reports whether a post has the state of a monitor. A test, or a warning about a certificate, does not.
func isHeartbeat(m gjson.Result) bool {
	switch text(m.Get("heartbeat.status")) {
	case heartbeatDown, heartbeatUp, heartbeatPending, heartbeatMaintenance:
		return monitorID(m) != ""
	}
	return false
}

func monitorID(m gjson.Result) string { return firstText(m, "monitor.id", "heartbeat.monitorID") }

// monitorURL returns the URL that a monitor checks, or "". It leaves out the parts that often hold credentials.
func monitorURL(m gjson.Result) string {
	u, err := url.Parse(text(m.Get("monitor.url")))
	if err != nil || u.Host == "" { // a monitor that needs no URL has "https://"
		return ""
	}
	u.User, u.RawQuery = nil, ""
	return u.String()
}

// readHeartbeat writes the state of a monitor, and sets its alert. It leaves out the monitor's dozens of
// settings, which can include credentials.
func (p *Post) readHeartbeat(w *writer, m gjson.Result, o Options) {
	name := firstText(m, "monitor.name")
	message := cmp.Or(firstText(m, "msg", "message", "title"), row(name, firstText(m, "heartbeat.msg")), "Monitor "+monitorID(m))
	w.line(escape(message))
	w.line(escape(firstText(m, "monitor.description", "description")))
	w.line(escape(monitorURL(m)))

	alert := parley.Alert{Fingerprint: parley.Fingerprint("monitor\x00" + monitorID(m))}
	if name != "" {
		alert.Title = o.title(name + " is down")
	}
	switch text(m.Get("heartbeat.status")) {
	case heartbeatDown:
		p.Alert, alert.State = parley.AlertFiring, firingState(o.Paging.pages())
	case heartbeatUp:
		p.Alert, alert.State = parley.AlertResolved, parley.AlertStateResolved
	default:
		return
	}
	p.Alerts = []parley.Alert{alert}
}
