package web

import (
	"cmp"
	"context"
	"encoding/json"
	"io"
	"mime"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/progress"
	"github.com/parley-chat/parley/transport"
	"github.com/parley-chat/parley/transport/rpc"
)

const (
	// What one upload or download reserves in Config.Memory, whatever the size of the file.
	uploadMemory   = 384 << 10
	downloadMemory = 192 << 10
	// maxRefused is how much of a refused upload is read and discarded. A browser does not look at the
	// response until it has sent the whole request.
	maxRefused = 32 << 20
	// sniffLen is how many bytes http.DetectContentType looks at.
	sniffLen = 512
)

// fileHandler serves an upload or a download for an authenticated user.
type fileHandler func(w http.ResponseWriter, r *http.Request, files parley.Files, user string) error

// withFiles wraps serve: it reserves memory bytes for the request, authenticates the user, and writes
// errors as JSON.
func (g *Gateway) withFiles(memory int64, serve fileHandler) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		address := rpc.SourceOf(r.Context()).QuotaKey()
		if !g.cfg.Memory.TryAcquire(address, memory) {
			g.refuse(w, toError(refusal(parley.CodeOverloaded, parley.ReasonMemoryQuota, "%v", g.cfg.Memory.Refusal(address, memory))))
			return
		}
		defer g.cfg.Memory.Release(address, memory)
		who, found, err := rpc.CredentialsOf(withAuthorization(r.Context(), r.Header["Authorization"]))
		if !found {
			err = refusal(parley.CodeUnauthenticated, parley.ReasonLoginRequired,
				"files need a user: send the header Authorization, with curl as -u USER:PASSWORD")
		}
		if err != nil {
			g.refuse(w, toError(err))
			return
		}
		if r.Method != http.MethodPost {
			r = allowStale(r)
		}
		svc, id, err := g.login(r, who)
		if err == nil {
			err = serve(w, r, parley.FilesOf(svc), id.User)
		}
		if err != nil {
			setAsOf(r.Context(), w)
			g.refuse(w, toError(rpc.StatusOf(err)))
		}
	}
}

// login checks credentials. It retries during an election, because many webhook senders never retry.
func (g *Gateway) login(r *http.Request, who parley.Credentials) (svc parley.Service, id parley.Identity, err error) {
	ctx, cancel := context.WithTimeout(r.Context(), g.cfg.RequestTimeout)
	defer cancel()
	who.Address = rpc.SourceOf(ctx).QuotaKey()
	_ = transport.Retry(ctx, func() error { // the last attempt says more than the timeout
		previous := err
		svc, id, err = g.cfg.Login(ctx, who)
		if parley.CodeOf(err) == parley.CodeOverloaded {
			if previous != nil && ctx.Err() != nil {
				err = previous // the timeout has cut this attempt short, so it does not show the cause
			}
			return nil // a retry would only add to the load
		}
		return err
	})
	return svc, id, err
}

// upload stores the body of a request as a file. IRC clients use it as soju.im/FILEHOST.
func (g *Gateway) upload(w http.ResponseWriter, r *http.Request, files parley.Files, user string) error {
	if strings.HasPrefix(r.Header.Get("Content-Type"), "multipart/form-data") {
		return parley.Errorf(parley.CodeBadRequest, "the body must be the file itself, and no form: use curl --data-binary @FILE")
	}
	query := r.URL.Query()
	body := &uploadProgress{
		g: g, w: w, body: progress.NewReader(r.Body, http.NewResponseController(w).SetReadDeadline, g.cfg.WriteTimeout),
	}
	preview, err := strconv.ParseInt(cmp.Or(query.Get("preview"), "0"), 10, 64)
	if err != nil || preview < 0 || preview > parley.MaxPreview {
		return parley.Errorf(parley.CodeBadRequest, "preview=%.20q is no number of bytes: limit %d", query.Get("preview"), parley.MaxPreview)
	}
	_, disposition, _ := mime.ParseMediaType(r.Header.Get("Content-Disposition"))
	u := parley.Upload{
		By:      user,
		Name:    cmp.Or(query.Get("name"), disposition["filename"]),
		Body:    body,
		Size:    max(0, r.ContentLength-preview),
		Preview: make([]byte, preview),
	}
	if _, err := io.ReadFull(body, u.Preview); err != nil {
		return parley.Errorf(parley.CodeBadRequest, "the body must begin with the preview of %d bytes: %v", preview, err)
	}
	var f parley.File
	store := func(ctx context.Context) { f, err = files.Upload(ctx, u) }
	if hasFlag(r, "progress") {
		body.during(r.Context(), store)
	} else {
		store(r.Context())
	}
	if body.accepted { // too late for a status
		var result any = f
		if err != nil {
			result = toError(rpc.StatusOf(err))
		}
		g.limitWrite(w)
		_ = json.NewEncoder(w).Encode(result) // the client has gone
		return nil
	}
	if err != nil {
		if r.Header.Get("Origin") != "" && parley.CodeOf(err).IsAnswer() {
			_, _ = io.CopyN(io.Discard, body, maxRefused) // the refusal follows anyway
		}
		return err
	}
	g.limitWrite(w)
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Location", "/files/"+f.ID.String()) // the IRC gateway turns this link into a file
	w.WriteHeader(http.StatusCreated)
	_ = json.NewEncoder(w).Encode(f) // the client has gone
	return nil
}

// inlineTypes lists the media types that a browser may display inline, because they cannot run scripts.
var inlineTypes = []string{
	"image/png", "image/jpeg", "image/gif", "image/webp", "image/avif", "video/mp4", "video/webm", "text/plain",
}

// download sends the file of a message, or its preview.
func (g *Gateway) download(w http.ResponseWriter, r *http.Request, files parley.Files, user string) error {
	id, err := parley.ParseMessageID(r.PathValue("message"))
	if err != nil {
		return parley.ErrNoSuchFile
	}
	f, stored, err := files.Download(r.Context(), parley.Download{Of: r.PathValue("conversation"), By: user, Message: id})
	if err != nil {
		return err
	}
	content := io.NewSectionReader(stored, 0, f.Size)
	preview := hasFlag(r, "preview")
	if preview {
		if f.Preview == 0 {
			return parley.Errorf(parley.CodeNoSuchFile, "the file has no preview").WithReason(parley.ReasonNoPreview)
		}
		content = io.NewSectionReader(stored, f.Size, f.Preview)
	}
	// Read before the header is sent: after that, an error can only close the connection.
	start, err := io.ReadAll(io.NewSectionReader(content, 0, sniffLen))
	if err != nil {
		return err
	}
	if preview {
		f.Type = http.DetectContentType(start)
	}
	setDownloadHeaders(w.Header(), f)
	setAsOf(r.Context(), w)
	if strings.Contains(r.Header.Get("Range"), ",") { // ignore multiple ranges: each one would cost a block read
		r.Header.Del("Range")
	}
	g.limitWrite(w)
	http.ServeContent(progressWriter{w, g}, r, "", time.Time{}, content)
	return nil
}

// setDownloadHeaders sets the headers of a download.
func setDownloadHeaders(h http.Header, f parley.File) {
	disposition := "inline"
	if !slices.Contains(inlineTypes, f.Type) {
		disposition, f.Type = "attachment", "application/octet-stream"
	} else if f.Type == "text/plain" {
		f.Type += "; charset=utf-8"
	}
	h.Set("Content-Type", f.Type)
	h.Set("Content-Disposition", mime.FormatMediaType(disposition, map[string]string{"filename": f.Name}))
	h.Set("Content-Security-Policy", "sandbox; default-src 'none'")
	h.Set("Etag", `"`+f.Hash.String()+`"`)
}

// progressWriter writes a response of any length, and extends the write deadline with each write.
type progressWriter struct {
	http.ResponseWriter
	g *Gateway
}

func (w progressWriter) Write(b []byte) (int, error) {
	w.g.limitWrite(w.ResponseWriter)
	return w.ResponseWriter.Write(b)
}
