package web

import (
	"cmp"
	"maps"
	"net/http"
	"slices"
	"strings"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/name"
)

const methodGetUploadURL = "files.getUploadURLExternal"

// botMethods are the methods of Slack's API (https://docs.slack.dev/reference/methods) that bots can call.
// Each returns the fields of its answer. Slack's "ts" of a message is its message ID.
var botMethods = map[string]func(*postRequest) (map[string]any, error){
	"chat.postMessage":             (*postRequest).postMessage,
	"chat.update":                  (*postRequest).updateMessage,
	methodGetUploadURL:             (*postRequest).getUploadURL,
	"files.completeUploadExternal": (*postRequest).completeUpload,
}

// serveBot serves a call of one of botMethods.
func (g *Gateway) serveBot(w http.ResponseWriter, r *http.Request) {
	p := &postRequest{g: g, w: w, r: r}
	defer p.release()
	answer, err := p.bot(strings.TrimPrefix(r.URL.Path, "/api/"))
	if err == nil {
		p.answer(answer)
		return
	}
	e := toSlackError(err)
	if p.editRefused {
		e.Error = cmp.Or(editErrors[e.Class], e.Error)
	}
	if !e.retryable() {
		e.status = http.StatusOK // Slack's client libraries read the body only with this status
	}
	e.Message, e.Detail = "", e.Message
	g.refuse(w, e)
}

// editErrors overrides slackErrors for a refused edit.
var editErrors = map[string]string{"BAD_REQUEST": "message_not_found", "PERMISSION_DENIED": "cant_update_message"}

func (p *postRequest) bot(method string) (answer map[string]any, err error) {
	call := botMethods[method]
	if call == nil {
		return nil, refusal(parley.CodeUnsupported, "", "there is no method %.80q: use one of %s",
			method, strings.Join(slices.Sorted(maps.Keys(botMethods)), ", "))
	}
	if token := headerToken(p.r); token != "" {
		if err = p.login(token); err == nil {
			err = p.read(maxPost)
		}
	} else {
		err = p.read(maxAnonymousPost)
	}
	if err != nil {
		return nil, err
	}
	return call(p)
}

// headerToken returns the token in the header Authorization, or "".
func headerToken(r *http.Request) string {
	_, token, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	return token
}

// channel returns the channel as the bot knows it.
func (p *postRequest) channel() string { return cmp.Or(p.post.Channel, p.id.User) }

// recipient returns the room or the user that the channel stands for.
func (p *postRequest) recipient() (string, error) {
	to, person := strings.CutPrefix(p.channel(), "@")
	if !person && !name.IsRoom(to) {
		to = "#" + to
	}
	switch {
	case p.id.Room == "" && p.post.Channel == "":
		return "", refusal(parley.CodeNoSuchUser, parley.ReasonNoSuchRoom,
			"the channel is missing: name a room, such as #ops, or a user, such as @ann")
	case p.id.Room != "" && !name.Same(to, p.id.Room):
		return "", refusal(parley.CodeNoSuchUser, parley.ReasonTokenScope,
			"the channel is %.80q, but the token is only for %s", p.channel(), p.id.Room)
	}
	return to, nil
}

func (p *postRequest) postMessage() (map[string]any, error) {
	to, err := p.recipient()
	if err != nil {
		return nil, err
	}
	ts, err := p.sendWithFiles(to)
	return map[string]any{"channel": p.channel(), "ts": ts}, err
}

func (p *postRequest) updateMessage() (map[string]any, error) {
	to, err := p.recipient()
	if err != nil {
		return nil, err
	}
	p.post.Alerts = nil // an update does not page, even if it becomes a reply
	ts := p.post.TS
	_, err = p.send(to, parley.KindEdit, ts)
	if toError(err).Class == parley.CodeMailboxFull.Name() { // a quota refuses the edit, so send the text as a reply
		ts, err = p.send(to, parley.KindNotice, ts)
	}
	p.editRefused = err != nil
	return map[string]any{"channel": p.channel(), "ts": ts}, err
}
