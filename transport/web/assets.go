package web

import (
	"bytes"
	"crypto/sha256"
	"embed"
	"fmt"
	"io/fs"
	"net/http"
	"path"
	"strings"
	"time"
)

//go:embed page
var embedded embed.FS

// page serves the chat page from memory.
type page struct {
	g     *Gateway
	files map[string]file // by the path in the URL
	etag  string          // of all files together, so the service worker asks only for one
}

type file struct {
	name    string
	content []byte
}

func newPage(g *Gateway) page {
	p, sum := page{g: g, files: make(map[string]file)}, sha256.New()
	err := fs.WalkDir(embedded, "page", func(name string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		content, err := embedded.ReadFile(name)
		url := strings.TrimSuffix(strings.TrimPrefix(name, "page"), "index.html")
		p.files[url] = file{path.Base(name), content}
		sum.Write(content)
		return err
	})
	if err != nil { // impossible, because the files are in memory
		panic(err)
	}
	p.files["/status"] = p.files["/"] // the page has a view for it
	p.etag = fmt.Sprintf(`"%x"`, sum.Sum(nil))
	return p
}

func (p page) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	f, ok := p.files[r.URL.Path]
	if !ok {
		http.NotFound(w, r)
		return
	}
	w.Header().Set("Content-Security-Policy", policy(p.g.sites(r)))
	w.Header().Set("Etag", p.etag)
	w.Header().Set("Cache-Control", "no-cache") // a browser asks whether its copy is current
	http.ServeContent(w, r, f.name, time.Time{}, bytes.NewReader(f.content))
}
