package auth

import (
	"bufio"
	"cmp"
	"context"
	"encoding/base64"
	"fmt"
	"io"
	"iter"
	"net"
	"net/http"
	"strings"
	"sync"

	"google.golang.org/grpc/metadata"

	"github.com/parley-chat/parley/api/parley"
	parleyv1 "github.com/parley-chat/parley/api/parley/v1"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/transport"
	"github.com/parley-chat/parley/transport/irc"
	"github.com/parley-chat/parley/wire"
)

// connection is logged in as vic, and watches that user's messages.
type connection struct {
	receives func(text string) bool // waits until a message with this text arrives, or the watch ends
	sends    probe                  // sends a message to bob
}

// openConnections logs in on each protocol. The probe reports whether these connections still read and write.
func (s *theft) openConnections(c parley.Credentials) probe {
	const before, after = "before the step", "after the step"
	s.must(s.as["bob"], parley.Send{To: "vic", Body: before})
	probes := make(map[string]probe)
	add := func(protocol string, conn connection) {
		if !conn.receives(before) {
			s.t.Fatalf("%s receives nothing", protocol)
		}
		probes[protocol+" reads"] = func() bool { return conn.receives(after) }
		if conn.sends != nil {
			probes[protocol+" writes"] = conn.sends
		}
	}
	add("framed", s.openFramed(c))
	add("gRPC", s.openGRPC(c))
	add("JSON", s.openJSON(c))
	// The other two acknowledge messages, so they come last. IRC takes no tickets, and the classic protocol only passwords.
	if !strings.HasPrefix(string(c.Token), ticketPrefix) {
		add("IRC", s.openIRC(c))
	}
	if c.Password != "" {
		conn := s.openClassic(c)
		s.must(s.as["bob"], parley.Send{To: "vic", Body: before})
		add("classic", conn)
	}
	return func() bool {
		s.must(s.as["bob"], parley.Send{To: "vic", Body: after})
		works := s.unanimous(probes)()
		s.check(s.ctx.Err()) // a watch must end, and not merely fall silent
		return works
	}
}

// awaitText returns a function for connection.receives, which reads from next.
func awaitText(next func() (string, error)) func(string) bool {
	return func(text string) bool {
		for {
			got, err := next()
			if err != nil || strings.Contains(got, text) {
				return err == nil
			}
		}
	}
}

func (s *theft) openFramed(who parley.Credentials) connection {
	who.User = "vic"
	c, err := client.New(client.Config{Servers: []string{s.server}, Credentials: client.Static(who)})
	s.check(err)
	next, stop := iter.Pull2(c.Watch(s.ctx, "vic", 0))
	s.t.Cleanup(func() {
		stop()
		c.Close()
	})
	return connection{
		receives: awaitText(func() (string, error) {
			m, err, _ := next()
			return m.Body, err
		}),
		sends: func() bool {
			r, err := parley.Do(s.ctx, c, parley.Request{Command: parley.Send{To: "bob", Body: "hello"}})
			s.check(err)
			return r.Code == parley.CodeOK
		},
	}
}

func authorization(c parley.Credentials) string {
	if c.Token != "" {
		return "Bearer " + string(c.Token)
	}
	return "Basic " + base64.StdEncoding.EncodeToString([]byte(c.User+":"+string(c.Password)))
}

// In gRPC and JSON, each call is a login of its own, so only a watch stays open.

func (s *theft) openGRPC(c parley.Credentials) connection {
	ctx := metadata.AppendToOutgoingContext(s.ctx, "authorization", authorization(c))
	watch, err := parleyv1.NewChatServiceClient(s.dial()).Watch(ctx, &parleyv1.WatchRequest{User: "vic"})
	s.check(err)
	return connection{receives: awaitText(func() (string, error) {
		r, err := watch.Recv()
		return r.String(), err
	})}
}

func (s *theft) openJSON(c parley.Credentials) connection {
	r, err := http.NewRequestWithContext(s.ctx, "POST", "http://"+s.server+"/parley.v1.ChatService/Watch", strings.NewReader(`{"user":"vic"}`))
	s.check(err)
	r.Header = http.Header{"Content-Type": {"application/json"}, "Authorization": {authorization(c)}}
	answer, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(r)
	s.check(err)
	s.t.Cleanup(func() { answer.Body.Close() })
	return connection{receives: awaitLine(answer.Body)}
}

func awaitLine(r io.Reader) func(string) bool {
	lines := bufio.NewReader(r)
	return awaitText(func() (string, error) { return lines.ReadString('\n') })
}

func (s *theft) dialTCP(addr string) net.Conn {
	nc, err := net.Dial("tcp", addr)
	s.check(err)
	context.AfterFunc(s.ctx, func() { nc.Close() })
	s.t.Cleanup(func() { nc.Close() })
	return nc
}

func (s *theft) openIRC(c parley.Credentials) connection {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	s.check(err)
	gateway := irc.New(irc.Config{Node: "n1", Service: s.guard.Anonymous, Login: s.guard.Login})
	server := transport.New(transport.Config{Protocols: []transport.Protocol{gateway.Protocol()}})
	var serving sync.WaitGroup
	serving.Go(func() { _ = server.Serve(s.t.Context(), ln) }) // the listener is ours
	s.t.Cleanup(serving.Wait)

	nc := s.dialTCP(ln.Addr().String())
	fmt.Fprintf(nc, "CAP REQ echo-message\r\nPASS :vic:%s\r\nNICK vic\r\nUSER vic 0 * :vic\r\nCAP END\r\n", string(cmp.Or(c.Token, c.Password)))
	receives := awaitLine(nc)
	return connection{receives: receives, sends: func() bool {
		fmt.Fprint(nc, "PRIVMSG bob :hello by IRC\r\n")
		return receives("hello by IRC")
	}}
}

// openClassic logs in with the classic protocol. That cannot say that a watch has ended, so the connection
// sends a message to find out: it has ended if that is refused, and the text has not come before the refusal.
func (s *theft) openClassic(c parley.Credentials) connection {
	nc := s.dialTCP(s.server)
	var mail string
	read := func() (command string) {
		b := make([]byte, wire.ClassicFrame)
		_, err := io.ReadFull(nc, b)
		s.check(err)
		f, err := wire.ParseClassic(b)
		s.check(err)
		mail += string(b)
		return f.Command
	}
	ask := func(command, args string) bool {
		_, err := nc.Write(wire.AppendClassic(nil, command, args))
		s.check(err)
		for {
			if answer := read(); answer != "string" {
				return answer != "notok"
			}
		}
	}
	ask("connect", "vic,"+string(c.Password))
	sends := func() bool { return ask("send", "bob,hello") }
	return connection{sends: sends, receives: func(text string) bool {
		for loggedIn := sends(); loggedIn && !strings.Contains(mail, text); {
			read()
		}
		return strings.Contains(mail, text)
	}}
}
