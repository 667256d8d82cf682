package matrix

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/chromedp/chromedp"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/parley-chat/parley/api/parley"
	parleyv1 "github.com/parley-chat/parley/api/parley/v1"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/cmd/parley/local"
	"github.com/parley-chat/parley/internal/wait"
	"github.com/parley-chat/parley/test/internal/harness"
	"github.com/parley-chat/parley/test/internal/webclient"
	"github.com/parley-chat/parley/test/lab/faultfs"
	"github.com/parley-chat/parley/test/lab/netns"
)

// readerFailoverLimit is how soon a reader must continue at another node when its own is partitioned.
const readerFailoverLimit = 8 * time.Second

// readers is a set of clients, one for each protocol, that read #lobby at the same node. Each closes its
// connections when its context ends. Otherwise they would count as descriptors that a node has leaked.
type readers struct {
	*env
	node *local.Node
	dial func(ctx context.Context, network, addr string) (net.Conn, error)
	got  chan string       // "PROTOCOL TEXT", where the text is a message or the error that ended the stream
	all  map[string]string // all text received so far, by protocol
}

// cutReaders cuts off a node that has readers, four times: the leader, and a follower in both directions and
// in each. In a fifth round, the node has a slow disk instead.
func cutReaders(e *env) {
	n := startNet(e, setup{rate: 20, faultyDisks: true, prepare: func(c *local.Cluster) {
		for _, node := range c.Nodes() {
			host, _, _ := net.SplitHostPort(node.Client)
			node.IRC = net.JoinHostPort(host, "6667")
		}
	}})
	browser := webclient.StartBrowser(e.T, chromedp.ProxyServer("socks5://"+e.startSOCKSProxy(n.Dialer(client2Host))))
	s := harness.NewClientWith(e.T, client.Config{Servers: e.Servers(), Dial: e.Dial}).Session()
	member := func(name string) string {
		harness.MustDo(e.T, s, parley.CreateUser{Name: name})
		harness.MustDo(e.T, s, parley.SetRole{Room: "#lobby", By: name, Role: parley.RoomMember})
		return name
	}
	writer := member("writer")
	for i, how := range []string{"leader", "follower", "follower mute", "follower deaf", "slow disk"} {
		node := e.leader()
		if i > 0 {
			node = e.follower()
		}
		r := &readers{e, node, n.Dialer(client2Host), make(chan string, 100), make(map[string]string)}
		ctx, cancel := context.WithCancel(e.Context())
		r.client(ctx, member(fmt.Sprint("client", i)), i > 0)
		r.grpc(ctx, member(fmt.Sprint("grpc", i)))
		r.json(ctx, member(fmt.Sprint("json", i)))
		r.irc(ctx, member(fmt.Sprint("irc", i)))
		r.webClient(ctx, browser, fmt.Sprint("Page", i))
		before, after := fmt.Sprint("before ", i), fmt.Sprint("after ", i)
		harness.MustDo(e.T, s, parley.Send{From: writer, To: "#lobby", Body: before})
		r.want(wait.Timeout, map[string]string{"client": before, "page": before, "grpc": before, "json": before, "irc": before})

		notices := r.disturb(n, how)
		began := time.Now()
		harness.MustDo(e.T, s, parley.Send{From: writer, To: "#lobby", Body: after})
		ended := codes.Unavailable.String()
		r.want(time.Until(began.Add(readerFailoverLimit)), map[string]string{"client": after, "page": after, "grpc": ended, "json": ended})
		e.remarks = append(e.remarks, fmt.Sprintf("%s: %v", how, time.Since(began).Round(10*time.Millisecond)))
		r.want(wait.Timeout, notices)
		e.disks[node].Set(faultfs.Trouble{})
		e.heal(n)
		r.want(wait.Timeout, map[string]string{"irc": after})
		cancel()
		e.awaitReady()
	}
}

// disturb begins a fault at the readers' node. It returns what the readers must be told, by protocol.
func (r *readers) disturb(n *netns.Net, how string) (notices map[string]string) {
	name := r.node.Name
	if how == "slow disk" {
		r.fault("slow disk with readers", "%s", name)
		r.disks[r.node].Set(faultfs.Trouble{On: faultfs.Syncs, Delay: time.Second})
		return map[string]string{"irc": "much slower than the others", "page": name + " is sick"}
	}
	faults := netns.Split([]string{name}, nodeNames(harness.OtherNodes(r.Cluster, r.node)))
	faults = slices.DeleteFunc(faults, func(f netns.Fault) bool {
		return how == "follower mute" && f.From != name || how == "follower deaf" && f.To != name
	})
	r.cut(n, how+" with readers", faults...)
	return map[string]string{"irc": "lost the other nodes"}
}

// want waits until each reader has got its text.
func (r *readers) want(within time.Duration, texts map[string]string) {
	r.Helper()
	for timeout := time.After(within); ; {
		maps.DeleteFunc(texts, func(way, text string) bool { return strings.Contains(r.all[way], text) })
		if len(texts) == 0 {
			return
		}
		select {
		case got := <-r.got:
			way, text, _ := strings.Cut(got, " ")
			r.all[way] += text + "\n"
			r.note("%s at %s: %.100s", way, r.node.Name, text)
		case <-timeout:
			r.Fatalf("at %s, this did not arrive in time: %v", r.node.Name, texts)
		}
	}
}

func (r *readers) client(ctx context.Context, user string, anyNode bool) {
	c := harness.NewClientWith(r.T, client.Config{
		Servers: []string{r.node.Client},
		Any:     anyNode,
		Dial:    r.dial,
		Events:  func(ev client.Event) { r.note("%s: %v", user, ev) },
	})
	go func() {
		defer c.Close()
		for m, err := range c.Watch(ctx, user, 0) {
			r.got <- fmt.Sprintf("client %s %v", m.Body, err)
		}
	}()
}

func (r *readers) grpc(ctx context.Context, user string) {
	conn, err := grpc.NewClient("passthrough:///"+r.node.Client, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, addr string) (net.Conn, error) { return r.dial(ctx, "tcp", addr) }))
	if err != nil {
		r.Fatal(err)
	}
	watch, err := parleyv1.NewChatServiceClient(conn).Watch(ctx, &parleyv1.WatchRequest{User: user})
	if err != nil {
		r.Fatal(err)
	}
	go func() {
		defer conn.Close()
		for {
			m, err := watch.Recv()
			if err != nil {
				r.got <- fmt.Sprint("grpc ", status.Code(err))
				return
			}
			r.got <- "grpc " + m.GetMessage().GetBody()
		}
	}()
}

func (r *readers) json(ctx context.Context, user string) {
	url := "http://" + r.node.Client + "/parley.v1.ChatService/Watch"
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, url, strings.NewReader(`{"user":"`+user+`"}`))
	if err != nil {
		r.Fatal(err)
	}
	req.Header.Set("Content-Type", "application/json")
	res, err := (&http.Client{Transport: &http.Transport{DialContext: r.dial, DisableKeepAlives: true}}).Do(req)
	if err != nil {
		r.Fatal(err)
	}
	go func() {
		defer res.Body.Close()
		for lines := bufio.NewScanner(res.Body); lines.Scan(); {
			r.got <- "json " + strings.Replace(lines.Text(), `"unavailable"`, codes.Unavailable.String(), 1)
		}
	}()
}

func (r *readers) irc(ctx context.Context, user string) {
	nc, err := r.dial(ctx, "tcp", r.node.IRC)
	if err != nil {
		r.Fatal(err)
	}
	context.AfterFunc(ctx, func() { nc.Close() })
	fmt.Fprintf(nc, "NICK %s\r\nUSER x 0 * x\r\n", user)
	go func() {
		for lines := bufio.NewScanner(nc); lines.Scan(); {
			if token, ok := strings.CutPrefix(lines.Text(), "PING "); ok {
				fmt.Fprintf(nc, "PONG %s\r\n", token)
			}
			r.got <- "irc " + lines.Text()
		}
	}()
}

func (r *readers) webClient(ctx context.Context, browser context.Context, user string) {
	p := webclient.Open(r.T, browser, r.node.Client)
	p.Enter(user)
	go func() {
		defer chromedp.Cancel(p.Ctx) // the check of the descriptors sees it

		status := ""
		for shown := 0; ctx.Err() == nil; time.Sleep(50 * time.Millisecond) { // between polls
			messages := p.Messages()
			for ; shown < len(messages); shown++ {
				r.got <- "page " + messages[shown]
			}
			if now := strings.Join(p.Texts(".say"), " "); now != status {
				status = now
				r.got <- "page " + status
			}
		}
	}()
}

// startSOCKSProxy starts a SOCKS5 proxy that lets a browser dial into a network namespace, and
// returns its address. It accepts only IP addresses, to block the browser's own update checks.
func (e *env) startSOCKSProxy(dial func(ctx context.Context, network, addr string) (net.Conn, error)) string {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		e.Fatal(err)
	}
	e.Cleanup(func() { ln.Close() })
	serve := func(nc net.Conn) error {
		defer nc.Close()
		in := bufio.NewReader(nc)
		_, err := in.Discard(3)
		nc.Write([]byte{5, 0}) // reading fails, too
		head := make([]byte, 5)
		_, err2 := io.ReadFull(in, head)
		to := make([]byte, int(head[4])+2) // a name and a port
		_, err3 := io.ReadFull(in, to)
		if err := errors.Join(err, err2, err3); err != nil {
			return err
		}
		host, port := string(to[:len(to)-2]), int(to[len(to)-2])<<8|int(to[len(to)-1])
		if net.ParseIP(host) == nil {
			return fmt.Errorf("%s is no address", host)
		}
		up, err := dial(e.Context(), "tcp", fmt.Sprint(host, ":", port))
		if err != nil {
			return err
		}
		defer up.Close()
		nc.Write([]byte{5, 0, 0, 1, 0, 0, 0, 0, 0, 0}) // copying fails, too
		go func() {
			io.Copy(up, in) // one end has closed
			up.Close()
		}()
		_, err = io.Copy(nc, up)
		return err
	}
	go func() {
		for {
			nc, err := ln.Accept()
			if err != nil {
				return
			}
			go serve(nc) // the browser sees it
		}
	}()
	return ln.Addr().String()
}
