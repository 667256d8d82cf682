package post

import (
	"cmp"
	"slices"
	"strings"

	"github.com/tidwall/gjson"
)

// This file renders what is not in Slack's format. No list of formats can be complete, so the lists
// here name what is left out, and everything else is shown.

// Names of fields, in lower case.
var (
	titleFields = set("title subject")
	textFields  = set("text markdown_text message msg body content description summary initial_comment")
	// cardFields hold cards of Discord and Google Chat.
	cardFields = set("embeds cards cardsv2")
	// settings say where and how Slack, Discord, ntfy or Gotify should show a message.
	settings = set(`channel username ts thread_ts as_user parse link_names mrkdwn mrkdwn_in unfurl_links
		unfurl_media reply_broadcast response_type replace_original delete_original callback_id attachment_type
		color icon icon_url icon_emoji author_icon footer_icon avatar_url tts short inline emoji verbatim`)
	// layout is what a card has besides its content.
	layout = set(`type @type @context $schema version contenttype id cardid block_id action_id msteams os timestamp
		color themecolor style size weight width height spacing fonttype horizontalalignment verticalcontentalignment
		icon icon_url iconurl knownicon imageurl imagetype imagestyle activityimage`)
	// boilerplate has the fields that say nothing if they have these values.
	boilerplate = set(`version=1.0 format=text format=markdown type=info type=message type=mrkdwn type=plain_text
		markdown=true markdown=false`)
	// secretSuffixes end the names of fields that hold credentials.
	secretSuffixes = strings.Fields(`token password passwd _pass secret authorization cookie
		apikey api_key accesskey access_key secretkey secret_key privatekey private_key routingkey routing_key device_key
		servicekey service_key integrationkey integration_key connectionstring connection_string`)
)

const (
	// maxDepth is how deeply JSON is taken apart. What lies deeper is shown as it is, because each
	// level reads all that it contains.
	maxDepth = 20
	// maxLabelled is the size of a text in bytes from which labels no longer repeat the names of outer
	// fields. Otherwise, a long name around many short values could make a text far larger than its post.
	maxLabelled = 128 << 10
)

// set returns the set of the words in a text.
func set(words string) map[string]bool {
	all := make(map[string]bool)
	for word := range strings.FieldsSeq(words) {
		all[word] = true
	}
	return all
}

// lower returns the name of a field as the sets above have it.
func lower(key gjson.Result) string { return strings.ToLower(key.Str) }

// isSetting reports whether a field is one of the settings. Of those, only the sender's name has spaces.
// In any other, they are a text, such as the rest of a form's value after "&ts=" in a URL.
func isSetting(name string, value gjson.Result) bool {
	return settings[name] && (name == "username" || !strings.Contains(strings.TrimSpace(value.Str), " "))
}

func isSecret(name string) bool {
	name = strings.ReplaceAll(name, "-", "_")
	return slices.ContainsFunc(secretSuffixes, func(suffix string) bool { return strings.HasSuffix(name, suffix) })
}

// flat returns a string, number or boolean as text, and a list of them with commas. For anything else, it
// returns "".
func flat(v gjson.Result) string {
	for e := range values(v) {
		if e.Type == gjson.JSON {
			return ""
		}
	}
	return join(v, ", ", text)
}

// field writes a value with a label. Either can be empty.
func (w *writer) field(label, value string) {
	if label != "" && value != "" {
		label = strings.TrimSuffix(label, ":") + ":"
	}
	w.line(strings.TrimSpace(bold(label) + " " + value))
}

// texts writes the fields of an object that have one of these names, in any case. It skips repetitions,
// since a sender that does not know its receiver puts one text into several fields. shown has the texts
// that were written so far.
func (w *writer) texts(object gjson.Result, names, shown map[string]bool, render func(string) string) {
	for key, value := range object.ForEach {
		if !names[lower(key)] {
			continue
		}
		if s := flat(value); !shown[s] {
			shown[s] = true
			w.line(render(s))
		}
	}
}

// rest writes the fields of an object that the caller has not rendered. It has rendered titles,
// texts and the fields in scalars if their values are flat, and those in lists in any case.
func (w *writer) rest(object gjson.Result, scalars, lists map[string]bool) {
	for key, value := range object.ForEach {
		name, s := lower(key), flat(value)
		switch {
		case lists[key.Str], isSetting(name, value) && s != "", name == "allowed_mentions", boilerplate[name+"="+s]:
		case s != "" && (scalars[key.Str] || titleFields[name] || textFields[name]):
		case name == "priority" && len(s) == 1: // a digit of ntfy or Gotify
		case cardFields[name]:
			w.card(value, 0)
		case !w.onlyTexts || textFields[name]:
			w.member("", key, value, 0)
		}
	}
}

// member writes a field of unknown meaning, labelled with the path of names that leads to it. path is
// that of the object, with a final dot.
func (w *writer) member(path string, key, value gjson.Result, depth int) {
	name := lower(key)
	if isSecret(name) {
		return
	}
	if w.Len() > maxLabelled {
		path = ""
	}
	if path != "" || !textFields[name] {
		path += escape(prefix(key.Str, maxName)) + "."
	}
	w.flatten(path, value, depth+1)
}

// flatten writes a line for each value in v that is not empty.
func (w *writer) flatten(path string, v gjson.Result, depth int) {
	s := flat(v)
	if s == "" && v.Type == gjson.JSON && depth >= maxDepth {
		s = v.Raw
	}
	switch {
	case strings.TrimSpace(s) != "":
		w.field(strings.TrimSuffix(path, "."), escape(s))
	case v.IsObject():
		for key, value := range v.ForEach {
			w.member(path, key, value, depth)
		}
	case v.IsArray():
		for e := range values(v) {
			if w.Len() > maxLabelled {
				path = ""
			}
			w.flatten(path, e, depth+1)
		}
	}
}

// isCard reports whether an object is a card of Microsoft Teams, or an attachment with one.
func isCard(v gjson.Result) bool {
	return v.Get(`\@type`).Str == "MessageCard" || v.Get("type").Str == "AdaptiveCard" ||
		strings.HasPrefix(v.Get("contentType").Str, "application/vnd.microsoft.card.")
}

// cardHead lists the fields that make the first line of an element of a card.
var cardHead = set("title name label topLabel value url uri")

// card writes the texts of a tree of user interface elements, without the names of their fields. It is
// made for Discord's embeds, the cards of Teams and Google Chat, and the blocks that Slack will add.
func (w *writer) card(v gjson.Result, depth int) {
	switch {
	case v.Type != gjson.JSON:
		w.line(fromMarkdown(text(v)))
	case depth >= maxDepth:
		w.line(escape(v.Raw))
	case v.IsArray():
		for e := range values(v) {
			w.card(e, depth+1)
		}
	default:
		w.cardElement(v, depth)
	}
}

func (w *writer) cardElement(e gjson.Result, depth int) {
	head := make(map[string]string)
	for key, value := range e.ForEach {
		if cardHead[key.Str] {
			head[key.Str] = flat(value)
		}
	}
	title := cmp.Or(head["title"], head["name"], head["label"], head["topLabel"])
	url := cmp.Or(head["url"], head["uri"])
	if title == "" {
		w.line(strings.TrimSpace(head["value"] + " " + url))
	} else {
		w.field(link(title, url), head["value"])
	}
	for key, value := range e.ForEach {
		name := lower(key)
		isWritten := value.Str != "" && (value.Str == title || value.Str == url)
		isOption := value.Type != gjson.String && value.Type != gjson.JSON && !textFields[name] // such as "wrap": true
		if !isWritten && !isOption && !layout[name] && !isSecret(name) && (name != "value" || head["value"] == "") {
			w.card(value, depth+1)
		}
	}
}
