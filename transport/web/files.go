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

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/transport"
	"github.com/parley-chat/parley/transport/rpc"
)

const (
	// An upload and a download take so much of Config.Memory, whatever the size of the file.
	uploadMemory, downloadMemory = 384 << 10, 192 << 10
	// An upload ends unless so many bytes arrive in each Config.WriteTimeout.
	uploadStep = 40 << 10
	// maxRefused is how much of a refused upload is still read. Browsers see no answer before they have sent all.
	maxRefused = 32 << 20
)

// withFiles serves a request about files, which holds so many bytes of memory. Files need a user.
func (g *Gateway) withFiles(memory int64, serve func(http.ResponseWriter, *http.Request, parley.Files, string) error) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		address := rpc.SourceOf(r.Context()).QuotaKey()
		if !g.cfg.Memory.TryAcquire(address, memory) {
			g.refuse(w, toError(refusal(parley.CodeOverloaded, "%v", g.cfg.Memory.Refusal(address, memory))))
			return
		}
		defer g.cfg.Memory.Release(address, memory)
		who, there, err := rpc.CredentialsOf(withAuthorization(r.Context(), r.Header["Authorization"]))
		if !there || err != nil {
			g.refuse(w, toError(cmp.Or(err, refusal(parley.CodeUnauthenticated, "files need a user: send the header Authorization, with curl as -u USER:PASSWORD"))))
			return
		}
		svc, id, err := g.login(r, who)
		if err == nil {
			err = serve(w, r, parley.FilesOf(svc), id.User)
		}
		if err != nil {
			g.refuse(w, toError(rpc.StatusOf(err)))
		}
	}
}

// login checks credentials. It waits for an election, because many programs never try again.
func (g *Gateway) login(r *http.Request, who parley.Credentials) (svc parley.Service, id parley.Identity, err error) {
	ctx, cancel := context.WithTimeout(r.Context(), g.cfg.RequestTimeout)
	defer cancel()
	who.Address = rpc.SourceOf(ctx).QuotaKey()
	transport.Retry(ctx, func() error { //nolint:errcheck // the last attempt says more than the timeout
		if svc, id, err = g.cfg.Login(ctx, who); parley.CodeOf(err) == parley.CodeOverloaded {
			return nil
		}
		return err
	})
	return svc, id, err
}

// upload stores the body of a request as a file. It is also what IRC clients know as soju.im/FILEHOST.
func (g *Gateway) upload(w http.ResponseWriter, r *http.Request, files parley.Files, user string) error {
	if strings.HasPrefix(r.Header.Get("Content-Type"), "multipart/form-data") {
		return parley.Errorf(parley.CodeBadRequest, "the body must be the file itself, and no form: use curl --data-binary @FILE")
	}
	query, body := r.URL.Query(), &steady{r: r.Body, control: http.NewResponseController(w), timeout: g.cfg.WriteTimeout}
	preview, err := strconv.ParseInt(cmp.Or(query.Get("preview"), "0"), 10, 64)
	if err != nil || preview < 0 || preview > parley.MaxPreview {
		return parley.Errorf(parley.CodeBadRequest, "preview=%.20q is no number of bytes: limit %d", query.Get("preview"), parley.MaxPreview)
	}
	_, disposition, _ := mime.ParseMediaType(r.Header.Get("Content-Disposition"))
	u := parley.Upload{By: user, Name: cmp.Or(query.Get("name"), disposition["filename"]), Body: body, Size: max(0, r.ContentLength-preview), Preview: make([]byte, preview)}
	if _, err := io.ReadFull(body, u.Preview); err != nil {
		return parley.Errorf(parley.CodeBadRequest, "the body must begin with the preview of %d bytes: %v", preview, err)
	}
	f, err := files.Upload(r.Context(), u)
	if err != nil {
		if r.Header.Get("Origin") != "" && parley.CodeOf(err).IsAnswer() {
			io.CopyN(io.Discard, body, maxRefused) //nolint:errcheck // the refusal follows anyway
		}
		return err
	}
	g.limitWrite(w)
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Location", "/files/"+f.ID.String()) // the IRC gateway turns this link into a file
	w.WriteHeader(http.StatusCreated)
	json.NewEncoder(w).Encode(f) //nolint:errcheck // the client has gone
	return nil
}

// steady reads a body that can take long, but must not stand still.
type steady struct {
	r       io.Reader
	control *http.ResponseController
	timeout time.Duration
	due     int // bytes until the next deadline
}

func (s *steady) Read(b []byte) (int, error) {
	if s.due <= 0 {
		s.due = uploadStep
		s.control.SetReadDeadline(time.Now().Add(s.timeout)) //nolint:errcheck // every connection has deadlines
	}
	n, err := s.r.Read(b)
	if s.due -= n; err == io.EOF {
		s.control.SetReadDeadline(time.Time{}) //nolint:errcheck // as above; the other nodes may take longer
	}
	return n, err
}

// harmless are the types that a browser may show. They can run no scripts.
var harmless = []string{"image/png", "image/jpeg", "image/gif", "image/webp", "video/mp4", "text/plain"}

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
	content, preview := io.NewSectionReader(stored, 0, f.Size), r.URL.Query().Has("preview")
	if preview && f.Preview == 0 {
		return parley.Errorf(parley.CodeNoSuchFile, "the file has no preview")
	} else if preview {
		content = io.NewSectionReader(stored, f.Size, f.Preview)
	}
	start, err := io.ReadAll(io.NewSectionReader(content, 0, 512)) // later errors can only end the connection
	if err != nil {
		return err
	}
	if preview {
		f.Type = http.DetectContentType(start)
	}
	describe(w.Header(), f)
	if strings.Contains(r.Header.Get("Range"), ",") { // each of a thousand ranges would read a block
		r.Header.Del("Range")
	}
	g.limitWrite(w)
	http.ServeContent(steadyWriter{w, g}, r, "", time.Time{}, content)
	return nil
}

// describe sets the headers of a download.
func describe(h http.Header, f parley.File) {
	disposition := "inline"
	if !slices.Contains(harmless, f.Type) {
		disposition, f.Type = "attachment", "application/octet-stream"
	} else if f.Type == "text/plain" {
		f.Type += "; charset=utf-8"
	}
	h.Set("Content-Type", f.Type)
	h.Set("Content-Disposition", mime.FormatMediaType(disposition, map[string]string{"filename": f.Name}))
	h.Set("Content-Security-Policy", "sandbox; default-src 'none'")
	h.Set("Cache-Control", "private, no-cache") // the message may have been taken back
	h.Set("Etag", `"`+f.Hash.String()+`"`)
}

// steadyWriter writes an answer that can take long, but must not stand still.
type steadyWriter struct {
	http.ResponseWriter
	g *Gateway
}

func (w steadyWriter) Write(b []byte) (int, error) {
	w.g.limitWrite(w.ResponseWriter)
	return w.ResponseWriter.Write(b)
}
