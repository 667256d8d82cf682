package web

import (
	"cmp"
	"crypto/rand"
	"io"
	"mime"
	"mime/multipart"
	"net/http"
	"net/url"
	"slices"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/post"
	"github.com/parley-chat/parley/internal/progress"
)

// A bot sends a file in three requests (https://docs.slack.dev/messaging/working-with-files): it asks for
// a URL and a name for the file, posts the file to that URL, and shares the name in a channel. The name
// becomes an alias of the upload, so each request can go to another node. See ADR 126.

const botUploadPath = "/api/uploads/"

// getUploadURL implements files.getUploadURLExternal. It stores nothing.
func (p *postRequest) getUploadURL() (map[string]any, error) {
	file := "F" + rand.Text()
	query := url.Values{"name": {p.post.Filename}}
	if p.id.Room != "" && p.id.Scope == parley.ScopeSend {
		// Some libraries upload without the token. Only that of a webhook is harmless enough for a URL.
		query.Set("token", p.token)
	}
	return map[string]any{"file_id": file, "upload_url": p.g.originOf(p.r) + botUploadPath + file + "?" + query.Encode()}, nil
}

// originOf returns the origin at which the client has reached this node, perhaps through a proxy that ends TLS.
func (g *Gateway) originOf(r *http.Request) string {
	secure := "https://" + r.Host
	if r.Header.Get("X-Forwarded-Proto") == "https" || slices.Contains(g.cfg.Origins, secure) {
		return secure
	}
	return g.sites(r)[0]
}

// serveBotUpload receives a file at a URL from getUploadURL.
func (g *Gateway) serveBotUpload(w http.ResponseWriter, r *http.Request) {
	// Only a token counts, never a password: see needsToken.
	token := cmp.Or(r.URL.Query().Get("token"), headerToken(r))
	if token == "" {
		g.refuse(w, toError(errNoToken))
		return
	}
	r.Header.Set("Authorization", "Bearer "+token)
	g.withFiles(uploadMemory, g.uploadForBot)(w, r)
}

// uploadForBot stores the body of a request, or the first file of its form. The answer has no body: Grafana
// would not read one, and so lose its connection.
func (g *Gateway) uploadForBot(w http.ResponseWriter, r *http.Request, files parley.Files, user string) error {
	var body io.Reader = progress.NewReader(r.Body, http.NewResponseController(w).SetReadDeadline, g.cfg.WriteTimeout)
	if _, params, _ := mime.ParseMediaType(r.Header.Get("Content-Type")); params["boundary"] != "" {
		var err error
		if body, err = firstFile(body, params["boundary"]); err != nil {
			return parley.Errorf(parley.CodeBadRequest, "the form has no file in its first %d bytes: %v", maxBeforeFile, err)
		}
	}
	_, err := files.Upload(r.Context(), parley.Upload{
		By: user, Name: r.URL.Query().Get("name"), Body: body, Alias: parley.NewFileAlias(user, r.PathValue("file")),
	})
	g.limitWrite(w)
	return err
}

// maxBeforeFile limits the fields and headers that precede the file in a form, in bytes.
const maxBeforeFile = 32 << 10

// firstFile returns the content of the first file in a multipart form.
func firstFile(form io.Reader, boundary string) (io.Reader, error) {
	limited := &io.LimitedReader{R: form, N: maxBeforeFile}
	parts := multipart.NewReader(limited, boundary)
	for {
		part, err := parts.NextPart()
		if err != nil {
			return nil, err
		}
		if part.FileName() != "" {
			limited.N = 2 * parley.MaxFileSize // the upload has the exact limit
			return part, nil
		}
	}
}

// completeUpload implements files.completeUploadExternal. Each file becomes a message with its title. The
// first one has the text of the post, which is the comment and that title.
func (p *postRequest) completeUpload() (map[string]any, error) {
	to, err := p.recipient()
	if err != nil {
		return nil, err
	}
	if n := len(p.post.Uploads); n == 0 || n > post.MaxFiles {
		return nil, refusal(parley.CodeBadRequest, "", `the field files must list 1 to %d uploads, as in [{"id": "F…"}]`, post.MaxFiles)
	}
	for i, upload := range p.post.Uploads {
		text := upload.Title
		if i == 0 {
			text = p.post.Text
		}
		if err := p.sendFile(to, p.post.Thread, text, parley.NewFileAlias(p.id.User, upload.ID).String()); err != nil {
			return nil, err
		}
	}
	return map[string]any{"files": p.post.Uploads}, nil
}
