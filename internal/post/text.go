package post

import (
	"cmp"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/kyokomi/emoji/v2"

	"github.com/parley-chat/parley/internal/markup"
)

// Slack's markup is in https://docs.slack.dev/messaging/formatting-message-text.
var (
	special       = regexp.MustCompile(`<((?:[a-z]+://|mailto:|[@#!])[^<>|\n]+)(?:\|([^<>]*))?>`)
	mention       = regexp.MustCompile(`<@|<!(?:here|channel|everyone)`)
	joinedMention = regexp.MustCompile(`([\pL\pN>])(` + mention.String() + `|<!subteam)`)
	everyone      = regexp.MustCompile(`(^|[\s(*_])@(?:channel|everyone)($|[^\w/-])`)
	emojis        = regexp.MustCompile(`(?:^|[^\w:/=])(?::[\w+-]+:)+`) // not in 12:100:3 or fe80::a:b
	oneEmoji      = regexp.MustCompile(`:[^:]+:`)
	colours       = regexp.MustCompile(`\x1b(?:\[[0-?]*[ -/]*[@-~]|\][^\x07\x1b\n]*(?:\x07|\x1b\\)|\([A-Z])`) // ECMA-48

	escape       = strings.NewReplacer("&", "&amp;", "<", "&lt;", ">", "&gt;").Replace
	escapeLabel  = strings.NewReplacer("<", "&lt;", ">", "&gt;").Replace
	escapeURL    = strings.NewReplacer("<", "%3C", ">", "%3E", "|", "%7C", "\n", "").Replace
	unescapeText = strings.NewReplacer("&amp;", "&", "&lt;", "<", "&gt;", ">", "\r\n", "\n", "\r", "\n").Replace
)

// ConvertSlack converts a text of any length from Slack's markup to Parley's. The result is valid UTF-8.
func ConvertSlack(text string) string {
	return strings.TrimSpace(fromSlack(strings.ToValidUTF8(text, "\ufffd"), false))
}

// fromSlack converts Slack's markup to Parley's. With linkNames, a bare @channel is a mention, too.
// Patterns without a literal prefix are slow, so they run only on texts that can match.
func fromSlack(text string, linkNames bool) string {
	text = markup.OutsideCode(colours.ReplaceAllString(text, ""), func(text string) string {
		if strings.Contains(text, "**") {
			text = strong.ReplaceAllString(text, "$1*$2*$3") // Grafana and others send Markdown as Slack's markup
		}
		if strings.Contains(text, "<@") || strings.Contains(text, "<!") {
			text = joinedMention.ReplaceAllString(text, "$1 $2") // Grafana sends <@ann><@bob>, and ann@bob would be a mail address
		}
		if linkNames {
			text = everyone.ReplaceAllString(text, "$1@all$2")
		}
		if strings.Count(text, ":") < 2 {
			return text
		}
		return emojis.ReplaceAllStringFunc(text, func(row string) string { return oneEmoji.ReplaceAllStringFunc(row, convertEmoji) })
	})
	return unescapeText(special.ReplaceAllStringFunc(text, convertSpecial))
}

func convertEmoji(code string) string {
	if strings.HasPrefix(code, ":skin-tone-") {
		return ""
	}
	return cmp.Or(emoji.CodeMap()[code], code)
}

// convertSpecial converts one of Slack's sequences in angle brackets: a link, a mention, a channel or a date.
func convertSpecial(whole string) string {
	target, label, _ := strings.Cut(whole[1:len(whole)-1], "|")
	switch word, rest, _ := strings.Cut(target, "^"); {
	case word == "!here":
		return "@here"
	case word == "!channel", word == "!everyone", word == "!group":
		return "@all"
	case word == "!subteam":
		return "@" + strings.TrimPrefix(cmp.Or(label, rest), "@")
	case word == "!date":
		number, _, _ := strings.Cut(rest, "^")
		if seconds, err := strconv.ParseInt(number, 10, 64); err == nil && label == "" {
			return time.Unix(seconds, 0).UTC().Format(timeLayout)
		}
		return cmp.Or(label, number)
	case word[0] == '!': // such as <!DOCTYPE html>
		return whole
	case word[0] == '@', word[0] == '#':
		return word[:1] + strings.TrimPrefix(cmp.Or(label, word), word[:1])
	}
	return markup.Link(label, strings.TrimSpace(target)) // Sentry has spaces around the |
}

const timeLayout = "2006-01-02 15:04 UTC"

// link returns a link in Slack's markup. Either part can be empty.
func link(label, url string) string {
	if url == "" {
		return label
	}
	if strings.HasPrefix(url, "http") && strings.Contains(url, "://") && !special.MatchString(label) {
		return "<" + escapeURL(url) + "|" + escapeLabel(label) + ">"
	}
	return strings.TrimSpace(label + " " + url)
}

func bold(text string) string { return enclose(text, "*") }

// enclose encloses a text in a markup character such as *, unless clients would not parse it as markup.
func enclose(text, mark string) string {
	words := strings.TrimSpace(text)
	if words == "" || strings.ContainsAny(words, mark+"\n") || mark != "`" && strings.ContainsAny(words[:1], "./") {
		return text
	}
	return strings.Replace(text, words, mark+words+mark, 1)
}

var (
	heading = regexp.MustCompile(`(?m)^#{1,6} +([^*\n]+)$`)
	strong  = regexp.MustCompile(`(^|[\s(])\*\*([^*\s/][^*\n]*)\*\*($|[^\w/])`)
	struck  = regexp.MustCompile(`~~([^~\n]+)~~`)
)

// fromMarkdown turns Markdown into Slack's markup. Bold words, lists, quotes, code and links can stay.
func fromMarkdown(text string) string {
	return markup.OutsideCode(text, func(text string) string {
		return struck.ReplaceAllString(heading.ReplaceAllString(text, "*$1*"), "~$1~")
	})
}
