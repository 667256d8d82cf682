package post

import (
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/parley-chat/parley/api/parley"
)

// Paging says what a request wants to page for. The zero value pages for nothing.
type Paging struct {
	all        bool     // it pages for any severity, unless the URL narrows that
	never      bool     // the URL forbids paging
	severities []string // the URL asks to page only for these, in lower case
}

// ParsePaging reads the parameter "urgent" of a URL, and ntfy's parameter "priority". The former is
// empty, a truth value, or a comma-separated list of severities.
//
// An urgent webhook pages without being asked, because many senders lose the query of a URL.
func ParsePaging(query url.Values, header http.Header, urgentWebhook bool) Paging {
	p := Paging{all: urgentWebhook || isUrgentPriority(parameter(query, header, "priority", "prio", "p"))}
	for _, value := range query["urgent"] {
		switch on, known := parley.ParseFlag(value); {
		case on, value == "":
			p.all = true
		case known:
			p.never = true
		default:
			p.severities = append(p.severities, strings.FieldsFunc(strings.ToLower(value), isSeparator)...)
		}
	}
	p.severities = p.severities[:min(len(p.severities), maxFields)] // each alert is compared with all of them
	return p
}

// isUrgentPriority reports whether a priority is the highest of ntfy.
func isUrgentPriority(priority string) bool {
	return slices.Contains([]string{"urgent", "max", "5"}, strings.ToLower(priority))
}

func isSeparator(r rune) bool { return r == ',' || r == ' ' }

// pagesForSeverity reports whether a firing alert with this severity label pages.
func (p Paging) pagesForSeverity(severity string) bool {
	return p.pages() && (len(p.severities) == 0 || slices.Contains(p.severities, strings.ToLower(severity)))
}

// pages reports whether a firing alert in any format but Alertmanager's pages. Severities do not filter
// those: in PagerDuty's format, Alertmanager calls even a critical alert "error".
func (p Paging) pages() bool { return !p.never && (p.all || len(p.severities) > 0) }

// firingState returns the state of an alert that fires.
func firingState(pages bool) parley.AlertState {
	if pages {
		return parley.AlertStateUrgent
	}
	return parley.AlertStateFiring
}
