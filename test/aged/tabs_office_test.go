package aged

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/parley-chat/parley/cmd/parley/local"
	"github.com/parley-chat/parley/node"
	"github.com/parley-chat/parley/test/internal/harness"
)

// bigRoom has as many members as there are tabs, and its owner.
const bigRoom = "#everybody"

// tabsPerReader is how many tabs share a login. A token needs a password, and hashing thousands of those would
// take minutes. The other members of the room have neither a password nor a tab.
const tabsPerReader = 8

// office is a cluster with TLS and the default timeouts, and the people who use it.
type office struct {
	t           *testing.T
	cluster     *local.Cluster
	trust       *tls.Config
	isBaseline  bool         // the binary has the web client of the baseline commit
	connections atomic.Int64 // how many were made; each gets another IP address
	anonymous   *connection
	owner       *connection // of the big room
	readers     []account   // the users of the tabs
}

// account is a user with the value of an Authorization header.
type account struct{ user, authorization string }

func startOffice(t *testing.T, binary string) *office {
	code, err := os.ReadFile(binary)
	if err != nil {
		t.Fatal(err)
	}
	o := &office{t: t, isBaseline: !bytes.Contains(code, []byte("alarmsOmitted"))}
	o.cluster = startCluster(t, binary, "--client-plaintext=false", "--heartbeat-timeout", node.DefaultHeartbeatTimeout.String())
	o.trust = harness.TrustNodes(t, o.cluster)
	o.anonymous = o.connectAs(account{}, o.cluster.Nodes()[0])
	t.Logf("creating %d users", *tabsFlag)
	o.readers = o.register("reader", (*tabsFlag+tabsPerReader-1)/tabsPerReader)
	o.owner = o.createRoom(bigRoom, *tabsFlag+1, o.readers)
	return o
}

// connectAs returns a connection without a watch, which lasts until the end of the test.
func (o *office) connectAs(a account, n *local.Node) *connection {
	return o.connect(o.t.Context(), nil, a, n.Client)
}

// inParallel calls f with the numbers below count, in some workers. An error ends the test.
func (o *office) inParallel(count, workers int, f func(i int) error) {
	group, ctx := errgroup.WithContext(o.t.Context())
	group.SetLimit(workers)
	for i := 0; i < count && ctx.Err() == nil; i++ {
		group.Go(func() error { return f(i) })
	}
	if err := group.Wait(); err != nil {
		o.t.Fatal(err)
	}
}

// callOnce makes a call over a connection of its own.
func (o *office) callOnce(a account, method string, request object, answer any) error {
	c := o.connectAs(a, o.cluster.Nodes()[0])
	defer c.calls.CloseIdleConnections()
	return c.call(method, request, answer)
}

// register creates users who log in with tokens.
func (o *office) register(prefix string, count int) []account {
	const password = "only for this benchmark"
	accounts := make([]account, count)
	o.inParallel(count, 2, func(i int) error {
		user := fmt.Sprint(prefix, i)
		if err := o.anonymous.call("CreateUser", object{"name": user, "password": password}, nil); err != nil {
			return err
		}
		basic := "Basic " + base64.StdEncoding.EncodeToString([]byte(user+":"+password))
		var issued struct{ Token string }
		err := o.callOnce(account{user, basic}, "IssueToken", object{"user": user}, &issued)
		accounts[i] = account{user, "Bearer " + issued.Token}
		return err
	})
	return accounts
}

// createRoom creates a room with a new owner and some readers, and adds new users until it has the given size.
func (o *office) createRoom(room string, size int, readers []account) (owner *connection) {
	const role = "ROOM_ROLE_MEMBER"
	owner = o.connectAs(o.register(room[1:]+"-owner", 1)[0], o.cluster.Nodes()[0])
	o.mustCall(owner, "CreateRoom", object{"name": room}, nil)
	o.inParallel(size-1, 6, func(i int) error {
		if i < len(readers) {
			return o.callOnce(readers[i], "SetRole", object{"room": room, "role": role}, nil)
		}
		user := fmt.Sprint(room[1:], i)
		if err := o.anonymous.call("CreateUser", object{"name": user}, nil); err != nil {
			return err
		}
		return o.anonymous.call("SetRole", object{"room": room, "by": user, "role": role}, nil)
	})
	return owner
}

func (o *office) mustCall(c *connection, method string, request object, answer any) {
	o.t.Helper()
	if err := c.call(method, request, answer); err != nil {
		o.t.Fatal(err)
	}
}

// send sends a message, and returns its ID.
func (o *office) send(from *connection, request object) string {
	var sent struct{ MessageID string }
	o.mustCall(from, "Send", request, &sent)
	return sent.MessageID
}

func (o *office) sendUrgent(from *connection, room, text string) {
	o.send(from, object{"to": room, "body": text, "attributes": object{"urgent": "true"}})
}

// leader waits until there is a leader, and returns it with its term.
func (o *office) leader() (leader *local.Node, term int) {
	harness.Eventually(o.t, func() error {
		var status clusterStatus
		o.mustCall(o.owner, "ClusterStatus", object{}, &status)
		i := slices.IndexFunc(status.Members, func(m member) bool { return m.Reachable && m.Role == "ROLE_LEADER" })
		if i < 0 {
			return fmt.Errorf("no leader among %+v", status.Members)
		}
		leader, term = o.cluster.Node(status.Members[i].Name), status.Members[i].Term
		return nil
	})
	return leader, term
}

// liveMemory returns the bytes of heap and stacks in all nodes after a garbage collection. The resident size would
// not do, because tabs reuse the memory in which passwords were hashed.
func (o *office) liveMemory() (sum int) {
	for _, n := range o.cluster.Nodes() {
		dial := func(context.Context, string, string) (net.Conn, error) {
			return net.Dial("unix", harness.AdminSocket(n))
		}
		client := http.Client{Transport: &http.Transport{DialContext: dial, DisableKeepAlives: true}}
		response, err := client.Get("http://node/debug/pprof/heap?gc=1&debug=1")
		if err != nil {
			o.t.Fatal(err)
		}
		profile, err := io.ReadAll(response.Body)
		response.Body.Close()
		for _, field := range []string{"HeapAlloc", "Stack"} {
			_, value, _ := strings.Cut(string(profile), "# "+field+" = ")
			var size int
			if _, scanErr := fmt.Sscan(value, &size); scanErr != nil {
				o.t.Fatalf("read %s of %s: %v", field, n.Name, errors.Join(err, scanErr))
			}
			sum += size
		}
	}
	return sum
}

// processorTime returns the processor time that the nodes of a cluster have used so far.
func processorTime(t *testing.T, c *local.Cluster) (sum time.Duration) {
	for _, n := range c.Nodes() {
		sum += harness.ProcessorTime(t, n.PID())
	}
	return sum
}
