package fsm

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/parley-chat/parley/api/parley"
)

// TestQuotas searches random schedules for an attack after which legitimate users can no longer
// send messages, or have lost more history than the quotas allow. For just under an hour, attackers
// fill each limit to the last byte. The victims ann, bob and cat have passwords, and ann has
// replied to bob.
func TestQuotas(t *testing.T) {
	t.Parallel()
	for seed := range *schedules / 50 {
		f, err := NewInMemory(Config{})
		if err != nil {
			t.Fatal(err)
		}
		a := &attack{testLog: newTestLog(t, f), rng: rand.New(rand.NewPCG(uint64(seed), 80))}
		a.prepare()
		for range 20 + a.rng.IntN(200) {
			a.act()
		}
		if problem := a.check(); problem != "" {
			for _, line := range a.trace {
				t.Log(line)
			}
			t.Fatalf("seed %d, attackers have logins: %v, %+v: %s", seed, a.logins, a.f.Limits(), problem)
		}
	}
}

func TestNewConversationsKeepTheirMessagesWhenHistoryIsFull(t *testing.T) {
	f, err := NewInMemory(Config{})
	if err != nil {
		t.Fatal(err)
	}
	a := &attack{testLog: newTestLog(t, f)}
	a.setLimits(Limits{MailBytes: 16 << 20})
	ann := a.register("ann")
	a.register("bob")
	a.as(ann, parley.CreateRoom{Name: "#old", By: "ann"})
	for f.st.directory.get("#old").lastDropped == 0 {
		if r := a.say(ann, "#old", 1000); r.Code != parley.CodeOK {
			t.Fatal(r)
		}
	}
	if used, quota := f.HistorySpace(); used < quota/100*99 {
		t.Errorf("a full history uses %d of %d bytes", used, quota)
	}
	old := f.st.directory.get("#old").count()

	a.as(ann, parley.CreateRoom{Name: "#incident", By: "ann"})
	for range 1700 {
		a.say(ann, "#incident", 100)
	}
	for range 50 {
		a.say(ann, "bob", 100)
	}
	for name, want := range map[string]int{"#old": int(old), "#incident": 1700, dmName("ann", "bob"): 50, dmName("bob", "ann"): 50} {
		if kept := int(f.st.directory.get(name).count()); kept != want {
			t.Errorf("%q keeps %d of %d messages", name, kept, want)
		}
	}

	// The large room must not pay for the reserve, although it can evict only whole messages.
	before := f.st.directory.get("#old").space()
	for range 500 {
		a.say(ann, "#old", 1001)
	}
	if after := f.st.directory.get("#old").space(); after < before-space(2, 2000) || after > before+before/16 {
		t.Errorf("the large room has gone from %d to %d bytes", before, after)
	}
}

// attack is one random schedule of TestQuotas.
type attack struct {
	*testLog
	rng    *rand.Rand
	logins bool // attackers can register users with passwords
	full   bool // Limits.MailBytes is small enough to be exhausted

	ann, bob, cat *parley.Actor
	attackers     []*parley.Actor // the attackers' users; Incarnation is 0 for one without a password
	until         time.Time
	trace         []string

	said     uint64 // position of the last message that #ops had before the attack
	messages int    // number of messages in #ops before the attack
	bytes    uint64 // their total size
}

func (a *attack) register(name string) *parley.Actor {
	r := a.cmd(parley.StoreUser{Name: name, Verifier: "v"})
	if r.Code != parley.CodeOK {
		return nil
	}
	return &parley.Actor{User: name, Incarnation: r.Incarnation, Credential: uint64(r.Incarnation)}
}

// as runs a command as a user: logged in if the user has a password, and otherwise anonymously.
func (a *attack) as(who *parley.Actor, c parley.Command) parley.Result {
	a.t.Helper()
	if who.Incarnation == 0 {
		return a.cmd(c)
	}
	return a.do(parley.Request{As: who, Command: c})[0]
}

func (a *attack) say(who *parley.Actor, to string, size int) parley.Result {
	return a.as(who, parley.Send{From: who.User, To: to, Body: strings.Repeat("x", size)})
}

const attackBody = 1000 // bytes of the longest message

func (a *attack) prepare() {
	a.logins, a.full = a.rng.IntN(2) == 0, a.rng.IntN(2) == 0
	a.now = a.now.Add(time.Duration(a.rng.Int64N(int64(time.Hour))))
	a.until = a.now.Add(time.Hour - 1)
	limits := Limits{
		Users:           1100,
		BodyBytes:       attackBody,
		MailboxMessages: 64 + a.rng.Uint64N(400),
		MailboxBytes:    50_000 + a.rng.Uint64N(100_000),
		MailBytes:       1 << 30,
	}
	if a.full {
		limits.Users, limits.MailBytes = 200, 1_600_000 // reserves 1,000 bytes for each user's mailbox
	}
	a.setLimits(limits)
	a.ann, a.bob, a.cat = a.register("ann"), a.register("bob"), a.register("cat")
	a.say(a.bob, "ann", 1)
	a.say(a.ann, "bob", 1)
	a.as(a.ann, parley.CreateRoom{Name: "#ops", By: "ann"})
	a.as(a.bob, parley.SetRole{Room: "#ops", By: "bob", Role: parley.RoomMember})
	size := 1 + a.rng.IntN(attackBody)
	for a.f.st.directory.get("#ops").lastDropped == 0 { // fill the room until it drops a message
		a.said = uint64(a.say(a.bob, "#ops", size).Message)
	}
	a.messages, a.bytes = a.kept()
}

// kept returns how many of the messages from before the attack #ops still has, and their size.
func (a *attack) kept() (messages int, bytes uint64) {
	box := a.f.st.directory.get("#ops")
	if messages = a.f.st.directory.countUpTo(box, a.said); messages > 0 {
		bytes = a.f.st.endOffset(box, messages-1) - box.removedBytes
	}
	a.f.st.endReadTx()
	return messages, bytes
}

func (a *attack) act() {
	if len(a.attackers) == 0 || a.rng.IntN(20) == 0 {
		n := []int{1, 10, 1000}[a.rng.IntN(3)]
		for range n {
			name := fmt.Sprint("eve", a.index)
			attacker := &parley.Actor{User: name}
			if a.logins && a.rng.IntN(2) == 0 {
				attacker = a.register(name)
			} else if a.cmd(parley.CreateUser{Name: name}).Code != parley.CodeOK {
				attacker = nil
			}
			if attacker == nil {
				break
			}
			a.attackers = append(a.attackers, attacker)
		}
		a.trace = append(a.trace, fmt.Sprintf("%v %d attackers", a.now.Sub(epoch), len(a.attackers)))
		if len(a.attackers) == 0 {
			return
		}
	}
	who := a.attackers[a.rng.IntN(len(a.attackers))]
	room := fmt.Sprint("#r", a.rng.IntN(10))
	what := ""
	switch a.rng.IntN(11) {
	case 0:
		a.now = a.now.Add(time.Duration(a.rng.Int64N(int64(20 * time.Minute))))
		if a.rng.IntN(2) == 0 {
			a.now = a.now.Truncate(time.Hour).Add(time.Hour) // the new members' quota resets on the hour
		}
		if a.now.After(a.until) {
			a.now = a.until
		}
	case 1:
		what = "create " + room
		a.as(who, parley.CreateRoom{Name: room, By: who.User})
	case 2, 3:
		what = "all join #ops"
		for _, h := range a.attackers {
			a.as(h, parley.SetRole{Room: "#ops", By: h.User, Role: parley.RoomMember})
		}
	case 4:
		what = "leave #ops"
		a.as(who, parley.SetRole{Room: "#ops", By: who.User, Role: parley.RoomNobody})
	default:
		to := []string{"#ops", "#ops", "ann", "cat", room, a.attackers[a.rng.IntN(len(a.attackers))].User}[a.rng.IntN(6)]
		if strings.HasPrefix(to, "#r") {
			a.as(who, parley.SetRole{Room: to, By: who.User, Role: parley.RoomMember})
		}
		what = "fill " + to
		a.fill(who, to)
	}
	a.trace = append(a.trace, fmt.Sprintf("%v %s: %s", a.now.Sub(epoch), who.User, what))
}

// fill sends up to 500 messages, and halves their size after each refusal. It stops early if even
// an empty message is refused.
func (a *attack) fill(who *parley.Actor, to string) {
	for size, n := a.rng.IntN(attackBody+1), a.rng.IntN(500); n > 0; n-- {
		if a.say(who, to, size).Code == parley.CodeOK {
			continue
		}
		if size == 0 {
			return
		}
		size /= 2
	}
}

func (a *attack) check() string {
	messages, bytes := a.kept()
	switch {
	case uint64(a.messages) == a.f.Limits().MailboxMessages && 8*messages < 7*a.messages:
		return fmt.Sprintf("#ops has %d of %d messages", messages, a.messages)
	case uint64(a.messages) < a.f.Limits().MailboxMessages && 8*(bytes+2*attackBody) < 7*a.bytes:
		return fmt.Sprintf("#ops has %d of %d bytes", bytes, a.bytes)
	}
	half := a.f.Limits().MailBytes / 2
	if unread := space(a.f.st.messages, a.f.st.textBytes) - a.f.st.historySpace; unread > half || a.f.st.historySpace > half {
		return fmt.Sprintf("%d bytes of unread mail and %d of history", unread, a.f.st.historySpace)
	}
	if r := a.say(a.bob, "#ops", 10); r.Code != parley.CodeOK {
		return fmt.Sprintf("bob in #ops: %+v", r)
	}
	if a.logins && a.full { // ann's reserved space may be full of spam until she reads it
		a.as(a.ann, parley.Ack{User: "ann", UpTo: 1 << 60})
	}
	if !a.logins {
		a.as(a.ann, parley.CreateRoom{Name: "#new", By: "ann"})
		for range 3 {
			a.say(a.ann, "#new", 10)
		}
		if r := a.f.history(parley.History{Of: "#new", By: "ann"}); len(r.Messages) != 3 {
			return fmt.Sprintf("a new room keeps %d of 3 messages", len(r.Messages))
		}
	}
	r := a.say(a.bob, "ann", 10)
	if r.Code != parley.CodeOK {
		return fmt.Sprintf("bob to ann: %+v", r)
	}
	dm := a.f.history(parley.History{Of: "bob", By: "ann"})
	if len(dm.Messages) == 0 || dm.Messages[len(dm.Messages)-1].ID != r.Message {
		return fmt.Sprintf("ann's DM history with bob lacks the last message: %+v", dm)
	}
	if r := a.say(a.cat, "ann", 10); !a.logins && r.Code != parley.CodeOK { // cat is a user to whom ann has never replied
		return fmt.Sprintf("cat to ann: %+v", r)
	}
	return ""
}
