package rpc

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"iter"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	reflectionpb "google.golang.org/grpc/reflection/grpc_reflection_v1"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/parley-chat/parley/api/parley"
	parleyv1 "github.com/parley-chat/parley/api/parley/v1"
	"github.com/parley-chat/parley/client/parleytest"
	"github.com/parley-chat/parley/internal/fair"
	"github.com/parley-chat/parley/test/lab/testtls"
	"github.com/parley-chat/parley/transport"
)

// bomb is a service that panics.
type bomb struct{ parley.Service }

func (bomb) Get(context.Context, parley.Query) (parley.Result, error) { panic("injected") }

func (bomb) Watch(context.Context, string, parley.MessageID) iter.Seq2[parley.Message, error] {
	panic("injected")
}

// TestPanic: a panic fails its call, but neither the node nor the connection.
func TestPanic(t *testing.T) {
	reg := prometheus.NewRegistry()
	fake := parleytest.NewFake()
	defer fake.Close()
	w := newWorld(t, Config{Service: parleytest.For(bomb{fake}), Metrics: reg})
	chat := w.chat()
	for range 2 {
		_, err := chat.ListUsers(w.ctx, &parleyv1.ListUsersRequest{})
		w.want(err, codes.Internal, "")
		watch, err := chat.Watch(w.ctx, &parleyv1.WatchRequest{})
		if err == nil {
			_, err = watch.Recv()
		}
		w.want(err, codes.Internal, "")
	}
	if _, err := chat.CreateUser(w.ctx, &parleyv1.CreateUserRequest{Name: "ann"}); err != nil {
		t.Error(err)
	}
	w.stop()
	want := map[string]float64{"parley_rpc_panics_total": 4, "parley_rpc_connections_total": 1, "parley_rpc_calls_open": 0}
	for name, value := range want {
		if got := metric(t, reg, name); got != value {
			t.Errorf("%s is %v, want %v", name, got, value)
		}
	}
	if got := metric(t, reg, "parley_rpc_calls_total"); got != 5 {
		t.Errorf("%v calls counted, want 5", got)
	}
}

// metric returns the sum of a metric's values.
func metric(t *testing.T, reg *prometheus.Registry, name string) (sum float64) {
	t.Helper()
	families, err := reg.Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range families {
		if f.GetName() == name {
			for _, m := range f.GetMetric() {
				sum += m.GetGauge().GetValue() + m.GetCounter().GetValue()
			}
		}
	}
	return sum
}

// TestDrain: pending calls finish, watches end with a status, and no new call starts.
func TestDrain(t *testing.T) {
	w := newWorld(t, Config{})
	w.run(parley.CreateUser{Name: "ann"})
	chat := w.chat()
	watch, err := chat.Watch(w.ctx, &parleyv1.WatchRequest{User: "ann"})
	if err != nil {
		t.Fatal(err)
	}
	health, err := healthpb.NewHealthClient(w.dial()).Watch(w.ctx, &healthpb.HealthCheckRequest{})
	if err != nil {
		t.Fatal(err)
	}
	reflection, err := reflectionpb.NewServerReflectionClient(w.dial()).ServerReflectionInfo(w.ctx)
	if err != nil {
		t.Fatal(err)
	}
	if err := reflection.Send(&reflectionpb.ServerReflectionRequest{
		MessageRequest: &reflectionpb.ServerReflectionRequest_ListServices{}}); err != nil {
		t.Fatal(err)
	}
	if _, err := reflection.Recv(); err != nil { // and then it stays open
		t.Fatal(err)
	}
	hold := make(chan struct{})
	started := make(chan struct{}, 1)
	w.fake.OnStart(func(r parley.Request) (f parleytest.Fault) {
		if _, ok := r.Command.(parley.Send); ok {
			f.Hold = hold
			started <- struct{}{}
		}
		return f
	})
	sent := make(chan error, 1)
	go func() {
		_, err := chat.Send(w.ctx, &parleyv1.SendRequest{To: "ann", Body: "x"})
		sent <- err
	}()
	<-started
	stopped := make(chan struct{})
	go func() {
		defer close(stopped)
		w.stop()
	}()
	for err == nil {
		_, err = watch.Recv()
	}
	w.want(err, codes.Unavailable, "SHUTTING_DOWN")
	for err = nil; err == nil; {
		_, err = health.Recv()
	}
	_, err = reflection.Recv()
	if err == nil {
		t.Error("the reflection goes on")
	}
	select {
	case <-stopped:
		t.Error("the gateway did not wait")
	default:
	}
	close(hold)
	if err := <-sent; err != nil {
		t.Errorf("the call under way: %v", err)
	}
	<-stopped
}

// TestDrainByForce: a client that never finishes does not block the shutdown.
func TestDrainByForce(t *testing.T) {
	w := newDraining(t, Config{CommandTimeout: time.Minute}, 50*time.Millisecond)
	stream, err := w.dial().NewStream(w.ctx, &grpc.StreamDesc{}, parleyv1.ChatService_Send_FullMethodName)
	if err != nil {
		t.Fatal(err)
	}
	nc, err := net.Dial("tcp", w.addr) // in the middle of its preface
	if err != nil {
		t.Fatal(err)
	}
	defer nc.Close()
	io.WriteString(nc, "PRI * HTTP/2.0\r\n")
	w.stop() // fails if it takes long
	if err := stream.RecvMsg(&parleyv1.SendResponse{}); err == nil {
		t.Error("the call is answered")
	}
}

// TestUnfinishedRequests: a request that does not arrive in time is canceled, whatever its deadline.
func TestUnfinishedRequests(t *testing.T) {
	t.Parallel()
	w := newWorld(t, Config{CommandTimeout: 50 * time.Millisecond, HandshakeTimeout: 2 * time.Second})
	conn := w.dial()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	for _, method := range []string{parleyv1.ChatService_Send_FullMethodName, parleyv1.ChatService_Watch_FullMethodName, healthpb.Health_Watch_FullMethodName} {
		desc := &grpc.StreamDesc{ServerStreams: strings.HasSuffix(method, "Watch")}
		stream, err := conn.NewStream(ctx, desc, method)
		if err != nil {
			t.Fatal(err)
		}
		if err := stream.RecvMsg(&parleyv1.SendResponse{}); err == nil || ctx.Err() != nil {
			t.Errorf("%s: %v", method, err)
		}
	}
	nc, err := net.Dial("tcp", w.addr)
	if err != nil {
		t.Fatal(err)
	}
	defer nc.Close()
	nc.SetDeadline(time.Now().Add(patience))
	io.WriteString(nc, "PRI * HTTP/2.0\r\n\r\n")
	if _, err := io.Copy(io.Discard, nc); err != nil && strings.Contains(err.Error(), "timeout") {
		t.Errorf("the connection stays: %v", err)
	}
}

// TestManyUnfinishedRequests: an address that begins many requests and finishes none gets refusals that
// clients retry. Slow requests from other addresses arrive.
func TestManyUnfinishedRequests(t *testing.T) {
	t.Parallel()
	const most = 8 // late requests of one address
	w := newWorld(t, Config{CommandTimeout: time.Hour, Memory: fair.NewBudget(2*most*(128<<10+callMemory), "bytes")})
	w.run(parley.CreateUser{Name: "ann"})
	ctx, cancel := context.WithCancel(w.ctx)
	send := func(from byte) grpc.ClientStream {
		dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, from)}}
		conn := w.dial(grpc.WithContextDialer(func(ctx context.Context, addr string) (net.Conn, error) { return dialer.DialContext(ctx, "tcp", addr) }))
		s, err := conn.NewStream(ctx, &grpc.StreamDesc{ClientStreams: true}, parleyv1.ChatService_Send_FullMethodName)
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	greedy := make(chan error)
	for range 3 * most {
		s := send(2)
		go func() { greedy <- s.RecvMsg(&parleyv1.SendResponse{}) }()
	}
	for range 2 * most { // the others wait for their requests
		if err := <-greedy; status.Code(err) != codes.Unavailable || !strings.Contains(err.Error(), "limit") {
			t.Errorf("refusal: %v", err)
		}
	}
	slow := send(3)
	time.Sleep(3 * lateAfter)
	err := slow.SendMsg(&parleyv1.SendRequest{To: "ann", Body: "slow"})
	if err = errors.Join(err, slow.CloseSend(), slow.RecvMsg(&parleyv1.SendResponse{})); err != nil {
		t.Errorf("a slow request from another address: %v", err)
	}
	cancel()
	for range most {
		<-greedy
	}
	w.wantAllMemory()
}

// wantAllMemory waits until the calls have returned all memory.
func (w *world) wantAllMemory() {
	w.Helper()
	w.eventually("all memory is returned", func() bool {
		all := w.gateway.cfg.Memory.Size()
		ok := w.gateway.cfg.Memory.TryAcquire("", all)
		if ok {
			w.gateway.cfg.Memory.Release("", all)
		}
		return ok
	})
}

// TestUnreadAnswers: a node makes only as many answers for clients that do not read as there is memory for.
func TestUnreadAnswers(t *testing.T) {
	const most, calls = 4, 20
	w := newWorld(t, Config{Memory: fair.NewBudget(2*(most*responseMemory+calls*callMemory), "bytes")})
	w.run(parley.CreateUser{Name: "ann"})
	w.run(parley.Send{To: "ann", Body: strings.Repeat("x", 64<<10)}) // more than the window of a call
	ctx, cancel := context.WithCancel(w.ctx)
	conn := w.dial(grpc.WithStaticStreamWindowSize(64<<10), grpc.WithStaticConnWindowSize(64<<10))
	var answered atomic.Int32
	w.fake.OnGet(func(parley.Query) error { answered.Add(1); return nil })
	for range calls {
		s, err := conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, parleyv1.ChatService_Inbox_FullMethodName)
		if err = errors.Join(err, s.SendMsg(&parleyv1.InboxRequest{User: "ann"}), s.CloseSend()); err != nil {
			t.Fatal(err)
		}
	} // and never reads
	w.eventually("answers are made", func() bool { return answered.Load() >= most-1 })
	time.Sleep(100 * time.Millisecond) // for more, if there is a bug
	// The quota is half of the memory, plus calls that started below it. Early responses can also use the
	// memory of later calls.
	if n, limit := int64(answered.Load()), w.gateway.cfg.Memory.Size()/2/responseMemory+1; n > limit {
		t.Errorf("%d answers were made, the limit is %d", n, limit)
	}
	cancel()
	conn.Close()
	w.stop()
	w.wantAllMemory()
}

// slowHashing hashes one password for ever.
type slowHashing struct {
	parley.Service
	begun, hold chan struct{}
}

func (s slowHashing) Start(ctx context.Context, r parley.Request, done func(parley.Result, error)) {
	c := r.Command.(parley.CreateUser)
	if c.Name == "slow" && r.Session.Index() != 0 {
		close(s.begun)
		<-s.hold
	}
	r.Command = parley.CreateUser{Name: c.Name}
	s.Service.Start(ctx, r, done)
}

// TestNewUsersDoNotWait: a new user does not wait until the passwords of others are hashed.
func TestNewUsersDoNotWait(t *testing.T) {
	fake := parleytest.NewFake()
	defer fake.Close()
	slowly := slowHashing{fake, make(chan struct{}), make(chan struct{})}
	w := newWorld(t, Config{Service: parleytest.For(slowly)})
	chat := w.chat()
	var slow sync.WaitGroup
	slow.Go(func() {
		if _, err := chat.CreateUser(w.ctx, &parleyv1.CreateUserRequest{Name: "slow", Password: "a password"}); err != nil {
			t.Error(err)
		}
	})
	<-slowly.begun
	if _, err := chat.CreateUser(w.ctx, &parleyv1.CreateUserRequest{Name: "ann", Password: "a password"}); err != nil {
		t.Error(err)
	}
	close(slowly.hold)
	slow.Wait()
}

// TestMaxStreams: no more calls than allowed are under way on a connection.
func TestMaxStreams(t *testing.T) {
	w := newWorld(t, Config{MaxStreams: 4})
	w.run(parley.CreateUser{Name: "ann"})
	chat := w.chat()
	ctx, cancel := context.WithCancel(w.ctx)
	defer cancel()
	var watches atomic.Int32
	var calls sync.WaitGroup
	for range 8 {
		calls.Go(func() {
			watch, err := chat.Watch(ctx, &parleyv1.WatchRequest{User: "ann"})
			if err != nil {
				return
			}
			if _, err := watch.Header(); err == nil {
				watches.Add(1)
			}
			watch.Recv()
		})
	}
	w.eventually("four watches are there", func() bool { return w.fake.Watches() == 4 })
	if _, err := w.chat().ListUsers(w.ctx, &parleyv1.ListUsersRequest{}); err != nil { // on a connection of its own
		t.Error(err)
	}
	if n := watches.Load(); n > 4 {
		t.Errorf("%d watches", n)
	}
	cancel()
	calls.Wait()
}

// TestHealth: a node is healthy while it knows who leads.
func TestHealth(t *testing.T) {
	var mu sync.Mutex
	leader, changed := parley.Leader{}, make(chan struct{})
	w := newWorld(t, Config{Leadership: func() (parley.Leader, <-chan struct{}) {
		mu.Lock()
		defer mu.Unlock()
		return leader, changed
	}})
	client := healthpb.NewHealthClient(w.dial())
	for _, step := range []struct {
		leader string
		want   healthpb.HealthCheckResponse_ServingStatus
	}{{"", healthpb.HealthCheckResponse_NOT_SERVING}, {"n2", healthpb.HealthCheckResponse_SERVING}, {"", healthpb.HealthCheckResponse_NOT_SERVING}} {
		mu.Lock()
		leader.ID = step.leader
		close(changed)
		changed = make(chan struct{})
		mu.Unlock()
		for _, service := range []string{"", "parley.v1.ChatService", "helloworld.Chat"} {
			w.eventually(fmt.Sprintf("%q is %v", service, step.want), func() bool {
				out, err := client.Check(w.ctx, &healthpb.HealthCheckRequest{Service: service})
				return err == nil && out.GetStatus() == step.want
			})
		}
	}
}

// TestTLS: the gateway works behind TLS, set up as in a real node.
func TestTLS(t *testing.T) {
	cfg, client := testtls.Configs(t)
	cfg.NextProtos = []string{"h2"}
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	fake := parleytest.NewFake()
	t.Cleanup(fake.Close)
	g := New(Config{Service: parleytest.For(fake), NodeID: "n1"})
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() {
		done <- transport.New(transport.Config{Protocols: []transport.Protocol{g.Protocol()}}).Serve(ctx, tls.NewListener(ln, cfg))
	}()
	t.Cleanup(func() {
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
		g.Close()
	})
	conn, err := grpc.NewClient("passthrough:///"+ln.Addr().String(), grpc.WithTransportCredentials(credentials.NewTLS(client)))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	out, err := parleyv1.NewChatServiceClient(conn).ClusterStatus(t.Context(), &parleyv1.ClusterStatusRequest{})
	if err != nil || out.GetNode() != "n1" || len(out.GetMembers()) != 1 {
		t.Errorf("%v, %v", out, err)
	}
}

// FuzzDecodeLax: the lenient decoder agrees with protobuf's on valid input, and never panics.
func FuzzDecodeLax(f *testing.F) {
	for _, m := range []proto.Message{
		&parleyv1.SendRequest{Sender: "a", To: "b", Body: "c", Once: &parleyv1.Once{SessionId: "1", Sequence: 2, Answered: 1}},
		&parleyv1.InboxResponse{Messages: []*parleyv1.Message{{Body: "x"}}, Last: "0000000000003"},
		&parleyv1.ListUsersResponse{Names: []string{"a", "b"}},
	} {
		b, err := proto.Marshal(m)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(b)
	}
	f.Add([]byte("\x0a\x02\xff\xfe"))
	f.Fuzz(func(t *testing.T, b []byte) {
		for _, m := range []proto.Message{&parleyv1.SendRequest{}, &parleyv1.InboxResponse{}, &parleyv1.ListUsersResponse{}} {
			want := proto.Clone(m)
			strict := proto.Unmarshal(b, want)
			if err := decodeLax(b, m.ProtoReflect(), maxDepth); strict == nil && (err != nil || !proto.Equal(m, want)) {
				t.Errorf("%T: got %v, %v, want %v", m, m, err, want)
			}
		}
	})
}
