package post

import (
	"cmp"

	"github.com/tidwall/gjson"

	"github.com/parley-chat/parley/api/parley"
)

// This file reads what Uptime Kuma sends for a notification of the type Webhook.

// The values of heartbeat.status. The others, for "pending" and "maintenance", change no alert.
const (
	heartbeatDown = "0"
	heartbeatUp   = "1"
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
	return m.Get("heartbeat.status").Type == gjson.Number && monitorID(m) != ""
}

func monitorID(m gjson.Result) string { return firstText(m, "monitor.id", "heartbeat.monitorID") }

// readHeartbeat writes the state of a monitor, and sets its alert. It leaves out the monitor's dozens of
// settings, which can include credentials.
func (p *Post) readHeartbeat(w *writer, m gjson.Result, o Options) {
	name := text(m.Get("monitor.name"))
	message := cmp.Or(firstText(m, "msg", "message", "title"), row(name, text(m.Get("heartbeat.msg"))), "Monitor "+monitorID(m))
	w.line(escape(message))
	w.line(escape(firstText(m, "monitor.description", "description")))
	if url := text(m.Get("monitor.url")); url != "https://" { // the value for a monitor that needs no URL
		w.line(escape(url))
	}

	alert := parley.Alert{Fingerprint: parley.Fingerprint("monitor\x00" + monitorID(m))}
	if name != "" {
		alert.Title = o.title(name + " is down")
	}
	switch m.Get("heartbeat.status").Raw {
	case heartbeatDown:
		p.Alert, alert.State = parley.AlertFiring, firingState(o.Paging.pages())
	case heartbeatUp:
		p.Alert, alert.State = parley.AlertResolved, parley.AlertStateResolved
	default:
		return
	}
	p.Alerts = []parley.Alert{alert}
}
