package irc

import (
	"net/url"
	"regexp"
	"slices"
	"strings"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/internal/markup"
)

// features returns the RPL_ISUPPORT (005) tokens, including the URL for file uploads.
func (g *Gateway) features() []string {
	if g.cfg.WebURL == "" {
		return features
	}
	return append(slices.Clone(features), "soju.im/FILEHOST="+g.cfg.WebURL+"/files")
}

var uploadLink = regexp.MustCompile(`(https?://[^\s/]+)/files/([0-9a-f]{32})\b ?`)

// cutUpload removes the link to an uploaded file from text, and returns the file's ID. The link
// cannot be opened, so the file is attached to the message instead.
func (g *Gateway) cutUpload(text string) (rest, id string) {
	m := uploadLink.FindStringSubmatch(text)
	if m == nil || m[1] != g.cfg.WebURL {
		return text, ""
	}
	return strings.TrimSpace(strings.Replace(text, m[0], "", 1)), m[2]
}

// textOf returns a message as plain text. An attached file becomes a link to the message in the web
// client, which checks the reader's login as usual.
func (c *conn) textOf(msg *parley.Message) string {
	if msg.Attributes.Get(parley.AttrFile) == "" {
		return markup.Plain(msg)
	}
	conversation, isRoom := strings.CutPrefix(msg.To, "#")
	conversation = url.QueryEscape(conversation)
	if !isRoom {
		if conversation == "" || fold(msg.To) == fold(c.currentNick()) {
			conversation = url.QueryEscape(msg.From)
		}
		conversation = "@" + conversation
	}
	return markup.Plain(msg) + " " + c.g.cfg.WebURL + "/#" + conversation + "/" + msg.ID.String()
}
