package fsm

import (
	"encoding/binary"
	"errors"
	"math/rand/v2"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/trust"
)

// The two tables must agree: each command of package parley is logged, or is replaced before that.
func TestEveryRequestHasARow(t *testing.T) {
	for number := range 256 {
		spec, ok := parley.SpecByNumber(uint8(number))
		switch spec.Command.(type) {
		case parley.Send, parley.CreateUser, parley.SetPassword, parley.ResetPassword, parley.LinkSSOIdentity, parley.Refuse:
			continue
		}
		if ok && commandTable.byRequest[reflect.TypeOf(spec.Command)] == nil {
			t.Errorf("%T has no row in commandTable", spec.Command)
		}
	}
	for request, row := range commandTable.byRequest {
		_, inRoom := row.newCommand().(roomCommand)
		if row.rights.Access == 0 || inRoom != (row.rights.Access == parley.AccessRoomRole) {
			t.Errorf("%v has access %d, and is a roomCommand: %v", request, row.rights.Access, inRoom)
		}
	}
	if len(commandTable.byType) != len(commandTable.byKind) {
		t.Error("a type has two rows")
	}
}

// Rights are looked up by the case-folded name. If a check left "Ann" as it is, nobody of that name
// would have a password, and every client could use the command.
func TestChecksFoldTheNamesThatDecideRights(t *testing.T) {
	g := generator{rand.New(rand.NewPCG(1, 1)), "BOB", 3}
	for request, row := range commandTable.byRequest {
		if access := row.rights.Access; access == parley.AccessPublic || access >= parley.AccessAdministrator {
			continue
		}
		accepted := 0
		for range 1000 {
			value := reflect.New(request).Elem()
			g.fill(value)
			c, rep := checkRequest(value.Interface().(parley.Command), actor{})
			if rep.refused() {
				continue
			}
			accepted++
			user := c.(clientCommand).Key()
			if inRoom, ok := c.(roomCommand); ok {
				user = inRoom.issuer()
			}
			if user != "ann" && user != "bob" {
				t.Fatalf("%v passes its check with the name %q", request, user)
			}
		}
		if accepted == 0 {
			t.Errorf("the generator makes no valid %v", request)
		}
	}
}

// unlistedRequest is a command that nobody has added to the table of rights.
type unlistedRequest struct{ parley.DeleteUser }

func TestCommandWithoutARowIsRefused(t *testing.T) {
	admin := &parley.Actor{Root: true}
	r, answered := new(Batch).Add(parley.Request{As: admin, Command: unlistedRequest{}})
	if !answered || r.Code != parley.CodeUnsupported {
		t.Errorf("without a row in either table: %+v", r)
	}

	// Not parallel, because it changes the table.
	row := rowOf(new(deleteUserCmd))
	defer func(rights parley.CommandSpec) { row.rights = rights }(row.rights)
	row.rights = parley.CommandSpec{}
	for _, as := range []actor{{}, {kind: asRoot}} {
		o := op{origin: origin{as: as}, command: new(deleteUserCmd)}
		if rep := authorize(newScript(t).f.st, &o); rep.code != parley.CodePermissionDenied {
			t.Errorf("without rights, as %s: %v", as.describe(), rep.code)
		}
	}
}

// A command whose check forgets to clamp a time must be refused, and not reach the log.
func TestCommandThatWouldChangeIsNotProposed(t *testing.T) {
	c := new(addTokenCmd)
	c.Token.Expires = time.Date(10_000, 1, 1, 0, 0, 0, 0, time.UTC)
	b := new(Batch)
	b.addLeaderCommand(c)
	_, ops, err := decodeEntry(b.Encode(epoch), 1, nil)
	want := &refusalCmd{parley.CodeBadRequest, refusedNotEncodable.reason}
	if err != nil || len(ops) != 1 || !reflect.DeepEqual(ops[0].command, want) {
		t.Errorf("%+v, %v", ops, err)
	}
}

// A node that skipped a field of a newer version would reach another state than its peers.
func TestUnknownFieldNeedsANewerBinary(t *testing.T) {
	b := Batch{n: 1}
	b.buf = appendString(new(op).appendHeader(b.entry(), rowOf(new(deleteUserCmd)).kind, nil), "\xa1\x61X\x01")
	if _, _, err := decodeEntry(b.Encode(epoch), 1, nil); !errors.Is(err, ErrVersion) {
		t.Errorf("got %v, want ErrVersion", err)
	}
}

// FuzzProposals fills each type of command with awkward values. Whatever a batch accepts, every
// node must decode as the value that the leader has checked, and must be able to apply.
func FuzzProposals(f *testing.F) {
	for seed := range uint64(40) {
		f.Add(seed, "a\xffb", int64(1)<<(seed+20))
	}
	f.Fuzz(func(t *testing.T, seed uint64, text string, number int64) {
		g := generator{rand.New(rand.NewPCG(seed, 0)), text, number}
		b := new(Batch)
		var want []op
		for n := range 256 {
			if spec, ok := parley.SpecByNumber(uint8(n)); ok {
				want = append(want, g.addRequest(t, b, spec.Command)...)
			}
		}
		progress, erasure := randomValue[NotificationProgress](g), randomValue[Erasure](g)
		b.AddProgress(progress)
		b.AddErase(erasure)
		want = append(want, op{command: &notificationProgressCmd{progress}}, op{command: &eraseCmd{erasure.Copies, erasure.Stored}})
		b.AddSetNode(randomValue[parley.Node](g))
		b.AddRemoveNode(g.string())
		b.AddJoinToken(trust.Token{Name: g.string(), Secret: g.string(), Expires: time.Unix(1<<31, 0)})
		b.AddAdmit(trust.Node{Name: g.string(), Key: g.string(), Addr: g.string()}, g.string())
		b.AddReplaceSecrets(1, g.string())
		b.AddSetTicketKey(g.string())
		b.AddSetLimits(randomValue[Limits](g))
		b.AddApplyRetention(g.string())
		b.AddSetOrderProgress(0, randomValue[OrderProgress](g))
		b.AddSetACMEAccount(1, g.string())
		b.AddSetCertificate(2, randomValue[Certificate](g))

		_, got, err := decodeEntry(b.Encode(epoch), 1, nil)
		if err != nil || len(got) != b.Len() {
			t.Fatalf("%d of %d commands decoded: %v", len(got), b.Len(), err)
		}
		for i := range want {
			got[i].pos = 0
			if !reflect.DeepEqual(got[i], want[i]) {
				t.Errorf("proposed %s\ndecoded  %s", want[i].describe(), got[i].describe())
			}
		}
		s, setup := newScript(t), new(Batch)
		setup.Add(parley.Request{Command: parley.CreateUser{Name: "Ann"}})
		setup.Add(parley.Request{Command: parley.CreateRoom{Name: "#Ops", By: "Ann"}})
		s.apply(setup)
		s.apply(b)
		if err := s.f.Close(); err != nil {
			t.Fatal(err)
		}
		s.f = s.open() // verifies the checkpoint
	})
}

// generator makes values at random: valid ones, those of the fuzzer, and those that the defaults
// of the CBOR library do not bring back.
type generator struct {
	*rand.Rand
	text   string
	number int64
}

// addRequest adds a command of the same type as zero, and returns the op that a node must decode
// for it, if there is one.
func (g generator) addRequest(t *testing.T, b *Batch, zero parley.Command) []op {
	value := reflect.New(reflect.TypeOf(zero)).Elem()
	g.fill(value)
	r := parley.Request{Command: value.Interface().(parley.Command)}
	if g.IntN(2) == 0 {
		r.As = new(randomValue[parley.Actor](g))
	}
	if g.IntN(2) == 0 {
		r.Session, r.Seq = sessionID(1, 1), 1+g.Uint64N(1<<40)
	}
	if answer, answered := b.Add(r); answered {
		if answer.Reason == parley.ReasonNotEncodable {
			t.Errorf("%+v passes its check, but is not encodable", r.Command)
		}
		return nil
	}
	want := op{sessionNumbers: sessionNumbers{session: r.Session, seq: r.Seq}}
	var rep reply
	want.as, rep = checkActor(r.As)
	if send, ok := r.Command.(parley.Send); ok && !rep.refused() {
		var c checkedSend
		c, rep = checkSend(send, r.As, nil)
		text := c.From + string(c.Attributes) + c.Body
		want.send = sendCmd{to: c.To, senderKey: c.senderKey, text: text, senderLen: len(c.From), attrLen: len(c.Attributes)}
	} else if !rep.refused() {
		want.command, rep = checkRequest(r.Command, want.as)
	}
	if rep.refused() {
		want.send, want.command = sendCmd{}, &refusalCmd{rep.code, rep.reason}
	}
	return []op{want}
}

func randomValue[T any](g generator) (v T) {
	g.fill(reflect.ValueOf(&v).Elem())
	return v
}

func (g generator) string() string {
	choices := []string{"", "", "Ann", "Ann", "#Ops", "#Ops", g.text, "\xff", "a\x00", strings.Repeat("x", 300)}
	return choices[g.IntN(len(choices))]
}

func (g generator) fill(v reflect.Value) {
	number := []int64{0, 0, 1, 2, -1, g.number}[g.IntN(6)]
	switch {
	case !v.CanSet():
	case v.Type() == reflect.TypeFor[time.Time]():
		zone := time.FixedZone("", g.IntN(200_000)-100_000)
		times := []time.Time{{}, time.Now(), time.Unix(number, 123_456_789).In(zone), time.Unix(-number, 0)}
		v.Set(reflect.ValueOf(times[g.IntN(len(times))]))
	case v.Type() == reflect.TypeFor[parley.Hash]():
		binary.BigEndian.PutUint64(v.Bytes(), uint64(number))
	case v.Kind() == reflect.String:
		v.SetString(g.string())
	case v.Kind() == reflect.Bool:
		v.SetBool(number > 0)
	case v.CanInt():
		v.SetInt(number)
	case v.CanUint():
		v.SetUint(uint64(number))
	case v.Kind() == reflect.Pointer:
		if g.IntN(2) == 0 {
			v.Set(reflect.New(v.Type().Elem()))
			g.fill(v.Elem())
		}
	case v.Kind() == reflect.Struct:
		for i := range v.NumField() {
			g.fill(v.Field(i))
		}
	case v.Kind() == reflect.Slice:
		length := g.IntN(3)
		if v.Type().Elem().Kind() == reflect.Uint64 && g.IntN(20) == 0 {
			length = 200_000
		}
		v.Set(reflect.MakeSlice(v.Type(), length, length))
		for i := range min(length, 3) {
			g.fill(v.Index(i))
		}
	default:
		panic("the generator cannot fill a " + v.Type().String())
	}
}
