package web

import (
	"io"
	"net/http"
	"strings"

	"github.com/parley-chat/parley/api/parley"
)

// confirmPath is followed by the secret of a Confirm button.
const confirmPath = "/confirm/"

func isConfirmation(r *http.Request) bool {
	return r.Method == http.MethodPost && strings.HasPrefix(r.URL.EscapedPath(), confirmPath)
}

// serveConfirm is behind the Confirm button of a notification. It takes only POST, so that a program
// that merely fetches links, such as for a preview, confirms nothing.
func (g *Gateway) serveConfirm(w http.ResponseWriter, r *http.Request) {
	answer := func(text string) {
		g.limitWrite(w)
		_, _ = io.WriteString(w, text+"\n") // the client has gone
	}
	err := g.cfg.Calls.ConfirmByLink(r.Context(), parley.Secret(r.PathValue("secret")))
	if err == nil {
		answer("confirmed")
		return
	}
	refusal := toError(err)
	if refusal.Reason == parley.ReasonUrgentMessageEnded { // such as a second press, which ntfy would show as a failure
		answer("This urgent message has already ended.")
		return
	}
	g.refuse(w, refusal)
}
