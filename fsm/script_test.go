package fsm

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/api/parley"
)

// TestScripts runs the golden tests in testdata/*.script. Each line is a command or a query, and
// the indented lines below it are its expected output, which -update rewrites. A line may begin
// with "in SESSION SEQ ANSWERED" to run in a session. Session IDs are written INDEX.NUMBER, and
// incarnations and message IDs INDEX.POSITION. Each script runs three times: as it is, with a
// checkpoint after each line, and with a restart after each line.
func TestScripts(t *testing.T) {
	t.Parallel()
	paths, err := filepath.Glob("testdata/*.script")
	if err != nil || len(paths) == 0 {
		t.Fatal(paths, err)
	}
	for _, path := range paths {
		for _, between := range []string{"", "checkpoint", "restart"} {
			name := strings.TrimSuffix(filepath.Base(path), ".script") + "/" + between
			t.Run(name, func(t *testing.T) {
				s := newScript(t)
				golden(t, filepath.Base(path), s.run(path, between))
				if err := s.f.Close(); err != nil {
					t.Fatal(err)
				}
				checkChangesAreStored(t, s.f)
			})
		}
	}
}

// script interprets the lines of a test script against one FSM.
type script struct {
	t   *testing.T
	dir string
	f   *FSM
	l   *testLog

	lastUrgent parley.MessageID                 // what "last" stands for in place of an ID
	seen       map[string]parley.AlertSelection // see script.alert
}

// newScript returns a script with an empty state.
func newScript(t *testing.T) *script {
	s := &script{t: t, dir: t.TempDir(), seen: make(map[string]parley.AlertSelection)}
	s.f = s.open()
	t.Cleanup(func() { s.f.Close() }) // closing twice is harmless
	s.l = newTestLog(t, s.f)
	return s
}

func (s *script) open() *FSM {
	now := func() time.Time { return s.l.now }
	f, err := Open(Config{Dir: s.dir, Now: now, Fatal: func(err error) { s.t.Error(err) }})
	if err != nil {
		s.t.Fatal(err)
	}
	return f
}

func (s *script) run(path, between string) string {
	file, err := os.Open(path)
	if err != nil {
		s.t.Fatal(err)
	}
	defer file.Close()
	var out strings.Builder
	for lines := bufio.NewScanner(file); lines.Scan(); {
		line := lines.Text()
		switch {
		case strings.HasPrefix(line, "\t"):
			continue // expected output, which is generated anew
		case line == "" || line[0] == '#':
			out.WriteString(line + "\n")
			continue
		}
		out.WriteString(line + "\n")
		for _, l := range strings.Split(strings.TrimSuffix(s.line(line), "\n"), "\n") {
			if l != "" {
				out.WriteString("\t" + l + "\n")
			}
		}
		if between != "" {
			s.line(between)
		}
	}
	return out.String()
}

// line executes one line of a script, and returns its output.
func (s *script) line(line string) string {
	w := strings.Fields(line)
	var r parley.Request
	if w[0] == "as" && len(w) > 5 && w[4] == "in" { // the prefixes "as" and "in" may come in either order
		w = append(append(append([]string(nil), w[4:8]...), w[:4]...), w[8:]...)
	}
	if w[0] == "in" {
		r.Session, r.Seq, r.Answered = s.session(w[1]), s.num(w[2]), s.num(w[3])
		w = w[4:]
	}
	if w[0] == "as" { // "as admin", or "as USER INCARNATION CREDENTIAL"
		if w[1] == "admin" {
			r.As = &parley.Actor{Root: true}
			w = w[2:]
		} else {
			r.As = &parley.Actor{User: w[1], Incarnation: parley.Incarnation(s.pos(w[2])), Credential: s.credential(w[3])}
			r.As.ByToken = w[3] != "" && !strings.Contains(w[3], ".")
			w = w[4:]
		}
	}
	if w[0] == "by" { // "by USER", who has logged in with the password
		a, _ := s.f.Account(w[1])
		r.As = &parley.Actor{User: a.Name, Incarnation: a.Incarnation, Credential: a.Changed}
		w = w[2:]
	}
	for i := range w { // "_" stands for the empty string, and x*N for x repeated N times
		w[i] = strings.TrimSuffix(w[i], "_")
		if a, b, ok := strings.Cut(w[i], "*"); ok && len(a) == 1 {
			w[i] = strings.Repeat(a, int(s.num(b)))
		}
	}
	if output, ok := s.urgent(r, w); ok {
		return output
	}
	if output, ok := s.alert(r, w); ok {
		return output
	}
	switch w[0] {
	case "create":
		r.Command = parley.CreateUser{Name: w[1]}
	case "delete":
		r.Command = parley.DeleteUser{Name: w[1]}
	case "send":
		r.Command = parley.Send{From: w[1], To: w[2], Body: strings.Join(w[3:], " ")}
	case "say": // arguments: KIND RE FROM TO TEXT
		values := map[string]string{parley.AttrKind: w[1], parley.AttrRe: parley.MessageID(s.pos(w[2])).String()}
		r.Command = parley.Send{From: w[3], To: w[4], Body: strings.Join(w[5:], " "), Attributes: parley.MakeAttributes(values)}
	case "keyed": // arguments: #ROOM KEY TEXT; a leading ! in the key makes the message urgent
		values := map[string]string{parley.AttrKind: parley.KindNotice, parley.AttrKey: w[2]}
		if strings.HasPrefix(w[2], "!") {
			values[parley.AttrUrgent] = "true"
		}
		r.Command = parley.Send{To: w[1], Body: strings.Join(w[3:], " "), Attributes: parley.MakeAttributes(values)}
	case "alerts": // arguments: #ROOM GROUP ALERTS TEXT; ALERTS is as for alertPostTo, with + for a space
		r.Command = alertPostTo(w[1], w[2], strings.Join(w[4:], " "), strings.ReplaceAll(w[3], "+", " "))
	case "urgent": // arguments: FROM TO TEXT
		r.Command = parley.Send{From: w[1], To: w[2], Body: strings.Join(w[3:], " "), Attributes: "urgent=true\n"}
	case "system": // arguments: FROM TO TEXT
		r.Command = parley.Send{From: w[1], To: w[2], Body: strings.Join(w[3:], " "), Attributes: "system=true\nvia=ntfy\n"}
	case "pushhosts":
		r.Command = parley.SetPolicy{Change: parley.Policy{PushHosts: parley.PushHosts(w[1])}.AsChange()}
	case "file":
		return s.file(r, w)
	case "download":
		return s.download(w)
	case "filepolicy": // arguments: the byte limits for one file, for one user, and for the cluster
		r.Command = parley.SetPolicy{Change: parley.Policy{
			FileSize: int64(s.num(w[1])), FilesPerUser: int64(s.num(w[2])), Files: int64(s.num(w[3])),
		}.AsChange()}
	case "setprofile": // arguments: USER KEY VALUE
		r.Command = parley.SetProfile{User: w[1], Item: w[2], Value: w[3]}
	case "mark":
		r.Command = parley.Mark{User: w[1], Conversation: w[2], UpTo: parley.MessageID(s.pos(w[3]))}
	case "ackrooms":
		r.Command = parley.Ack{User: w[1], UpTo: parley.MessageID(s.pos(w[2])), Rooms: true}
	case "ack":
		r.Command = parley.Ack{User: w[1], UpTo: parley.MessageID(s.pos(w[2]))}
	case "room": // arguments: BY #ROOM MODE RETENTION_MESSAGES[/DAYS] TOPIC
		r.Command = parley.CreateRoom{By: w[1], Name: w[2], Settings: s.settings(w[3:])}
	case "setroom":
		r.Command = parley.SetRoom{By: w[1], Name: w[2], Change: s.settings(w[3:]).AsChange()}
	case "unroom":
		r.Command = parley.DeleteRoom{By: w[1], Name: w[2]}
	case "role": // arguments: BY #ROOM USER ROLE
		role := parley.RoomRole(0)
		for role.String() != w[4] {
			role++
		}
		r.Command = parley.SetRole{By: w[1], Room: w[2], User: w[3], Role: role}
	default:
		if r.Command = s.account(w); r.Command == nil {
			return s.other(w)
		}
	}
	if w[0] == "urgent" {
		s.lastUrgent = parley.MessageID(position(s.l.index+1, 0))
	}
	var b Batch
	if answer, answered := b.Add(r); answered {
		return "without the log: " + s.result(answer)
	}
	return s.apply(&b)
}

func (s *script) apply(b *Batch) string {
	s.l.index++
	l := &raft.Log{Index: s.l.index, Term: 1, Type: raft.LogCommand, Data: b.Encode(s.l.now)}
	return s.result(s.f.Apply(l).(Results).At(0))
}

// other executes the script lines that are not client commands: queries, the leader's own
// commands, and control of the test.
func (s *script) other(w []string) string {
	var b Batch
	switch w[0] {
	case "time": // moves the clock by a duration, which may be negative
		d, err := time.ParseDuration(w[1])
		if err != nil {
			s.t.Fatal(err)
		}
		s.l.now = s.l.now.Add(d)
		return ""
	case "limits": // the arguments set the fields of Limits below, in order; 0 is the default
		b.AddSetLimits(Limits{
			BodyBytes:       s.num(w[1]),
			MailboxMessages: s.num(w[2]),
			MailboxBytes:    s.num(w[3]),
			MailBytes:       s.num(w[4]),
			Users:           s.num(w[5]),
			SessionBytes:    s.num(w[6]),
		})
		return s.apply(&b)
	case "member":
		b.AddSetNode(parley.Node{ID: w[1], Server: w[2], Client: w[3], Peer: w[4], MaxVersion: Version})
		return s.apply(&b)
	case "unmember":
		b.AddRemoveNode(w[1])
		return s.apply(&b)
	case "members":
		var out strings.Builder
		for _, m := range s.f.Nodes() {
			fmt.Fprintf(&out, "%s server=%s\n", m.ID, m.Server)
		}
		return out.String()
	case "users":
		q := parley.Users{Pattern: w[1]}
		if len(w) > 2 {
			q.After, q.Limit = w[2], int(s.num(w[3]))
		}
		return s.result(s.f.listUsers(q))
	case "inbox":
		q := parley.Inbox{User: w[1]}
		if len(w) > 2 {
			q.After, q.Limit = parley.MessageID(s.pos(w[2])), int(s.num(w[3]))
		}
		return s.result(s.f.inbox(q))
	case "tokens":
		return s.tokens(w[1])
	case "progress": // arguments: UP_TO PUSH_KEY DELIVERY
		b.AddProgress(NotificationProgress{UpTo: parley.MessageID(s.pos(w[1])), Key: w[2], Deliveries: []Item{{w[3], w[3]}}})
		return s.apply(&b)
	case "notifications":
		return s.notifications()
	case "device":
		return s.reportDevice(w)
	case "devices":
		return s.devices(w[1])
	case "profile":
		return s.result(s.f.getProfile(parley.GetProfile{User: w[1]}))
	case "rooms":
		return s.result(s.f.listRooms(parley.Rooms{}))
	case "show":
		return s.result(s.f.showRoom(parley.ShowRoom{Name: w[1]}))
	case "conversations": // arguments: USER BEFORE LIMIT
		q := parley.Conversations{User: w[1], Before: parley.MessageID(s.pos(w[2])), Limit: int(s.num(w[3]))}
		return s.result(s.f.conversations(q))
	case "erase": // argument: USER
		if err := s.f.checkpoint(); err != nil {
			return err.Error()
		}
		messages := 0
		for from, more := parley.MessageID(0), true; more; more = from != 0 {
			e, err := s.f.FindErasure(w[1], from)
			if err != nil {
				return err.Error()
			}
			b.AddErase(e)
			from, messages = e.Next, messages+e.Messages
		}
		s.apply(&b)
		return fmt.Sprint("erased ", messages)
	case "revokefiles": // as a compaction does
		b.AddRevokeDetachedFiles()
		return s.apply(&b)
	case "trim": // applies retention to all rooms, as the leader does periodically
		for _, name := range s.f.RoomsPastRetention(10) {
			b.AddApplyRetention(name)
		}
		if b.Len() == 0 {
			return "no room is past retention"
		}
		return s.apply(&b)
	case "history", "assent": // arguments: BY CONVERSATION AFTER BEFORE LIMIT; "assent" sets AsSent
		return s.result(s.f.history(parley.History{
			By:     w[1],
			Of:     w[2],
			After:  parley.MessageID(s.pos(w[3])),
			Before: parley.MessageID(s.pos(w[4])),
			Limit:  int(s.num(w[5])),
			AsSent: w[0] == "assent",
		}))
	case "watched": // arguments: USER AFTER
		return s.result(s.f.Watched(w[1], parley.MessageID(s.pos(w[2])), 0, 0, nil))
	case "invites":
		return s.invites()
	case "accounts":
		return s.accounts()
	case "announce":
		return s.announce()
	case "checkpoint":
		if err := s.f.Checkpoint(context.Background()); err != nil {
			s.t.Fatal(err)
		}
		return ""
	case "restart":
		if err := s.f.Close(); err != nil {
			s.t.Fatal(err)
		}
		s.f = s.open()
		s.l.f = s.f
		return ""
	case "dump":
		return dump(s.t, s.f)
	}
	s.t.Fatalf("script: what is %q?", w)
	return ""
}

// settings parses the room settings of a script line: MODE RETENTION_MESSAGES[/DAYS] TOPIC.
func (s *script) settings(w []string) parley.RoomSettings {
	messages, days, _ := strings.Cut(w[1], "/")
	return parley.RoomSettings{
		InviteOnly:           w[0] == "invite" || w[0] == "invite,members-manage",
		MembersManage:        w[0] == "invite,members-manage",
		Moderated:            w[0] == "moderated",
		ModeratorsMentionAll: w[0] == "moderators-mention-all",
		ModeratorsUrgent:     w[0] == "moderators-urgent",
		RetentionMessages:    uint32(s.num(messages)),
		RetentionDays:        uint32(s.num(cmp.Or(days, "0"))),
		Topic:                strings.Join(w[2:], " "),
	}
}

func (s *script) num(w string) uint64 {
	n, err := strconv.ParseUint(w, 10, 64)
	if err != nil {
		s.t.Fatal(err)
	}
	return n
}

// session reads the ID of a session, which is written INDEX.NUMBER.
func (s *script) session(w string) parley.SessionID {
	index, n, _ := strings.Cut(w, ".")
	return sessionID(s.num(index), byte(s.num(n)))
}

func (s *script) pos(w string) uint64 {
	if w == "last" {
		return uint64(s.lastUrgent)
	}
	index, n, _ := strings.Cut(w, ".")
	return position(s.num(index), int(s.num(cmp.Or(n, "0"))))
}

func (s *script) result(r parley.Result) string {
	var b strings.Builder
	b.WriteString(r.Code.String())
	if r.Detail != "" {
		fmt.Fprintf(&b, ": %s", r.Detail)
	}
	if r.Warning != "" {
		fmt.Fprintf(&b, " (%s)", r.Warning)
	}
	at := func(what string, n uint64) {
		if n != 0 {
			fmt.Fprintf(&b, " %s=%d.%d", what, n>>16, n&0xffff>>2)
		}
	}
	if r.Count != 0 {
		fmt.Fprintf(&b, " count=%d", r.Count)
	}
	if r.Index != 0 {
		fmt.Fprintf(&b, " index=%d", r.Index)
	}
	at("incarnation", uint64(r.Incarnation))
	at("message", uint64(r.Message))
	at("last", uint64(r.Last))
	if r.Last != 0 {
		fmt.Fprintf(&b, " unread=%d", r.Unread)
	}
	if r.More {
		b.WriteString(" more")
	}
	b.WriteByte('\n')
	for _, n := range r.Names {
		fmt.Fprintf(&b, "  %s\n", n)
	}
	for _, m := range r.Messages {
		text := strings.ReplaceAll(string(m.Attributes), "\n", " ") + m.Body
		fmt.Fprintf(&b, "  %d %d.%d %s %s<%s> %s\n",
			m.Number, m.ID>>16, m.ID&0xffff>>2, m.Time.Format("15:04:05"), m.To, m.From, text)
	}
	for _, c := range r.Conversations {
		fmt.Fprintf(&b, "  %s unread=%d mentioned=%v", c.Name, c.Unread, c.Mentioned)
		at("first", uint64(c.FirstMention))
		last := c.Last.Body
		if c.Last.Attributes.Kind() == parley.KindRedacted {
			last = "(deleted)"
		}
		fmt.Fprintf(&b, " read=%d last: %s\n", c.ReadUpTo>>16, last)
	}
	if r.Profile != nil {
		fmt.Fprintf(&b, "  %.20q\n", r.Profile.Items)
	}
	if r.Room != nil {
		fmt.Fprintf(&b, "  %s %+v kept=%d/%d\n", r.Room.Name, r.Room.Settings, r.Room.Messages, r.Room.Bytes)
		for _, m := range r.Room.Members {
			fmt.Fprintf(&b, "  %s is %v\n", m.User, m.Role)
		}
	}
	return b.String()
}
