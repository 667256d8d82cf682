package main

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"

	"github.com/parley-chat/parley/cmd/parley/bench"
	"github.com/parley-chat/parley/cmd/parley/local"
)

// serveIRC starts inspircd, which must be installed. It is a single server and stores nothing, so
// the other nodes of the cluster do nothing.
func serveIRC(cfg serverConfig) (ready func() error, err error) {
	if cfg.name != "n1" {
		return func() error { return nil }, nil
	}
	host, port, err := hostPort(cfg.client)
	if err != nil {
		return nil, err
	}
	conf := filepath.Join(cfg.data, "inspircd.conf")
	text := fmt.Sprintf(`<server name="irc.bench" description="bench" network="bench">
<admin name="bench" nick="bench" email="bench@localhost">
<bind address="%s" port="%d" type="clients">
<connect allow="*" limit="100000" localmax="100000" globalmax="100000" commandrate="1000000" fakelag="no" resolvehostnames="no">
<performance softlimit="100000">
<limits maxnick="40">
<pid file="%[3]s/pid">
<path datadir="%[3]s" logdir="%[3]s" runtimedir="%[3]s">
`, host, port, cfg.data)
	if err := os.WriteFile(conf, []byte(text), 0o600); err != nil {
		return nil, err
	}
	server := exec.Command("sh", "-c", `inspircd --nofork --runasroot --config "$0" >&2 & cat; kill $!`, conf) // cat ends with this process
	server.Stderr = os.Stderr
	if _, err := server.StdinPipe(); err != nil {
		return nil, err
	}
	return func() error {
		nc, err := net.Dial("tcp", cfg.client)
		if err == nil {
			err = nc.Close()
		}
		return err
	}, server.Start()
}

type ircDriver struct{}

func (ircDriver) findLeader(context.Context, []*local.Node) (string, error) { return "n1", nil }

func (ircDriver) connect(nodes []*local.Node, _ int) (bench.Client, error) {
	nc, err := net.Dial("tcp", cmp.Or(nodes[0].IRC, nodes[0].Client))
	if err != nil {
		return nil, err
	}
	c := &ircClient{nc: nc, in: bufio.NewReader(nc)}
	if err := c.say("NICK bench%d\r\nUSER bench 0 * :bench", nc.LocalAddr().(*net.TCPAddr).Port); err != nil {
		return nil, err
	}
	return peerClient{send: c.send, receive: c.receive, close: func() { nc.Close() }}, nil
}

// parleyIRCDriver connects IRC clients to Parley.
type parleyIRCDriver struct{ parleyDriver }

func (parleyIRCDriver) connect(nodes []*local.Node, window int) (bench.Client, error) {
	return ircDriver{}.connect(nodes, window)
}

// ircClient is a member of a room. It either sends messages or reads them.
type ircClient struct {
	nc   net.Conn
	in   *bufio.Reader
	join sync.Once
}

func (c *ircClient) say(format string, args ...any) error {
	_, err := fmt.Fprintf(c.nc, format+"\r\n", args...)
	return err
}

// send reports success when the message is written, because IRC has no acknowledgements.
func (c *ircClient) send(_ context.Context, to, body string, done func(error)) {
	if !strings.HasPrefix(to, "#") {
		done(nil) // only rooms are measured; receive reports the join instead
		return
	}
	c.join.Do(func() {
		joined := make(chan struct{})
		first := sync.OnceFunc(func() { close(joined) })
		go func() {
			defer first()
			_ = c.read(to, func(string) bool { first(); return true }) // say has the error
		}()
		<-joined
	})
	done(c.say("PRIVMSG %s :%s", to, body))
}

// receive joins the user's room and yields its messages. It first yields "joined", which tells the
// load generator that this reader is ready.
func (c *ircClient) receive(ctx context.Context, user string, yield func(string) bool) error {
	defer context.AfterFunc(ctx, func() { c.nc.Close() })()
	return c.read(roomOf(user), yield)
}

func (c *ircClient) read(room string, yield func(string) bool) error {
	for {
		line, err := c.in.ReadString('\n')
		if err != nil {
			return err
		}
		_, rest, _ := strings.Cut(strings.TrimSpace(line), " ")
		command, rest, _ := strings.Cut(rest, " ")
		switch {
		case strings.HasPrefix(line, "PING"):
			err = c.say("PONG %s", command)
		case command == "001":
			err = c.say("JOIN %s", room)
		case command == "366": // the end of the list of members
			yield("joined")
		case command == "PRIVMSG":
			_, body, _ := strings.Cut(rest, " :")
			if !yield(body) {
				return nil
			}
		case strings.HasPrefix(line, "ERROR"), command == "432", command == "433":
			err = errors.New(line)
		}
		if err != nil {
			return err
		}
	}
}

// roomOf returns the room of one of the load generator's users. It is named after the first user.
func roomOf(user string) string { return "#" + user[:strings.LastIndexByte(user, '-')] + "-1" }
