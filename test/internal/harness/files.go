package harness

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/cmd/parley/local"
)

// FileClient uploads and downloads files through the HTTP API of one node.
type FileClient struct {
	T     *testing.T
	URL   string // scheme, host and port
	HTTP  *http.Client
	Login string // USER:PASSWORD, a token, or "" for an anonymous client
}

// NewFileClient returns a FileClient for a node. It uses HTTPS if cfg.TLS is set.
func NewFileClient(t *testing.T, cfg client.Config, n *local.Node, login string) FileClient {
	transport := &http.Transport{TLSClientConfig: cfg.TLS, DisableKeepAlives: true}
	s := FileClient{t, "http://" + n.Client, &http.Client{Transport: transport}, login}
	if cfg.TLS != nil {
		s.URL = "https://" + n.Client
	}
	return s
}

// As returns a copy of the client with another login.
func (s FileClient) As(login string) FileClient {
	s.Login = login
	return s
}

// do makes a GET request, or a POST if there is a body. It retries after network errors and the
// statuses 503 and 504.
func (s FileClient) do(path, body string, header ...string) (answer *http.Response, text string) {
	method := http.MethodGet
	if body != "" {
		method = http.MethodPost
	}
	Eventually(s.T, func() (err error) {
		r, _ := http.NewRequest(method, s.URL+path, strings.NewReader(body))
		if user, password, ok := strings.Cut(s.Login, ":"); ok {
			r.SetBasicAuth(user, password)
		} else if s.Login != "" {
			r.Header.Set("Authorization", "Bearer "+s.Login)
		}
		for i := 0; i < len(header); i += 2 {
			r.Header.Set(header[i], header[i+1])
		}
		if answer, err = s.HTTP.Do(r); err != nil {
			return err
		}
		defer answer.Body.Close()
		b, err := io.ReadAll(answer.Body)
		text = string(b)
		if answer.StatusCode == http.StatusServiceUnavailable || answer.StatusCode == http.StatusGatewayTimeout {
			return fmt.Errorf("%s: %s", path, b)
		}
		return err
	})
	return answer, text
}

// Want requests path, with POST if there is a body, and expects a response with this status that
// contains part. header has pairs of name and value. It returns the response's header and body.
func (s FileClient) Want(status int, part, path, body string, header ...string) (http.Header, string) {
	s.T.Helper()
	answer, text := s.do(path, body, header...)
	if answer.StatusCode != status || !strings.Contains(text, part) {
		s.T.Errorf("%s: status %d, %.300q; want %d with %q", path, answer.StatusCode, text, status, part)
	}
	return answer.Header, text
}

// Upload uploads content as graph.png with the type image/png, and returns the file's ID. query is
// appended to the URL, and must be empty or begin with "&".
func (s FileClient) Upload(query, content string) string {
	var f parley.File
	_, text := s.Want(http.StatusCreated, "", "/files?name=graph.png"+query, content, "Content-Type", "image/png")
	json.Unmarshal([]byte(text), &f)
	return f.ID.String()
}

// Send sends a message with the uploaded file id, and checks the response as Want does. It returns
// the path at which the file can be downloaded.
func (s FileClient) Send(status int, part, to, id string) string {
	s.T.Helper()
	var sent struct{ MessageID string }
	from, _, _ := strings.Cut(s.Login, ":")
	request := fmt.Sprintf(`{"from": %q, "to": %q, "attributes": {"file": %q, "file-type": "image/png"}}`, from, to, id)
	_, text := s.Want(status, part, "/parley.v1.ChatService/Send", request, "Content-Type", "application/json")
	json.Unmarshal([]byte(text), &sent)
	return "/files/" + url.PathEscape(to) + "/" + sent.MessageID
}

// HTMLFile is file content that would run a script if a node served it as HTML.
const HTMLFile = "<html><script>alert(1)</script>"

// CheckFileSecurity checks that an attacker who knows a file's ID and path can neither download nor
// attach it, and that no upload is served in a form that could run scripts. member must be in the
// room; the attacker must be logged in as the user "attacker", who is not.
func CheckFileSecurity(member, attacker FileClient, room string) {
	id := member.Upload("", "secret")
	attacker.Send(400, "UPLOAD_AGAIN", "attacker", id)
	path := member.Send(200, "", room, id)
	member.Want(200, "secret", path, "")
	_, missing := member.Want(404, "NO_SUCH_FILE", "/files/%23nowhere/0000000000000", "")
	attacker.Want(404, missing, path, "")
	attacker.Want(404, missing, "/files/attacker"+path[len(path)-14:], "")
	attacker.Want(404, "", "/files/"+id, "")
	attacker.As("").Want(401, "", path, "")
	attacker.As(strings.SplitAfter(member.Login, ":")[0]).Want(401, "", path, "")

	for content, want := range map[string]string{
		HTMLFile: "application/octet-stream attachment", `<svg onload="alert(1)"/>`: "application/octet-stream attachment",
		"%PDF-1.7": "application/octet-stream attachment", "GIF89a" + HTMLFile: "image/gif inline",
	} {
		path := member.Send(200, "", room, member.Upload(fmt.Sprint("&preview=", len(content)), content+content))
		for _, path := range []string{path, path + "?preview"} {
			h, _ := member.Want(200, content, path, "")
			got := fmt.Sprint(h.Get("Content-Type"), " ", h.Get("Content-Disposition"), " ",
				h.Get("X-Content-Type-Options"), " ", h.Get("Cache-Control"), " ", h.Get("Content-Security-Policy"))
			if got != want+"; filename=graph.png nosniff no-store sandbox; default-src 'none'" {
				member.T.Errorf("%q at %s has %s", content, path, got)
			}
		}
	}
}
