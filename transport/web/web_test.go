package web

import (
	"bufio"
	"context"
	"crypto/tls"
	"encoding/base64"
	"encoding/json"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"path"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/coder/websocket"
	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/goleak"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client/parleytest"
	"github.com/parley-chat/parley/internal/fair"
	"github.com/parley-chat/parley/internal/wait"
	"github.com/parley-chat/parley/test/lab/testtls"
	"github.com/parley-chat/parley/transport"
	"github.com/parley-chat/parley/transport/auth"
	"github.com/parley-chat/parley/transport/rpc"
)

func TestMain(m *testing.M) {
	wait.Overlap()
	goleak.VerifyTestMain(m)
}

// patience is how long a test waits for an expected event.
const patience = wait.Timeout

// world is a gateway on a loopback port in front of a fake cluster.
type world struct {
	*testing.T
	ctx     context.Context
	fake    *parleytest.Fake
	auth    *auth.Authorizer
	addr    string
	client  *http.Client
	metrics *prometheus.Registry
	memory  *fair.Semaphore
	logins  atomic.Int32 // the finished logins of both gateways
	stop    func()       // drains the gateway and waits for it
}

func newWorld(t *testing.T, cfg Config) *world { return newSecure(t, cfg, nil) }

// newSecure is newWorld with TLS, unless server is nil.
func newSecure(t *testing.T, cfg Config, server *tls.Config) *world {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 3*patience)
	t.Cleanup(cancel)
	w := &world{T: t, ctx: ctx, fake: parleytest.NewFake(), client: &http.Client{Transport: &http.Transport{}}, metrics: prometheus.NewRegistry(), memory: fair.NewBudget(64<<20, "bytes")}
	t.Cleanup(w.fake.Close)
	t.Cleanup(w.client.CloseIdleConnections)
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	w.addr = ln.Addr().String()
	if server != nil {
		ln = tls.NewListener(ln, server)
	}
	w.auth = auth.New(auth.Config{Cluster: w.fake})
	cfg.Login = func(ctx context.Context, who parley.Credentials) (parley.Service, parley.Identity, error) {
		defer w.logins.Add(1)
		return w.auth.Login(ctx, who)
	}
	calls := rpc.New(rpc.Config{Service: w.auth.Anonymous, NodeID: "n1", Login: cfg.Login, CommandTimeout: patience, Memory: w.memory, Metrics: w.metrics})
	cfg.Calls, cfg.Cluster, cfg.Memory = calls, w.fake, w.memory
	cfg.Nodes = func() []string { return []string{"n1.example.org:3000", "n2.example.org:3000"} }
	gateway := New(cfg)
	serving, cancelServing := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() {
		done <- transport.New(transport.Config{Protocols: append(gateway.Protocols(), calls.Protocol()), DrainTimeout: patience}).Serve(serving, ln)
	}()
	w.stop = sync.OnceFunc(func() {
		cancelServing()
		if err := <-done; err != nil {
			t.Errorf("Serve: %v", err)
		}
		gateway.Close()
		calls.Close()
	})
	t.Cleanup(w.stop)
	return w
}

// prepare runs a command without the gateway, whose short timeouts a busy machine would reach.
func (w *world) prepare(c parley.Command) {
	w.Helper()
	if r, err := parley.NewSession(w.fake).Do(w.ctx, c); err != nil || r.Err() != nil {
		w.Fatal(r.Err(), err)
	}
}

// do makes a request. headers are pairs of names and values.
func (w *world) do(method, path, body string, headers ...string) (*http.Response, string) {
	w.Helper()
	r, err := http.NewRequestWithContext(w.ctx, method, "http://"+w.addr+path, strings.NewReader(body))
	if err != nil {
		w.Fatal(err)
	}
	for i := 0; i < len(headers); i += 2 {
		r.Header.Set(headers[i], headers[i+1])
		if headers[i] == "Host" {
			r.Host = headers[i+1]
		}
	}
	out, err := w.client.Do(r)
	if err != nil {
		w.Fatal(err)
	}
	defer out.Body.Close()
	text, err := io.ReadAll(out.Body)
	if err != nil {
		w.Fatal(err)
	}
	return out, string(text)
}

// call makes a call of parley.v1, and checks the answer's status and what it contains.
func (w *world) call(method, body string, status int, want string, headers ...string) {
	w.Helper()
	r, text := w.do("POST", "/parley.v1.ChatService/"+method, body, append([]string{"Content-Type", "application/json"}, headers...)...)
	if r.StatusCode != status || !strings.Contains(text, want) {
		w.Errorf("%s %s: %d %s, want %d %s", method, body, r.StatusCode, text, status, want)
	}
}

// basic returns the authorization of ann.
func basic(password string) string {
	return "Basic " + base64.StdEncoding.EncodeToString([]byte("ann:"+password))
}

// TestAnswersAreNotCached: nothing may stay in a browser after a logout.
func TestAnswersAreNotCached(t *testing.T) {
	w := newWorld(t, Config{})
	for _, method := range []string{"ListRooms", "GetRoom"} { // an answer and a refusal
		r, _ := w.do("POST", "/parley.v1.ChatService/"+method, "{}", "Content-Type", "application/json")
		if got := r.Header.Get("Cache-Control"); got != "no-store" {
			t.Errorf("%s: Cache-Control is %q", method, got)
		}
	}
}

func TestCall(t *testing.T) {
	t.Parallel()
	w := newWorld(t, Config{MaxFrame: 1000})
	w.call("CreateUser", `{"name":"ann"}`, 200, `{"incarnation":"`)
	w.call("CreateUser", `{"name":"ann"}`, 409, `{"code":"already_exists","class":"NAME_TAKEN","reason":"NAME_TAKEN","message":"`)
	w.call("Send", `{"from":"bob","to":"ann","body":"<i>"}`, 200, `{"messageId":"`)
	w.call("Inbox", `{"user":"ann"}`, 200, `"from":"bob","body":"<i>"`)
	w.call("Send", `{"to":"ann","onec":{}}`, 400, `unknown field \"onec\"`)
	w.call("Send", `{"body":"`+strings.Repeat("x", 1000)+`"}`, 400, `"REQUEST_TOO_LARGE"`)
	w.call("Send", `{"to":"ann"}`, 400, "Content-Type", "Content-Type", "text/plain")
	w.call("Nothing", `{}`, 501, `"UNSUPPORTED"`)
	w.call("Inbox", `{"user":"ann"}`, 200, `"unread":"1"`, "Authorization", basic(""))
	w.call("Inbox", `{"user":"ann"}`, 401, `"UNAUTHENTICATED"`, "Authorization", basic("wrong"))
}

// watch opens a WebSocket and sends its first frame.
func (w *world) watch(first string) *websocket.Conn {
	w.Helper()
	ws, _, err := websocket.Dial(w.ctx, "ws://"+w.addr+"/watch", &websocket.DialOptions{HTTPClient: w.client})
	if err != nil {
		w.Fatal(err)
	}
	w.Cleanup(func() { ws.CloseNow() })
	if err := ws.Write(w.ctx, websocket.MessageText, []byte(first)); err != nil {
		w.Fatal(err)
	}
	return ws
}

// frame is what a node sends over a WebSocket.
type frame struct {
	Message struct{ ID, From, Body string }
	Error   struct{ Class string }
}

func (w *world) read(ws *websocket.Conn) (f frame) {
	w.Helper()
	_, b, err := ws.Read(w.ctx)
	if err == nil {
		err = json.Unmarshal(b, &f)
	}
	if err != nil {
		w.Fatal(err)
	}
	return f
}

func TestWatch(t *testing.T) {
	w := newWorld(t, Config{})
	w.call("CreateUser", `{"name":"ann"}`, 200, "")
	for _, body := range []string{"one", "two"} {
		w.call("Send", `{"from":"bob","to":"ann","body":"`+body+`"}`, 200, "")
	}
	ws := w.watch(`{"authorization":"","user":"ann","after":"","own":true}`)
	one := w.read(ws)
	if two := w.read(ws); one.Message.Body != "one" || two.Message.Body != "two" || two.Message.From != "bob" {
		t.Errorf("got %+v, %+v", one, two)
	}
	resumed := w.watch(`{"user":"ann","after":"` + one.Message.ID + `"}`)
	if two := w.read(resumed); two.Message.Body != "two" {
		t.Errorf("after the first message: %+v", two)
	}
	for first, reason := range map[string]string{
		`{"user":"nobody"}`: "NO_SUCH_USER",
		`{"user":"ann","authorization":"Basic YW5uOndyb25n"}`: "UNAUTHENTICATED",
		`{"usr":"ann"}`: "BAD_REQUEST",
		`[]`:            "BAD_REQUEST",
	} {
		ws := w.watch(first)
		if f := w.read(ws); f.Error.Class != reason {
			t.Errorf("%s: %+v, want %s", first, f, reason)
		}
		if _, _, err := ws.Read(w.ctx); websocket.CloseStatus(err) != websocket.StatusNormalClosure {
			t.Errorf("%s: %v", first, err)
		}
	}
	stopped := make(chan struct{})
	go func() {
		defer close(stopped)
		w.stop()
	}()
	if f := w.read(ws); f.Error.Class != "SHUTTING_DOWN" {
		t.Errorf("at the end: %+v", f)
	}
	ws.CloseNow()
	resumed.CloseNow()
	<-stopped
}

// TestWatchWithEvents: a WebSocket with events gets a keep-alive as soon as it has begun, and then
// events as JSON. Keep-alives report a change of the nodes even if the cluster requires logins.
func TestWatchWithEvents(t *testing.T) {
	t.Parallel()
	w := newWorld(t, Config{})
	w.call("CreateUser", `{"name":"Ann","password":"correct horse"}`, 200, "")
	require := parley.Request{As: &parley.Actor{Root: true}, Command: parley.SetPolicy{Change: parley.Policy{Auth: parley.AuthRequired}.AsChange()}}
	if r, err := parley.Do(w.ctx, w.fake, require); err != nil || r.Err() != nil {
		t.Fatal(r.Err(), err)
	}
	ws := w.watch(`{"authorization":"` + basic("correct horse") + `","user":"ann","events":true}`)
	defer ws.CloseNow()
	next := func() (f struct {
		KeepAlive struct{ Nodes string }
		Event     map[string]string
	}) {
		_, b, err := ws.Read(w.ctx)
		if err := errors.Join(err, json.Unmarshal(b, &f)); err != nil {
			t.Fatal(err)
		}
		return f
	}
	first := next()
	w.call("CreateRoom", `{"name":"#Ops"}`, 200, "", "Authorization", basic("correct horse"))
	f := next()
	for f.Event == nil {
		f = next()
	}
	if e := f.Event; first.Event != nil || e["kind"] != "role" || e["conversation"] != "#Ops" || e["role"] != "ROOM_ROLE_OWNER" || e["id"] == "" {
		t.Errorf("got %+v, and then %+v", first, f)
	}
	w.fake.SetNodes([]parley.Node{{ID: "fake", Role: parley.RoleUnknown}})
	for next().KeepAlive.Nodes == first.KeepAlive.Nodes {
	}
}

// TestIdleWebSocket: an idle WebSocket needs one goroutine that owns its connection, and one that reads.
func TestIdleWebSocket(t *testing.T) {
	w := newWorld(t, Config{})
	w.call("CreateUser", `{"name":"ann"}`, 200, "")
	w.call("Send", `{"to":"ann","body":"hello"}`, 200, "")
	const pages = 16
	before := runtime.NumGoroutine()
	for range pages {
		w.read(w.watch(`{"user":"ann"}`))
	}
	wait.Until(t, "two goroutines for each page", func() bool { return runtime.NumGoroutine() <= before+2*pages })
}

// TestWatchLines: curl gets the same messages as lines.
func TestWatchLines(t *testing.T) {
	t.Parallel()
	w := newWorld(t, Config{IdleTimeout: time.Second})
	w.client.Transport = &http.Transport{DisableKeepAlives: true} // the node may close an idle connection just when it is used
	w.call("Watch", `{"user":"ann"}`, 404, `"NO_SUCH_USER"`)
	w.call("CreateUser", `{"name":"ann"}`, 200, "")
	r, err := http.NewRequestWithContext(w.ctx, "POST", "http://"+w.addr+"/parley.v1.ChatService/Watch", strings.NewReader(`{"user":"ann"}`))
	if err != nil {
		t.Fatal(err)
	}
	r.Header.Set("Content-Type", "application/json")
	out, err := w.client.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer out.Body.Close() // the header has come
	lines := bufio.NewReader(out.Body)
	if line, err := lines.ReadString('\n'); err != nil || line != "\n" {
		t.Errorf("while nothing happens: %q, %v", line, err)
	}
	w.call("Send", `{"to":"ann","body":"one"}`, 200, "")
	var f frame
	if err := json.NewDecoder(lines).Decode(&f); err != nil || f.Message.Body != "one" {
		t.Errorf("%+v, %v", f, err)
	}
}

func TestAssetsAreServed(t *testing.T) {
	w := newWorld(t, Config{Origins: []string{"https://chat.example.org"}})
	r, text := w.do("GET", "/", "")
	if r.StatusCode != 200 || !strings.Contains(text, "<title>Parley</title>") || !strings.HasPrefix(r.Header.Get("Content-Type"), "text/html") {
		t.Errorf("%v %s", r, text)
	}
	policy := r.Header.Get("Content-Security-Policy")
	for _, want := range []string{
		"default-src 'none';", "frame-ancestors 'none';",
		" http://" + w.addr, " ws://" + w.addr, " ws://n2.example.org:3000", " wss://chat.example.org",
	} {
		if !strings.Contains(policy+" ", want) {
			t.Errorf("the policy %s lacks %s", policy, want)
		}
	}
	if r, _ := w.do("GET", "/", "", "If-None-Match", r.Header.Get("Etag")); r.StatusCode != 304 {
		t.Errorf("unchanged page: %s", r.Status)
	}
	if r, _ := w.do("GET", "/../web.go", ""); r.StatusCode != 404 {
		t.Errorf("not a part of the page: %s", r.Status)
	}
}

// TestAssetsAreCached: index.html names the script by a URL that can be cached for ever, unless it is of
// another version.
func TestAssetsAreCached(t *testing.T) {
	w := newWorld(t, Config{})
	_, index := w.do("GET", "/", "")
	url := regexp.MustCompile(`/assets/\w+/main\.js`).FindString(index)
	if url == "" {
		t.Fatalf("index.html does not name main.js: %s", index)
	}
	for path, want := range map[string]string{
		"/":                     "no-cache",
		"/worker.js":            "no-cache",
		url:                     "max-age=31536000, immutable",
		"/assets/other/main.js": "no-store",
	} {
		if r, _ := w.do("GET", path, ""); r.StatusCode != 200 || r.Header.Get("Cache-Control") != want {
			t.Errorf("%s: %s, %v", path, r.Status, r.Header)
		}
	}
	if r, _ := w.do("GET", "/assets/other/index.html", ""); r.StatusCode != 404 {
		t.Errorf("a document without a Content-Security-Policy: %s", r.Status)
	}
}

func TestAssetsAreCompressed(t *testing.T) {
	w := newWorld(t, Config{})
	for accepted, want := range map[string]string{"br, gzip": "gzip", "gzip;q=0.5": "gzip", "gzip; q=0": "", "identity": ""} {
		r, body := w.do("GET", "/", "", "Accept-Encoding", accepted)
		isGzip := strings.HasPrefix(body, "\x1f\x8b")
		if r.Header.Get("Content-Encoding") != want || isGzip != (want == "gzip") {
			t.Errorf("Accept-Encoding: %s: %v, %.20q", accepted, r.Header, body)
		}
	}
}

func TestMinifyKeepsCodeAndLines(t *testing.T) {
	for source, want := range map[string]string{
		"// top\n/**\n * a * b\n **/\n  a();\n  /* end */\n": "\n\n\n\na();\n\n",
		"if (a !== b) { // it's why\n":                       "if(a!==b){\n",
		"return /** @type {T} */ a; /* b */":                 "return a;",
		"f = a => a - -1 + +b;":                              "f=a=>a - -1 + +b;",
		`f('a, \' // b', "c: ' /* d */"); // e`:              `f('a, \' // b',"c: ' /* d */");`,
		"a = `b, ${c ? `d, // e` : ''}`;":                    "a=`b, ${c ? `d, // e` : ''}`;",
		"a = /[ //'], (b)/;\nc = 'd, e';":                    "a=/[ //'], (b)/;\nc='d, e';",
	} {
		if got := minifyScript([]byte(source)); string(got) != want {
			t.Errorf("%q becomes %q, want %q", source, got, want)
		}
	}
	const rule = `a :is(b) c { content: " /* d */"; }`
	if got := minify([]byte("  " + rule + " /* why */")); string(got) != rule {
		t.Errorf("%q, want %q", got, rule)
	}
}

func TestBundleHasEachModuleOnceAfterItsImports(t *testing.T) {
	got := bundle(map[string][]byte{
		"main.js":   []byte("import { b } from './ui/b.js';\nimport {\n  $a,\n} from './lib/a.js';\nb($a);\n"),
		"ui/b.js":   []byte("import { $a } from '../lib/a.js';\nconst own = 1;\nexport async function b() {}\n"),
		"lib/a.js":  []byte("// why\nexport const $a = 1;\nexport class A {}\n"),
		"unused.js": []byte("export const unused = 1;\n"),
	}, "main.js")
	const want = `export const {$a, A} = (() => { // lib/a.js

const $a=1;
class A{}
return {$a, A};
})();
export const {b} = (() => { // ui/b.js

const own=1;
async function b(){}
return {b};
})();
export const {} = (() => { // main.js




b($a);
return {};
})();
`
	if string(got) != want {
		t.Errorf("got:\n%s\nwant:\n%s", got, want)
	}
}

// TestModulesCanBeBundled checks what bundle requires of the web client. A browser would only report a syntax error.
func TestModulesCanBeBundled(t *testing.T) {
	otherForm := regexp.MustCompile(`(?m)^(import|export)\b.*|\bimport[(.].*`)
	exporters := make(map[string]string)
	for name, source := range embeddedSources() {
		for _, match := range exportStatement.FindAllStringSubmatch(string(source), -1) {
			if other, ok := exporters[match[2]]; ok {
				t.Errorf("both %s and %s export %s; rename one", name, other, match[2])
			}
			exporters[match[2]] = name
		}
		rest := exportStatement.ReplaceAll(importStatement.ReplaceAll(source, nil), nil)
		if line := otherForm.Find(minify(rest)); line != nil {
			t.Errorf("%s has a form of import or export that bundle does not know: %s", name, line)
		}
	}
}

// TestOnlyViewsTouchTheDOM checks the layers of the web client: a module imports only from its own directory and
// from lower ones, there is no cycle, and only ui/ uses the DOM.
func TestOnlyViewsTouchTheDOM(t *testing.T) {
	layers := []string{"lib", "api", "model", "ui", "."}
	importPath := regexp.MustCompile(`from '(.+)';`)
	usesDOM := regexp.MustCompile(`\b(document|window)\.\w`)
	imports := make(map[string][]string)
	for name, source := range embeddedSources() {
		source = minify(source)
		layer := slices.Index(layers, path.Dir(name))
		if layer < slices.Index(layers, "ui") && usesDOM.Match(source) {
			t.Errorf("%s uses the DOM", name)
		}
		for _, match := range importPath.FindAllStringSubmatch(string(source), -1) {
			imported := path.Join(path.Dir(name), match[1])
			imports[name] = append(imports[name], imported)
			if slices.Index(layers, path.Dir(imported)) > layer {
				t.Errorf("%s imports %s", name, imported)
			}
		}
	}
	var visit func(chain []string)
	visit = func(chain []string) {
		for _, imported := range imports[chain[len(chain)-1]] {
			if slices.Contains(chain, imported) {
				t.Fatalf("a cycle of imports: %s → %s", strings.Join(chain, " → "), imported)
			}
			visit(append(chain, imported))
		}
	}
	visit([]string{"main.js"})
}

// TestOtherSites: a browser sends requests for all sites that its user visits.
func TestOtherSites(t *testing.T) {
	w := newWorld(t, Config{Origins: []string{"https://chat.example.org"}})
	_, port, _ := net.SplitHostPort(w.addr)
	for origin, allowed := range map[string]bool{
		"http://" + w.addr:           true,
		"http://localhost:" + port:   true,
		"http://n2.example.org:3000": true,
		"https://chat.example.org":   true,

		"https://n2.example.org:3000": false, // another protocol can be another server
		"http://n2.example.org":       false, // another port, too
		"http://localhost:1":          false,
		"http://evil.example":         false,
		"null":                        false,
	} {
		status := map[bool]int{true: 200, false: 403}[allowed]
		w.call("ClusterStatus", `{}`, status, "", "Origin", origin)
		r, _ := w.do("OPTIONS", "/parley.v1.ChatService/Send", "", "Origin", origin, "Access-Control-Request-Method", "POST")
		if got := r.Header.Get("Access-Control-Allow-Origin") == origin; got != allowed {
			t.Errorf("preflight from %s: %v", origin, r)
		}
		ws, _, err := websocket.Dial(w.ctx, "ws://"+w.addr+"/watch", &websocket.DialOptions{HTTPClient: w.client, HTTPHeader: http.Header{"Origin": {origin}}})
		if (err == nil) != allowed {
			t.Errorf("WebSocket from %s: %v", origin, err)
		}
		if err == nil {
			ws.CloseNow()
		}
	}
	for host, allowed := range map[string]bool{
		"localhost:1": true, "[::1]": true, "192.0.2.1:3000": true, "N1.example.org": true, "chat.example.org": true,
		"evil.example": false, "evil.example:3000": false, "x@127.0.0.1": false, "n1.example.org.evil.example": false,
	} {
		w.call("ClusterStatus", `{}`, map[bool]int{true: 200, false: 421}[allowed], "", "Host", host)
	}
}

// TestTLS: a web client that was loaded over https may use only https.
func TestTLS(t *testing.T) {
	server, trust := testtls.Configs(t)
	w := newSecure(t, Config{}, server)
	w.client.Transport.(*http.Transport).TLSClientConfig = trust
	r, err := w.client.Get("https://" + w.addr)
	if err != nil {
		t.Fatal(err)
	}
	r.Body.Close()
	if policy := r.Header.Get("Content-Security-Policy"); !strings.Contains(policy, " https://"+w.addr+" wss://"+w.addr) || strings.Contains(policy, "http:") {
		t.Errorf("policy %s", policy)
	}
}

// TestSlowClients: a client that does not send or read costs its connection only for a while.
func TestSlowClients(t *testing.T) {
	t.Parallel()
	const soon = 50 * time.Millisecond
	w := newWorld(t, Config{RequestTimeout: soon, WriteTimeout: soon, IdleTimeout: soon})
	w.prepare(parley.CreateUser{Name: "ann"})
	for name, request := range map[string]string{
		"half a header":     "GET / HTTP/1.1\r\nHost: localhost\r\n",
		"half a body":       "POST /parley.v1.ChatService/Send HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\nContent-Length: 9\r\n\r\n{",
		"a body for a page": "GET / HTTP/1.1\r\nHost: localhost\r\nContent-Length: 9\r\n\r\n{",
		"no next request":   "GET / HTTP/1.1\r\nHost: localhost\r\n\r\n",
		"a large header":    "GET / HTTP/1.1\r\nHost: localhost\r\nX: " + strings.Repeat("x", 2*maxHeader),
		"a watch without its frame": "GET /watch HTTP/1.1\r\nHost: localhost\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n" +
			"Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n",
	} {
		t.Run(name, func(t *testing.T) {
			nc, err := net.Dial("tcp", w.addr)
			if err != nil {
				t.Fatal(err)
			}
			defer nc.Close()
			nc.SetDeadline(time.Now().Add(patience))
			if _, err = io.WriteString(nc, request); err == nil {
				_, err = io.Copy(io.Discard, nc)
			}
			if errors.Is(err, os.ErrDeadlineExceeded) {
				t.Error("the connection stays open")
			}
		})
	}
}

// TestAssetsWithoutReader: a connection is closed if its client does not read.
func TestAssetsWithoutReader(t *testing.T) {
	w := newWorld(t, Config{WriteTimeout: 50 * time.Millisecond})
	nc, err := net.Dial("tcp", w.addr)
	if err != nil {
		t.Fatal(err)
	}
	defer nc.Close()
	nc.SetDeadline(time.Now().Add(patience))
	for err == nil {
		_, err = io.WriteString(nc, "GET / HTTP/1.1\r\nHost: localhost\r\n\r\n")
	}
	if errors.Is(err, os.ErrDeadlineExceeded) {
		t.Error("the connection stays open")
	}
}

// TestWatchWithoutReader: a watch ends if its client does not read.
func TestWatchWithoutReader(t *testing.T) {
	t.Parallel()
	w := newWorld(t, Config{WriteTimeout: time.Second})
	w.prepare(parley.CreateUser{Name: "ann"})
	for range 200 { // more than the kernel buffers
		w.prepare(parley.Send{To: "ann", Body: strings.Repeat("x", 60_000)})
	}
	w.watch(`{"user":"ann"}`)
	wait.Until(t, "the watch ends", func() bool {
		families, err := w.metrics.Gather()
		if err != nil {
			t.Fatal(err)
		}
		for _, f := range families {
			if f.GetName() == "parley_rpc_calls_total" && strings.Contains(f.String(), "ChatService/Watch") {
				return true
			}
		}
		return false
	})
}

// TestOneBudget: the gateways share one memory budget. If an address has used up its quota, its requests
// are served only if they arrive at once.
func TestOneBudget(t *testing.T) {
	w := newWorld(t, Config{RequestTimeout: time.Hour})
	if !w.memory.TryAcquire("127.0.0.1", w.memory.Size()/2-4<<10) { // by another gateway
		t.Fatal("the memory is used up")
	}
	wait.Until(t, "a command arrives at once", func() bool {
		began := time.Now()
		out, text := w.do("POST", "/parley.v1.ChatService/CreateUser", `{"name":"ann"}`, "Content-Type", "application/json")
		late := out.StatusCode == http.StatusServiceUnavailable && time.Since(began) >= 100*time.Millisecond // lateAfter of package rpc
		if out.StatusCode != http.StatusOK && !late {
			t.Errorf("a command that arrives at once: %s %s", out.Status, text)
		}
		return !late
	})
	rest := w.memory.Size()/2 + 4<<10
	wait.Until(t, "the first call has returned its memory", func() bool { return w.memory.TryAcquire("", rest) })
	w.memory.Release("", rest)
	r, err := http.NewRequestWithContext(w.ctx, "POST", "http://"+w.addr+"/parley.v1.ChatService/Send", neverEnding{w.ctx})
	if err != nil {
		t.Fatal(err)
	}
	r.Header.Set("Content-Type", "application/json")
	out, err := w.client.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer out.Body.Close()
	if text, _ := io.ReadAll(out.Body); out.StatusCode != http.StatusServiceUnavailable || !strings.Contains(string(text), "127.0.0.1 has") {
		t.Errorf("a request that does not arrive: %s %s", out.Status, text)
	}
}

// A download needs less of the budget than an upload.
func TestMemoryOfTransfers(t *testing.T) {
	w := newWorld(t, Config{})
	if !w.memory.TryAcquire("", w.memory.Size()-4<<20) { // so an address gets 256 KiB
		t.Fatal("the memory is used up")
	}
	if out, text := w.do("POST", "/files", "x"); out.StatusCode != http.StatusServiceUnavailable {
		t.Errorf("upload: %s %s", out.Status, text)
	}
	if out, text := w.do("GET", "/files/ann/1", ""); out.StatusCode != http.StatusUnauthorized {
		t.Errorf("download: %s %s", out.Status, text)
	}
}

// neverEnding is a body that does not arrive.
type neverEnding struct{ context.Context }

func (n neverEnding) Read([]byte) (int, error) {
	<-n.Done()
	return 0, n.Err()
}

// TestKill: only a demonstration cluster lets clients kill its nodes, and only from its own origin.
func TestKill(t *testing.T) {
	killed := 0
	for _, c := range []struct {
		kill   func()
		origin string
		status int
	}{
		{func() { killed++ }, "", http.StatusOK},
		{func() { killed++ }, "https://example.com", http.StatusForbidden},
		{nil, "", http.StatusMethodNotAllowed}, // as for every path of the web client
	} {
		w := newWorld(t, Config{Kill: c.kill})
		r, err := http.NewRequestWithContext(w.ctx, http.MethodPost, "http://"+w.addr+"/kill", nil)
		if err != nil {
			t.Fatal(err)
		}
		if c.origin != "" {
			r.Header.Set("Origin", c.origin)
		}
		answer, err := w.client.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		answer.Body.Close()
		if answer.StatusCode != c.status {
			t.Errorf("from %q: %s, want %d", c.origin, answer.Status, c.status)
		}
	}
	if killed != 1 {
		t.Errorf("killed %d times, want 1", killed)
	}
}

// TestKillFromElsewhere: other machines cannot kill a node.
func TestKillFromElsewhere(t *testing.T) {
	w := newWorld(t, Config{Kill: func() { t.Error("killed") }})
	other := &net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, 2)}}
	nc, err := other.DialContext(w.ctx, "tcp", w.addr)
	if err != nil {
		t.Skip("this machine has only one address: ", err)
	}
	nc.Close()
	w.client.Transport.(*http.Transport).DialContext = other.DialContext
	if r, _ := w.do("POST", "/kill", ""); r.StatusCode != http.StatusNotFound {
		t.Errorf("answered %s", r.Status)
	}
}
