package wire

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"reflect"
	"runtime"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"github.com/parley-chat/parley/api/parley"
)

var update = flag.Bool("update", false, "rewrite the golden files")

// samples has a frame of every kind, with every command, query and field of a result.
func samples() []sample {
	at := time.Date(2026, 2, 3, 4, 5, 6, 789, time.UTC)
	const id = parley.MessageID(300 << 16)
	msgs := []parley.Message{
		{ID: id, Number: 300, From: "ann", Body: "hello, wörld", Time: at},
		{ID: id + 1},
	}
	hash := parley.Hash{1, 2, 3, 4, 5, 6, 7, 8, 31: 32}
	policy := parley.Policy{Auth: parley.AuthRequired, Registration: parley.RegistrationInvite, Tokens: 8, Invites: 300, PushHosts: "browsers", PushText: parley.PushTextOn}
	room := parley.Room{
		Name: "#ops", Settings: parley.RoomSettings{Topic: "disks", InviteOnly: true, RetentionMessages: 300},
		Members: []parley.RoomMembership{{User: "ann", Role: parley.RoomOwner}}, Messages: 2, Bytes: 300,
	}
	do := func(c parley.Command) Frame {
		return Frame{Kind: KindDo, ID: 1, Request: parley.Request{Session: parley.SessionID{5: 9, 15: 1}, Seq: 200, Answered: 199, Command: c}}
	}
	return []sample{
		{"do create", do(parley.CreateUser{Name: "ann"})},
		{"do delete", do(parley.DeleteUser{Name: "ann"})},
		{"do send", do(parley.Send{From: "ann", To: "bob", Body: "hi, bob"})},
		{"do send large", do(parley.Send{From: "ann", To: "bob", Body: strings.Repeat("x", 130)})},
		{"do send not UTF-8", do(parley.Send{To: "bob", Body: "\xff\xfe"})},
		{"do ack with rooms", do(parley.Ack{User: "bob", UpTo: id, Rooms: true})},
		{"do create room", do(parley.CreateRoom{Name: "#ops", By: "ann", Settings: room.Settings})},
		{"do set room", do(parley.SetRoom{Name: "#ops", By: "ann", Change: parley.RoomChange{Topic: new("disks"), Hidden: new(false)}})},
		{"do delete room", do(parley.DeleteRoom{Name: "#ops", By: "ann"})},
		{"do set role", do(parley.SetRole{Room: "#ops", By: "ann", User: "bob", Role: parley.RoomInvited})},
		{"do ack without session", Frame{Kind: KindDo, ID: 2, Request: parley.Request{Command: parley.Ack{User: "bob", UpTo: id}}}},
		{"do create with password", do(parley.CreateUser{Name: "ann", Password: "sesame, open", Invite: "parleyinvite_x"})},
		{"do set password", do(parley.SetPassword{User: "ann", Current: "old", New: "new"})},
		{"do add token", do(parley.AddToken{User: "ann", Token: parley.Token{Hash: hash, Scope: parley.ScopeSend, Label: "pager", Expires: at}})},
		{"do revoke token", do(parley.RevokeToken{User: "ann", ID: hash.ID()})},
		{"do set disabled", do(parley.SetDisabled{User: "ann", Disabled: true})},
		{"do set policy", do(parley.SetPolicy{Change: policy.AsChange()})},
		{"do add invite", do(parley.AddInvite{Hash: hash, Uses: 300, Lifetime: time.Hour})},
		{"do set administrator", do(parley.SetAdministrator{User: "ann", Administrator: true})},
		{"do enable browser push", do(parley.EnableBrowserPush{})},
		{"do allow push host", do(parley.AllowPushHost{Host: "ntfy.example.org"})},
		{"do adopt webhook", do(parley.AdoptWebhook{Room: "#ops", ID: hash.ID()})},
		{"do post", do(parley.Post{Message: parley.Send{To: "#ops", Body: "down"}, Group: 7, Alerts: []parley.Alert{
			{Fingerprint: 300, State: parley.AlertStateUrgent, StartsAt: 1000, Title: "DiskFull", Mentions: "@ann"},
		}})},
		{"do confirm alerts", do(parley.ConfirmAlerts{Room: "#ops", Selection: "s", Undo: true})},
		{"get alerts", Frame{Kind: KindGet, ID: 7, Query: parley.ListAlerts{Room: "#ops", By: "ann", Skip: 100}}},
		{"result alerts", Frame{Kind: KindResult, ID: 7, Result: parley.Result{Alerts: &parley.AlertList{
			Firing: 1, Alerts: []parley.ListedAlert{{Title: "DiskFull", Status: parley.AlertStatusPaging, Since: at}},
		}}}},
		{"do add reset", do(parley.AddReset{User: "ann", Hash: hash, Lifetime: time.Hour})},
		{"do reset password", do(parley.ResetPassword{User: "ann", Code: "code", New: "new"})},
		{"do begin reset", do(parley.BeginReset{User: "ann", Hash: hash})},
		{"do set sso", do(parley.SetSSO{Provider: parley.SSOProvider{Name: "Acme", Issuer: "https://id", ClientID: "c", ClientSecret: "secret", Group: "g"}})},
		{"do vouch", do(parley.Vouch{Person: parley.SSOPerson{Setup: 7, Subject: "1", Address: "ann@example.org"}, NewUser: "ann"})},
		{"do link sso identity", do(parley.LinkSSOIdentity{User: "ann", Proof: "proof"})},
		{"do store sso identity", do(parley.StoreSSOIdentity{User: "ann", Person: parley.SSOPerson{Setup: 7, Subject: "1"}})},
		{"do set sso address", do(parley.SetSSOAddress{User: "ann", Address: "ann@example.org"})},
		{"do unlink sso identity", do(parley.UnlinkSSOIdentity{User: "ann"})},
		{"do record sync", do(parley.RecordSync{})},
		{"do revoke since", do(parley.RevokeSince{Since: time.Unix(1_800_000_000, 0).UTC()})},
		{"do finish reset", do(parley.FinishReset{User: "ann", Hash: hash, Verifier: "v"})},
		{"do revoke invite", do(parley.RevokeInvite{ID: hash.ID()})},
		{"do store user", do(parley.StoreUser{Name: "ann", Verifier: "$argon2id$", Invite: hash})},
		{"do store password", do(parley.StorePassword{User: "ann", Verifier: "$argon2id$", Was: 300, Rehash: true})},
		{"do refuse", do(parley.Refuse{Code: parley.CodeInviteNeeded})},
		{"do as", Frame{Kind: KindDo, ID: 1, Request: parley.Request{
			As: &parley.Actor{User: "ann", Incarnation: 7, Credential: 300, ByToken: true}, Command: parley.Send{From: "ann", To: "bob", Body: "hi"}}}},
		{"do as administrator", Frame{Kind: KindDo, ID: 1, Request: parley.Request{As: &parley.Actor{Root: true}, Command: parley.DeleteUser{Name: "ann"}}}},
		{"login by password", Frame{Kind: KindLogin, ID: 4, Login: parley.Credentials{User: "ann", Password: "sesame"}}},
		{"login by token", Frame{Kind: KindLogin, ID: 4, Login: parley.Credentials{Token: "parley_abc"}}},
		{"get policy", Frame{Kind: KindGet, ID: 7, Query: parley.GetPolicy{}}},
		{"get tokens", Frame{Kind: KindGet, ID: 7, Query: parley.Tokens{User: "ann"}}},
		{"get accounts", Frame{Kind: KindGet, ID: 7, Query: parley.Accounts{After: "ann"}}},
		{"get invites", Frame{Kind: KindGet, ID: 7, Query: parley.Invites{After: 300}}},
		{"get users", Frame{Kind: KindGet, ID: 5, Query: parley.Users{Pattern: "^a", After: "ann", Limit: 10}}},
		{"get inbox", Frame{Kind: KindGet, ID: 6, Query: parley.Inbox{User: "bob", After: id, Limit: -1}}},
		{"get status", Frame{Kind: KindGet, ID: 7, Query: parley.Status{Activity: true}}},
		{"result activity", Frame{Kind: KindResult, ID: 7, Result: parley.Result{Activity: &parley.Activity{
			Elections: []parley.Election{{Time: msgs[0].Time, Leader: "n1", Previous: "n2", Term: 7, Pause: 19 * time.Millisecond}},
			Minutes:   []uint32{0, 300}, Messages: 310,
		}}}},
		{"get rooms", Frame{Kind: KindGet, ID: 7, Query: parley.Rooms{Pattern: "^#o", After: "#a", Limit: 10, By: "ann"}}},
		{"get room", Frame{Kind: KindGet, ID: 7, Query: parley.ShowRoom{Name: "#ops", By: "ann"}}},
		{"do set profile", do(parley.SetProfile{User: "ann", Item: "muted:#ops", Value: "yes"})},
		{"get search", Frame{Kind: KindGet, ID: 7, Query: parley.Search{By: "ann", Words: []string{"db-2", "down"}, From: "bob", In: "#ops", Since: msgs[0].Time, Before: id, Limit: 50}}},
		{"get profile", Frame{Kind: KindGet, ID: 7, Query: parley.GetProfile{User: "ann"}}},
		{"do confirm by link", do(parley.ConfirmByLink{Secret: "s"})},
		{"get test device", Frame{Kind: KindGet, ID: 7, Query: parley.TestDevice{User: "ann", ID: "phone"}}},
		{"result profile", Frame{Kind: KindResult, ID: 7, Result: parley.Result{Profile: &parley.Profile{Items: map[string]string{"a": "1", "b": "2"}, PushKey: "k"}}}},
		{"result summaries", Frame{Kind: KindResult, ID: 7, Result: parley.Result{Rooms: []parley.RoomSummary{{Name: "#ops", Members: 3}}}}},
		{"result max body", Frame{Kind: KindResult, ID: 7, Result: parley.Result{MaxBody: 65536}}},
		{"do mark", do(parley.Mark{User: "ann", Conversation: "#ops", UpTo: id})},
		{"do react", do(parley.Send{From: "ann", To: "#ops", Body: "+1", Attributes: "kind=reaction\nre=0000000038000\n"})},
		{"get conversations", Frame{Kind: KindGet, ID: 7, Query: parley.Conversations{User: "ann", Before: id, Limit: 50}}},
		{"get presence", Frame{Kind: KindGet, ID: 7, Query: parley.Presence{Conversation: "#ops", By: "ann", Typing: true}}},
		{"get may send", Frame{Kind: KindGet, ID: 7, Query: parley.MaySend{From: "ann", To: "#ops"}}},
		{"result presence", Frame{Kind: KindResult, ID: 7, Result: parley.Result{Names: []string{"ann", "bob"}}}},
		{"get report", Frame{Kind: KindGet, ID: 7, Query: parley.GetReport{Conversation: "#ops", ID: id, By: "ann"}}},
		{"get preview", Frame{Kind: KindGet, ID: 7, Query: parley.PreviewReport{Conversation: "#ops", Body: "@bob", By: "ann"}}},
		{"get urgent", Frame{Kind: KindGet, ID: 7, Query: parley.ListUrgent{User: "ann"}}},
		{"result alarms", Frame{Kind: KindResult, ID: 7, Result: parley.Result{Alarms: []parley.Alarm{
			{Conversation: "#ops", Message: &parley.Message{ID: id, From: "ann", Body: "@bob"}},
		}}}},
		{"result report", Frame{Kind: KindResult, ID: 7, Result: parley.Result{Reports: []parley.Report{{
			Alarm:      parley.Alarm{Conversation: "#ops", Message: &parley.Message{ID: id, From: "ann", Body: "@bob"}},
			Outcome:    parley.Outcome{State: parley.UrgentConfirmed, By: "bob"},
			Recipients: []parley.Recipient{{User: "bob", Status: parley.RecipientSent}},
			Counts:     map[parley.RecipientStatus]int{parley.RecipientSent: 1},
			Reachable:  true,
		}}}}},
		{"get history", Frame{Kind: KindGet, ID: 7, Query: parley.History{Of: "#ops", By: "ann", Before: id, After: 1, Limit: 50}}},
		{"get session", Frame{Kind: KindGet, ID: 7, Query: parley.OpenSession{}}},
		{"watch", Frame{Kind: KindWatch, ID: 8, User: "bob", After: id, Credit: 128}},
		{"watch with events", Frame{Kind: KindWatch, ID: 8, User: "bob", Credit: 128, Events: true}},
		{"resumed watch with events", Frame{Kind: KindWatch, ID: 8, User: "bob", Credit: 128, Events: true, Resumed: true}},
		{"credit", Frame{Kind: KindCredit, ID: 8, Credit: 64}},
		{"cancel", Frame{Kind: KindCancel, ID: 8}},
		{"call", Frame{Kind: KindCall, ID: 9, Method: "identify", Body: []byte{1, 2, 3}}},
		{"result ok", Frame{Kind: KindResult, ID: 1, Result: parley.Result{Message: 42}}},
		{"result refusal", Frame{Kind: KindResult, ID: 1, Result: parley.Result{Code: parley.CodeNameTaken, Reason: "NAME_TAKEN", Detail: "ann exists"}}},
		{"result created", Frame{Kind: KindResult, ID: 1, Result: parley.Result{Incarnation: 7}}},
		{"result session", Frame{Kind: KindResult, ID: 3, Result: parley.Result{Session: parley.SessionID{5: 9, 15: 1}}}},
		{"result session over", Frame{Kind: KindResult, ID: 3, Result: parley.Result{Code: parley.CodeSessionOver, Index: 300}}},
		{"result names", Frame{Kind: KindResult, ID: 5, Result: parley.Result{Names: []string{"ann", "Bob"}, More: true}}},
		{"result inbox", Frame{Kind: KindResult, ID: 6, Result: parley.Result{Messages: msgs, Incarnation: 7, Last: id + 1, Unread: 2}}},
		{"result nodes", Frame{Kind: KindResult, ID: 7, Result: parley.Result{Nodes: []parley.Node{
			{ID: "n1", Server: "u-1", Role: parley.RoleLeader, Client: "h:3000", Peer: "h:7000", Term: 3, Applied: 99, Reachable: true, BinaryVersion: "v1.2.0", MaxVersion: 2, Version: 1},
			{ID: "n2", Role: parley.RoleUnknown},
		}}}},
		{"result conversations", Frame{Kind: KindResult, ID: 7, Result: parley.Result{Conversations: []parley.Conversation{
			{Name: "#ops", Active: id, ActiveTime: msgs[0].Time, Last: msgs[0], Unread: 2, Mentioned: true, FirstMention: id, ReadUpTo: 1},
		}}}},
		{"result room", Frame{Kind: KindResult, ID: 7, Result: parley.Result{Room: &room}}},
		{"result policy", Frame{Kind: KindResult, ID: 7, Result: parley.Result{Policy: &policy}}},
		{"result tokens", Frame{Kind: KindResult, ID: 7, Result: parley.Result{Tokens: []parley.Token{{Hash: hash, Label: "pager"}, {Scope: parley.ScopeRead, Expires: at}}}}},
		{"result invites", Frame{Kind: KindResult, ID: 7, Result: parley.Result{More: true, Invites: []parley.Invite{{ID: hash.ID(), Uses: 1}}}}},
		{"result ticket", Frame{Kind: KindResult, ID: 7, Result: parley.Result{Incarnation: 300, Ticket: "a ticket"}}},
		{"error", Frame{Kind: KindError, ID: 1, Err: &parley.Error{Code: parley.CodeNotLeader, Reason: "NOT_LEADER", Detail: "n2 leads", Leader: "n2"}}},
		{"error connection", Frame{Kind: KindError, Err: &parley.Error{Code: parley.CodeShuttingDown}}},
		{"push", Frame{Kind: KindPush, ID: 8, Messages: msgs}},
		{"reply", Frame{Kind: KindReply, ID: 9, Body: []byte("body")}},
		{"redirect", Frame{Kind: KindRedirect, Node: "n2", Addr: "host:3001"}},
		{"ping", Frame{Kind: KindPing, ID: 300}},
		{"pong", Frame{Kind: KindPong, ID: 300}},
	}
}

type sample struct {
	name  string
	frame Frame
}

func mustAppend(t testing.TB, dst []byte, f *Frame) []byte {
	t.Helper()
	b, err := AppendFrame(dst, f)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func readOne(b []byte, max int) (Frame, error) {
	var f Frame
	err := NewFrameReader(bufio.NewReader(bytes.NewReader(b)), max).Read(&f)
	return f, err
}

func TestFramesRoundTrip(t *testing.T) {
	kinds := map[Kind]bool{}
	var stream []byte
	for _, s := range samples() {
		kinds[s.frame.Kind] = true
		b := mustAppend(t, nil, &s.frame)
		got, err := readOne(b, 0)
		if err != nil {
			t.Fatalf("%s: %v", s.name, err)
		}
		if !reflect.DeepEqual(got, s.frame) {
			t.Errorf("%s:\n got %+v\nwant %+v", s.name, got, s.frame)
		}
		stream = append(stream, b...)
	}
	if len(kinds) != 14 {
		t.Errorf("samples of %d kinds, want all 14", len(kinds))
	}
	for name, r := range map[string]io.Reader{
		"at once": bytes.NewReader(stream), "byte by byte": iotest.OneByteReader(bytes.NewReader(stream)),
		"with a small buffer": bufio.NewReaderSize(bytes.NewReader(stream), 16),
	} {
		br, ok := r.(*bufio.Reader)
		if !ok {
			br = bufio.NewReader(r)
		}
		fr := NewFrameReader(br, 0)
		for _, s := range samples() {
			var f Frame
			if err := fr.Read(&f); err != nil || !reflect.DeepEqual(f, s.frame) {
				t.Fatalf("%s: %s: %v", name, s.name, err)
			}
		}
		if err := fr.Read(new(Frame)); err != io.EOF {
			t.Errorf("%s: at the end: %v", name, err)
		}
	}
}

func TestShortcutsAgreeWithAppendFrame(t *testing.T) {
	for _, s := range samples() {
		f := s.frame
		want := mustAppend(t, []byte("x"), &f)
		var got []byte
		switch f.Kind {
		case KindDo:
			got, _ = AppendDo([]byte("x"), f.ID, &f.Request)
		case KindResult:
			got = AppendResult([]byte("x"), f.ID, &f.Result)
		case KindError:
			got = AppendError([]byte("x"), f.ID, fmt.Errorf("wrapped: %w", f.Err))
		default:
			continue
		}
		if !bytes.Equal(got, want) {
			t.Errorf("%s: %x, want %x", s.name, got, want)
		}
	}
	f, err := readOne(AppendError(nil, 5, io.ErrUnexpectedEOF), 0)
	if err != nil || f.Err.Code != parley.CodeInterrupted || f.Err.Detail != "unexpected EOF" {
		t.Errorf("an error without code: %+v, %v", f.Err, err)
	}
}

// The bytes must not change, because clients and nodes of other versions use them.
func TestGoldenFrames(t *testing.T) {
	const file = "testdata/frames.txt"
	var b strings.Builder
	b.WriteString("# One frame of each sort, length prefix included: go test ./wire -run Golden -update\n")
	for _, s := range samples() {
		enc := mustAppend(t, nil, &s.frame)
		fmt.Fprintf(&b, "\n%s\n", s.name)
		for len(enc) > 0 {
			n := min(len(enc), 32)
			fmt.Fprintf(&b, "  %s\n", hex.EncodeToString(enc[:n]))
			enc = enc[n:]
		}
	}
	if *update {
		if err := os.WriteFile(file, []byte(b.String()), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	if b.String() != string(want) {
		t.Errorf("the bytes of frames have changed; got:\n%s", b.String())
	}
}

// frame puts a length prefix before hexadecimal bytes.
func frame(s string) []byte {
	b, err := hex.DecodeString(strings.ReplaceAll(s, " ", ""))
	if err != nil {
		panic(err)
	}
	return append(binary.BigEndian.AppendUint32(nil, uint32(len(b))), b...)
}

func TestBadFrames(t *testing.T) {
	for _, c := range []struct {
		name  string
		bytes []byte
		want  error
		says  string
	}{
		{"4 GiB", []byte{0xFF, 0xFF, 0xFF, 0xFF}, ErrTooLarge, "4294967295 bytes, limit 131072"},
		{"one too many", []byte{0, 2, 0, 1}, ErrTooLarge, "131073 bytes, limit 131072"},
		{"empty", []byte{0, 0, 0, 0}, ErrMalformed, "0 bytes"},
		{"kind only", frame("20"), ErrMalformed, "1 bytes"},
		{"unknown kind", frame("63 07 0102"), ErrUnsupported, "kind 99"},
		{"unknown command", frame("01 07 00 63 0102"), ErrUnsupported, "kind 1"},
		{"unknown query", frame("02 07 63 0102"), ErrUnsupported, "kind 2"},
		{"trailing byte", frame("20 01 00"), ErrMalformed, "1 bytes left over"},
		{"long number", frame("20 8100"), ErrMalformed, "shortest form"},
		{"65-bit number", frame("20 ffffffffffffffffff02"), ErrMalformed, "64 bits"},
		{"ends in a number", frame("20 ff"), ErrMalformed, "too early"},
		{"ends before a field", frame("01 07 01 0000"), ErrMalformed, "too early"},
		{"unknown field", frame("01 07 00 02 a1 6158 01"), ErrUnsupported, "kind 1"},
		{"string beyond the end", frame("01 07 00 03 05 6161"), ErrMalformed, "length beyond"},
		{"huge string", frame("01 07 00 03 ffffffffffffffffff01"), ErrMalformed, "length beyond"},
		{"command without fields", frame("01 07 00 02"), ErrMalformed, "EOF"},
		{"field of another type", frame("01 07 00 02 a1 644e616d65 01"), ErrMalformed, "cannot unmarshal"},
		{"byte after the fields", frame("01 07 00 02 a0 00"), ErrMalformed, "extraneous"},
		{"list of 1001 words", frame("02 07 12 a1 65576f726473 9903e9" + strings.Repeat("60", 1001)), ErrMalformed, "1000"},
		{"error not UTF-8", frame("11 01 64 00 02fffe 00"), ErrMalformed, "UTF-8"},
		{"message not UTF-8", frame("12 01 01 0101 00 00 01ff 00 00"), ErrMalformed, "UTF-8"},
		{"count beyond the end", frame("12 01 ffffff7f 0101"), ErrMalformed, "count beyond"},
		{"count of more than fit", frame("12 01 05 0101 00 00 00 0101 00 00 00"), ErrMalformed, "count beyond"},
		{"time beyond 2262", frame("12 01 01 0101 80808080808080808001 00 00"), ErrMalformed, "2262"},
		{"huge code", frame("10 01 808004 00"), ErrMalformed, "65535"},
		{"bad boolean", frame("01 07 02"), ErrMalformed, "boolean"},
		{"cut within the prefix", []byte{0, 0}, io.ErrUnexpectedEOF, ""},
		{"cut within the frame", frame("20 01")[:5], io.ErrUnexpectedEOF, ""},
		{"cut within a large frame", append([]byte{0, 1, 0, 0}, make([]byte, 5000)...), io.ErrUnexpectedEOF, ""},
		{"nothing", nil, io.EOF, ""},
	} {
		f, err := readOne(c.bytes, 0)
		if !errors.Is(err, c.want) || !strings.Contains(fmt.Sprint(err), c.says) {
			t.Errorf("%s: %v, want %v … %s", c.name, err, c.want, c.says)
		}
		if c.want == ErrUnsupported && f.ID != 7 {
			t.Errorf("%s: id %d, want it for the answer", c.name, f.ID)
		}
	}
}

// After an unsupported frame, the next one can be read.
func TestReadingContinuesAfterUnsupportedFrame(t *testing.T) {
	b := append(frame("63 07 0102"), frame("20 05")...)
	fr := NewFrameReader(bufio.NewReader(bytes.NewReader(b)), 0)
	var f Frame
	if err := fr.Read(&f); !errors.Is(err, ErrUnsupported) {
		t.Fatal(err)
	}
	if err := fr.Read(&f); err != nil || f.Kind != KindPing || f.ID != 5 {
		t.Errorf("%+v, %v", f, err)
	}
}

// A length prefix alone must not make the reader allocate memory for the whole frame.
func TestLengthPrefixAloneAllocatesLittle(t *testing.T) {
	head := binary.BigEndian.AppendUint32(nil, 64<<20)
	src := append(head, make([]byte, 100)...)
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	if _, err := readOne(src, 64<<20); err != io.ErrUnexpectedEOF {
		t.Fatal(err)
	}
	runtime.ReadMemStats(&after)
	if got := after.TotalAlloc - before.TotalAlloc; got > 64<<10 {
		t.Errorf("%d bytes allocated for a frame of which 100 bytes came", got)
	}
}

// Thousands of idle connections must not keep large buffers.
func TestLargeBuffersAreNotKept(t *testing.T) {
	call := mustAppend(t, nil, &Frame{Kind: KindCall, ID: 1, Body: make([]byte, 100<<10)})
	r := NewFrameReader(bufio.NewReader(bytes.NewReader(call)), 0)
	if err := r.Read(new(Frame)); err != nil || cap(r.buf) > maxRetained {
		t.Errorf("%d bytes kept, %v", cap(r.buf), err)
	}
}

func TestWhatCannotBeSent(t *testing.T) {
	for name, f := range map[string]Frame{
		"kind": {Kind: 99}, "command": {Kind: KindDo}, "query": {Kind: KindGet}, "error": {Kind: KindError},
	} {
		if b, err := AppendFrame([]byte("x"), &f); !errors.Is(err, ErrUnsupported) || string(b) != "x" {
			t.Errorf("%s: %q, %v", name, b, err)
		}
	}
	if b, err := AppendDo([]byte("x"), 1, &parley.Request{}); !errors.Is(err, ErrUnsupported) || string(b) != "x" {
		t.Errorf("AppendDo: %q, %v", b, err)
	}
	// Text and times that a server cannot put on the wire are replaced, so that a
	// mailbox never becomes unreadable.
	odd := []parley.Message{{From: "\xff", Body: "a\xffb", Time: time.Date(1950, 1, 1, 0, 0, 0, 0, time.UTC)}}
	f, err := readOne(mustAppend(t, nil, &Frame{Kind: KindPush, ID: 1, Messages: odd}), 0)
	want := []parley.Message{{From: "\uFFFD", Body: "a\uFFFDb", Time: time.Unix(0, 1).UTC()}}
	if err != nil || !reflect.DeepEqual(f.Messages, want) {
		t.Errorf("%+v, %v", f.Messages, err)
	}
}

// No time other than the zero time may be encoded as 0, which means that there is none.
func TestTimeOutOfRangeBecomesNearest(t *testing.T) {
	year := func(y int) time.Time { return time.Date(y, 1, 1, 0, 0, 0, 0, time.UTC) }
	first, last := time.Unix(0, 1), time.Unix(0, 1<<63-1)
	for _, c := range [][2]time.Time{
		{}, {year(2262), year(2262)}, {first, first}, {last, last},
		{year(1600), first}, {year(1969), first}, {year(1970), first}, {year(2300), last}, {year(9999), last},
	} {
		d := fields{b: appendTime(nil, c[0])}
		if got := d.time(); !got.Equal(c[1]) || d.bad != "" {
			t.Errorf("%v becomes %v, want %v %s", c[0], got, c[1], d.bad)
		}
	}
}

func TestReady(t *testing.T) {
	b := frame("20 05")
	for _, c := range []struct {
		bytes []byte
		want  bool
	}{{b[:3], false}, {b[:4], false}, {b[:5], false}, {b, true}, {[]byte{255, 255, 255, 255}, true}} {
		br := bufio.NewReader(bytes.NewReader(c.bytes))
		br.Peek(len(c.bytes)) // it is there
		if got := NewFrameReader(br, 0).Ready(); got != c.want {
			t.Errorf("%x: %v", c.bytes, got)
		}
	}
}
