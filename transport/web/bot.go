package web

import (
	"cmp"
	"encoding/json"
	"net/http"
	"strings"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/internal/name"
)

// serveBot implements Slack's chat.postMessage (https://docs.slack.dev/reference/methods/chat.postMessage)
// and chat.update. Slack's "ts" of a message is its message ID.
func (g *Gateway) serveBot(w http.ResponseWriter, r *http.Request) {
	p := &postRequest{g: g, w: w, r: r}
	defer p.release()
	method := r.PathValue("method")
	channel, ts, err := p.bot(method)
	if err != nil {
		e := toSlackError(err)
		if method == "chat.update" && channel != "" { // the cluster has refused the edit
			e.Error = cmp.Or(editErrors[e.Class], e.Error)
		}
		if !e.retryable() {
			e.status = http.StatusOK // Slack's client libraries read the body only with this status
		}
		e.Message, e.Detail = "", e.Message
		g.refuse(w, e)
		return
	}
	g.limitWrite(w)
	w.Header().Set("Content-Type", "application/json")
	answer := map[string]any{"ok": true, "channel": channel, "ts": ts}
	if p.warning != "" {
		answer["warning"] = p.warning
	}
	json.NewEncoder(w).Encode(answer) //nolint:errcheck // the client has gone
}

// editErrors overrides slackErrors for a refused edit.
var editErrors = map[string]string{"BAD_REQUEST": "message_not_found", "PERMISSION_DENIED": "cant_update_message"}

func (p *postRequest) bot(method string) (channel, ts string, err error) {
	if method != "chat.postMessage" && method != "chat.update" {
		return "", "", refusal(parley.CodeUnsupported, "", "there is no method %.80q: use chat.postMessage or chat.update", method)
	}
	if _, token, _ := strings.Cut(p.r.Header.Get("Authorization"), " "); token != "" {
		if err = p.login(token); err == nil {
			err = p.read(maxPost)
		}
	} else {
		err = p.read(maxAnonymousPost)
	}
	if err != nil {
		return "", "", err
	}
	channel = cmp.Or(p.post.Channel, p.id.User)
	to, person := strings.CutPrefix(channel, "@")
	if !person && !name.IsRoom(to) {
		to = "#" + to
	}
	switch {
	case p.id.Room == "" && p.post.Channel == "":
		return "", "", refusal(parley.CodeNoSuchUser, parley.ReasonNoSuchRoom,
			"the channel is missing: name a room, such as #ops, or a user, such as @ann")
	case p.id.Room != "" && !name.Same(to, p.id.Room):
		return "", "", refusal(parley.CodeNoSuchUser, parley.ReasonTokenScope,
			"the channel is %.80q, but the token is only for %s", channel, p.id.Room)
	case method == "chat.update":
		_, err = p.send(to, parley.KindEdit, p.post.TS)
		if toError(err).Class != parley.CodeMailboxFull.Name() {
			return channel, p.post.TS, err
		}
		p.post.Thread = p.post.TS // a quota refuses the edit, so send the text as a reply
	}
	ts, err = p.send(to, parley.KindNotice, p.post.Thread)
	return channel, ts, err
}
