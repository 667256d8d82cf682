package fsm

import (
	"bytes"
	"encoding/hex"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"go.etcd.io/bbolt"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/trust"
)

var update = flag.Bool("update", false, "rewrite the golden files in testdata")

// golden compares text with a file in testdata.
func golden(t *testing.T, name, got string) {
	t.Helper()
	path := filepath.Join("testdata", name)
	if *update {
		if err := os.WriteFile(path, []byte(got), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if got != string(want) {
		t.Errorf("%s: got\n%s\nwant\n%s", path, got, want)
	}
}

// everyOp is a batch with a command of each kind.
func everyOp() *Batch {
	b := new(Batch)
	for _, r := range []parley.Request{
		in(sessionID(3, 1), 1, 0, parley.CreateUser{Name: "Zoë"}),
		in(sessionID(3, 1), 300, 299, parley.Send{From: "Bob", To: "ZOË", Body: "hello, world"}),
		{Command: parley.Send{To: "bob", Body: ""}},
		{Command: parley.Ack{User: "Zoë", UpTo: 1 << 40}},
		{Command: parley.DeleteUser{Name: "bob"}},
		in(sessionID(3, 1), 301, 299, parley.CreateUser{Name: "a,b"}), // refused
		{Command: parley.CreateRoom{Name: "#Ops", By: "Ann", Settings: parley.RoomSettings{Topic: "disks", InviteOnly: true, RetentionMessages: 300}}},
		{Command: parley.SetRoom{Name: "#ops", By: "ann", Change: parley.RoomChange{Hidden: new(false), OnCall: new("Bob")}}},
		{Command: parley.DeleteRoom{Name: "#ops", By: "ann"}},
		{Command: parley.SetRole{Room: "#ops", By: "ann", User: "Bob", Role: parley.RoomInvited}},
		{Command: parley.Ack{User: "bob", UpTo: 1 << 16, Rooms: true}},
		{Command: parley.Mark{User: "ann", Conversation: "#ops", UpTo: 1 << 40}},
		{Command: parley.Send{To: "#ops", Body: "👍", Attributes: "kind=reaction\nre=000000001c000\n"}},
		{Command: parley.SetProfile{User: "ann", Item: "device:1", Value: `{"endpoint":"https://push.example.org/a key"}`}},
	} {
		if answer, answered := b.Add(r); answered {
			panic(fmt.Sprint(answer))
		}
	}
	ann := &parley.Actor{User: "Ann", Incarnation: 4 << 16, Credential: 1 << 40, ByToken: true}
	admin := &parley.Actor{Root: true}
	hash := parley.Hash{1, 2, 3, 31: 4}
	later := epoch.Add(time.Hour)
	for _, r := range []parley.Request{
		{As: ann, Command: parley.Send{From: "Ann", To: "bob", Body: "hi"}},
		{As: admin, Command: parley.DeleteUser{Name: "bob"}},
		{Command: parley.Send{From: "Zoë", To: "bob", Body: "hi"}},
		{Command: parley.StoreUser{Name: "Ann", Verifier: "$argon2id$", Invite: hash}},
		in(sessionID(3, 1), 302, 301, parley.StorePassword{User: "ann", Verifier: "$argon2id$", Was: 300, Rehash: true}),
		{As: ann, Command: parley.AddToken{User: "ann", Token: parley.Token{Hash: hash, Scope: parley.ScopeRead, Label: "pager", Expires: later}}},
		{As: ann, Command: parley.RevokeToken{User: "ann", ID: hash.ID()}},
		{As: admin, Command: parley.SetPolicy{Change: parley.Policy{Auth: parley.AuthRequired, Registration: parley.RegistrationInvite, Tokens: 3, Invites: 300}.AsChange()}},
		{As: admin, Command: parley.AddInvite{Hash: hash, Uses: 2, Lifetime: time.Hour}},
		{As: admin, Command: parley.SetAdministrator{User: "Ann", Administrator: true}},
		{As: admin, Command: parley.EnableBrowserPush{}},
		{As: admin, Command: parley.AllowPushHost{Host: "ntfy.example.org"}},
		{Command: parley.AdoptWebhook{Room: "#ops", ID: 7}},
		{As: admin, Command: parley.AddReset{User: "Bob", Hash: hash, Lifetime: time.Hour}},
		{Command: parley.BeginReset{User: "Bob", Hash: hash}},
		{Command: parley.FinishReset{User: "Bob", Hash: hash, Verifier: "verifier"}},
		{As: admin, Command: parley.SetSSO{Provider: parley.SSOProvider{Name: "Acme", Issuer: "https://id", ClientID: "c", ClientSecret: "secret", Group: "g"}}},
		{Command: parley.Vouch{Person: parley.SSOPerson{Setup: 7, Subject: "1", Address: "ann@example.org"}, NewUser: "Ann"}},
		{Command: parley.StoreSSOIdentity{User: "Ann", Person: parley.SSOPerson{Setup: 7, Subject: "1"}}},
		{As: admin, Command: parley.SetSSOAddress{User: "Bob", Address: "Bob@example.org"}},
		{As: admin, Command: parley.UnlinkSSOIdentity{User: "Bob"}},
		{As: admin, Command: parley.RecordSync{}},
		{As: admin, Command: parley.RevokeSince{Since: time.Unix(1_800_000_000, 0)}},
		{As: admin, Command: parley.RevokeInvite{ID: hash.ID()}},
		{As: admin, Command: parley.SetDisabled{User: "ann", Disabled: true}},
	} {
		if answer, answered := b.Add(r); answered {
			panic(fmt.Sprint(answer))
		}
	}
	b.AddSetNode(parley.Node{ID: "n1", Server: "uuid", Client: "h:3000", Peer: "h:7000", BinaryVersion: "v1.2.0", MaxVersion: 3, Role: parley.RoleLeader, Term: 9})
	b.AddRemoveNode("n2")
	b.AddJoinToken(trust.Token{Name: "n4", Secret: "a secret", Expires: time.Unix(1<<31, 0).UTC()})
	b.AddAdmit(trust.Node{Name: "n4", Key: "its key", Addr: "h:7000"}, "a token")
	b.AddReplaceSecrets(7, "another key")
	b.AddSetTicketKey("a key")
	b.AddSetLimits(Limits{Users: 7})
	b.AddSetACMEAccount(1, "a key")
	b.AddSetOrderProgress(2, OrderProgress{Failures: 1, Error: "why", NextAttempt: epoch, Refused: []RefusedName{{"n2", "why", epoch}}})
	b.AddSetCertificate(3, Certificate{Chain: []byte("chain"), Key: []byte("a key"), Directory: "https://ca", Expires: epoch})
	b.AddForgetExposed(4, "a key", 7)
	b.AddRequestOrder()
	b.AddSetVersion(Version)
	b.AddStartClosed()
	b.AddRevokeDetachedFiles()
	b.AddProgress(NotificationProgress{Key: "a key"})
	b.AddProgress(NotificationProgress{UpTo: 1 << 40, Deliveries: []Item{{"k", "v"}}, Devices: []DeviceReport{{User: "ann", Device: Item{"device:1", "a key"}, Gone: true}}})
	b.Add(parley.Request{Command: parley.ConfirmByLink{Secret: "a key"}})
	webhook := &parley.Actor{User: "#ops", Incarnation: 1 << 16, Credential: 1, ByToken: true}
	b.Add(parley.Request{As: webhook, Command: alertPostTo("#ops", "group", "down", "a,u,10,0,@ann")})
	b.Add(parley.Request{Command: parley.ConfirmAlerts{Room: "#ops", Selection: selection{Scope: selectAlert}.encode(), Undo: true}})
	b.AddApplyRetention("#ops")
	b.AddErase(Erasure{Copies: []StoredCopy{{4, 1 << 16}, {4, 2 << 16}}, Stored: 10})
	return b
}

// The bytes of entries are in the logs of running clusters. A change of this
// file needs a new version of the format.
func TestEntryGolden(t *testing.T) {
	var b strings.Builder
	entry := everyOp().Encode(epoch)
	b.WriteString(hex.Dump(entry))
	_, ops, err := decodeEntry(entry, 5, nil)
	if err != nil {
		t.Fatal(err)
	}
	for _, row := range commandTable.byKind {
		if !slices.ContainsFunc(ops, func(o op) bool { return rowOf(o.command) == row }) {
			t.Errorf("everyOp lacks a %v", row.structType)
		}
	}
	b.WriteString(hex.Dump(new(Batch).Encode(time.Unix(0, 0))))
	golden(t, "entry.golden", b.String())
}

func TestBatchIsReusable(t *testing.T) {
	b := new(Batch)
	one := parley.Request{Command: parley.Send{To: "bob", Body: "hi"}}
	b.Add(one)
	want := append([]byte(nil), b.Encode(epoch)...)
	if b.Size() != len(want) || b.Len() != 1 {
		t.Errorf("size %d, length %d of an entry of %d bytes", b.Size(), b.Len(), len(want))
	}
	b.Add(one)
	b.Encode(epoch.Add(1))
	b.Reset()
	if b.Len() != 0 || b.Size() != entryHeader {
		t.Errorf("after Reset: length %d, size %d", b.Len(), b.Size())
	}
	b.Add(one)
	if got := b.Encode(epoch); !bytes.Equal(got, want) {
		t.Errorf("after Reset:\n%x, want\n%x", got, want)
	}
	if n := testing.AllocsPerRun(100, func() {
		b.Reset()
		b.Add(one)
		b.Encode(epoch)
	}); n > 2 { // folding the name
		t.Errorf("%v allocations for a message", n)
	}
}

func TestBatchFull(t *testing.T) {
	b := new(Batch)
	for range MaxOps {
		if _, answered := b.Add(parley.Request{Command: parley.DeleteUser{Name: "bob"}}); answered {
			t.Fatalf("answered at %d", b.Len())
		}
	}
	if r, answered := b.Add(parley.Request{Command: parley.DeleteUser{Name: "bob"}}); !answered || r.Code != parley.CodeOverloaded {
		t.Errorf("beyond MaxOps: %v %v", r, answered)
	}
	if _, ops, err := decodeEntry(b.Encode(epoch), 1, nil); err != nil || len(ops) != MaxOps {
		t.Errorf("%d commands, %v", len(ops), err)
	}
}

func TestBatchAnswers(t *testing.T) {
	long := strings.Repeat("x", 65)
	longFolded := "#Ⱥ" + strings.Repeat("x", 61) // 64 bytes, and 65 in small letters: no node could read the entry
	for _, c := range []struct {
		r    parley.Request
		code parley.Code
	}{
		{parley.Request{Command: parley.CreateUser{}}, parley.CodeBadName},
		{parley.Request{Command: parley.CreateUser{Name: long}}, parley.CodeBadName},
		{parley.Request{Command: parley.CreateUser{Name: "a,b"}}, parley.CodeBadName},
		{parley.Request{Command: parley.CreateUser{Name: "a\uff0cb"}}, parley.CodeBadName}, // full-width comma
		{parley.Request{Command: parley.CreateUser{Name: "a b"}}, parley.CodeBadName},
		{parley.Request{Command: parley.CreateUser{Name: "a\x00b"}}, parley.CodeBadName},
		{parley.Request{Command: parley.CreateUser{Name: "a\xffb"}}, parley.CodeBadName},
		{parley.Request{Command: parley.DeleteUser{Name: "a b"}}, parley.CodeNoSuchUser},
		{parley.Request{Command: parley.Ack{User: ""}}, parley.CodeNoSuchUser},
		{parley.Request{Command: parley.Send{To: "a b"}}, parley.CodeNoSuchUser},
		{parley.Request{Command: parley.Send{To: longFolded}}, parley.CodeNoSuchUser},
		{parley.Request{Command: parley.CreateRoom{Name: longFolded, By: "bob"}}, parley.CodeBadName},
		{parley.Request{Command: parley.CreateRoom{Name: "#a\uff0ab", By: "bob"}}, parley.CodeBadName}, // full-width asterisk
		{parley.Request{Command: parley.Send{To: "bob", Body: "\xff"}}, parley.CodeBadText},
		{parley.Request{Command: parley.Send{From: "\xff", To: "bob"}}, parley.CodeBadText},
		{parley.Request{Command: parley.Send{From: long, To: "bob"}}, parley.CodeBadText},
		{parley.Request{Command: parley.Send{From: "#ops", To: "bob"}}, parley.CodeBadText},
		{parley.Request{Command: parley.Send{To: "bob", Body: strings.Repeat("x", maxText+1)}}, parley.CodeBodyTooLarge},
		{parley.Request{Seq: 1, Command: parley.CreateUser{Name: "bob"}}, parley.CodeBadRequest},
		{parley.Request{Session: sessionID(1, 1), Command: parley.CreateUser{Name: "bob"}}, parley.CodeBadRequest},
		{in(sessionID(1, 1), 2, 2, parley.CreateUser{Name: "bob"}), parley.CodeBadRequest},
		{parley.Request{}, parley.CodeUnsupported},
		{parley.Request{Command: parley.SetPassword{User: "ann", New: "secret"}}, parley.CodeUnsupported}, // no secret gets into the log
		{parley.Request{Command: parley.CreateUser{Name: "ann", Password: "secret"}}, parley.CodeBadRequest},
		{parley.Request{Command: parley.CreateUser{Name: "ann", Invite: "secret"}}, parley.CodeBadRequest},
		{parley.Request{Command: parley.StoreUser{Name: "ann", Verifier: long + long + long + long}}, parley.CodeBadRequest},
		{parley.Request{Command: parley.StorePassword{User: "ann"}}, parley.CodeBadRequest},
		{parley.Request{Command: parley.AddToken{User: "ann", Token: parley.Token{Label: long}}}, parley.CodeBadRequest},
		{parley.Request{Command: parley.AddToken{User: "ann", Token: parley.Token{Scope: 9}}}, parley.CodeBadRequest},
		{parley.Request{Command: parley.SetPolicy{Change: parley.Policy{Auth: 9}.AsChange()}}, parley.CodeBadRequest},
		{parley.Request{As: &parley.Actor{User: "a,b", Incarnation: 1}, Command: parley.DeleteUser{Name: "ann"}}, parley.CodeUnauthenticated},
		{parley.Request{As: &parley.Actor{User: "ann"}, Command: parley.DeleteUser{Name: "ann"}}, parley.CodeUnauthenticated},
	} {
		b := new(Batch)
		r, answered := b.Add(c.r)
		if !answered || r.Code != c.code || b.Len() != 0 {
			t.Errorf("%+v: %+v, answered %v, length %d", c.r, r, answered, b.Len())
		}
		if r.Code != parley.CodeUnsupported && r.Detail == "" {
			t.Errorf("%+v: %v without detail", c.r, r.Code)
		}
	}
}

func TestCheckEntry(t *testing.T) {
	entry := everyOp().Encode(epoch)
	if err := checkEntry(entry); err != nil {
		t.Fatal(err)
	}
	for i := range entry {
		for bit := range 8 {
			bad := bytes.Clone(entry)
			bad[i] ^= 1 << bit
			if checkEntry(bad) == nil {
				t.Fatalf("bit %d of byte %d flipped: not noticed", bit, i)
			}
		}
	}
	for n := range entry {
		if checkEntry(entry[:n]) == nil {
			t.Fatalf("cut at %d: not noticed", n)
		}
	}
}

// FuzzEntry: no bytes make the decoder panic, and each of its errors says whether the entry is
// damaged or too new.
func FuzzEntry(f *testing.F) {
	f.Add(everyOp().Encode(epoch)[entryHeader:], uint16(everyOp().Len()))
	f.Add([]byte{}, uint16(0))
	f.Fuzz(func(t *testing.T, body []byte, n uint16) {
		b := Batch{buf: append(make([]byte, entryHeader), body...), n: int(n)}
		_, _, err := DescribeEntry(b.Encode(epoch), 1)
		if err != nil && !errors.Is(err, ErrEntry) && !errors.Is(err, ErrVersion) {
			t.Error(err)
		}
	})
}

// FuzzRecords: no stored value makes a reader panic, and what is well-formed is
// written as it was read.
func FuzzRecords(f *testing.F) {
	f.Add([]byte{1, 1, 0, 0, 0, 'x'})
	f.Add(make([]byte, 12))
	f.Fuzz(func(t *testing.T, p []byte) {
		same := func(what string, ok bool, again []byte) {
			if ok && !bytes.Equal(p, again) {
				t.Errorf("%s: read and written again:\n%x\n%x", what, p, again)
			}
		}
		u, displayName, ok := readMailbox("ann", p)
		same("user", ok, u.append(nil, string(displayName)))
		h, text, ok := readHeader(p)
		same("message", ok, append(h.append(nil), text...))
		s, ok := readSession(make([]byte, 16), p)
		same("session", ok, s.append(nil))
		r, ok := readRaftMeta(p)
		same("raft", ok, r.append(nil))
		c, ok := readCounts(p)
		same("counts", ok, c.append(nil))
	})
}

// What is stored is read by later versions. A change of this file needs a new
// version of the format.
func TestCheckpointGolden(t *testing.T) {
	f := start(t, Config{})
	f.ApplyBatch([]*raft.Log{
		entryOf(t, 2, epoch, parley.Request{Command: parley.DeleteUser{Name: "bob"}}),
		entryOf(t, 3, epoch.Add(time.Second),
			in(sessionID(2, 1), 1, 0, parley.CreateUser{Name: "Zoë"}),
			in(sessionID(2, 1), 2, 0, parley.Send{From: "Bob", To: "zoë", Body: "hello"}),
			in(sessionID(2, 1), 3, 1, parley.Send{To: "zoë", Body: "world"}),
			in(sessionID(2, 1), 4, 1, parley.CreateUser{Name: "a,b"}),
			parley.Request{Command: parley.Ack{User: "zoë", UpTo: parley.MessageID(position(3, 1))}},
			parley.Request{Command: parley.CreateUser{Name: "ann"}}),
		{Index: 4, Term: 2, Type: raft.LogConfiguration, Data: raft.EncodeConfiguration(raft.Configuration{Servers: []raft.Server{{ID: "uuid", Address: "n1"}}})},
		{Index: 5, Term: 2, Type: raft.LogCommand, Data: entryBytes(func(b *Batch) {
			b.AddSetNode(parley.Node{ID: "n1", Server: "uuid", Client: "h:3000", Peer: "h:7000", BinaryVersion: "v1.2.0", MaxVersion: 3})
		})},
	})
	if err := f.Checkpoint(t.Context()); err != nil {
		t.Fatal(err)
	}
	var b strings.Builder
	err := f.st.db.View(func(tx *bbolt.Tx) error {
		return tx.ForEach(func(name []byte, bucket *bbolt.Bucket) error {
			return bucket.ForEach(func(k, v []byte) error {
				fmt.Fprintf(&b, "%s %q\n%s", name, k, hex.Dump(v))
				return nil
			})
		})
	})
	if err != nil {
		t.Fatal(err)
	}
	golden(t, "checkpoint.golden", b.String())
}

func entryBytes(fill func(*Batch)) []byte {
	b := new(Batch)
	fill(b)
	return b.Encode(epoch)
}
