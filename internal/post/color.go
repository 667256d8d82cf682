package post

import (
	"encoding/hex"
	"fmt"
	"math"
	"regexp"
	"strings"

	"github.com/tidwall/gjson"

	"github.com/parley-chat/parley/api/parley"
)

// appriseColors maps Apprise's types of notification to Slack's names of colours.
var appriseColors = map[string]string{"failure": "danger", "success": "good"}

// alertOfColors returns the value for parley.AttrAlert that the colours of a message stand for: firing if
// any is red, and resolved if all are green.
func alertOfColors(m gjson.Result) string {
	seen := make(map[string]bool)
	note := func(color string) {
		if color != "" {
			seen[alertOfColor(color)] = true
		}
	}
	note(appriseColors[m.Get("type").Str])
	note(m.Get("themeColor").Str) // Teams
	note(m.Get("color").Str)      // old senders put the fields of an attachment into the message itself
	for a := range each(m.Get("attachments")) {
		note(a.Get("color").Str)
		if isCard(a) {
			noteCardColors(a, note, 0)
		}
	}
	if isCard(m) {
		noteCardColors(m, note, 0)
	}
	noteCardColors(m.Get("cards"), note, 0) // Google Chat
	noteCardColors(m.Get("cardsV2"), note, 0)
	for embed := range values(m.Get("embeds")) { // Discord
		if color := embed.Get("color"); color.Exists() {
			note(fmt.Sprintf("%06x", color.Int()))
		}
	}
	switch {
	case seen[parley.AlertFiring]:
		return parley.AlertFiring
	case seen[parley.AlertResolved] && len(seen) == 1:
		return parley.AlertResolved
	}
	return ""
}

// cardColors maps the colours and styles of Adaptive Cards to Slack's names. The others are decoration.
var cardColors = map[string]string{"attention": "danger", "warning": "warning", "good": "good"}

// fontColor matches the HTML tag with which Google Chat colours a text.
var fontColor = regexp.MustCompile(`<font color=["']?(#?\w+)`)

// noteCardColors calls note for the colours in a card.
func noteCardColors(v gjson.Result, note func(color string), depth int) {
	for _, match := range fontColor.FindAllStringSubmatch(v.Str, maxFields) {
		note(match[1])
	}
	if v.Type != gjson.JSON || depth >= maxDepth {
		return
	}
	for key, value := range v.ForEach {
		if key.Str == "style" || key.Str == "color" {
			note(cardColors[lower(value)])
		}
		noteCardColors(value, note, depth+1)
	}
}

// alertOfColor returns firing for a red colour, resolved for a green one, and else "". The colour is a
// name, or three or six hexadecimal digits with an optional #.
func alertOfColor(color string) string {
	switch color {
	case "danger", "red":
		return parley.AlertFiring
	case "good", "green":
		return parley.AlertResolved
	}
	digits := []byte(strings.TrimPrefix(color, "#"))
	if len(digits) == 3 {
		digits = []byte{digits[0], digits[0], digits[1], digits[1], digits[2], digits[2]}
	}
	rgb, err := hex.AppendDecode(nil, digits)
	if err != nil || len(rgb) != 3 {
		return ""
	}
	switch hue, vivid := hueOf(float64(rgb[0]), float64(rgb[1]), float64(rgb[2])); {
	case vivid && -25 <= hue && hue <= 15: // from crimson to vermilion; orange is a warning
		return parley.AlertFiring
	case vivid && 80 <= hue && hue <= 165:
		return parley.AlertResolved
	}
	return ""
}

// hueOf returns the hue of a colour with components from 0 to 255, in degrees from -180 to 180: red
// is 0, and green 120. vivid is false for a colour that is too grey or too dark to stand for anything.
func hueOf(r, g, b float64) (hue float64, vivid bool) {
	brightest, chroma := max(r, g, b), max(r, g, b)-min(r, g, b)
	hue = math.Atan2(math.Sqrt(3)*(g-b), 2*r-g-b) * 180 / math.Pi
	return hue, brightest >= 80 && chroma >= 0.4*brightest
}
