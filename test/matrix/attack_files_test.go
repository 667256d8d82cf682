package matrix

import (
	"bufio"
	"encoding/base64"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/pause"
	"github.com/parley-chat/parley/test/internal/harness"
)

// Attacks on uploads and downloads.

// writeRequestHead writes the request line and the headers of an HTTP request, logged in as one of
// the attackers' users.
func (a *attacker) writeRequestHead(request string, length int) {
	login := base64.StdEncoding.EncodeToString([]byte(a.user() + ":" + attackerPassword))
	fmt.Fprintf(a, "%s HTTP/1.1\r\nHost: localhost\r\nAuthorization: Basic %s\r\n", request, login)
	fmt.Fprintf(a, "Content-Type: application/json\r\nContent-Length: %d\r\n\r\n", length)
}

// request makes an HTTP request and returns the response's body, or "" if the connection broke.
func (a *attacker) request(request, body string) string {
	a.writeRequestHead(request, len(body))
	io.WriteString(a, body)
	answer, err := http.ReadResponse(bufio.NewReader(a), nil)
	if err != nil {
		return ""
	}
	b, _ := io.ReadAll(answer.Body)
	return string(b)
}

// sendFile sends a message with a file to the attacker's own user.
func (a *attacker) sendFile(id string) string {
	return a.request("POST /parley.v1.ChatService/Send", fmt.Sprintf(`{"to": %q, "attributes": {"file": %q}}`, a.user(), id))
}

// endlessUpload uploads a large file just fast enough not to be cut off.
func endlessUpload(a *attacker) {
	a.writeRequestHead("POST /files", 25_000_000)
	for err := error(nil); err == nil; time.Sleep(time.Second) {
		_, err = a.Write(make([]byte, 8<<10))
	}
}

// uploadWithoutMessage uploads HTML files of many sizes under an image's name, and never sends them.
func uploadWithoutMessage(a *attacker) {
	for body := strings.Repeat(harness.HTMLFile, 1+a.n%7*10_000); a.request("POST /files?name=cat.png", body) != ""; {
	}
}

// wrongSize uploads more or fewer bytes than it has announced.
func wrongSize(a *attacker) {
	sizes := []int{0, 1, 2_000_000, 1 << 30, -1}
	a.writeRequestHead(fmt.Sprint("POST /files?preview=", sizes[a.try/len(sizes)%len(sizes)]), sizes[a.try%len(sizes)])
	a.Write(make([]byte, 1_100_000))
}

// guessFiles attaches guessed file IDs, and requests guessed paths in another user's room.
func guessFiles(a *attacker) {
	for i := 0; a.sendFile(parley.NewFileID(time.Now()).String()) != ""; i++ {
		a.request(fmt.Sprint("GET /files/%23pictures/", parley.MessageID(i<<16)), "")
	}
}

// deafDownload asks for a file, and does not read it.
func deafDownload(a *attacker) {
	first := func(json string) string { return strings.Split(json+`"""`, `"`)[3] }
	id := first(a.sendFile(first(a.request("POST /files", strings.Repeat("x", 1<<20)))))
	a.writeRequestHead("GET /files/"+a.user()+"/"+id, 0)
	time.Sleep(10 * time.Second)
}

// shareFiles checks that a user can send and download files while the attackers use up their quotas.
func shareFiles(e *env) {
	c := harness.NewClientWith(e.T, e.load.Client)
	defer c.Close()
	c.Session().Do(e.Context(), parley.CreateRoom{Name: "#pictures"}) // an earlier attack may have done it
	x := latencies{who: "files"}
	member := harness.NewFileClient(e.T, e.load.Client, e.Nodes()[2], "stays:"+harness.Password)
	for end := time.Now().Add(stateAttackDuration); time.Now().Before(end); pause.For(e.Context(), 100*time.Millisecond) {
		began := time.Now()
		member.Want(200, "graph", member.Send(200, "", "#pictures", member.Upload("", strings.Repeat("graph", 40_000))), "")
		x.took = append(x.took, time.Since(began))
	}
	harness.CheckFileSecurity(member, member.As(anonymousAttacker+":"), "#pictures")
	e.remarks = append(e.remarks, x.String())
}
