package web

import (
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"fmt"
	"io/fs"
	"maps"
	"mime"
	"net/http"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/parley-chat/parley/web"
)

// assetsPrefix begins the URL of each script and style sheet. A version follows it, so browsers can cache these files
// for ever: a returning user's browser asks only for index.html.
const assetsPrefix = "/assets/"

// webClient is the web client as it is served.
type webClient struct {
	files   map[string]asset // by name, such as "main.js"
	version string           // a hash of all files
}

// asset is one file of the web client.
type asset struct {
	content []byte
	gzipped []byte // nil if that would not be smaller
}

// loadWebClient bundles and compresses the embedded files, on the first request for one.
var loadWebClient = sync.OnceValue(func() webClient {
	sources := embeddedSources()
	files := map[string][]byte{
		"main.js":       bundle(sources, "main.js"),
		"worker.js":     minifyScript(sources["worker.js"]),
		"style.css":     minify(sources["style.css"]),
		"index.html":    sources["index.html"],
		"manifest.json": sources["manifest.json"],
		"mark.png":      sources["mark.png"],
		"mark.svg":      sources["mark.svg"],
	}
	hash := sha256.New()
	for _, name := range slices.Sorted(maps.Keys(files)) {
		fmt.Fprintf(hash, "%s %d %s", name, len(files[name]), files[name])
	}
	c := webClient{files: make(map[string]asset), version: fmt.Sprintf("%.6x", hash.Sum(nil))}
	versioned := assetsPrefix + c.version + "/"
	files["index.html"] = bytes.ReplaceAll(files["index.html"], []byte(`"`+assetsPrefix), []byte(`"`+versioned))
	for name, content := range files {
		c.files[name] = asset{content, compress(content)}
	}
	return c
})

// embeddedSources returns the embedded files by their path below the directory web, such as "ui/log.js".
func embeddedSources() map[string][]byte {
	sources := make(map[string][]byte)
	err := fs.WalkDir(web.Sources, ".", func(name string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		sources[name], err = web.Sources.ReadFile(name)
		return err
	})
	if err != nil { // impossible, because the files are in memory
		panic(err)
	}
	return sources
}

// isSource reports whether a file is a script or a style sheet.
func isSource(name string) bool { return path.Ext(name) == ".js" || path.Ext(name) == ".css" }

// compress returns content in the gzip format, or nil if that is not smaller.
func compress(content []byte) []byte {
	var b bytes.Buffer
	w, _ := gzip.NewWriterLevel(&b, gzip.BestCompression) // the level is valid
	_, _ = w.Write(content)                               // a bytes.Buffer never fails
	w.Close()
	if b.Len() >= len(content) {
		return nil
	}
	return b.Bytes()
}

// serveAsset serves a script or a style sheet.
func (g *Gateway) serveAsset(w http.ResponseWriter, r *http.Request) {
	c := loadWebClient()
	// During an upgrade, a load balancer can send the request to a node with another version. Its file will
	// usually work, but must not be cached under this URL.
	cacheControl := "no-store"
	if r.PathValue("version") == c.version {
		cacheControl = "max-age=31536000, immutable"
	}
	name := r.PathValue("name")
	if !isSource(name) {
		http.NotFound(w, r)
		return
	}
	c.serveFile(w, r, name, cacheControl)
}

// servePage serves index.html, and the files that need a fixed URL: the service worker, the manifest and the icons.
func (g *Gateway) servePage(w http.ResponseWriter, r *http.Request) {
	c := loadWebClient()
	name := strings.TrimPrefix(r.URL.Path, "/")
	if name == "" || name == "status" { // the web client has a view for /status
		name = "index.html"
	}
	w.Header().Set("Content-Security-Policy", contentSecurityPolicy(g.sites(r)))
	w.Header().Set("Etag", `W/"`+c.version+`"`) // weak, because it is the same with and without gzip
	c.serveFile(w, r, name, "no-cache")
}

func (c webClient) serveFile(w http.ResponseWriter, r *http.Request, name, cacheControl string) {
	f, ok := c.files[name]
	if !ok {
		http.NotFound(w, r)
		return
	}
	h := w.Header()
	h.Set("Cache-Control", cacheControl)
	h.Set("Content-Type", mime.TypeByExtension(path.Ext(name)))
	// No other origin needs these files. With "Vary: Origin", the service worker would download them again: a
	// browser sends that header for a module, but not for the worker's request.
	h.Del("Access-Control-Allow-Origin")
	h.Set("Vary", "Accept-Encoding")
	if etag := h.Get("Etag"); etag != "" && r.Header.Get("If-None-Match") == etag {
		w.WriteHeader(http.StatusNotModified)
		return
	}
	content := f.content
	if f.gzipped != nil && acceptsGzip(r) {
		content = f.gzipped
		h.Set("Content-Encoding", "gzip")
	}
	h.Set("Content-Length", strconv.Itoa(len(content)))
	_, _ = w.Write(content) // the client has gone
}

// acceptsGzip reports whether the header Accept-Encoding lists gzip with a weight other than 0 (RFC 9110, 12.5.3).
func acceptsGzip(r *http.Request) bool {
	for item := range strings.SplitSeq(r.Header.Get("Accept-Encoding"), ",") {
		coding, parameters, err := mime.ParseMediaType(item)
		if err == nil && coding == "gzip" {
			weight, err := strconv.ParseFloat(parameters["q"], 64)
			return err != nil || weight > 0
		}
	}
	return false
}
