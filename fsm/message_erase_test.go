package fsm

import (
	"bytes"
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/api/parley"
)

// TestEraseInSteps erases more messages than fit one step, while some of those already found are
// acknowledged and leave their mailbox.
func TestEraseInSteps(t *testing.T) {
	t.Parallel()
	l := newTestLog(t, start(t, Config{}))
	l.cmd(parley.CreateUser{Name: "ann"})
	l.cmd(parley.CreateUser{Name: "Carl"})
	const short, long = 400, 50
	for i := range short + long {
		body := "secret"
		if i >= short {
			body = strings.Repeat(body, 10_000)
		}
		l.cmd(parley.Send{From: "carl", To: "ann", Body: body})
		l.cmd(parley.Send{From: "ann", To: "carl", Body: "stays"})
	}
	erased := 0
	for from, more := parley.MessageID(0), true; more; more = from != 0 {
		l.checkpoint()
		e, err := l.f.FindErasure("CARL", from)
		if err != nil || len(e.Copies) > maxEraseCopies+copyMask || e.Stored > maxEraseBytes+copyMask*(64<<10) {
			t.Fatalf("a step has %d copies with %d bytes: %v", len(e.Copies), e.Stored, err)
		}
		l.cmd(parley.Ack{User: "ann", UpTo: from})
		var b Batch
		b.AddErase(e)
		l.index++
		l.f.Apply(&raft.Log{Index: l.index, Term: 1, Type: raft.LogCommand, Data: b.Encode(l.now)})
		from, erased = e.Next, erased+e.Messages
	}
	_, backup := backUp(l, nil)
	left := bytes.Count(backup, []byte("secret"))
	others := bytes.Count(backup, []byte("stays"))
	if erased != short+long || left > 0 || others != 3*erased {
		t.Errorf("%d messages were erased; %d words are left, and %d copies of other messages", erased, left, others)
	}
	l.cmd(parley.CreateUser{Name: "bob"})
	l.checkpoint()
	if len(l.f.st.redacted) > 0 {
		t.Errorf("%d erased positions stay in memory", len(l.f.st.redacted))
	}
}

// TestDeletedByIsInBackupsAndCannotBeForged: only a redaction sets the attribute.
func TestDeletedByIsInBackupsAndCannotBeForged(t *testing.T) {
	s := newScript(t)
	for _, line := range []string{
		"create Mara", "create Jonas", "room mara #ops open 0", "role jonas #ops _ member",
		"send jonas #ops rude", "say redaction 5.0 mara #ops _",
	} {
		s.line(line)
	}
	s.l.cmd(parley.Send{From: "jonas", To: "#ops", Body: "forged", Attributes: "deleted-by=Mara\n"})
	set, _ := backUp(s.l, nil)
	var got []string
	_, err := VerifyBackup(set, func(m parley.Message) { got = append(got, m.Attributes.Get(parley.AttrDeletedBy)) })
	if want := []string{"Mara", "", ""}; err != nil || !slices.Equal(got, want) {
		t.Errorf("deleted by %q, %v; want %q", got, err, want)
	}
}

// TestReportForgetsTheWordsOfItsMessage: a report names each word after an @, also if it is no user.
func TestReportForgetsTheWordsOfItsMessage(t *testing.T) {
	t.Parallel()
	for _, end := range []string{"by ann say redaction 3.0 ann #ops _", "erase ann", "by ann unroom ann #ops"} {
		s := newScript(t)
		for _, line := range []string{
			"register ann hash", "by ann room ann #ops open 0", "by ann urgent ann #ops @secret", "by ann say cancel 3.0 ann #ops _", end,
		} {
			s.line(line)
		}
		if _, backup := backUp(s.l, nil); bytes.Contains(backup, []byte("secret")) {
			t.Errorf("the state has the text after %q", end)
		}
	}
}
