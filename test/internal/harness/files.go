package harness

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/internal/local"
)

// FileClient is a node as a user of files sees it.
type FileClient struct {
	T     *testing.T
	URL   string
	HTTP  *http.Client
	Login string // USER:PASSWORD, a token, or ""
}

func NewFileClient(t *testing.T, cfg client.Config, n *local.Node, login string) FileClient {
	s := FileClient{t, "http://" + n.Client, &http.Client{Transport: &http.Transport{TLSClientConfig: cfg.TLS, DisableKeepAlives: true}}, login}
	if cfg.TLS != nil {
		s.URL = "https://" + n.Client
	}
	return s
}

func (s FileClient) As(login string) FileClient { s.Login = login; return s }

// do makes a request until the node has an answer. With a body, it is a POST.
func (s FileClient) do(path, body string, header ...string) (answer *http.Response, text string) {
	Eventually(s.T, func() (err error) {
		r, _ := http.NewRequest(map[bool]string{true: "GET", false: "POST"}[body == ""], s.URL+path, strings.NewReader(body))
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
		if text = string(b); answer.StatusCode == http.StatusServiceUnavailable || answer.StatusCode == http.StatusGatewayTimeout {
			return fmt.Errorf("%s: %s", path, b)
		}
		return err
	})
	return answer, text
}

func (s FileClient) Want(status int, part, path, body string, header ...string) (http.Header, string) {
	s.T.Helper()
	answer, text := s.do(path, body, header...)
	if answer.StatusCode != status || !strings.Contains(text, part) {
		s.T.Errorf("%s: status %d, %.300q; want %d with %q", path, answer.StatusCode, text, status, part)
	}
	return answer.Header, text
}

// Upload returns the ID of a file that says that it is a picture.
func (s FileClient) Upload(query, content string) string {
	var f parley.File
	_, text := s.Want(http.StatusCreated, "", "/files?name=graph.png"+query, content, "Content-Type", "image/png")
	json.Unmarshal([]byte(text), &f)
	return f.ID.String()
}

// Send sends a message with a file, and returns the path of the file.
func (s FileClient) Send(status int, part, to, id string) string {
	s.T.Helper()
	var sent struct{ MessageID string }
	from, _, _ := strings.Cut(s.Login, ":")
	request := fmt.Sprintf(`{"from": %q, "to": %q, "attributes": {"file": %q, "file-type": "image/png"}}`, from, to, id)
	_, text := s.Want(status, part, "/parley.v1.ChatService/Send", request, "Content-Type", "application/json")
	json.Unmarshal([]byte(text), &sent)
	return "/files/" + url.PathEscape(to) + "/" + sent.MessageID
}

const HTMLFile = "<html><script>alert(1)</script>"

// CheckFileSecurity checks what a stranger can do who knows all about a file in a room.
func CheckFileSecurity(member, stranger FileClient, room string) {
	id := member.Upload("", "secret")
	stranger.Send(400, "UPLOAD_AGAIN", "stranger", id)
	path := member.Send(200, "", room, id)
	member.Want(200, "secret", path, "")
	_, missing := member.Want(404, "NO_SUCH_FILE", "/files/%23nowhere/0000000000000", "")
	stranger.Want(404, missing, path, "")
	stranger.Want(404, missing, "/files/stranger"+path[len(path)-14:], "")
	stranger.Want(404, "", "/files/"+id, "")
	stranger.As("").Want(401, "", path, "")
	stranger.As(strings.SplitAfter(member.Login, ":")[0]).Want(401, "", path, "")

	for content, want := range map[string]string{
		HTMLFile: "application/octet-stream attachment", `<svg onload="alert(1)"/>`: "application/octet-stream attachment",
		"%PDF-1.7": "application/octet-stream attachment", "GIF89a" + HTMLFile: "image/gif inline",
	} {
		path := member.Send(200, "", room, member.Upload(fmt.Sprint("&preview=", len(content)), content+content))
		for _, path := range []string{path, path + "?preview"} {
			h, _ := member.Want(200, content, path, "")
			got := fmt.Sprint(h.Get("Content-Type"), " ", h.Get("Content-Disposition"), " ", h.Get("X-Content-Type-Options"), " ", h.Get("Content-Security-Policy"))
			if got != want+"; filename=graph.png nosniff sandbox; default-src 'none'" {
				member.T.Errorf("%q at %s has %s", content, path, got)
			}
		}
	}
}
