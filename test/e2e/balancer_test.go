package e2e

import (
	"context"
	"crypto/tls"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/coder/websocket"
	"github.com/ergochat/irc-go/ircmsg"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/parley-chat/parley/api/parley"
	parleyv1 "github.com/parley-chat/parley/api/parley/v1"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/cmd/parley/local"
	"github.com/parley-chat/parley/internal/certs"
	"github.com/parley-chat/parley/internal/wait"
	"github.com/parley-chat/parley/test/internal/harness"
)

// speedup divides the timeouts of docs/operations.md, and the idle time of the test.
const speedup = 10

// balancer is HAProxy or nginx in front of a cluster, with the settings of docs/operations.md.
type balancer struct {
	*testing.T
	web, clients, irc string // listen addresses
	tls               *tls.Config
}

// startBalancer runs command with the configuration from the code block in docs/operations.md that
// is tagged with language. It replaces only host names, paths, ports and timeouts, and turns off
// the access log.
func startBalancer(t *testing.T, c *local.Cluster, language string, command ...string) *balancer {
	t.Helper()
	page, err := os.ReadFile("../../docs/operations.md")
	if err != nil {
		t.Fatal(err)
	}
	_, rest, _ := strings.Cut(string(page), "```"+language+"\n")
	config, _, found := strings.Cut(rest, "```")
	if !found {
		t.Fatalf("docs/operations.md has no block for %s", language)
	}
	b := &balancer{T: t}
	used := make(map[int]bool)
	port := func() string {
		p, err := local.FreePort("127.0.0.1", used)
		if err != nil {
			t.Fatal(err)
		}
		used[p] = true
		return fmt.Sprint("127.0.0.1:", p)
	}
	b.web, b.clients, b.irc = port(), port(), port()
	dir := t.TempDir()
	certificate, trusted := filepath.Join(c.Nodes()[0].Data, certs.ClientFileName), filepath.Join(dir, "nodes.pem")
	names := []string{
		"60s", fmt.Sprint(60/speedup, "s"),
		"/etc/" + language + "/chat.example.org.pem", certificate, "/etc/" + language + "/chat.example.org-key.pem", certificate,
		"/etc/ssl/certs/ca-certificates.crt", trusted,
		"http {", "http {\naccess_log off;",
	}
	for i, n := range c.Nodes() {
		host := fmt.Sprint("host", i+1)
		names = append(names, host+":443", n.Client, host+":6697", n.IRC)
	}
	for port, own := range map[string]string{"443": b.web, "3000": b.clients, "6697": b.irc} {
		names = append(names, "bind :"+port, "bind "+own, "listen "+port, "listen "+own)
	}
	config = strings.NewReplacer(names...).Replace(config)
	file := filepath.Join(dir, "config")
	if err := errors.Join(os.WriteFile(trusted, harness.NodeCertificates(t, c), 0o600), os.WriteFile(file, []byte(config), 0o600)); err != nil {
		t.Fatal(err)
	}
	log := &strings.Builder{}
	cmd := exec.Command(command[0], append(command[1:], file)...)
	cmd.Stdout, cmd.Stderr = log, log
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		// Both stop their workers on SIGTERM. A background job may ignore SIGINT.
		cmd.Process.Signal(syscall.SIGTERM)
		cmd.Wait()
		if t.Failed() {
			t.Logf("%s\n%s", config, log)
		}
	})
	b.tls = harness.TrustNodes(t, c)
	b.tls.ServerName = "localhost"
	harness.Eventually(t, func() error {
		nc, err := net.Dial("tcp", b.irc)
		if err == nil {
			nc.Close()
		}
		return err
	})
	return b
}

// dial connects from 127.0.0.5, so that the nodes' logs can tell the client from the balancer.
func (b *balancer) dial(ctx context.Context, _, port string) (net.Conn, error) {
	from := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, 5)}}
	return from.DialContext(ctx, "tcp", port)
}

// classic returns a classic client.
func (b *balancer) classic() *classicClient {
	b.Helper()
	nc, err := b.dial(b.Context(), "tcp", b.clients)
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { nc.Close() })
	return &classicClient{b.T, tls.Client(nc, b.tls)}
}

// browser returns an HTTP client.
func (b *balancer) browser() *http.Client {
	transport := &http.Transport{TLSClientConfig: b.tls.Clone(), DialContext: b.dial}
	b.Cleanup(transport.CloseIdleConnections)
	return &http.Client{Transport: transport}
}

// call calls a method of the JSON API, as the web client does. header has pairs of name and value.
func (b *balancer) call(method, request string, header ...string) *http.Response {
	b.Helper()
	r, err := http.NewRequestWithContext(b.Context(), "POST", "https://"+b.web+"/parley.v1.ChatService/"+method, strings.NewReader(request))
	if err != nil {
		b.Fatal(err)
	}
	r.Host = "chat.example.org"
	r.Header = http.Header{"Content-Type": {"application/json"}, "Origin": {"https://chat.example.org"}}
	for i := 0; i < len(header); i += 2 {
		r.Header.Set(header[i], header[i+1])
	}
	res, err := b.browser().Do(r)
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { res.Body.Close() })
	return res
}

// TestBalancer runs the settings for HAProxy and nginx in docs/operations.md.
func TestBalancer(t *testing.T) {
	t.Parallel()
	args := append(harness.SlowElectionFlags(), harness.LongTimeoutFlags()...)
	cfg := local.Config{Binary: harness.Binary, Dir: t.TempDir(), IRC: true, Args: append(args,
		"--client-plaintext=false", "--trusted-proxies", "127.0.0.1/32", "--web-origin", "https://chat.example.org",
		"--idle-timeout", (90 * time.Second / speedup).String(),
	)}
	harness.SetNodeBinary(&cfg, os.Args[0])
	c, err := local.Run(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	for name, command := range map[string][]string{
		"haproxy": {"haproxy", "-db", "-f"},
		"nginx":   {"nginx", "-e", "stderr", "-g", "daemon off; pid " + t.TempDir() + "/pid;", "-c"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if _, err := exec.LookPath(name); err != nil {
				t.Skipf("the settings for %s are not tested, because it is not installed: apt-get install %s", name, name)
			}
			if modules, _ := filepath.Glob("/etc/nginx/modules-enabled/*stream*"); name == "nginx" && len(modules) == 0 {
				t.Skip("the settings for nginx are not tested, because it cannot forward TCP: apt-get install libnginx-mod-stream")
			}
			b := startBalancer(t, c, name, command...)
			b.checkAddresses(c, name)
			s := harness.NewClientWith(t, client.Config{Servers: c.Servers(), TLS: b.tls}).Session()
			b.checkFiles(s, name+"-sender")
			b.checkMail(s, name+"-reader")
			b.checkIdleConnections(s, name)
		})
	}
}

// checkAddresses checks that the nodes log the client's address, not the balancer's.
func (b *balancer) checkAddresses(c *local.Cluster, name string) {
	b.Helper()
	harness.Eventually(b.T, func() error { // on a busy machine, hashing the password can exceed the shortened timeout
		r := b.call("ListUsers", "{}", "Authorization", "Basic "+base64.StdEncoding.EncodeToString([]byte(name+"-web:wrong")))
		if r.StatusCode == http.StatusGatewayTimeout || r.StatusCode == http.StatusServiceUnavailable {
			return errors.New(r.Status)
		}
		if r.StatusCode != http.StatusUnauthorized {
			b.Errorf("a wrong password in a browser: %s", r.Status)
		}
		return nil
	})
	b.classic().ask("notok", "connect", name+"-classic", "wrong")
	nc, err := b.dial(b.Context(), "tcp", b.irc)
	if err != nil {
		b.Fatal(err)
	}
	defer nc.Close()
	fmt.Fprintf(nc, "PASS %[1]s-irc:wrong\r\nNICK %[1]s-irc\r\nUSER x 0 * x\r\n", name)
	harness.Eventually(b.T, func() error {
		var logs []byte
		for _, n := range c.Nodes() {
			log, err := os.ReadFile(n.Log)
			if err != nil {
				return err
			}
			logs = append(logs, log...)
		}
		for _, way := range []string{"web", "classic", "irc"} {
			if line := fmt.Sprintf("user=%s-%s address=127.0.0.5", name, way); !strings.Contains(string(logs), line) {
				return fmt.Errorf("no log has %q", line)
			}
		}
		return nil
	})
}

// checkFiles uploads and downloads a file through the web port and the client port, with TLS. The
// file is larger than nginx's default limit.
func (b *balancer) checkFiles(s *parley.Session, user string) {
	b.Helper()
	harness.MustDo(b.T, s, parley.CreateUser{Name: user})
	content := strings.Repeat("x", 1<<20+1)
	page := harness.FileClient{T: b.T, URL: "https://" + b.web, HTTP: b.browser(), Login: user + ":"}
	path := page.Send(200, "", user, page.Upload("", content))
	page.Want(200, content, path, "")

	sender := harness.NewClientWith(b.T, client.Config{
		Servers:     []string{b.clients},
		TLS:         b.tls,
		Credentials: client.Static(parley.Credentials{User: user}),
	})
	f, err := sender.Upload(b.Context(), "x.txt", []byte(content))
	if err != nil {
		b.Fatal(err)
	}
	attributes := parley.MakeAttributes(map[string]string{parley.AttrFile: f.ID.String()})
	sent := harness.MustDo(b.T, s, parley.Send{From: user, To: user, Attributes: attributes})
	var got strings.Builder
	if err := sender.Download(b.Context(), user, sent.Message, &got); err != nil || got.String() != content {
		b.Errorf("the download has %d of %d bytes: %v", got.Len(), len(content), err)
	}
}

// checkMail checks that a classic client loses no mail if it disconnects without reading.
func (b *balancer) checkMail(s *parley.Session, user string) {
	b.Helper()
	const waiting = 200
	harness.MustDo(b.T, s, parley.CreateUser{Name: user})
	for i := range waiting {
		harness.MustDo(b.T, s, parley.Send{To: user, Body: fmt.Sprint(i)})
	}
	gone := b.classic()
	gone.send("connect", user)
	time.Sleep(time.Second) // time for a node to wrongly acknowledge what only the balancer has read
	gone.conn.Close()
	time.Sleep(time.Second)
	c := b.classic()
	c.send("connect", user)
	for i := range waiting {
		c.expect(fmt.Sprint("string ", i))
	}
	c.expect("ok")
	harness.Eventually(b.T, func() error { // a further command proves that the client has read its mail
		c.ask("list "+user, "list", "^"+user+"$")
		again := b.classic()
		again.send("connect", user)
		if got := again.recv(); got != "ok" {
			return fmt.Errorf("read mail comes again: %s", got)
		}
		return nil
	})
}

// checkIdleConnections checks that the connections of all protocols survive five idle minutes,
// divided by speedup, and then deliver a message.
func (b *balancer) checkIdleConnections(s *parley.Session, name string) {
	b.Helper()
	const text = "after the break"
	arrived := make(chan string, 10)
	user := func(way string) string {
		harness.MustDo(b.T, s, parley.CreateUser{Name: name + way})
		return name + way
	}
	ways := []string{"socket", "lines", "grpc", "irc", "silent"}

	ws, _, err := websocket.Dial(b.Context(), "wss://"+b.web+"/watch", &websocket.DialOptions{
		HTTPClient: b.browser(), Host: "chat.example.org", HTTPHeader: http.Header{"Origin": {"https://chat.example.org"}},
	})
	if err != nil {
		b.Fatal(err)
	}
	defer ws.CloseNow()
	if err := ws.Write(b.Context(), websocket.MessageText, []byte(`{"user":"`+user("socket")+`"}`)); err != nil {
		b.Fatal(err)
	}
	go func() {
		_, frame, err := ws.Read(b.Context())
		arrived <- fmt.Sprintf("socket %s %v", frame, err)
	}()

	lines := b.call("Watch", `{"user":"`+user("lines")+`"}`)
	go func() {
		var line json.RawMessage
		err := json.NewDecoder(lines.Body).Decode(&line)
		arrived <- fmt.Sprintf("lines %s %v", line, err)
	}()

	conn, err := grpc.NewClient("passthrough:///"+b.clients, grpc.WithTransportCredentials(credentials.NewTLS(b.tls)),
		grpc.WithContextDialer(func(ctx context.Context, addr string) (net.Conn, error) { return b.dial(ctx, "tcp", addr) }))
	if err != nil {
		b.Fatal(err)
	}
	defer conn.Close()
	watch, err := parleyv1.NewChatServiceClient(conn).Watch(b.Context(), &parleyv1.WatchRequest{User: user("grpc")})
	if err != nil {
		b.Fatal(err)
	}
	go func() {
		m, err := watch.Recv()
		arrived <- fmt.Sprintf("grpc %v %v", m, err)
	}()

	chat := newIRCBot(name+"irc", b.irc)
	joined := make(chan struct{}, 1)
	chat.AddCallback("366", func(ircmsg.Message) { joined <- struct{}{} })
	chat.AddDisconnectCallback(func(ircmsg.Message) { arrived <- "irc has lost its connection" })
	chat.AddCallback("PRIVMSG", func(m ircmsg.Message) { arrived <- "irc " + m.Params[1] })
	if err := chat.Connect(); err != nil {
		b.Fatal(err)
	}
	go chat.Loop()
	defer chat.Quit()
	<-joined

	silent := b.classic()
	silent.ask("ok", "connect", user("silent"))
	go func() {
		frame, err := silent.tryRecv(2 * wait.Timeout)
		arrived <- fmt.Sprintf("silent %s %v", frame, err)
	}()

	select {
	case early := <-arrived:
		b.Fatalf("before the message: %s", early)
	case <-time.After(5 * time.Minute / speedup):
	}
	for _, way := range ways {
		harness.MustDo(b.T, s, parley.Send{To: name + way, Body: text})
	}
	for range ways {
		select {
		case got := <-arrived:
			if !strings.Contains(got, text) {
				b.Errorf("after five quiet minutes: %s", got)
			}
		case <-time.After(wait.Timeout):
			b.Fatal("a message is missing")
		}
	}
}
