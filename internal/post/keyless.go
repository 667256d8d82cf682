package post

import (
	"cmp"
	"regexp"
	"slices"
	"strings"

	"github.com/tidwall/gjson"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/markup"
)

// A post without a key cannot end a page, but it must not begin one if it says that all is well.
// See docs/adr/0136.

// readKeyless sets the state of a post without a key, and its alert if it should page. p must have its text.
func (p *Post) readKeyless(m gjson.Result, o Options) {
	whole := cmp.Or(p.Whole, p.Text)
	signs := []string{
		alertOfColors(m),
		alertOfStatus(m),
		alertOfTags(o.Parameters.Tags + "," + flat(m.Get("tags"))),
		alertOfWording(whole),
	}
	switch {
	case slices.Contains(signs, parley.AlertFiring): // if the signs disagree, a needless page is the lesser harm
		p.Alert = parley.AlertFiring
	case slices.Contains(signs, parley.AlertResolved):
		p.Alert = parley.AlertResolved
		return
	}
	if o.Paging.pages() {
		p.Alerts = []parley.Alert{parley.KeylessAlert(o.title(headline(p.Text)), whole)}
	}
}

var (
	// statusFields say how the whole post is meant. The last four are those of Alerta, SIGNL4, Splunk and
	// Home Assistant. Any other nested status may belong to a healthy part of something that has failed.
	statusFields = []string{"state", "status", "State", "Status", "severity", "X-S4-Status", "event.status", "event_data.status"}
	goodStatuses = set("ok up resolved resolve cleared")
	badStatuses  = set("down firing alerting trigger triggered failed failure problem alarm")
	// badLevels are signs of a failure except as a severity, which a recovery often repeats.
	badLevels = set("critical error")
)

// alertOfStatus returns the value for parley.AttrAlert that the status of a post stands for, or "".
func alertOfStatus(m gjson.Result) (alert string) {
	for _, path := range statusFields {
		switch status := lower(m.Get(path)); {
		case badStatuses[status], badLevels[status] && path != "severity":
			return parley.AlertFiring
		case goodStatuses[status]:
			alert = parley.AlertResolved
		}
	}
	return alert
}

// alertOfTags is like alertOfStatus for a comma-separated list of ntfy's tags.
func alertOfTags(tags string) (alert string) {
	for tag := range strings.SplitSeq(tags, ",") {
		switch strings.TrimSpace(tag) {
		case "red_circle", "rotating_light", "x":
			return parley.AlertFiring
		case "white_check_mark", "green_circle":
			alert = parley.AlertResolved
		}
	}
	return alert
}

// These match the fixed phrases of Uptime Kuma and Gatus. In formats such as Gotify's and Matrix's, nothing
// else tells their recoveries from their outages.
var (
	recoveryWording = regexp.MustCompile(strings.Join([]string{
		`passing successfully \d+ time\(s\) in a row`, // Gatus
		`\[(Uptime Kuma Monitor )?✅ Up\]`,             // Uptime Kuma, for most receivers
		`^### ✅ \[.*\] is back online\n`,              // for Zoho Cliq
		`UptimeKuma Alert: \[U[Pp]\]`,                 // for Feishu
		`\*markdown\.title:\* \[UP\] `,                // for DingTalk
		`^🟢 .* is up\.$`,                              // for Discord, in the short form
	}, "|"))
	outageWording = regexp.MustCompile(`🔴 Down\]|failed \d+ time\(s\) in a row`)
)

// maxRecovery is the size in bytes of the longest text whose wording counts. A longer one probably quotes a log.
const maxRecovery = 4 << 10

// alertOfWording is like alertOfStatus for the text of a post.
func alertOfWording(text string) string {
	switch {
	case len(text) > maxRecovery:
		return ""
	case outageWording.MatchString(text):
		return parley.AlertFiring
	case recoveryWording.MatchString(text):
		return parley.AlertResolved
	}
	return ""
}

var (
	// banner matches a line without words, or the heading that a sender gives to all its posts.
	banner = regexp.MustCompile(`^(&#\w+;)?[^\pL\pN]*((Gatus|Uptime[ -]Kuma)( Alert)?|Message)?[^\pL\pN]*$`)
	// linkTarget matches what markup.Plain puts after the label of a link.
	linkTarget = regexp.MustCompile(` <https?://\S+>`)
)

// maxHeadline is how many bytes of a text are searched for its headline.
const maxHeadline = 4 << 10

// headline returns the first line of a text that says something, without markup.
func headline(text string) string {
	for line := range strings.Lines(markup.Strip(prefix(text, maxHeadline))) {
		if line = linkTarget.ReplaceAllString(line, ""); !banner.MatchString(line) {
			return line
		}
	}
	return ""
}
