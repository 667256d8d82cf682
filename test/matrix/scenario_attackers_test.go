package matrix

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/parley-chat/parley/api/parley"
	parleyv1 "github.com/parley-chat/parley/api/parley/v1"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/cmd/parley/chaos/check"
	"github.com/parley-chat/parley/cmd/parley/local"
	"github.com/parley-chat/parley/internal/certs"
	"github.com/parley-chat/parley/internal/pause"
	"github.com/parley-chat/parley/internal/wait"
	"github.com/parley-chat/parley/test/internal/harness"
)

// attackerScenarios returns the scenarios in which hostile clients try to deny service to others.
func attackerScenarios() []scenario {
	return []scenario{{
		name: "attackers",
		fault: "the attacks of `test/matrix/attack_*_test.go`: first joins without a secret on 1,050 connections, " +
			"then each attack that once harmed a cluster, then all of these at once, and then, with logins " +
			"required, the abuse of all protocols on 2,000 connections from 100 addresses",
		expect: "a user who stays connected, one who logs in for each message, and one whose password is being " +
			"guessed can always send; an administrator's commands work; real nodes join, and no attacker does; " +
			"no node ever uses more than 500 MiB",
		needs: []requirement{needProc, needDescriptors(4096)},
		run:   runAttackers,
	}}
}

const attackerPassword = "a password of attackers"

// attackPlan is an attack on all nodes.
type attackPlan struct {
	name             string                   // key of attacks
	conns, addresses int                      // numbers of connections and of source addresses
	port             func(*local.Node) string // the address to attack; default the client port
	meanwhile        func(*env)               // an extra check that runs during the attack; may be nil
	leak             joinLeak                 // for the attack on joins
}

// harmfulAttacks each once harmed a cluster. They run one by one, and then all at the same time.
var harmfulAttacks = []attackPlan{
	{name: "deaf-history", conns: 330, addresses: 10},
	{name: "greedy-history", conns: 120, addresses: 10},
	{name: "deaf-chathistory", conns: 60, addresses: 10, port: ircPort},
	{name: "unfinished-calls", conns: 72, addresses: 1, meanwhile: uploadSlowly},
	{name: "silent-peers", conns: 600, addresses: 1, port: peerPort, meanwhile: restartFollower},
	{name: "tiny-frames", conns: 30, addresses: 10},
	{name: "fill-mailbox", conns: 30, addresses: 10, meanwhile: writeToVictim},
	{name: "push-out", conns: 30, addresses: 10, meanwhile: checkRoomHistory},
	{name: "ctcp", conns: 30, addresses: 10, port: ircPort, meanwhile: checkModeratedRoom},
	{name: "files", conns: 180, addresses: 9, meanwhile: shareFiles},
}

// protocolAttacks abuse each protocol in many ways at once.
var protocolAttacks = []attackPlan{
	{name: "classic", conns: 400, addresses: 100},
	{name: "framed", conns: 400, addresses: 100},
	{name: "grpc", conns: 400, addresses: 100},
	{name: "http", conns: 400, addresses: 100},
	{name: "irc", conns: 400, addresses: 100, port: ircPort},
}

func ircPort(n *local.Node) string  { return n.IRC }
func peerPort(n *local.Node) string { return n.Peer }

// spareFollower returns a follower other than the first node, on which the administrator works.
func (e *env) spareFollower() *local.Node {
	if n := e.Nodes()[1]; e.monitor.leader() != n.Name {
		return n
	}
	return e.Nodes()[2]
}

// restartFollower kills and restarts a follower, and reports how long it takes to become ready.
func restartFollower(e *env) {
	n := e.spareFollower()
	e.fault("restart", "%s", n.Name)
	n.Kill()
	began := time.Now()
	e.startNode(n)
	e.awaitReady()
	e.remarks = append(e.remarks, fmt.Sprintf("%s was back after %v", n.Name, time.Since(began).Round(time.Millisecond)))
}

// attackJoins attacks the peer ports with joins, while a real node joins with a token and another one is
// replaced with the join secret.
func (e *env) attackJoins() {
	var leak joinLeak
	harness.Eventually(e.T, func() (err error) {
		leak, err = recordJoin(e.Nodes()[0].Peer, e.JoinSecret())
		return err
	})
	port, err := local.FreePort("127.0.0.1", nil)
	if err != nil {
		e.Fatal(err)
	}
	n4 := &local.Node{Name: "n4", Data: filepath.Join(e.dir, "n4"), Peer: fmt.Sprint("127.0.0.1:", port)}
	token := harness.AddToken(e.T, e.Nodes()[0], n4.Name)
	leak.TokenID = token.Credential().TokenID
	e.underAttack("joins", 30*time.Second, attackPlan{
		name: "joins", conns: 1050, addresses: 200, port: peerPort, leak: leak,
		meanwhile: func(e *env) {
			checkHandshakeDescriptors(e)
			began := time.Now()
			if err := harness.JoinWithToken(e.T, n4, token); err != nil {
				e.Errorf("a real node cannot join: %v", err)
				return
			}
			e.remarks = append(e.remarks, fmt.Sprintf("n4 joined in %v", time.Since(began).Round(time.Millisecond)))
			harness.MustAdmin(e.T, e.Nodes()[0], "member", "remove", n4.Name)
			replaceFollower(e)
		},
	})
	r, err := e.monitor.client.Get(e.Context(), parley.Status{})
	if err != nil || len(r.Nodes) != len(e.Nodes()) {
		e.Errorf("the members after the attack: %v, %v", r.Nodes, err)
	}
}

// checkHandshakeDescriptors samples the nodes' file descriptors for a while. The attackers must reach the
// limit for unauthenticated connections on the peer port, and not exceed it.
func checkHandshakeDescriptors(e *env) {
	const maxHandshakes, otherClients = 128, 16 // the first as in SECURITY.md
	peak := 0
	for end := time.Now().Add(stateAttackDuration); time.Now().Before(end); pause.For(e.Context(), 100*time.Millisecond) {
		for _, n := range e.Nodes() {
			open, _ := os.ReadDir(fmt.Sprintf("/proc/%d/fd", n.PID()))
			peak = max(peak, len(open))
		}
	}
	e.remarks = append(e.remarks, fmt.Sprintf("at most %d descriptors", peak))
	if most := maxHandshakes + e.maxDescriptors() + otherClients; peak < maxHandshakes || peak > most {
		e.Errorf("a node had %d open descriptors, want %d to %d", peak, maxHandshakes, most)
	}
}

// replaceFollower wipes a follower, and reports how long it takes to join again and get its vote.
func replaceFollower(e *env) {
	n := e.spareFollower()
	e.fault("replace", "%s", n.Name)
	n.Kill()
	entries, err := os.ReadDir(n.Data)
	for _, entry := range entries {
		if entry.Name() != certs.ClientFileName { // the clients trust only this certificate
			err = errors.Join(err, os.RemoveAll(filepath.Join(n.Data, entry.Name())))
		}
	}
	if err != nil {
		e.Fatal(err)
	}
	began := time.Now()
	e.join(n)
	e.remarks = append(e.remarks, fmt.Sprintf("%s was replaced in %v", n.Name, time.Since(began).Round(time.Millisecond)))
}

// stateAttackDuration is how long the attacks on the state go on before their effect is checked.
const stateAttackDuration = 10 * time.Second

// writeToVictim checks that a logged-in user can still write to the mailbox that the attackers fill.
func writeToVictim(e *env) {
	s := harness.NewClientWith(e.T, e.load.Client).Session()
	for end := time.Now().Add(stateAttackDuration); time.Now().Before(end); pause.For(e.Context(), 100*time.Millisecond) {
		harness.MustDo(e.T, s, parley.Send{To: victim, Body: "a user with a login can always write"})
	}
}

// checkRoomHistory checks that the attackers' flood has evicted at most an eighth of a room's history.
func checkRoomHistory(e *env) {
	pause.For(e.Context(), stateAttackDuration)
	ctx, cancel := context.WithTimeout(e.Context(), wait.Timeout)
	defer cancel()
	c, left := harness.NewClientWith(e.T, e.load.Client), 0
	for after, more := parley.MessageID(1), true; more; { // the oldest ones are those from before the attack
		r, err := c.Get(ctx, parley.History{Of: victimsRoom, After: after})
		if err = errors.Join(err, r.Err()); err != nil {
			e.Error(err)
			return
		}
		more = false
		for _, m := range r.Messages {
			after = m.ID
			if m.From == "stays" {
				left++
				more = true
			}
		}
	}
	e.remarks = append(e.remarks, fmt.Sprintf("%d of %d messages are left in a room", left, victimsMessages))
	if left < victimsMessages*7/8 {
		e.Errorf("attackers have pushed out %d of %d messages, want an eighth at most", victimsMessages-left, victimsMessages)
	}
}

// checkModeratedRoom checks that no text of the attackers reaches an IRC client in a moderated room.
func checkModeratedRoom(e *env) {
	nc, err := net.Dial("tcp", e.Nodes()[0].IRC)
	if err != nil {
		e.Error(err)
		return
	}
	defer nc.Close()
	fmt.Fprintf(nc, "PASS :stays:%s\r\nNICK stays\r\nUSER x 0 * :x\r\nJOIN %s\r\n", harness.Password, silentRoom)
	nc.SetReadDeadline(time.Now().Add(stateAttackDuration))
	text, _ := io.ReadAll(nc)
	if !strings.Contains(string(text), silentRoom) || strings.Contains(string(text), "harmful") {
		e.Errorf("a member of %s has got: %.1000s", silentRoom, text)
	}
}

// uploadSlowly sends long messages over slow connections. A refusal must be one that clients retry.
func uploadSlowly(e *env) {
	const clients, patience = 24, 20 * time.Second

	var uploads, refused atomic.Int64
	var all sync.WaitGroup
	creds := insecure.NewCredentials()
	if e.load.Client.TLS != nil {
		creds = credentials.NewTLS(e.load.Client.TLS)
	}
	end := time.Now().Add(10 * time.Second)
	for i := range clients {
		node := e.Nodes()[i%len(e.Nodes())]
		all.Go(func() {
			cc, err := grpc.NewClient("passthrough:///"+node.Client, grpc.WithTransportCredentials(creds),
				grpc.WithContextDialer(func(ctx context.Context, addr string) (net.Conn, error) {
					nc, err := (&net.Dialer{LocalAddr: newAddress()}).DialContext(ctx, "tcp", addr)
					return slowConn{nc}, err
				}))
			if err != nil {
				e.Error(err)
				return
			}
			defer cc.Close()
			upload := parleyv1.SendRequest{To: "uploads", Body: strings.Repeat("u", 60<<10)}
			for began := time.Now(); time.Now().Before(end) || err != nil; {
				ctx, cancel := context.WithTimeout(e.Context(), patience)
				_, err = parleyv1.NewChatServiceClient(cc).Send(ctx, &upload)
				cancel()
				switch {
				case err == nil:
					uploads.Add(1)
					began = time.Now()
				case status.Code(err) == codes.Unavailable && time.Since(began) < patience:
					refused.Add(1)
				default:
					e.Errorf("a slow upload, after %v: %v", time.Since(began), err)
					return
				}
			}
		})
	}
	all.Wait()
	e.remarks = append(e.remarks, fmt.Sprintf("%d slow uploads, and %d refusals", uploads.Load(), refused.Load()))
}

// slowConn writes 80 KiB a second.
type slowConn struct{ net.Conn }

func (c slowConn) Write(b []byte) (n int, err error) {
	for chunk := range slices.Chunk(b, 8<<10) {
		m, err := c.Conn.Write(chunk)
		n += m
		if err != nil {
			return n, err
		}
		time.Sleep(100 * time.Millisecond)
	}
	return n, nil
}

// maxNodeMemory is the most memory that a node may use under attack. The limit in docker-compose.yml
// is 1 GiB.
const maxNodeMemory = 500 << 20

func runAttackers(e *env) {
	withTLS := e.seed%2 == 0 // without TLS, the attackers have more processor time for the attack itself
	e.start(setup{senders: 1, configure: func(cfg *local.Config) {
		wrapNodes("env", "GOMEMLIMIT=900MiB")(cfg) // as in docker-compose.yml
		cfg.IRC = true
		cfg.Args = append(cfg.Args, fmt.Sprintf("--client-plaintext=%v", !withTLS))
	}, clients: func() client.Config { return e.createLoadUser(withTLS) }})
	e.prepareAttacks()
	e.remarks = append(e.remarks, fmt.Sprintf("\n  calm: %v", e.runLegitimateClients(10*time.Second)))
	restartFollower(e)
	chosen := func(name string) bool { return *attackFlag == "" || *attackFlag == name }
	if chosen("joins") {
		e.attackJoins()
	}
	for _, p := range harmfulAttacks {
		if chosen(p.name) {
			e.underAttack(p.name, 15*time.Second, p)
		}
	}
	if chosen("all") {
		e.underAttack("all", time.Minute, harmfulAttacks...)
	}
	if chosen("protocols") {
		harness.MustAdmin(e.T, e.Nodes()[0], "admin", "policy", "auth", "required")
		e.underAttack("protocols", time.Minute, protocolAttacks...)
	}
	// If an IRC client leaves amid its login, the node notices it when the login ends: after 30 s at most.
	harness.EventuallyWithin(e.T, 30*time.Second, func() error { return checkConnectionCount(e.T, e.Cluster, 0, 30) })
	e.healed()
}

// underAttack runs attacks for at least d, while legitimate clients keep working. It reports their
// latencies, and checks each node's peak memory.
func (e *env) underAttack(name string, d time.Duration, plans ...attackPlan) {
	for _, n := range e.Nodes() {
		resetPeakMemory(e.T, n)
	}
	began := time.Now()
	var stops []func()
	for _, p := range plans {
		a := attack{Name: p.name, Conns: p.conns, Addresses: p.addresses, TLS: e.load.Client.TLS != nil && p.port == nil}
		a.Leak = p.leak
		for _, n := range e.Nodes() {
			port := n.Client
			if p.port != nil {
				port = p.port(n)
			}
			a.Servers = append(a.Servers, port)
		}
		e.fault("attack", "%s, %d connections", p.name, p.conns)
		stops = append(stops, startAttack(e.T, a))
	}
	var others sync.WaitGroup
	for _, p := range plans {
		if p.meanwhile != nil {
			others.Go(func() { p.meanwhile(e) })
		}
	}
	people := e.runLegitimateClients(d)
	others.Wait()
	for _, stop := range stops {
		stop()
	}
	e.healed()
	text := fmt.Sprintf("\n  %s: %v, %v without a leader", name, people, e.longestLeaderless(began).Round(time.Millisecond))
	for _, n := range e.Nodes() {
		peak := peakMemory(e.T, n)
		text += fmt.Sprintf(", %s had %d MiB", n.Name, peak>>20)
		if peak > maxNodeMemory {
			e.Errorf("%s: %s has had %d MiB, want at most %d", name, n.Name, peak>>20, maxNodeMemory>>20)
		}
	}
	e.remarks = append(e.remarks, text)
}

// longestLeaderless returns the longest time without a leader after began, as the nodes saw it.
func (e *env) longestLeaderless(began time.Time) (longest time.Duration) {
	for _, n := range e.Nodes() {
		cfg := e.load.Client
		cfg.Servers, cfg.Any = []string{n.Client}, true
		c := harness.NewClientWith(e.T, cfg)
		defer c.Close()
		harness.Eventually(e.T, func() error {
			ctx, cancel := context.WithTimeout(e.Context(), 5*time.Second)
			defer cancel()
			r, err := c.Get(ctx, parley.Status{Activity: true})
			if err != nil {
				return err
			}
			for _, x := range r.Activity.Elections {
				if x.Time.After(began) {
					longest = max(longest, x.Pause)
				}
			}
			return nil
		})
	}
	return longest
}

// resetPeakMemory resets the kernel's high-water mark of a node's memory, which peakMemory reads.
func resetPeakMemory(t *testing.T, n *local.Node) {
	if err := os.WriteFile(fmt.Sprintf("/proc/%d/clear_refs", n.PID()), []byte("5"), 0); err != nil {
		t.Fatal(err)
	}
}

// createLoadUser creates the user that the load logs in as, and returns how clients connect.
func (e *env) createLoadUser(withTLS bool) client.Config {
	e.Helper()
	cfg := client.Config{Servers: e.Servers()}
	if withTLS {
		cfg.TLS = harness.TrustNodes(e.T, e.Cluster)
	}
	setup := harness.NewClientWith(e.T, cfg)
	defer setup.Close()
	who := parley.Credentials{User: "stays", Password: harness.Password}
	harness.MustDo(e.T, setup.Session(), parley.CreateUser{Name: who.User, Password: who.Password})
	cfg.Credentials = client.Static(who)
	return cfg
}

// prepareAttacks creates the users, rooms and messages that the attacks need.
func (e *env) prepareAttacks() {
	setup := harness.NewClientWith(e.T, e.load.Client).Session()
	for _, name := range []string{"comes", "guessed", "uploads"} {
		harness.MustDo(e.T, setup, parley.CreateUser{Name: name, Password: harness.Password})
	}
	for i := range attackerUsers {
		harness.MustDo(e.T, setup, parley.CreateUser{Name: fmt.Sprint("attacker", i), Password: attackerPassword})
	}
	attackers := harness.NewClientWith(e.T, client.Config{Servers: e.Servers(), TLS: e.load.Client.TLS}).Session()
	harness.MustDo(e.T, attackers, parley.CreateUser{Name: anonymousAttacker})
	harness.MustDo(e.T, attackers, parley.CreateRoom{Name: attackerRoom, By: anonymousAttacker})
	for _, cmd := range []parley.Command{
		parley.CreateUser{Name: victim, Password: harness.Password},
		parley.CreateRoom{Name: victimsRoom, Settings: parley.RoomSettings{RetentionMessages: victimsMessages}},
		parley.CreateRoom{Name: silentRoom, Settings: parley.RoomSettings{Moderated: true}},
	} {
		harness.MustDo(e.T, setup, cmd)
	}
	var said sync.WaitGroup
	for range victimsMessages {
		said.Add(1)
		setup.Start(e.Context(), parley.Send{To: victimsRoom, Body: "said before the attackers came"}, func(r parley.Result, err error) {
			if err = errors.Join(err, r.Err()); err != nil {
				e.Error(err)
			}
			said.Done()
		})
	}
	said.Wait()
	for range 256 {
		harness.MustDo(e.T, attackers, parley.Send{From: anonymousAttacker, To: attackerRoom, Body: strings.Repeat("x\n", 32<<10)})
	}
}

// latencies has the durations of one client's commands.
type latencies struct {
	who  string
	took []time.Duration
}

func (x latencies) String() string {
	slices.Sort(x.took)
	n := len(x.took)
	if n == 0 {
		return x.who + ": nothing"
	}
	p50, p99 := x.took[n/2], x.took[n*99/100]
	return fmt.Sprintf("%s: %d, p50 %v, p99 %v", x.who, n, p50.Round(time.Millisecond/10), p99.Round(time.Millisecond/10))
}

// runLegitimateClients repeats commands for the duration d, and each must succeed. The user "stays"
// keeps one connection, "comes" logs in for each message, and "guessed" does so while attackers guess
// its password. An administrator creates invitations.
func (e *env) runLegitimateClients(d time.Duration) []latencies {
	stays := harness.NewClientWith(e.T, e.load.Client)
	defer stays.Close()
	session := stays.Session()
	logIn := func(user string) func(context.Context) error {
		return func(ctx context.Context) error {
			cfg := e.load.ConfigFor(user)
			cfg.Dial = (&net.Dialer{LocalAddr: newAddress()}).DialContext
			c, err := client.New(cfg)
			if err != nil {
				return err
			}
			defer c.Close()
			return e.sendTracked(ctx, c.Session(), user)
		}
	}
	people := []struct {
		who string
		do  func(context.Context) error
	}{
		{"stays", func(ctx context.Context) error { return e.sendTracked(ctx, session, "stays") }},
		{"comes", logIn("comes")},
		{"guessed", logIn("guessed")},
		{"administrator", func(context.Context) error {
			if status, out, errs := harness.RunAdmin(e.T, e.Nodes()[0], "admin", "invite", "add"); status != 0 {
				return errors.New(out + errs)
			}
			return nil
		}},
	}
	all := make([]latencies, len(people))
	var done sync.WaitGroup
	for i, p := range people {
		done.Go(func() {
			all[i].who = p.who
			for end := time.Now().Add(d); time.Now().Before(end); pause.For(e.Context(), 100*time.Millisecond) {
				ctx, cancel := context.WithTimeout(e.Context(), wait.Timeout)
				began := time.Now()
				err := p.do(ctx)
				cancel()
				all[i].took = append(all[i].took, time.Since(began))
				if err != nil {
					e.Errorf("%s, after %v: %v", p.who, time.Since(began).Round(time.Millisecond), err)
				}
			}
		})
	}
	done.Wait()
	return all
}

// sendTracked sends one message and adds it to the load's log, so that its delivery is checked.
func (e *env) sendTracked(ctx context.Context, s *parley.Session, from string) error {
	ch := make(chan error, 1)
	e.load.Log.Start(ctx, s, check.Stream{From: from, To: e.load.Users[0]}, func(err error) { ch <- err })
	return <-ch
}

var addresses struct {
	sync.Mutex
	n int
}

// newAddress returns a new loopback source address, to avoid the nodes' per-address limits.
func newAddress() net.Addr {
	addresses.Lock()
	defer addresses.Unlock()
	addresses.n++
	return &net.TCPAddr{IP: net.IPv4(127, 1, byte(addresses.n>>8), byte(addresses.n))}
}

// peakMemory returns the high-water mark of a node's resident memory (VmHWM), in bytes.
func peakMemory(t *testing.T, n *local.Node) int {
	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", n.PID()))
	_, rest, _ := strings.Cut(string(b), "VmHWM:")
	kib, err2 := strconv.Atoi(strings.Fields(rest + " 0")[0])
	if err := cmp.Or(err, err2); err != nil {
		t.Fatal(err)
	}
	return kib << 10
}
