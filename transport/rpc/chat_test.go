package rpc

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/parley-chat/parley/api/parley"
	parleyv1 "github.com/parley-chat/parley/api/parley/v1"
	"github.com/parley-chat/parley/client/parleytest"
	"github.com/parley-chat/parley/internal/wait"
)

// lose makes every Send fail n times, the first time after it has taken effect.
func lose(n int) func(parley.Request) parleytest.Fault {
	var mu sync.Mutex
	type key struct {
		session parley.SessionID
		seq     uint64
		body    string
	}
	tries := make(map[key]int)
	return func(r parley.Request) parleytest.Fault {
		mu.Lock()
		defer mu.Unlock()
		send, ok := r.Command.(parley.Send)
		k := key{r.Session, r.Seq, send.Body}
		if tries[k]++; !ok || tries[k] > n {
			return parleytest.Fault{}
		}
		return parleytest.Fault{Err: parley.Errorf(parley.CodeInterrupted, "injected"), Applied: tries[k] == 1}
	}
}

// TestSendOnce: a call takes effect once although it needs several attempts. The client
// makes them if it has numbered the command, and else the gateway.
func TestSendOnce(t *testing.T) {
	w := newWorld(t, Config{})
	w.run(parley.CreateUser{Name: "ann"})
	w.fake.OnStart(lose(3))
	chat := w.chat()
	for i := range 3 {
		out, err := chat.Send(w.ctx, &parleyv1.SendRequest{To: "ann", Body: fmt.Sprint(i)})
		if err != nil || out.GetMessageId() == "" {
			t.Fatalf("%v, %v", out, err)
		}
	}
	session, err := chat.OpenSession(w.ctx, &parleyv1.OpenSessionRequest{})
	if err != nil {
		t.Fatal(err)
	}
	once := &parleyv1.Once{SessionId: session.GetSessionId(), Sequence: 1}
	first := ""
	for attempt := range 5 {
		out, err := chat.Send(w.ctx, &parleyv1.SendRequest{To: "ann", Body: "3", Once: once})
		if attempt < 3 {
			w.want(err, codes.Unavailable, "INTERRUPTED")
		} else if first = cmp.Or(first, out.GetMessageId()); err != nil || first == "" || out.GetMessageId() != first {
			t.Fatalf("%v, %v", out, err)
		}
	}
	w.fake.OnStart(nil)
	once.Sequence = 3
	_, err = chat.Send(w.ctx, &parleyv1.SendRequest{To: "ann", Body: "5", Once: once})
	w.want(err, codes.Aborted, "OUT_OF_ORDER")
	w.wantUnread("ann", "0", "1", "2", "3")
}

// TestStatusHasReasonAndClass: two refusals with one code differ in their reason, also in the trailer.
func TestStatusHasReasonAndClass(t *testing.T) {
	t.Parallel()
	w := newWorld(t, Config{})
	for to, want := range map[string]parley.Reason{"nobody": parley.ReasonNoSuchUser, "#nowhere": parley.ReasonNoSuchRoom} {
		var trailer metadata.MD
		_, err := w.chat().Send(w.ctx, &parleyv1.SendRequest{To: to}, grpc.Trailer(&trailer))
		w.want(err, codes.NotFound, "NO_SUCH_USER")
		if got := errorInfo(err).GetReason(); got != string(want) {
			t.Errorf("send to %s: reason %q, want %s", to, got, want)
		}
		if !slices.Contains(trailer["parley-reason"], string(want)) || !slices.Contains(trailer["parley-class"], "NO_SUCH_USER") {
			t.Errorf("send to %s: trailer %v", to, trailer)
		}
	}
}

// TestStatuses: every code has a gRPC status, and chat.proto and docs/grpc.md document it.
func TestStatuses(t *testing.T) {
	for c := parley.CodeNoSuchUser; c <= parley.CodeOutcomeUnknown; c++ {
		if strings.HasPrefix(c.String(), "code ") {
			continue
		}
		err := newStatus(c, "detail")
		if got, ok := parley.CodeNamed(classOf(err)); !ok || got != c || errorInfo(err).GetReason() != c.Name() {
			t.Errorf("%v: %v", c, errorInfo(err))
		}
		var retry *errdetails.RetryInfo
		for _, d := range status.Convert(err).Details() {
			if r, ok := d.(*errdetails.RetryInfo); ok {
				retry = r
			}
		}
		if (retry != nil) != c.Retryable() {
			t.Errorf("%v: retry %v", c, retry)
		}
		if s := status.Code(err); s == codes.OK || s == codes.Internal {
			t.Errorf("%v: status %v", c, s)
		}
		for _, file := range []string{"../../api/parley/v1/chat.proto", "../../docs/grpc.md"} {
			if !mentions(t, file, c.Name(), status.Code(err)) {
				t.Errorf("%s does not say that %s comes with %v", file, c.Name(), status.Code(err))
			}
		}
	}
}

// TestNoAnswer: when the cluster cannot answer, the call fails at its deadline and says why.
func TestNoAnswer(t *testing.T) {
	t.Parallel()
	w := newWorld(t, Config{CommandTimeout: 300 * time.Millisecond})
	w.run(parley.CreateUser{Name: "ann"})
	w.fake.OnGet(func(parley.Query) error { return parley.Errorf(parley.CodeNotLeader, "injected") })
	chat := w.chat()
	var err error
	for code, want := range map[parley.Code]string{
		parley.CodeNotLeader: "the command had no effect", parley.CodeInterrupted: "the command may still take effect",
	} {
		w.fake.OnStart(func(r parley.Request) (f parleytest.Fault) {
			if _, ok := r.Command.(parley.Send); ok {
				f.Err = parley.Errorf(code, "injected")
			}
			return f
		})
		wait.Until(t, want, func() bool { // if the time ends during an attempt, nobody knows its effect
			_, err = chat.Send(t.Context(), &parleyv1.SendRequest{To: "ann", Body: "x"})
			w.want(err, codes.Unavailable, "NO_QUORUM")
			said := status.Convert(err).Message()
			if !strings.HasSuffix(said, want) && !strings.HasSuffix(said, "the command may still take effect") {
				t.Fatalf("%v: %v, want %s", code, err, want)
			}
			return strings.HasSuffix(said, want)
		})
	}
	_, err = chat.Inbox(t.Context(), &parleyv1.InboxRequest{User: "ann"})
	w.want(err, codes.Unavailable, "NO_QUORUM")
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond) // the caller's own
	defer cancel()
	_, err = chat.Inbox(ctx, &parleyv1.InboxRequest{User: "ann"})
	w.want(err, codes.DeadlineExceeded, "")
}

// TestBadInput: malformed requests get a status that explains what is wrong.
func TestBadInput(t *testing.T) {
	w := newWorld(t, Config{})
	w.run(parley.CreateUser{Name: "ann"})
	chat := parleyv1.NewChatServiceClient(w.dial(grpc.WithDefaultCallOptions(carelessly())))
	for _, token := range []string{"x", "====", "MQ", strings.Repeat("A", 10_000), pageToken("x")[1:]} {
		_, err := chat.ListUsers(w.ctx, &parleyv1.ListUsersRequest{PageToken: token})
		w.want(err, codes.InvalidArgument, "BAD_REQUEST")
	}
	for _, pattern := range []string{"(", strings.Repeat("a", 2000), "a{1000}{1000}", "\xff"} {
		_, err := chat.ListUsers(w.ctx, &parleyv1.ListUsersRequest{Pattern: pattern})
		w.want(err, codes.InvalidArgument, "BAD_PATTERN")
	}
	for _, year := range []int{1, 1969, 2263, 2700, 9999} {
		_, err := chat.IssueToken(w.ctx, &parleyv1.IssueTokenRequest{User: "ann", Expires: timestamppb.New(time.Date(year, 1, 1, 0, 0, 0, 0, time.UTC))})
		w.want(err, codes.InvalidArgument, "BAD_REQUEST")
	}
	forever, cancel := context.WithTimeout(t.Context(), math.MaxInt64)
	defer cancel()
	_, err := chat.Inbox(forever, &parleyv1.InboxRequest{User: "ann"})
	w.want(err, codes.OK, "")
	_, err = chat.Send(w.ctx, &parleyv1.SendRequest{To: "ann", Body: "a\xffb"})
	w.want(err, codes.InvalidArgument, "BAD_TEXT")
	_, err = chat.CreateUser(w.ctx, &parleyv1.CreateUserRequest{Name: "\xff"})
	w.want(err, codes.InvalidArgument, "BAD_NAME")
	_, err = chat.Send(w.ctx, &parleyv1.SendRequest{To: "ann", Body: strings.Repeat("x", 64<<10+1)})
	w.want(err, codes.InvalidArgument, "BODY_TOO_LARGE")
	_, err = chat.Send(w.ctx, &parleyv1.SendRequest{To: "ann", Body: strings.Repeat("x", 200<<10)})
	w.want(err, codes.ResourceExhausted, "") // of gRPC itself: it is not even read
	_, err = chat.Ack(w.ctx, &parleyv1.AckRequest{User: "ann", UpTo: parley.MessageID(math.MaxUint64).String()})
	w.want(err, codes.OK, "")
	for _, id := range []string{"1", "00000000000000", "000000000000V", parley.MessageID(math.MaxUint64).String()} {
		_, err = chat.Inbox(w.ctx, &parleyv1.InboxRequest{User: "ann", After: id})
		w.want(err, codes.InvalidArgument, "BAD_REQUEST")
	}
	_, err = chat.Send(w.ctx, &parleyv1.SendRequest{To: "ann", Once: &parleyv1.Once{SessionId: parley.NewSessionID(1).String(), Sequence: 1, Answered: math.MaxUint64}})
	w.want(err, codes.InvalidArgument, "BAD_REQUEST")
	_, err = chat.Send(w.ctx, &parleyv1.SendRequest{To: "ann", Once: &parleyv1.Once{SessionId: parley.NewSessionID(1 << 40).String(), Sequence: math.MaxUint64, Answered: math.MaxUint64 - 1}})
	w.want(err, codes.FailedPrecondition, "SESSION_OVER")
	out, err := chat.Inbox(w.ctx, &parleyv1.InboxRequest{User: "ann", PageSize: math.MaxUint32})
	if err != nil || len(out.GetMessages()) != 0 {
		t.Errorf("%v, %v", out, err)
	}
}

// TestTrailers: every answer says who leads.
func TestTrailers(t *testing.T) {
	leader := parley.Leader{ID: "n2", Client: "host2:3000"}
	w := newWorld(t, Config{Leadership: func() (parley.Leader, <-chan struct{}) { return leader, nil }})
	chat := w.chat()
	var ok, failed metadata.MD
	if _, err := chat.ListUsers(w.ctx, &parleyv1.ListUsersRequest{}, grpc.Trailer(&ok)); err != nil {
		t.Fatal(err)
	}
	_, err := chat.Inbox(w.ctx, &parleyv1.InboxRequest{User: "nobody"}, grpc.Trailer(&failed))
	w.want(err, codes.NotFound, "NO_SUCH_USER")
	watch, err := chat.Watch(w.ctx, &parleyv1.WatchRequest{User: "nobody"})
	if err != nil {
		t.Fatal(err)
	}
	_, err = watch.Recv()
	w.want(err, codes.NotFound, "NO_SUCH_USER")
	for name, md := range map[string]metadata.MD{"ok": ok, "failed": failed, "watch": watch.Trailer()} {
		want := map[string]string{"parley-node": "n1", "parley-leader": "n2", "parley-leader-address": "host2:3000"}
		if name != "ok" {
			want["parley-reason"] = "NO_SUCH_USER"
		}
		for key, value := range want {
			if got := md.Get(key); len(got) != 1 || got[0] != value {
				t.Errorf("%s: trailer %s is %q", name, key, got)
			}
		}
	}
}

// TestWatchSurvivesLeaderChange: a watch outlives a change of leader, without loss or repetition.
func TestWatchSurvivesLeaderChange(t *testing.T) {
	w := newWorld(t, Config{})
	w.run(parley.CreateUser{Name: "ann"})
	watch, err := w.chat().Watch(w.ctx, &parleyv1.WatchRequest{User: "ann"})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := watch.Header(); err != nil { // comes although there is no mail
		t.Fatal(err)
	}
	for i := range 20 {
		w.run(parley.Send{To: "ann", Body: fmt.Sprint(i)})
		if i%3 == 0 {
			w.fake.EndWatches(parley.Errorf(parley.CodeInterrupted, "injected"))
		}
		out, err := watch.Recv()
		if err != nil || out.GetMessage().GetBody() != fmt.Sprint(i) {
			t.Fatalf("message %d: %v, %v", i, out, err)
		}
	}
	w.run(parley.DeleteUser{Name: "ann"})
	_, err = watch.Recv()
	w.want(err, codes.NotFound, "NO_SUCH_USER")
}

// A watch ends when the node is sick or the leader is missing for long, because another node may do better.
func TestWatchEndsWhenClientsShouldLeave(t *testing.T) {
	for why, trouble := range map[string]parley.Leader{
		"no leader": {Missing: 5 * time.Second},
		"slower":    {ID: "n2", Sick: 5 * time.Second},
	} {
		var leader atomic.Pointer[parley.Leader]
		leader.Store(&parley.Leader{ID: "n1", Self: true})
		changed := make(chan struct{})
		w := newWorld(t, Config{Leadership: func() (parley.Leader, <-chan struct{}) {
			l := *leader.Load()
			if l.ShouldLeave() {
				return l, nil
			}
			return l, changed
		}})
		w.run(parley.CreateUser{Name: "ann"})
		watch, err := w.chat().Watch(w.ctx, &parleyv1.WatchRequest{User: "ann"})
		if err != nil {
			t.Fatal(err)
		}
		w.eventually("the watch is there", func() bool { return w.fake.Watches() == 1 })
		leader.Store(&trouble)
		close(changed)
		_, err = watch.Recv()
		w.want(err, codes.Unavailable, "NO_QUORUM")
		if !strings.Contains(err.Error(), why) {
			t.Errorf("%v does not say %q", err, why)
		}
	}
}

// TestSlowWatch: a client that does not read delays nobody else, and uses no more memory than
// HTTP/2's flow-control windows.
func TestSlowWatch(t *testing.T) {
	w := newWorld(t, Config{})
	w.run(parley.CreateUser{Name: "ann"})
	chat := w.chat()
	ctx, cancel := context.WithCancel(w.ctx)
	defer cancel()
	if _, err := chat.Watch(ctx, &parleyv1.WatchRequest{User: "ann"}); err != nil {
		t.Fatal(err)
	}
	w.eventually("the watch is there", func() bool { return w.fake.Watches() == 1 })
	for range 100 {
		w.run(parley.Send{To: "ann", Body: strings.Repeat("x", 64<<10)})
	}
	out, err := chat.Inbox(w.ctx, &parleyv1.InboxRequest{User: "ann", CountsOnly: true})
	if err != nil || out.GetUnread() != 100 {
		t.Errorf("%v, %v", out, err)
	}
	cancel()
	w.eventually("the watch has ended", func() bool { return w.fake.Watches() == 0 })
}

// mentions reports whether a file has a line with both the name of a code and its gRPC status.
func mentions(t *testing.T, file, reason string, code codes.Code) bool {
	t.Helper()
	b, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	words := map[codes.Code]string{
		codes.NotFound: "NOT_FOUND", codes.AlreadyExists: "ALREADY_EXISTS", codes.InvalidArgument: "INVALID_ARGUMENT",
		codes.ResourceExhausted: "RESOURCE_EXHAUSTED", codes.FailedPrecondition: "FAILED_PRECONDITION",
		codes.Unauthenticated: "UNAUTHENTICATED", codes.PermissionDenied: "PERMISSION_DENIED",
		codes.Unimplemented: "UNIMPLEMENTED", codes.Unknown: "UNKNOWN", codes.Unavailable: "UNAVAILABLE", codes.Aborted: "ABORTED",
	}
	for line := range strings.Lines(string(b)) {
		fields := strings.FieldsFunc(line, func(r rune) bool { return strings.ContainsRune(" |`/\n", r) })
		if slices.Contains(fields, reason) && slices.Contains(fields, words[code]) {
			return true
		}
	}
	return false
}

// "from" is a keyword of Python, so the field has another name in programs only.
func TestSenderIsFromInJSON(t *testing.T) {
	for _, m := range []proto.Message{&parleyv1.SendRequest{Sender: "ann"}, &parleyv1.Message{Sender: "ann"}} {
		text, err := protojson.Marshal(m)
		if err != nil || string(text) != `{"from":"ann"}` {
			t.Errorf("%T: %s, %v", m, text, err)
		}
	}
}

// Clients that were compiled before a role was added must still give the roles that they mean.
func TestRolesKeepTheirNumbers(t *testing.T) {
	for number, want := range []string{"nobody", "banned", "invited", "member", "moderator", "owner", "speaker"} {
		if role, known := fromRole(parleyv1.RoomRole(number)); !known || role.String() != want {
			t.Errorf("%d is the role %v, want %s", number, role, want)
		}
	}
}

func TestListConversationsHasFirstMentionAndActive(t *testing.T) {
	w := newWorld(t, Config{})
	w.run(parley.CreateUser{Name: "ann"})
	w.run(parley.CreateUser{Name: "bob"})
	w.run(parley.CreateRoom{Name: "#ops", By: "ann"})
	w.run(parley.SetRole{Room: "#ops", By: "bob", Role: parley.RoomMember})
	mention := w.run(parley.Send{From: "ann", To: "#ops", Body: "@bob"}).Message.String()
	reaction := w.run(parley.Send{From: "ann", To: "#ops", Body: "👍", Attributes: "kind=reaction\n"}).Message.String()
	for user, want := range map[string]string{"bob": mention, "ann": ""} {
		out, err := w.chat().ListConversations(w.ctx, &parleyv1.ListConversationsRequest{User: user})
		if err != nil {
			t.Fatal(err)
		}
		if c := out.GetConversations()[0]; c.GetFirstMention() != want || c.GetActive() != reaction || c.GetLast().GetId() != mention {
			t.Errorf("%s: %v", user, c)
		}
	}
}

func TestReadWithoutAMajorityNamesStaleReads(t *testing.T) {
	t.Parallel()
	w := newWorld(t, Config{CommandTimeout: 300 * time.Millisecond})
	w.fake.OnGet(func(parley.Query) error { return parley.Errorf(parley.CodeNoQuorum, "injected") })
	wait.Until(t, "the error names stale reads", func() bool { // on a busy machine, time can run out before the first try
		_, err := w.chat().ListUsers(t.Context(), &parleyv1.ListUsersRequest{}) // a deadline would replace CommandTimeout
		return strings.Contains(status.Convert(err).Message(), "add ?stale")
	})
}
