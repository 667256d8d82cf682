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

// assets serves the embedded files of the web client.
type assets struct {
	g     *Gateway
	files map[string]file // by the path in the URL
	etag  string          // one ETag for all files, so that the service worker needs to revalidate only one
}

type file struct {
	name    string
	content []byte
}

func newAssets(g *Gateway) assets {
	p := assets{g: g, files: make(map[string]file)}
	sum := sha256.New()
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
	p.files["/status"] = p.files["/"] // the web client has a view for this path
	p.etag = fmt.Sprintf(`"%x"`, sum.Sum(nil))
	return p
}

func (p assets) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	f, ok := p.files[r.URL.Path]
	if !ok {
		http.NotFound(w, r)
		return
	}
	w.Header().Set("Content-Security-Policy", contentSecurityPolicy(p.g.sites(r)))
	w.Header().Set("Etag", p.etag)
	w.Header().Set("Cache-Control", "no-cache") // browsers revalidate their copy on each use
	http.ServeContent(w, r, f.name, time.Time{}, bytes.NewReader(f.content))
}
