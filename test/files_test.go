package test

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/internal/local"
)

// fileSite is a node as a user of files sees it.
type fileSite struct {
	t     *testing.T
	url   string
	http  *http.Client
	login string // USER:PASSWORD, a token, or ""
}

func siteOf(t *testing.T, cfg client.Config, n *local.Node, login string) fileSite {
	s := fileSite{t, "http://" + n.Client, &http.Client{Transport: &http.Transport{TLSClientConfig: cfg.TLS, DisableKeepAlives: true}}, login}
	if cfg.TLS != nil {
		s.url = "https://" + n.Client
	}
	return s
}

func (s fileSite) as(login string) fileSite { s.login = login; return s }

// do makes a request until the node has an answer. With a body, it is a POST.
func (s fileSite) do(path, body string, header ...string) (answer *http.Response, text string) {
	eventually(s.t, func() (err error) {
		r, _ := http.NewRequest(map[bool]string{true: "GET", false: "POST"}[body == ""], s.url+path, strings.NewReader(body))
		if user, password, ok := strings.Cut(s.login, ":"); ok {
			r.SetBasicAuth(user, password)
		} else if s.login != "" {
			r.Header.Set("Authorization", "Bearer "+s.login)
		}
		for i := 0; i < len(header); i += 2 {
			r.Header.Set(header[i], header[i+1])
		}
		if answer, err = s.http.Do(r); err != nil {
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

func (s fileSite) want(status int, part, path, body string, header ...string) (http.Header, string) {
	s.t.Helper()
	answer, text := s.do(path, body, header...)
	if answer.StatusCode != status || !strings.Contains(text, part) {
		s.t.Errorf("%s: status %d, %.300q; want %d with %q", path, answer.StatusCode, text, status, part)
	}
	return answer.Header, text
}

// upload returns the ID of a file that says that it is a picture.
func (s fileSite) upload(query, content string) string {
	var f parley.File
	_, text := s.want(http.StatusCreated, "", "/files?name=graph.png"+query, content, "Content-Type", "image/png")
	json.Unmarshal([]byte(text), &f)
	return f.ID.String()
}

// send sends a message with a file, and returns the path of the file.
func (s fileSite) send(status int, part, to, id string) string {
	s.t.Helper()
	var sent struct{ MessageID string }
	from, _, _ := strings.Cut(s.login, ":")
	request := fmt.Sprintf(`{"from": %q, "to": %q, "attributes": {"file": %q, "file-type": "image/png"}}`, from, to, id)
	_, text := s.want(status, part, "/parley.v1.ChatService/Send", request, "Content-Type", "application/json")
	json.Unmarshal([]byte(text), &sent)
	return "/files/" + url.PathEscape(to) + "/" + sent.MessageID
}

const htmlFile = "<html><script>alert(1)</script>"

// wantSafeFiles checks what a stranger can do who knows all about a file in a room.
func wantSafeFiles(member, stranger fileSite, room string) {
	id := member.upload("", "secret")
	stranger.send(400, "UPLOAD_AGAIN", "stranger", id)
	path := member.send(200, "", room, id)
	member.want(200, "secret", path, "")
	_, missing := member.want(404, "NO_SUCH_FILE", "/files/%23nowhere/0000000000000", "")
	stranger.want(404, missing, path, "")
	stranger.want(404, missing, "/files/stranger"+path[len(path)-14:], "")
	stranger.want(404, "", "/files/"+id, "")
	stranger.as("").want(401, "", path, "")
	stranger.as(strings.SplitAfter(member.login, ":")[0]).want(401, "", path, "")

	for content, want := range map[string]string{
		htmlFile: "application/octet-stream attachment", `<svg onload="alert(1)"/>`: "application/octet-stream attachment",
		"%PDF-1.7": "application/octet-stream attachment", "GIF89a" + htmlFile: "image/gif inline",
	} {
		path := member.send(200, "", room, member.upload(fmt.Sprint("&preview=", len(content)), content+content))
		for _, path := range []string{path, path + "?preview"} {
			h, _ := member.want(200, content, path, "")
			got := fmt.Sprint(h.Get("Content-Type"), " ", h.Get("Content-Disposition"), " ", h.Get("X-Content-Type-Options"), " ", h.Get("Content-Security-Policy"))
			if got != want+"; filename=graph.png nosniff sandbox; default-src 'none'" {
				member.t.Errorf("%q at %s has %s", content, path, got)
			}
		}
	}
}

func TestFiles(t *testing.T) {
	t.Parallel()
	c, err := local.Run(t.Context(), local.Config{Binary: program, Dir: t.TempDir(), IRC: true, Args: calm()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	n, setup := c.Nodes()[0], newClient(t, c.Servers()...).Session()
	must(t, setup, parley.CreateUser{Name: "ann", Password: usersPassword})
	must(t, setup, parley.CreateUser{Name: "stranger"})
	own := newClientOf(t, client.Config{Servers: c.Servers(), Credentials: client.Static(parley.Credentials{User: "ann", Password: usersPassword})})
	must(t, own.Session(), parley.CreateRoom{Name: "#ops"})
	ann := siteOf(t, client.Config{}, n, "ann:"+usersPassword)
	wantSafeFiles(ann, ann.as("stranger:"), "#ops")

	// Tokens have their scopes.
	token := func(scope parley.Scope, room string) fileSite {
		token := parley.Token{Scope: scope, Room: room}
		text := token.Issue("ann")
		must(t, own.Session(), parley.AddToken{User: "ann", Token: token})
		return ann.as(string(text))
	}
	id, reader, hook := ann.upload("", "0123456789"), token(parley.ScopeRead, "#ops"), token(parley.ScopeSend, "#ops")
	inRoom, direct := ann.send(200, "", "#ops", id), ann.send(200, "", "stranger", id)
	reader.want(206, "789", inRoom, "", "Range", "bytes=7-")
	reader.want(404, "NO_SUCH_FILE", direct, "")
	reader.want(403, "", "/files", "x")
	hook.want(404, "NO_SUCH_FILE", inRoom, "")

	// All of a long alert is in a file.
	alert := `{"text": "` + strings.Repeat(`disk full\n`, 10_000) + `the end"}`
	eventually(t, func() error { // on a busy machine, the alert does not wait for its file
		ann.as("").want(200, "ok", "/hooks/"+hook.login, alert)
		r, err := parley.Ask(t.Context(), own, parley.History{Of: "#ops", Limit: 1})
		var whole strings.Builder
		if err == nil {
			err = own.Download(t.Context(), "#ops", r.Messages[0].ID, &whole)
		}
		if err == nil && !strings.HasSuffix(strings.TrimSpace(whole.String()), "full\nthe end") {
			t.Errorf("the file of a long alert has %d bytes", whole.Len())
		}
		return err
	})

	// IRC clients get links, and say the links of their uploads.
	nc, err := net.Dial("tcp", n.IRC)
	if err != nil {
		t.Fatal(err)
	}
	defer nc.Close()
	nc.SetDeadline(time.Now().Add(patience))
	lines := bufio.NewScanner(nc)
	hear := func(text string) {
		for !strings.Contains(lines.Text(), text) {
			if !lines.Scan() {
				t.Fatalf("no line with %q", text)
			}
		}
	}
	fmt.Fprint(nc, "CAP REQ echo-message\r\nNICK stranger\r\nUSER x 0 * :x\r\nCAP END\r\n")
	hear("soju.im/FILEHOST=" + ann.url + "/files ")
	hear("[file graph.png, 10 B] " + ann.url + "/#@ann" + direct[len(direct)-14:])
	h, _ := ann.as("stranger:").want(201, "", "/files", "x", "Content-Disposition", `attachment; filename="x.txt"`)
	fmt.Fprintf(nc, "JOIN #ops\r\nPRIVMSG #ops :see %s%s\r\n", ann.url, h.Get("Location"))
	hear("#ops :see [file x.txt, 1 B] " + ann.url + "/#ops/")

	// Without files, old ones can be read, and alerts arrive.
	wantAdmin(t, n, "admin", "policy", "files", "0")
	ann.want(403, "turned files off", "/files", "x")
	ann.want(200, "0123456789", inRoom, "")
	ann.as("").want(200, "ok", "/hooks/"+hook.login, alert)
}
