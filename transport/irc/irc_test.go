package irc_test

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ergochat/irc-go/ircmsg"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/cmd/parley/adminapi"
	"github.com/parley-chat/parley/cmd/parley/local"
	"github.com/parley-chat/parley/cmd/parley/server"
	"github.com/parley-chat/parley/internal/wait"
)

const patience = wait.Timeout

// cluster is a cluster of two real nodes. n1 runs in the process of the tests, and n2 in another one.
type cluster struct {
	Dir   string
	Ports map[string][]string // addresses of each node
}

// These flags run the scripts against an external cluster.
var (
	servers = flag.String("servers", "", "IRC `addresses` of n1 and n2, and the client address of n1, with commas, for TestScripts")
	pace    = flag.Duration("pace", 0, "`time` between two steps of a script")
)

// clusterVariable is an environment variable. The process of n2 finds the cluster there.
const clusterVariable = "PARLEY_TEST_CLUSTER"

func (c cluster) irc(node string) string { return c.Ports[node][3] }

func (c cluster) settings(node string) server.Settings {
	s := server.DefaultSettings()
	s.Node.Name, s.Node.Dir, s.JoinSecret = node, filepath.Join(c.Dir, node), "the secret of these tests"
	s.Open = true
	ports := c.Ports[node]
	s.ClientListen, s.PeerListen, s.OpsListen, s.IRCListen, s.IRCTLSListen = ports[0], ports[1], ports[2], ports[3], ports[4]
	s.Node.ClientAddr, s.ClientPlaintext = s.ClientListen, true
	s.Node.HeartbeatTimeout, s.CommandTimeout = time.Second, patience // machines may be slow
	s.Peers = map[string]string{"n1": c.Ports["n1"][1], "n2": c.Ports["n2"][1]}
	return s
}

func TestMain(m *testing.M) {
	if text := os.Getenv(clusterVariable); text != "" {
		os.Exit(runSecondNode(text))
	}
	wait.Overlap()
	os.Exit(m.Run())
}

// runSecondNode runs n2 until its standard input is closed.
func runSecondNode(text string) int {
	var nodes cluster
	if err := json.Unmarshal([]byte(text), &nodes); err != nil {
		panic(err)
	}
	ctx, stop := context.WithCancel(context.Background())
	go func() {
		io.Copy(io.Discard, os.Stdin)
		stop()
	}()
	if err := server.Run(ctx, slog.New(slog.DiscardHandler), nodes.settings("n2")); err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	return 0
}

// startCluster starts a cluster that lasts as long as the test. So a repeated test finds no users and
// rooms of its first run.
func startCluster(t *testing.T) cluster {
	if all := strings.Split(*servers, ","); len(all) == 3 {
		return cluster{Ports: map[string][]string{"n1": {0: all[2], 3: all[0]}, "n2": {3: all[1]}}}
	}
	dir, err := os.MkdirTemp("", "parley-irc") // t.TempDir can be too long for the admin socket
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	nodes := cluster{Dir: dir, Ports: make(map[string][]string)}
	taken := map[int]bool{}
	for _, node := range []string{"n1", "n2"} {
		for range 5 {
			port, err := local.FreePort("127.0.0.1", taken)
			if err != nil {
				t.Fatal(err)
			}
			taken[port] = true
			nodes.Ports[node] = append(nodes.Ports[node], fmt.Sprint("127.0.0.1:", port))
		}
	}
	text, err := json.Marshal(nodes)
	if err != nil {
		t.Fatal(err)
	}
	second := exec.Command(os.Args[0])
	second.Env, second.Stderr = append(os.Environ(), clusterVariable+"="+string(text)), os.Stderr
	alive, err := second.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := second.Start(); err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- server.Run(ctx, slog.New(slog.DiscardHandler), nodes.settings("n1")) }()
	t.Cleanup(func() {
		stop()
		alive.Close()
		if err := errors.Join(<-ended, second.Wait()); err != nil {
			t.Error(err)
		}
	})
	return nodes
}

// script returns an empty script for this cluster.
func (c cluster) script(t *testing.T) *script {
	s := newScript(t)
	s.nodes = c
	return s
}

// TestScripts runs the scripts in testdata. Their lines are:
//
//	connect NAME [CAPABILITY…]   a client registers, and its greeting is skipped
//	connect NAME/DEVICE          the same with another client of the user
//	connect NAME@n2              the same at the other node
//	open NAME                    a client connects and sends nothing
//	NAME > LINE                  the client sends a line
//	NAME < LINE                  the next line that the client gets. A * stands for any text. Tags
//	                             are compared only if the script has them. A lone @ means no tags
//	NAME << LINE                 the same, after any other lines
//	NAME .                       the client has got nothing else
//	NAME acknowledges            the client answers the next PING
//	NAME finds OTHER             the client waits until its node knows the other user
//	NAME logs in USER PASSWORD   the client sends a SASL message, in parts if it is long
//	NAME pages SUB ROOM N        the client reads N messages by their times, with CHATHISTORY SUB
//	NAME is pinged after TIME    the next line is a PING, and comes then
//	wait TIME                    time passes
//	api NAME WHAT…               a user acts through the API instead of IRC: see script.apiStep
//
// A script whose name ends in .virtual.txt runs in virtual time, against a fake cluster.
//
// The first tag with the value $ID, for any word ID, sets it. Later, $ID stands for that value.
// {3*ab} stands for ababab, and {ff} for this byte.
func TestScripts(t *testing.T) {
	files, err := filepath.Glob("testdata/*.txt")
	if err != nil || len(files) == 0 {
		t.Fatalf("no scripts: %v", err)
	}
	nodes := startCluster(t)
	for _, file := range files {
		t.Run(strings.TrimSuffix(filepath.Base(file), ".txt"), func(t *testing.T) {
			t.Parallel()
			if strings.HasSuffix(file, ".virtual.txt") {
				synctest.Test(t, func(t *testing.T) { virtualScript(t).run(file) })
			} else {
				nodes.script(t).run(file)
			}
		})
	}
}

// The scripts run in parallel in one cluster. With a user in common, they would fail only now and then.
func TestScriptsShareNoUsers(t *testing.T) {
	namesUser := regexp.MustCompile(`(?m)^(?:connect|api|\S+ > NICK) :?(\w+)`)
	files, err := filepath.Glob("testdata/*.txt")
	if err != nil {
		t.Fatal(err)
	}
	scriptOf := make(map[string]string)
	for _, file := range files {
		if strings.HasSuffix(file, ".virtual.txt") { // has a cluster of its own
			continue
		}
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range namesUser.FindAllSubmatch(text, -1) {
			user := string(bytes.ToLower(m[1]))
			if other := scriptOf[user]; other != "" && other != file {
				t.Errorf("%s is a user in %s and in %s: rename one", user, other, file)
			}
			scriptOf[user] = file
		}
	}
}

// All bans that MAXLIST allows are listed, although the cluster truncates a room's list of members. One
// more is refused. IRC has no numeric for that, so it is a FAIL line whose code is the reason.
func TestFullBanList(t *testing.T) {
	const maxBans = 1000
	text := "connect ann standard-replies\nann > JOIN #ops\nann << * 366 *\n"
	for i := range maxBans {
		text += fmt.Sprintf("ann > MODE #ops +b troll%d\nann < * MODE #ops +b *\n", i)
	}
	text += "ann > MODE #ops +b another\nann < :n1.parley FAIL MODE TOO_MANY_BANS #ops :*\n"
	text += "ann > MODE #ops b\n" + strings.Repeat("ann < * 367 *\n", maxBans) + "ann < * 368 *\n"
	file := filepath.Join(t.TempDir(), "script.txt")
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	synctest.Test(t, func(t *testing.T) { virtualScript(t).run(file) })
}

func (s *script) run(file string) {
	text, err := os.ReadFile(file)
	if err != nil {
		s.t.Fatal(err)
	}
	for i, l := range strings.Split(string(text), "\n") {
		if l = strings.TrimSpace(l); l == "" || strings.HasPrefix(l, "#") {
			continue
		}
		s.at = fmt.Sprintf("%s:%d: %s", file, i+1, l)
		if s.virtual == nil {
			time.Sleep(*pace)
		} else {
			synctest.Wait()
		}
		s.step(s.expand(l))
	}
}

// expand replaces {3*ab} and {ff} in a line of a script.
func (s *script) expand(l string) string {
	l = repeated.ReplaceAllStringFunc(l, func(text string) string {
		m := repeated.FindStringSubmatch(text)
		return strings.Repeat(m[2], s.number(m[1]))
	})
	return oneByte.ReplaceAllStringFunc(l, func(text string) string {
		b, _ := hex.DecodeString(text[1:3])
		return string(b)
	})
}

// TestCluster runs the tests that need real nodes, and more than a script can say.
func TestCluster(t *testing.T) {
	nodes := startCluster(t)
	for name, test := range map[string]func(*script){
		"long messages":      testLongMessages,
		"read-only token":    testReadOnlyToken,
		"ban elsewhere":      testBanElsewhere,
		"password elsewhere": testPasswordElsewhere,
		"disabled user":      testDisabledUser,
		"upload":             testUpload,
		"TLS":                testTLS,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(nodes.script(t))
		})
	}
}

// testLongMessages: a message or a response that is larger than the outbox must not close the connection.
// Otherwise one message would lock all members out of a room, because each new connection gets it again.
func testLongMessages(s *script) {
	c := s.dial("n1")
	c.register("patient", []string{"batch", "draft/chathistory"})
	c.send("JOIN #long")
	for !strings.Contains(c.next(), " 366 ") {
	}
	for _, text := range []string{"a\n", "0123456789abcdef "} {
		body := strings.Repeat(text, 60_000/len(text))
		for range 20 {
			s.call("", "Send", map[string]string{"from": "patient", "to": "#long", "body": body})
		}
	}
	c.send("CHATHISTORY LATEST #long * 40")
	for !strings.HasPrefix(c.next(), ":n1.parley BATCH -") {
	}
}

// call makes a JSON call over HTTP. login is empty, or "user:password@".
func (s *script) call(login, method string, request map[string]string) (answer map[string]string) {
	s.t.Helper()
	b, _ := json.Marshal(request)
	r, err := http.Post("http://"+login+s.nodes.Ports["n1"][0]+"/parley.v1.ChatService/"+method, "application/json", bytes.NewReader(b))
	if err != nil || r.StatusCode != http.StatusOK {
		s.t.Fatal(r, err)
	}
	defer r.Body.Close()
	json.NewDecoder(r.Body).Decode(&answer) // most answers have no texts
	return answer
}

// testReadOnlyToken: a client with a read-only token cannot make any text visible to others.
func testReadOnlyToken(s *script) {
	s.steps("connect elk", "connect owl away-notify message-tags", "owl > JOIN #desk", "owl < *JOIN #desk", "owl < * 353 *", "owl < * 366 *")
	s.call("", "CreateUser", map[string]string{"name": "spy", "password": "spys-password"})
	const login = "spy:spys-password@"
	s.call(login, "SetRole", map[string]string{"room": "#desk", "role": "ROOM_ROLE_MEMBER"})
	token := s.call(login, "IssueToken", map[string]string{"user": "spy", "scope": "SCOPE_READ_ONLY"})["token"]
	s.steps("open spy", "spy > CAP REQ message-tags", "spy > PASS spy:"+token,
		"spy > NICK spy", "spy > USER spy 0 * :buy this", "spy > CAP END",
		"spy << * 366 *", "owl < :spy!~spy@user/spy JOIN #desk")
	for _, l := range []string{
		"PRIVMSG owl :\x01VERSION\x01", "@+typing=active TAGMSG owl", "PRIVMSG #desk :\x01VERSION\x01",
		"INVITE elk #desk", "PART #desk :buy this",
	} {
		s.steps("spy > "+l, "spy < * the token is read-only and does not allow this")
	}
	s.steps("spy > SETNAME :buy this", "spy < *can only read", "spy > AWAY :buy this", "spy < * 306 *", "owl < :spy!~spy@user/spy AWAY away",
		"owl > WHOIS spy", "owl < * 311 owl spy ~spy user/spy * spy", "owl << * 318 *",
		"spy > QUIT :buy this", "spy < ERROR *", "owl < :spy!~spy@user/spy QUIT :Quit: ", "owl .", "elk .")
}

// testBanElsewhere: a removal or a ban through another protocol must not look as if the user had left.
func testBanElsewhere(s *script) {
	s.steps(
		"connect gil", "connect guy",
		"gil > JOIN #calm", "gil < *JOIN #calm", "gil < * 353 *", "gil < * 366 *",
		"guy > JOIN #calm", "guy < *JOIN #calm", "guy < * 353 *", "guy < * 366 *", "gil < *JOIN #calm",
	)
	s.call("", "SetRole", map[string]string{"room": "#calm", "by": "gil", "user": "guy", "role": "ROOM_ROLE_UNSPECIFIED"})
	s.steps(
		"guy < :gil!~gil@user/gil KICK #calm guy removed", "gil < :gil!~gil@user/gil KICK #calm guy removed",
		"guy > JOIN #calm", "guy < *JOIN #calm", "guy < * 353 *", "guy < * 366 *", "gil < *JOIN #calm",
	)
	s.call("", "SetRole", map[string]string{"room": "#calm", "by": "gil", "user": "guy", "role": "ROOM_ROLE_BANNED"})
	s.steps(
		"guy < :gil!~gil@user/gil KICK #calm guy banned", "gil < :gil!~gil@user/gil KICK #calm guy banned",
		"gil < :gil!~gil@user/gil MODE #calm +b guy!*@*",
	)
}

// testPasswordElsewhere: a password set through another protocol disconnects the client. It reconnects
// within the grace period, and must then be shown as logged in.
func testPasswordElsewhere(s *script) {
	s.step("connect quail")
	s.call("", "SetPassword", map[string]string{"user": "quail", "newPassword": "quails-password"})
	s.steps(
		"quail << ERROR *", "open quail", "quail > PASS quails-password",
		"quail > NICK quail", "quail > USER u 0 * u", "quail << * 376 *",
		"quail > WHOIS quail", "quail << * 312 *", "quail < * 330 quail quail quail *",
	)
}

// testDisabledUser: the clients of a disabled user end on all nodes, also without a password.
func testDisabledUser(s *script) {
	if s.nodes.Dir == "" {
		s.t.Skip("needs the admin socket")
	}
	s.steps("connect mole", "connect mole/phone@n2")
	admin := http.Client{Transport: &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", filepath.Join(s.nodes.Dir, "n1", adminapi.SocketName))
	}}}
	r, err := admin.Post("http://node/v1/user-disable", "application/json", strings.NewReader(`{"user":"mole"}`))
	if err != nil || r.StatusCode != http.StatusOK {
		s.t.Fatal(r, err)
	}
	r.Body.Close()
	s.steps("mole << ERROR *", "mole/phone << ERROR *",
		"open mole", "mole > NICK mole", "mole > USER mole 0 * :mole", "mole < * 433 * mole :*disabled*")
}

// testUpload: a client uploads with the token of its login, and says the link at another node.
func testUpload(s *script) {
	s.steps("connect pia", "pia > REGISTER * * pias-password", "pia << * 900 *", "pia > JOIN #files", "pia << * 366 *")
	token := s.call("pia:pias-password@", "IssueToken", map[string]string{"user": "pia"})["token"]
	node := s.nodes.Ports["n1"][0]
	r, err := http.Post("http://pia:"+token+"@"+node+"/files?name=a.txt", "text/plain", strings.NewReader("x"))
	if err != nil || r.StatusCode != http.StatusCreated {
		s.t.Fatal(r, err)
	}
	r.Body.Close()
	path := r.Header.Get("Location")
	s.steps("open pia/phone@n2", "pia/phone > PASS pia:"+token, "pia/phone > NICK pia", "pia/phone > USER pia 0 * :Pia",
		"pia/phone << * 366 *", "pia/phone > PRIVMSG #files :not https://example.org"+path+" but http://"+node+path,
		"pia < * PRIVMSG #files :not https://example.org"+path+" but [file a.txt, 1 B] http://"+node+"/#files/*")
}

func testTLS(s *script) {
	s.dial("n1") // the node is ready
	nc, err := tls.Dial("tcp", s.nodes.Ports["n1"][4], &tls.Config{InsecureSkipVerify: true})
	if err != nil {
		s.t.Fatal(err)
	}
	c := &client{s: s, nc: nc, in: bufio.NewReader(nc)}
	c.register("secure", nil)
	nc.Close()
}

var (
	repeated = regexp.MustCompile(`\{(\d+)\*([^}]+)\}`)
	oneByte  = regexp.MustCompile(`\{[0-9a-f]{2}\}`)
	variable = regexp.MustCompile(`\$\w+`)
)

// script is a running script.
type script struct {
	t       *testing.T
	at      string
	nodes   cluster // unused in virtual time
	clients map[string]*client
	values  map[string]string             // of variables
	cluster parley.Service                // for api steps; nil before the first
	watches map[string]context.CancelFunc // cancel the watches of api steps, by user
	virtual *virtual                      // nil: the time is real
	webhook parley.Secret                 // of the step "alerts"
}

func newScript(t *testing.T) *script {
	return &script{
		t: t, clients: make(map[string]*client), values: make(map[string]string), watches: make(map[string]context.CancelFunc),
	}
}

type client struct {
	s     *script
	nc    net.Conn
	in    *bufio.Reader
	pings int // of the server, answered
}

func (s *script) fatalf(format string, args ...any) {
	s.t.Helper()
	s.t.Fatalf("%s\n\t%s", s.at, fmt.Sprintf(format, args...))
}

func (s *script) step(l string) {
	s.t.Helper()
	first, rest, _ := strings.Cut(l, " ")
	switch first {
	case "wait":
		time.Sleep(s.duration(rest))
		return
	case "api":
		s.apiStep(strings.Fields(rest))
		return
	case "connect", "open":
		words := strings.Fields(rest)
		name, node, _ := strings.Cut(words[0], "@")
		c := s.dial(cmp.Or(node, "n1"))
		s.clients[name] = c
		if first == "connect" {
			nick, _, _ := strings.Cut(name, "/")
			c.register(nick, words[1:])
		}
		return
	}
	c := s.clients[first]
	if c == nil {
		s.fatalf("no client %q", first)
	}
	what, line, _ := strings.Cut(rest, " ")
	line = variable.ReplaceAllStringFunc(line, func(name string) string { return cmp.Or(s.values[name], name) })
	switch what {
	case ">":
		c.send(line)
	case "<":
		if got := c.next(); !s.matches(line, got) {
			s.fatalf("got %s", got)
		}
	case "<<":
		for !s.matches(line, c.next()) {
		}
	case ".":
		c.send("PING nothing-else")
		if got := c.next(); !strings.HasSuffix(got, " nothing-else") {
			s.fatalf("got %s", got)
		}
	case "finds":
		for found := false; !found; {
			c.send("USERHOST " + line)
			found = strings.Contains(c.next(), line+"=")
		}
	case "logs":
		words := strings.Fields(line)
		c.send("AUTHENTICATE PLAIN")
		if got := c.next(); got != "AUTHENTICATE +" {
			s.fatalf("got %s", got)
		}
		text := base64.StdEncoding.EncodeToString([]byte("\x00" + words[1] + "\x00" + words[2]))
		for ; len(text) >= 400; text = text[400:] {
			c.send("AUTHENTICATE " + text[:400])
		}
		c.send("AUTHENTICATE " + cmp.Or(text, "+"))
	case "pages":
		c.pages(strings.Fields(line))
	case "is":
		began := time.Now()
		if got := c.read(); got != "" || time.Since(began) != s.duration(strings.TrimPrefix(line, "pinged after ")) {
			s.fatalf("got %s after %v", cmp.Or(got, "a PING"), time.Since(began))
		}
	case "acknowledges":
		for pings := c.pings; c.pings == pings; {
			c.read()
		}
	default:
		s.fatalf("unknown step")
	}
}

func (s *script) dial(node string) *client {
	var nc net.Conn
	var err error
	if s.virtual != nil {
		nc = s.virtual.dial(s.t.Context(), node)
	}
	for end := time.Now().Add(patience); nc == nil; time.Sleep(10 * time.Millisecond) { // the node may still be starting
		if nc, err = net.Dial("tcp", s.nodes.irc(node)); err == nil {
			break
		}
		if time.Now().After(end) {
			s.fatalf("%v", err)
		}
	}
	s.t.Cleanup(func() { nc.Close() })
	return &client{s: s, nc: nc, in: bufio.NewReader(nc)}
}

// register completes the registration, and skips the greeting.
func (c *client) register(nick string, caps []string) {
	if len(caps) > 0 {
		c.send("CAP REQ :" + strings.Join(caps, " "))
	}
	c.send("NICK " + nick)
	c.send("USER " + nick + " 0 * :Real " + nick)
	if len(caps) > 0 {
		c.send("CAP END")
	}
	for !strings.Contains(c.next(), " 376 ") {
	}
}

func (c *client) send(line string) {
	if _, err := fmt.Fprint(c.nc, line, "\r\n"); err != nil {
		c.s.fatalf("%v", err)
	}
}

// next returns the next line that is no PING.
func (c *client) next() string {
	for began := time.Now(); ; {
		if l := c.read(); l != "" {
			return l
		}
		if time.Since(began) > patience {
			c.s.fatalf("got only PINGs")
		}
	}
}

// read returns the next line. It answers a PING, and returns "".
func (c *client) read() string {
	c.nc.SetReadDeadline(time.Now().Add(patience))
	l, err := c.in.ReadString('\n')
	if err != nil {
		c.s.fatalf("%v", err)
	}
	l = strings.TrimRight(l, "\r\n")
	m, err := ircmsg.ParseLine(l)
	if err != nil {
		c.s.fatalf("%q: %v", l, err)
	}
	if m.Command != "PING" {
		return l
	}
	c.pings++
	c.send("PONG " + m.Params[0])
	return ""
}

// matches reports whether a received line matches the pattern of a script.
func (s *script) matches(want, got string) bool {
	if rest, ok := strings.CutPrefix(want, "@ "); ok {
		want = rest
		if strings.HasPrefix(got, "@") {
			return false
		}
	}
	if tags, rest, ok := strings.Cut(want, " "); ok && strings.HasPrefix(want, "@") {
		m, err := ircmsg.ParseLine(got)
		if err != nil {
			return false
		}
		for _, tag := range strings.Split(tags[1:], ";") {
			key, value, _ := strings.Cut(tag, "=")
			has, v := m.GetTag(key)
			if variable.MatchString(value) {
				s.values[value] = v
			} else if !s.matches(value, v) {
				return false
			}
			if !has {
				return false
			}
		}
		want = rest
	}
	if _, rest, ok := strings.Cut(got, " "); ok && strings.HasPrefix(got, "@") {
		got = rest
	}
	pattern := strings.ReplaceAll(regexp.QuoteMeta(want), `\*`, ".*")
	return regexp.MustCompile("^" + pattern + "$").MatchString(got)
}

func TestTopicAndModeKeepAConcurrentChange(t *testing.T) {
	for command, want := range map[string]parley.RoomSettings{
		"TOPIC #ops :disks": {RetentionDays: 7, Topic: "disks"},
		"MODE #ops +m":      {RetentionDays: 7, Moderated: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := virtualScript(t)
			s.steps("connect ann", "ann > JOIN #ops", "ann << * 366 *")
			other := parley.SetRoom{Name: "#ops", By: "ann", Change: parley.RoomChange{RetentionDays: &want.RetentionDays}}
			s.virtual.overtaking.Store(&parley.Request{Command: other})
			s.steps("ann > "+command, "ann < :ann!* #ops *")
			r, err := parley.Ask(t.Context(), s.cluster, parley.ShowRoom{Name: "#ops", By: "ann"})
			if err != nil || r.Room.Settings != want {
				t.Errorf("after %s, the room is %+v (%v), want the settings %+v", command, r.Room, err, want)
			}
		})
	}
}
