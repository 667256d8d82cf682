package irc

import (
	"net/url"
	"regexp"
	"slices"
	"strings"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/internal/markup"
)

// features returns the tokens of numeric 005.
func (g *Gateway) features() []string {
	if g.cfg.WebURL == "" {
		return features
	}
	return append(slices.Clone(features), "soju.im/FILEHOST="+g.cfg.WebURL+"/files")
}

var uploadLink = regexp.MustCompile(`(https?://[^\s/]+)/files/([0-9a-f]{32})\b ?`)

// cutUpload takes the link of an upload out of a text, and returns its ID. The link itself leads nowhere.
func (g *Gateway) cutUpload(text string) (rest, id string) {
	m := uploadLink.FindStringSubmatch(text)
	if m == nil || m[1] != g.cfg.WebURL {
		return text, ""
	}
	return strings.TrimSpace(strings.Replace(text, m[0], "", 1)), m[2]
}

// textOf returns the text of a message. A file is a link to the message on the chat page, where the usual login
// decides.
func (c *conn) textOf(msg *parley.Message) string {
	if msg.Attributes.Get(parley.AttrFile) == "" {
		return markup.Plain(msg)
	}
	place, isRoom := strings.CutPrefix(msg.To, "#")
	if place = url.QueryEscape(place); !isRoom {
		if place == "" || fold(msg.To) == fold(c.currentNick()) {
			place = url.QueryEscape(msg.From)
		}
		place = "@" + place
	}
	return markup.Plain(msg) + " " + c.g.cfg.WebURL + "/#" + place + "/" + msg.ID.String()
}
