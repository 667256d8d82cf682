package irc

import (
	"net/url"
	"regexp"
	"slices"
	"strings"

	"github.com/parley-chat/parley/api/parley"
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

// cutUpload removes the first link to an uploaded file from text, and returns the file's ID. The link
// cannot be opened, so the file is attached to the message instead.
func (g *Gateway) cutUpload(text string) (rest, id string) {
	for _, m := range uploadLink.FindAllStringSubmatch(text, -1) {
		if g.isOwnOrigin(m[1]) {
			return strings.TrimSpace(strings.Replace(text, m[0], "", 1)), m[2]
		}
	}
	return text, ""
}

// isOwnOrigin reports whether origin is that of any node. The client may have come from another node
// since its upload.
func (g *Gateway) isOwnOrigin(origin string) bool {
	return g.cfg.Origins != nil && slices.ContainsFunc(g.cfg.Origins(), func(own string) bool {
		return strings.EqualFold(trimDefaultPort(own), trimDefaultPort(origin))
	})
}

// trimDefaultPort removes the port that some clients leave out when they resolve a URL.
func trimDefaultPort(origin string) string {
	if strings.HasPrefix(origin, "https:") {
		return strings.TrimSuffix(origin, ":443")
	}
	return strings.TrimSuffix(origin, ":80")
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
