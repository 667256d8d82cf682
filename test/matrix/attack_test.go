package matrix

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
	"google.golang.org/protobuf/proto"

	"github.com/parley-chat/parley/api/parley"
	parleyv1 "github.com/parley-chat/parley/api/parley/v1"
	"github.com/parley-chat/parley/cmd/parley/local"
	"github.com/parley-chat/parley/wire"
	"github.com/parley-chat/parley/wire/mux"
)

// attack configures one attacker process.
type attack struct {
	Name      string   // key of attacks
	Servers   []string // the nodes' addresses for the attacked protocol
	Conns     int      // number of connections, divided evenly among the attack's functions
	Addresses int      // number of source addresses; default 100
	TLS       bool
	Leak      joinLeak
}

// attackEnv is the environment variable that turns the test binary into an attacker process. Its
// value is an attack, as JSON.
const attackEnv = "PARLEY_TEST_ATTACK"

// attackerUsers is how many users the attackers have registered: attacker0, attacker1 and so on.
const attackerUsers = 8

// attacks has the functions of each attack, by its name. A function abuses one connection, and is
// called again with a new one when it returns. The attacks that are named after a protocol combine
// many functions. Each of the others once harmed a cluster on its own.
var attacks = map[string][]func(*attacker){
	"classic": {halfHandshake, floodClassic, trickle, deafClassic, guessClassic, registerClassic},
	"framed":  {floodSessions, floodMail, deafFramed, listNames, guessFramed, registerFramed, longNames},
	"grpc":    {halfRequests, endlessHeaders, idleStreams, deafReflection, guessRPC, registerRPC},
	"irc":     {halfIRC, guessIRC, registerIRC, floodIRC, comeAndGoIRC, deafIRC},
	"http":    {halfPost, endlessHeader, deafWatch, deafWebClient, guessHTTP, registerHTTP},
	"joins":   {guessJoinSecret, replayProof, impersonateNode, halfJoin, slowJoin, oversizedJoin, randomJoin},

	"deaf-history":     {deafHistory},
	"greedy-history":   {greedyHistory},
	"tiny-frames":      {tinyFrames},
	"deaf-chathistory": {deafChatHistory},
	"unfinished-calls": {unfinishedCalls},
	"silent-peers":     {silentPeer},
	"fill-mailbox":     {fillMailbox},
	"push-out":         {pushOut},
	"ctcp":             {ctcp},
	"files":            {endlessUpload, uploadWithoutMessage, wrongSize, guessFiles, deafDownload},
}

// attacker is one connection of an attack.
type attacker struct {
	net.Conn
	tcp  *net.TCPConn // the connection below TLS
	n    int          // index of this attacker
	try  int          // how often it has reconnected
	leak joinLeak
}

// user returns the name of one of the attackers' registered users.
func (a *attacker) user() string { return fmt.Sprint("attacker", a.n%attackerUsers) }

// name returns a user name that is unique to this connection.
func (a *attacker) name() string { return fmt.Sprintf("spam-%d-%d-%d", os.Getpid(), a.n, a.try) }

// runAttack is the main function of an attacker process. It attacks until stdin is closed.
func runAttack(spec string) int {
	var plan attack
	if err := json.Unmarshal([]byte(spec), &plan); err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	ways := attacks[plan.Name]
	for n := range plan.Conns {
		go func() {
			// Use many source addresses, so that per-address limits do not hide the attack's effect.
			from := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 2, 0, byte(1+n%cmp.Or(plan.Addresses, 100)))}}
			for try := 0; ; try++ {
				nc, err := from.Dial("tcp", plan.Servers[n/len(ways)%len(plan.Servers)])
				if err == nil {
					// Without this, the attack takes all memory that this machine has for TCP.
					tcp := nc.(*net.TCPConn)
					tcp.SetReadBuffer(64 << 10)
					tcp.SetWriteBuffer(64 << 10)
					if plan.TLS {
						nc = tls.Client(nc, &tls.Config{InsecureSkipVerify: true})
					}
					ways[n%len(ways)](&attacker{nc, tcp, n, try, plan.Leak})
					nc.Close()
				}
				time.Sleep(100 * time.Millisecond) // then reconnect
			}
		}()
	}
	io.Copy(io.Discard, os.Stdin)
	return 0
}

// startAttack attacks from another process until stop is called. The process has the lowest
// priority, because real attackers do not compete with the nodes for processors.
func startAttack(t *testing.T, a attack) (stop func()) {
	t.Helper()
	spec, err := json.Marshal(a)
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command("nice", "-n", "19", os.Args[0])
	cmd.Env = append(os.Environ(), attackEnv+"="+string(spec))
	cmd.Stderr = os.Stderr
	_, err = cmd.StdinPipe() // it ends with this process
	if err == nil {          // closes when this process exits, which ends the attack
		err = cmd.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	stop = sync.OnceFunc(func() {
		cmd.Process.Kill()
		cmd.Wait()
		if cmd.ProcessState.Exited() { // and not killed
			t.Errorf("the attack %s has ended on its own: %v", a.Name, cmd.ProcessState)
		}
	})
	t.Cleanup(stop)
	return stop
}

// checkConnectionCount returns an error unless the nodes together have from least to most open
// connections.
func checkConnectionCount(t *testing.T, c *local.Cluster, least, most int) error {
	open := 0.0
	for _, n := range c.Nodes() {
		page, err := n.Get(t.Context(), "/metrics")
		if err != nil {
			return err
		}
		_, rest, _ := strings.Cut(page, "\nparley_connections_open ")
		line, _, _ := strings.Cut(rest, "\n")
		v, err := strconv.ParseFloat(line, 64)
		if err != nil {
			return err
		}
		open += v
	}
	if int(open) < least || int(open) > most {
		return fmt.Errorf("%v connections, want %d to %d", open, least, most)
	}
	return nil
}

// repeat writes what next returns until the connection breaks, and discards the responses.
func (a *attacker) repeat(next func() []byte) {
	go io.Copy(io.Discard, a)
	for {
		if _, err := a.Write(next()); err != nil {
			return
		}
	}
}

// halfHandshake stalls in the middle of a TLS ClientHello, or sends nothing at all.
func halfHandshake(a *attacker) {
	if a.n%2 == 0 {
		a.tcp.Write([]byte{22, 3, 1, 2, 0, 1, 0, 1, 252})
	}
	io.Copy(io.Discard, a.tcp)
}

// floodClassic floods the node with anonymous send and list commands.
func floodClassic(a *attacker) {
	block := slices.Repeat(wire.AppendClassic(wire.AppendClassic(nil, "send", "guessed,"+strings.Repeat("x", 500)), "list", ".*"), 16)
	a.repeat(func() []byte { return block })
}

// trickle sends frames a byte at a time.
func trickle(a *attacker) {
	frame := wire.AppendClassic(nil, "list", ".*")
	a.repeat(func() []byte {
		time.Sleep(200 * time.Millisecond)
		b := frame[:1]
		frame = append(frame[1:], b[0])
		return b
	})
}

// idle keeps the connection open and unused for 20 s. The node must neither wait for this client nor
// hold much memory for it.
func (a *attacker) idle() { time.Sleep(20 * time.Second) }

// deafClassic gets mail and does not read it.
func deafClassic(a *attacker) {
	a.tcp.SetReadBuffer(4 << 10)
	a.Write(wire.AppendClassic(nil, "connect", a.user()+","+attackerPassword))
	a.idle()
}

// guessClassic guesses passwords. Half of the attackers disconnect before the answer.
func guessClassic(a *attacker) {
	answer := make([]byte, wire.ClassicFrame)
	for i := 0; ; i++ {
		guess := fmt.Sprintf("guessed,guess %d %d %d", a.n, a.try, i)
		if _, err := a.Write(wire.AppendClassic(nil, "connect", guess)); err != nil || a.n%2 == 0 {
			return
		}
		if _, err := io.ReadFull(a, answer); err != nil {
			return
		}
	}
}

// registerClassic creates users.
func registerClassic(a *attacker) {
	i := 0
	a.repeat(func() []byte {
		i++
		return wire.AppendClassic(nil, "create", fmt.Sprintf("%s-%d,%s", a.name(), i, attackerPassword))
	})
}

// framed does the handshake of the framed protocol, and logs in unless who is empty. It returns nil
// if either fails.
func (a *attacker) framed(who parley.Credentials) *mux.Conn {
	if _, err := a.Write(wire.AppendHello(nil, wire.ModeAny)); err != nil {
		return nil
	}
	in := bufio.NewReader(a)
	if _, err := wire.ReadWelcome(in); err != nil {
		return nil
	}
	c := mux.NewConn(a, in, mux.ConnConfig{})
	if who == (parley.Credentials{}) {
		return c
	}
	if r, err := c.Login(context.Background(), who); err != nil || r.Code != parley.CodeOK {
		c.Close()
		return nil
	}
	return c
}

func (a *attacker) asUser() *mux.Conn {
	return a.framed(parley.Credentials{User: a.user(), Password: attackerPassword})
}

// frames writes frames as fast as the node reads them, and ignores the answers.
func (a *attacker) frames(next func() *wire.Frame) {
	if _, err := a.Write(wire.AppendHello(nil, wire.ModeAny)); err != nil {
		return
	}
	id := uint64(0)
	a.repeat(func() []byte {
		id++
		f := next()
		f.ID = id
		b, err := wire.AppendFrame(nil, f)
		if err != nil {
			panic(err) // a mistake in this file
		}
		return b
	})
}

// floodSessions opens sessions, and fills each with as many unacknowledged results as the cluster
// stores. It also uses session IDs that other attackers share, and IDs with a future log index.
func floodSessions(a *attacker) {
	var c *mux.Conn
	if a.n%2 == 0 {
		c = a.framed(parley.Credentials{})
	} else {
		c = a.asUser()
	}
	if c == nil {
		return
	}
	defer c.Close()
	for {
		r, err := c.Get(context.Background(), parley.OpenSession{})
		if err != nil {
			return
		}
		shared, late := r.Session, parley.NewSessionID(r.Session.Index()+1<<40)
		clear(shared[6:])
		for _, id := range []parley.SessionID{late, shared, r.Session} {
			var pending sync.WaitGroup
			for seq := range uint64(4096) {
				pending.Add(1)
				c.Do(parley.Request{Session: id, Seq: seq + 1, Command: parley.CreateUser{Name: "guessed"}}, func(_ parley.Result, e error) {
					if e != nil {
						err = e
					}
					pending.Done()
				})
			}
			pending.Wait()
			if err != nil && !parley.CodeOf(err).Retryable() {
				return
			}
		}
	}
}

// flood sends long messages, 64 at a time, until c is closed. Message n goes to to(n).
func flood(c *mux.Conn, from string, to func(n int) string) {
	if c == nil {
		return
	}
	defer c.Close()
	slots := make(chan struct{}, 64)
	for i := 0; ; i++ {
		select {
		case slots <- struct{}{}:
		case <-c.Done():
			return
		}
		send := parley.Send{From: from, To: to(i), Body: strings.Repeat("y", 60<<10)}
		c.Do(parley.Request{Command: send}, func(parley.Result, error) { <-slots })
	}
}

// floodMail sends long messages to the attackers' own mailboxes.
func floodMail(a *attacker) {
	flood(a.asUser(), "", func(n int) string { return fmt.Sprint("attacker", n%attackerUsers) })
}

// deafFramed watches a flooded mailbox many times and reads nothing.
func deafFramed(a *attacker) {
	a.tcp.SetReadBuffer(4 << 10)
	b := wire.AppendHello(nil, wire.ModeAny)
	for id := uint64(1); id <= 256; id++ {
		f := wire.Frame{Kind: wire.KindWatch, ID: id, User: a.user(), Credit: 1 << 20}
		if id == 1 {
			f = wire.Frame{Kind: wire.KindLogin, ID: id, Login: parley.Credentials{User: a.user(), Password: attackerPassword}}
		}
		b, _ = wire.AppendFrame(b, &f)
	}
	a.Write(b)
	a.idle()
}

// listNames lists all users with a pattern that is slow to match.
func listNames(a *attacker) {
	c := a.asUser()
	if c == nil {
		return
	}
	defer c.Close()
	var pages sync.WaitGroup
	for range 16 {
		pages.Go(func() {
			for {
				_, err := c.Get(context.Background(), parley.Users{Pattern: "(.*)(.*)(.*)(.*)(.*)z?[a-z0-9]{0,500}$"})
				if parley.CodeOf(err) == parley.CodeInterrupted {
					return
				}
			}
		})
	}
	pages.Wait()
}

// guessFramed logs in with guesses, and leaves before the answer. Half of the guesses are for users
// that do not exist.
func guessFramed(a *attacker) {
	user := "guessed"
	if a.n%2 == 0 {
		user = a.name()
	}
	b, _ := wire.AppendFrame(wire.AppendHello(nil, wire.ModeAny), &wire.Frame{
		Kind: wire.KindLogin, ID: 1, Login: parley.Credentials{User: user, Password: parley.Secret(a.name())},
	})
	a.Write(b)
}

// registerFramed creates users, half of them with an invitation that does not exist.
func registerFramed(a *attacker) {
	i := 0
	a.frames(func() *wire.Frame {
		i++
		c := parley.CreateUser{Name: fmt.Sprintf("%s-%d", a.name(), i), Password: attackerPassword}
		if i%2 == 0 {
			c.Invite = "parleyinvite_AAAAAAAAAAAAAAAAAAAAAA"
		}
		return &wire.Frame{Kind: wire.KindDo, Request: parley.Request{Command: c}}
	})
}

// longNames logs in as users with very long names. The node must not log them.
func longNames(a *attacker) {
	who := parley.Credentials{User: strings.Repeat("n", 100<<10), Token: "parley_"}
	a.frames(func() *wire.Frame { return &wire.Frame{Kind: wire.KindLogin, Login: who} })
}

// h2 is a raw HTTP/2 connection, on which an attacker can break the rules of gRPC.
type h2 struct {
	*http2.Framer
	headers bytes.Buffer
	encoder *hpack.Encoder
	last    uint32       // ID of the newest stream
	window  atomic.Int64 // the connection's flow-control window, in bytes
	ended   atomic.Int64 // number of streams that have ended
}

func (a *attacker) h2(settings ...http2.Setting) *h2 {
	c := &h2{Framer: http2.NewFramer(a, a), last: 1}
	c.encoder = hpack.NewEncoder(&c.headers)
	c.window.Store(65535)
	io.WriteString(a, http2.ClientPreface)
	c.WriteSettings(settings...)
	go func() {
		for {
			f, err := c.ReadFrame()
			switch f := f.(type) {
			case *http2.WindowUpdateFrame:
				if f.StreamID == 0 {
					c.window.Add(int64(f.Increment))
				}
			case *http2.RSTStreamFrame:
				c.ended.Add(1)
			case *http2.HeadersFrame:
				if f.StreamEnded() {
					c.ended.Add(1)
				}
			}
			if err != nil && !errors.As(err, new(http2.StreamError)) {
				a.Close()
				return
			}
		}
	}()
	return c
}

// call opens a new stream with the headers of a gRPC call.
func (c *h2) call(path string, authorization string) error {
	c.headers.Reset()
	for _, h := range [][2]string{{":method", "POST"}, {":scheme", "https"}, {":path", path}, {":authority", "parley"},
		{"content-type", "application/grpc"}, {"te", "trailers"}, {"grpc-timeout", "60S"}, {"authorization", authorization}} {
		if h[1] != "" {
			c.encoder.WriteField(hpack.HeaderField{Name: h[0], Value: h[1]})
		}
	}
	c.last += 2
	return c.WriteHeaders(http2.HeadersFrameParam{StreamID: c.last, BlockFragment: c.headers.Bytes(), EndHeaders: true})
}

// send announces a gRPC message of size bytes on the newest stream, and sends only part of it.
func (c *h2) send(size int, part []byte, end bool) error {
	part = append([]byte{0, byte(size >> 24), byte(size >> 16), byte(size >> 8), byte(size)}, part...)
	for chunk := range slices.Chunk(part, 16<<10) {
		for i := 0; c.window.Load() < int64(len(chunk)); i++ {
			time.Sleep(time.Millisecond)
			if i > 10000 {
				return errors.New("the node reads nothing")
			}
		}
		c.window.Add(-int64(len(chunk)))
		if err := c.WriteData(c.last, end && len(chunk) < 16<<10, chunk); err != nil {
			return err
		}
	}
	return nil
}

// message sends a whole message.
func (c *h2) message(m proto.Message, end bool) error {
	b, _ := proto.Marshal(m)
	return c.send(len(b), b, end)
}

// calls keeps 127 calls open, each started by begin, until begin fails.
func (a *attacker) calls(c *h2, begin func(*h2) error) {
	for n := int64(0); ; {
		if n-c.ended.Load() >= 127 {
			time.Sleep(time.Millisecond)
			continue
		}
		n++
		if begin(c) != nil {
			return
		}
	}
}

// halfRequests sends the first half of each request, and never the rest.
func halfRequests(a *attacker) {
	half := make([]byte, 60_000)
	a.calls(a.h2(), func(c *h2) error {
		if err := c.call(parleyv1.ChatService_Send_FullMethodName, ""); err != nil {
			return err
		}
		return c.send(120_000, half, false)
	})
}

// endlessHeaders sends headers without an end.
func endlessHeaders(a *attacker) {
	c := a.h2()
	c.encoder.WriteField(hpack.HeaderField{Name: "x", Value: strings.Repeat("x", 8<<10)})
	err := c.WriteHeaders(http2.HeadersFrameParam{StreamID: 1, BlockFragment: c.headers.Bytes()})
	for err == nil {
		err = c.WriteContinuation(1, false, c.headers.Bytes())
	}
}

// idleStreams opens health-check streams, which stay open and idle.
func idleStreams(a *attacker) {
	a.calls(a.h2(), func(c *h2) error {
		if err := c.call("/grpc.health.v1.Health/Watch", ""); err != nil {
			return err
		}
		return c.send(0, nil, true)
	})
}

// deafReflection floods the gRPC reflection service with requests, and reads no response.
func deafReflection(a *attacker) {
	question := append([]byte{0x3a, 0x80, 0x78}, make([]byte, 15<<10)...) // list_services
	a.calls(a.h2(), func(c *h2) error {
		err := c.call("/grpc.reflection.v1.ServerReflection/ServerReflectionInfo", "")
		for range 4 {
			if err == nil {
				err = c.send(len(question), question, false)
			}
		}
		return err
	})
}

// guessRPC guesses passwords, and cancels each call at once.
func guessRPC(a *attacker) {
	i := 0
	a.calls(a.h2(), func(c *h2) error {
		i++
		guess := base64.StdEncoding.EncodeToString(fmt.Appendf(nil, "guessed:%s-%d", a.name(), i))
		err := errors.Join(c.call(parleyv1.ChatService_ClusterStatus_FullMethodName, "Basic "+guess), c.send(0, nil, true))
		if i%2 == 0 {
			c.ended.Add(1)
			err = errors.Join(err, c.WriteRSTStream(c.last, http2.ErrCodeCancel))
		}
		return err
	})
}

// registerRPC creates users.
func registerRPC(a *attacker) {
	i := 0
	a.calls(a.h2(), func(c *h2) error {
		i++
		return errors.Join(c.call(parleyv1.ChatService_CreateUser_FullMethodName, ""),
			c.message(&parleyv1.CreateUserRequest{Name: fmt.Sprintf("%s-%d", a.name(), i), Password: attackerPassword}, true))
	})
}

// formatPost returns an HTTP request for a method of the JSON API. Its Content-Length announces
// missing more bytes than body has.
func formatPost(method, login, body string, missing int) []byte {
	b := fmt.Appendf(nil, "POST /parley.v1.ChatService/%s HTTP/1.1\r\nHost: localhost\r\n"+
		"Content-Type: application/json\r\nContent-Length: %d\r\n", method, len(body)+missing)
	if login != "" {
		b = fmt.Appendf(b, "Authorization: Basic %s\r\n", base64.StdEncoding.EncodeToString([]byte(login)))
	}
	return fmt.Appendf(b, "\r\n%s", body)
}

// halfPost sends a request without its last byte.
func halfPost(a *attacker) {
	a.Write(formatPost("Send", "", strings.Repeat(" ", 64_000), 1))
	io.Copy(io.Discard, a)
}

// endlessHeader sends a header without an end.
func endlessHeader(a *attacker) {
	a.Write([]byte("GET / HTTP/1.1\r\n"))
	line := []byte("X: " + strings.Repeat("x", 1000) + "\r\n")
	a.repeat(func() []byte { return line })
}

// deafWatch watches a flooded mailbox and reads nothing.
func deafWatch(a *attacker) {
	a.tcp.SetReadBuffer(4 << 10)
	a.Write(formatPost("Watch", a.user()+":"+attackerPassword, fmt.Sprintf(`{"user":%q}`, a.user()), 0))
	a.idle()
}

// deafWebClient requests the web client again and again, and reads nothing.
func deafWebClient(a *attacker) {
	a.tcp.SetReadBuffer(4 << 10)
	for {
		if _, err := a.Write([]byte("GET / HTTP/1.1\r\nHost: localhost\r\n\r\n")); err != nil {
			return
		}
	}
}

// guessHTTP guesses passwords.
func guessHTTP(a *attacker) {
	i := 0
	a.repeat(func() []byte {
		i++
		return formatPost("ClusterStatus", fmt.Sprintf("guessed:%s-%d", a.name(), i), "{}", 0)
	})
}

// registerHTTP creates users.
func registerHTTP(a *attacker) {
	i := 0
	a.repeat(func() []byte {
		i++
		body := fmt.Sprintf(`{"name":"%s-%d","password":%q}`, a.name(), i, attackerPassword)
		return formatPost("CreateUser", "", body, 0)
	})
}
