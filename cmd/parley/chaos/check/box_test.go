package check_test

import (
	"strings"
	"testing"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/cmd/parley/chaos/check"
)

// If two readers see different messages with the same ID, they see different orders.
func TestOneMessageHasAnID(t *testing.T) {
	l := check.NewLog()
	for range 2 {
		l.Acknowledge(aliceToBob, l.Send(aliceToBob), 0)
		l.Acknowledge(carolToBob, l.Send(carolToBob), 0)
	}
	one, two := l.Reader("one", "bob"), l.Reader("two", "bob")
	one.Deliver(message(aliceToBob, 1, 1))
	two.Deliver(message(aliceToBob, 1, 1))
	one.Deliver(message(aliceToBob, 2, 2))
	one.Deliver(message(carolToBob, 1, 3))
	if v := l.Verdict(); v.Reordered != 0 {
		t.Errorf("%v %q", v, l.Problems())
	}
	two.Deliver(message(carolToBob, 2, 2))
	if v := l.Verdict(); v.Reordered != 1 || !strings.Contains(l.Problems()[0], "which is another message") {
		t.Errorf("%v %q", v, l.Problems())
	}
}

func TestTimeGoesBack(t *testing.T) {
	l := check.NewLog()
	r := l.Reader("r", "bob")
	for i, sec := range []int64{5, 5, 4} {
		n := l.Send(aliceToBob)
		m := message(aliceToBob, n, parley.MessageID(i+1))
		m.Time = time.Unix(sec, 0)
		r.Deliver(m)
		if v := l.Verdict(); (v.Reordered != 0) != (sec == 4) {
			t.Errorf("second %d: %v %q", sec, v, l.Problems())
		}
	}
}

// A new user must not get messages that were acknowledged before the user was created.
func TestPreviousUser(t *testing.T) {
	l := check.NewLog()
	l.Creating("bob")(10)
	l.Acknowledge(aliceToBob, l.Send(aliceToBob), 0) // read
	l.Acknowledge(aliceToBob, l.Send(aliceToBob), 0) // not read, and gone
	under := l.Send(aliceToBob)                      // under way when bob is created again
	r := l.Reader("r", "bob")
	r.Deliver(message(aliceToBob, 1, 11))
	if l.Missing() != 1 {
		t.Errorf("missing: %d", l.Missing())
	}
	deleted := l.Deleting("bob")
	deleted()
	if v := l.Verdict(); !v.OK() || l.Missing() != 0 {
		t.Errorf("unread mail of a deleted user counts as lost: %v %q", v, l.Problems())
	}
	created := l.Creating("bob")
	l.Acknowledge(aliceToBob, under, 0)
	created(20)
	r.Deliver(message(aliceToBob, under, 21))
	if v := l.Verdict(); !v.OK() {
		t.Errorf("%v %q", v, l.Problems())
	}
	l.Reader("another", "bob").Deliver(message(aliceToBob, 2, 22))
	if v := l.Verdict(); v.Phantom != 1 || !strings.Contains(l.Problems()[0], "previous user") {
		t.Errorf("%v %q", v, l.Problems())
	}
	l.Acknowledge(aliceToBob, l.Send(aliceToBob), 0)
	if l.Missing() != 1 {
		t.Error("mail after the deletion may be lost")
	}
}
