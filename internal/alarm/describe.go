package alarm

import (
	"strings"

	"github.com/parley-chat/parley/api/parley"
)

// DescribeStop returns what the sender of a confirmation or a cancellation has done, such as
// "confirmed 8 alerts from ntfy".
func DescribeStop(m *parley.Message) string {
	if m.Attributes.Kind() == parley.KindCancel {
		return "canceled an urgent message"
	}
	what := "confirmed an urgent message"
	if alerts := DescribeConfirmedAlerts(m); alerts != "" {
		what = alerts
	}
	if via := m.Attributes.Get(parley.AttrVia); via != "" {
		what += " from " + via
	}
	return what
}

// DescribeConfirmedAlerts returns a text such as "confirmed 8 alerts" for a confirmation that is not about
// one message. It returns "" for any other message.
func DescribeConfirmedAlerts(m *parley.Message) string {
	switch {
	case m.Attributes.Kind() != parley.KindConfirm:
		return ""
	case strings.HasSuffix(m.Body, " alerts"): // only the cluster writes the body of a confirmation
		return m.Body
	case m.Attributes.Get(parley.AttrRe) == "":
		return "confirmed an alert"
	}
	return ""
}

// IsResolvedByEdit reports whether m is an edit that resolves an alert, or a message with such an edit
// applied. Its text may still describe the outage, so it needs a label.
func IsResolvedByEdit(m *parley.Message) bool {
	isEdited := m.Attributes.Kind() == parley.KindEdit || m.Attributes.Get(parley.AttrEdited) != ""
	return isEdited && m.Attributes.Get(parley.AttrAlert) == parley.AlertResolved
}

// LabelResolved labels the plain text of a message for which [IsResolvedByEdit] is true, unless it begins with
// Alertmanager's label.
func LabelResolved(text string) string {
	if strings.HasPrefix(text, "[RESOLVED]") {
		return text
	}
	return "(resolved) " + text
}
