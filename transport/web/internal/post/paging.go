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
	priority   bool     // the priority marks this very post as urgent
	all        bool     // the URL asks to page for any severity
	severities []string // the URL asks to page for these, in lower case
}

// ParsePaging reads the parameter "urgent" of a URL, and ntfy's parameter "priority". The former is
// empty, a truth value, or a comma-separated list of severities.
func ParsePaging(query url.Values, header http.Header) Paging {
	p := Paging{priority: isUrgentPriority(parameter(query, header, "priority", "prio", "p"))}
	for _, value := range query["urgent"] {
		switch on, known := parley.ParseFlag(value); {
		case on, value == "":
			p.all = true
		case !known:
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
	if len(p.severities) > 0 {
		return slices.Contains(p.severities, strings.ToLower(severity))
	}
	return p.all || p.priority
}

// pagesForMessage reports whether a post without a list of alerts pages. alert is its value for
// parley.AttrAlert. Such a post has no severity, so any that the URL names applies. A sender uses one
// URL for bad news and for the all-clear, so the URL does not page for the latter.
func (p Paging) pagesForMessage(alert string) bool {
	return p.priority || (p.all || len(p.severities) > 0) && alert != parley.AlertResolved
}
