package fsm

import (
	"bytes"
	"container/list"
	"errors"
	"fmt"
	"maps"
	"math"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/fxamacker/cbor/v2"
	"go.etcd.io/bbolt"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm/backupfile"
	"github.com/parley-chat/parley/fsm/internal/checkpoint"
	"github.com/parley-chat/parley/fsm/internal/fifo"
)

// filler gives every field of a value, exported or not, a value that is not zero. Numbers and texts
// differ from field to field. Texts are invalid UTF-8 and times have nanoseconds, neither of which
// survives the CBOR library's defaults.
type filler struct{ count int64 }

func (f *filler) fill(v reflect.Value) {
	v = reflect.NewAt(v.Type(), v.Addr().UnsafePointer()).Elem() // makes an unexported field settable
	f.count++
	n := 1 + f.count%100
	switch {
	case v.Type() == reflect.TypeFor[time.Time]():
		v.Set(reflect.ValueOf(epoch.Add(time.Duration(n))))
	case v.Type() == reflect.TypeFor[*list.Element](): // a recursive type, which is never stored
	case v.Type() == reflect.TypeFor[*alertTable](), v.Type() == reflect.TypeFor[*series](): // they point back to an owner
	case v.Type() == reflect.TypeFor[fifo.Queue[reply]](): // only its elements are stored
		f.fill(v.FieldByName("buf"))
	case v.CanInt():
		v.SetInt(n)
	case v.CanUint():
		v.SetUint(uint64(n))
	case v.Kind() == reflect.Bool:
		v.SetBool(true)
	case v.Kind() == reflect.String:
		v.SetString(fmt.Sprint("\xff", n))
	case v.Kind() == reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		f.fill(v.Elem())
	case v.Kind() == reflect.Struct:
		for i := range v.NumField() {
			f.fill(v.Field(i))
		}
	case v.Kind() == reflect.Array:
		for i := range v.Len() {
			f.fill(v.Index(i))
		}
	case v.Kind() == reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		f.fill(v.Index(0))
	case v.Kind() == reflect.Map:
		key, value := reflect.New(v.Type().Key()).Elem(), reflect.New(v.Type().Elem()).Elem()
		f.fill(key)
		f.fill(value)
		v.Set(reflect.MakeMap(v.Type()))
		v.SetMapIndex(key, value)
	default:
		panic("teach the filler to fill a " + v.Type().String())
	}
}

// recordExample puts a record into a state, and finds it again.
type recordExample struct {
	bucket *checkpoint.Bucket
	prefix string
	put    func(*state) any
	get    func(*state) any
}

// exampleOf returns an example whose put receives a T with all fields filled. put corrects the fields
// that have a range, and those that are deliberately not stored. All others must survive.
func exampleOf[T any](b *checkpoint.Bucket, prefix string, put func(*state, *T), get func(*state) T) recordExample {
	fillAndPut := func(st *state) any {
		var record T
		new(filler).fill(reflect.ValueOf(&record).Elem())
		put(st, &record)
		return record
	}
	return recordExample{b, prefix, fillAndPut, func(st *state) any { return get(st) }}
}

// recordExamples has at least one example for each row of recordTypes.
var recordExamples = []recordExample{
	// These fields exclude each other.
	messageExample(func(h *messageHeader) { h.editOf = 0 }),
	messageExample(func(h *messageHeader) { h.keyHash = 0 }),
	mailboxExample("bob", func(m *mailboxMeta) { m.readMarker, m.lastDropped = 0, 0 }),
	mailboxExample("#dev", func(m *mailboxMeta) { m.readMarker, m.roomsAckedUpTo = 0, 0 }),
	mailboxExample(dmName("ann", "bob"), func(m *mailboxMeta) { m.lastDropped, m.roomsAckedUpTo = 0, 0 }),

	exampleOf(checkpoint.Sessions, "", func(st *state, s *session) {
		s.id = sessionID(1, 1)
		s.delta = 0 // only in memory
		st.sessions[s.id], st.active.sessions[s.id] = s, s
	}, func(st *state) session {
		s := *st.sessions[sessionID(1, 1)]
		s.lruElement = nil
		return s
	}),

	exampleOf(checkpoint.Nodes, "", func(st *state, n *storedNode) {
		n.ID = "n1"
		st.mutableNodes()[n.ID] = *n
	}, func(st *state) storedNode { return st.nodes["n1"] }),

	exampleOf(checkpoint.Records, keyAlertClock, func(st *state, c *alertClock) {
		st.now = c.Stamp
		st.setAlertClock(c.Time)
	}, func(st *state) alertClock { return st.alerts.clock }),

	exampleOf(checkpoint.Records, prefixAlertTable, func(st *state, h *tableHeader) {
		h.Room = "#ops"
		st.putTable(st.alerts.addTable(*h))
	}, func(st *state) tableHeader { return st.alerts.byRoom["#ops"][0].tableHeader }),

	exampleOf(checkpoint.Records, prefixAlertReach,
		func(st *state, r *alertReach) { st.putAlertReach(putExampleTable(st), "ann", *r) },
		func(st *state) alertReach { return st.alerts.tables[1].reached["ann"] }),

	exampleOf(checkpoint.Records, prefixAlertSeries, func(st *state, s *series) {
		s.Table, s.Fingerprint = 1, 1
		linked := *s
		st.alerts.addSeries(putExampleTable(st), &linked)
		st.putSeries(&linked)
	}, func(st *state) series {
		s := *st.alerts.tables[1].series[1]
		a := *s.Outages[0]
		a.series, s.table, s.Outages = nil, nil, []*alert{&a}
		return s
	}),

	exampleOf(checkpoint.Records, prefixDelivery,
		func(st *state, value *string) { st.putDelivery("key", *value) },
		func(st *state) string { return st.deliveries["key"] }),

	exampleOf(checkpoint.Records, prefixDetached,
		func(st *state, d *detachedFile) { st.putDetached(*d) },
		func(st *state) detachedFile { return st.files.detached[0] }),

	exampleOf(checkpoint.Records, prefixFile, func(st *state, f *parley.File) {
		f.Name, f.Type = "", "" // attributes of the message
		st.attachFile(1, *f)
	}, func(st *state) parley.File { return st.files.at[1].File }),

	exampleOf(checkpoint.Records, prefixInvite,
		func(st *state, v *invite) { st.putInvite(*v) },
		func(st *state) invite { return slices.Collect(maps.Values(st.invitations))[0] }),

	exampleOf(checkpoint.Records, prefixLogin, func(st *state, l *login) {
		l.incarnation = st.directory.get("#ops").incarnation
		l.passwordChanged += l.firstPassword
		webhook := &l.tokens[0]
		webhook.scope, webhook.label, webhook.member.role = parley.ScopeSend, "label", parley.RoomOwner
		webhook.member.read = 0 // a webhook has no read marker
		st.putLogin("#ops", l)
	}, func(st *state) login { return *st.login("#ops") }),

	exampleOf(checkpoint.Records, prefixMember, func(st *state, m *member) {
		m.role = parley.RoomOwner
		st.storeMember("#ops", st.rooms["#ops"], "ann", *m)
	}, func(st *state) member { return st.rooms["#ops"].members["ann"] }),

	exampleOf(checkpoint.Records, prefixProfile, func(st *state, it *profileItem) {
		it.device = nil
		st.putItem("ann", *it)
	}, func(st *state) profileItem { return st.profiles.of["ann"].items[0] }),

	exampleOf(checkpoint.Records, prefixProfile, func(st *state, it *profileItem) {
		it.key = parley.ItemDevice + "phone"
		st.putItem("ann", *it)
	}, func(st *state) profileItem { return st.profiles.of["ann"].items[0] }),

	exampleOf(checkpoint.Records, prefixAnnouncement, func(st *state, a *Announcement) {
		a.User = "ann"
		st.putAnnouncement(*a)
	}, func(st *state) Announcement { return slices.Collect(maps.Values(st.announcements.of["ann"]))[0] }),

	exampleOf(checkpoint.Records, prefixReset,
		func(st *state, r *reset) { st.putReset("ann", *r) },
		func(st *state) reset { return st.resets["ann"] }),

	exampleOf(checkpoint.Records, prefixRoom, func(st *state, r *room) {
		old := st.rooms["#ops"]
		r.members, r.count, r.writes = old.members, old.count, old.writes // from other records
		st.putRoom("#ops", r)
	}, func(st *state) room { return *st.rooms["#ops"] }),

	exampleOf(checkpoint.Records, prefixSSOIdentity,
		func(st *state, l *ssoIdentity) { st.putSSOIdentity("ann", *l) },
		func(st *state) ssoIdentity { return st.sso.identities["ann"] }),

	exampleOf(checkpoint.Records, prefixUrgent, func(st *state, u *urgentMessage) {
		u.Outcome.State = parley.UrgentOpen
		clear(u.reached)
		st.putReach(u, "ann", 1)
		u.Revision = 0 // only in memory
		st.storeUrgent(u)
	}, func(st *state) urgentMessage { return *st.urgent[0] }),

	exampleOf(checkpoint.Records, prefixUrgent, func(st *state, u *urgentMessage) {
		u.reached = nil // the message has ended
		u.Revision = 0
		st.storeUrgent(u)
	}, func(st *state) urgentMessage { return *st.endedUrgent[0] }),

	exampleOf(checkpoint.Records, prefixWrites, func(st *state, w *hourlyWrites) {
		st.now = int64(w.hour) * int64(time.Hour)
		for person, v := range w.by {
			st.addWrite("#ops", new(room), person, v)
		}
	}, func(st *state) hourlyWrites { return st.rooms["#ops"].writes }),

	exampleOf(checkpoint.Records, keyNotifiedUpTo,
		func(st *state, pos *uint64) { st.putNotifiedUpTo(*pos) },
		func(st *state) uint64 { return st.notifiedUpTo }),

	exampleOf(checkpoint.Records, keyPushKey,
		func(st *state, key *string) { st.setRecord(keyPushKey, *key) },
		func(st *state) string { return st.pushKey }),

	exampleOf(checkpoint.Records, keyCertificates, func(st *state, c *Certificates) {
		st.certificates = *c
		st.storeCertificates()
	}, func(st *state) Certificates { return st.certificates }),

	exampleOf(checkpoint.Records, keyTicketKey,
		func(st *state, key *string) { st.putTicketKey(*key) },
		func(st *state) string { return st.ticketKey }),

	exampleOf(checkpoint.Records, keySSO,
		func(st *state, s *parley.SSOSettings) { st.putSSOSettings(*s) },
		func(st *state) parley.SSOSettings { return st.sso.settings }),

	// This covers all of checkpoint.Meta. Open itself checks the format version.
	exampleOf(checkpoint.Meta, "", func(st *state, m *metadata) {
		m.policy.Auth, m.policy.Registration = parley.AuthRequired, parley.RegistrationInvite
		m.policy.PushText = parley.PushTextOff
		// Open compares these with the records, so the other examples fail if one is lost.
		m.mailboxes = st.mailboxes
		m.sessions, m.nodes, m.messages, m.textBytes, m.accounts, m.invites = 0, 0, 0, 0, 0, 0
		st.metadata = *m
	}, func(st *state) metadata { return st.metadata }),

	exampleOf(checkpoint.Meta, keyJoin, func(st *state, m *joinMeta) {
		m.RemovedKeys = make([]string, 1<<17+1) // more than the CBOR library accepts by default
		m.Admissions[0].Expires = timeOf(math.MaxInt64)
		st.joinMeta = *m
	}, func(st *state) joinMeta { return st.joinMeta }),
}

func putExampleTable(st *state) *alertTable {
	t := st.alerts.addTable(tableHeader{ID: 1, Webhook: Webhook{Room: "#ops"}})
	st.putTable(t)
	return t
}

func messageExample(correct func(*messageHeader)) recordExample {
	pos := position(2, 1)
	return exampleOf(checkpoint.Mail, "", func(st *state, m *message) {
		correct(&m.messageHeader)
		m.text = strings.Repeat(m.text, 100) // long enough for the sender and the attributes
		m.box, m.number = st.directory.get("ann").incarnation, 1
		m.end = chargedSize(len(m.text), int(m.mentions))
		st.messages, st.textBytes = 1, m.end
		st.active.mail.add(pos, m.messageHeader, m.text)
	}, func(st *state) (m message) {
		st.err = st.readCheckpoint(func(tx *bbolt.Tx) error {
			h, text, err := txMessage(checkpoint.Mail.Cursor(tx), pos)
			m = message{h, string(text)}
			return err
		})
		return m
	})
}

func mailboxExample(name string, correct func(*mailboxMeta)) recordExample {
	return exampleOf(checkpoint.Mailboxes, "", func(st *state, m *mailboxMeta) {
		correct(m)
		m.added, m.addedBytes = m.removed, m.removedBytes // the mailbox is empty
		box := st.addMailbox(name, name, m.incarnation)
		box.mailboxMeta = *m
		st.active.change(st.directory, box)
	}, func(st *state) mailboxMeta { return st.directory.get(name).mailboxMeta })
}

// startChanged returns an FSM with the user ann and the room #ops, whose checkpoint has a change that
// was made to the state directly.
func startChanged(t *testing.T, change func(*state)) *FSM {
	t.Helper()
	l := newTestLog(t, start(t, Config{CheckpointEvery: time.Hour}))
	l.cmd(parley.CreateUser{Name: "ann"})
	if r := l.cmd(parley.CreateRoom{Name: "#ops", By: "ann"}); r.Code != parley.CodeOK {
		t.Fatal(r)
	}
	withState(l.f, change)
	l.checkpoint()
	return l.f
}

func withState(f *FSM, use func(*state)) {
	f.mu.Lock()
	defer f.mu.Unlock()
	defer f.st.endReadTx()
	use(f.st)
}

func TestEveryFieldSurvivesRestart(t *testing.T) {
	for _, e := range recordExamples {
		t.Run(fmt.Sprintf("%s/%s", e.bucket, e.prefix), func(t *testing.T) {
			var want any
			f := startChanged(t, func(st *state) { want = e.put(st) })
			if err := f.Close(); err != nil {
				t.Fatal(err)
			}
			withState(start(t, Config{Dir: f.cfg.Dir}), func(st *state) {
				if got := e.get(st); st.err != nil || !reflect.DeepEqual(got, want) {
					t.Errorf("a restart changes a %T (error: %v): export the new field or add it to the encoding"+
						"\nbefore: %+v\nafter:  %+v", want, st.err, want, got)
				}
			})
		})
	}
}

func TestEveryRecordTypeHasBackupRuleAndExample(t *testing.T) {
	for i, row := range recordTypes {
		name := fmt.Sprintf("the record type %q in bucket %s", row.prefix, row.bucket)
		if row.backup == nil {
			t.Errorf("%s has no rule for backups", name)
		}
		covers := func(e recordExample) bool {
			return e.bucket == row.bucket && strings.HasPrefix(row.prefix, e.prefix)
		}
		if !slices.ContainsFunc(recordExamples, covers) {
			t.Errorf("%s is not in recordExamples", name)
		}
		for j, other := range recordTypes {
			if i != j && other.bucket == row.bucket && strings.HasPrefix(row.prefix, other.prefix) {
				t.Errorf("%s could get the rules of %q: choose another prefix", name, other.prefix)
			}
		}
	}
}

func TestRecordWithoutTypeIsNotBackedUp(t *testing.T) {
	f := startChanged(t, func(st *state) { st.setRecord("?", "a secret") })
	defer f.Close() // or start would verify the checkpoint
	var backup bytes.Buffer
	err := f.st.db.View(func(tx *bbolt.Tx) error {
		return writeBackup(&backup, f.path, tx, backupfile.Summary{}, time.Time{}, nil)
	})
	if !errors.Is(err, ErrDamaged) || strings.Contains(backup.String(), "a secret") {
		t.Errorf("the error is %v, and the backup has %q", err, &backup)
	}
}

func TestInvalidRecordsAreRefused(t *testing.T) {
	long := strings.Repeat("x", maxProfile+1)
	for name, change := range map[string]func(*state){
		"unknown type":  func(st *state) { st.setRecord("?", "x") },
		"unknown field": func(st *state) { st.setRecord(keySSO, encodeRecord(struct{ New int }{})) },
		"policy":        func(st *state) { st.policy.Auth = parley.AuthRequired + 1 },
		"removed key":   func(st *state) { st.RemovedKeys = []string{long} },
		"node":          func(st *state) { st.mutableNodes()["n1"] = storedNode{ID: "n1", Peer: long} },
		"topic":         func(st *state) { st.putRoom("#ops", &room{settings: parley.RoomSettings{Topic: long}}) },
		"invitation":    func(st *state) { st.putInvite(invite{link: link{Expires: -1}, Uses: 1}) },
		"reset link":    func(st *state) { st.putReset("ann", reset{link: link{Creator: long}}) },
		"SSO identity":  func(st *state) { st.putSSOIdentity("ann", ssoIdentity{Address: long}) },
		"SSO provider":  func(st *state) { st.putSSOSettings(parley.SSOSettings{Provider: parley.SSOProvider{Name: long}}) },
		"device": func(st *state) {
			st.putDevice("ann", profileItem{key: parley.ItemDevice + "phone", value: "x"}, deviceState{Problem: long})
		},
		"alert": func(st *state) {
			empty := &series{Table: putExampleTable(st).ID}
			st.setRecord(empty.recordKey(), encodeRecord(empty))
		},
	} {
		f := startChanged(t, change)
		if err := f.Close(); err != nil {
			t.Fatal(err)
		}
		if _, err := verify(f.path, f.cfg.Logger); !errors.Is(err, ErrDamaged) {
			t.Errorf("%s: the error is %v", name, err)
		}
	}
}

// TestNewFieldsKeepTheBytesOfRecords fails if a field is added to a CBOR record without the tag omitzero.
// An old and a new binary would then have different digests for the same state.
func TestNewFieldsKeepTheBytesOfRecords(t *testing.T) {
	var all strings.Builder
	for _, record := range []any{
		parley.Policy{}, Limits{}, storedNode{}, Admission{}, storedRoom{}, invite{}, reset{}, parley.SSOSettings{},
		ssoIdentity{}, storedDevice{}, tableHeader{}, alertClock{}, alertReach{}, urgentMessage{}, parley.Recipient{}, Certificates{},
		// Empty lists must be left out, as nil ones are.
		joinMeta{Admissions: []Admission{}, RemovedKeys: []string{}},
		series{Outages: []*alert{}}, alert{Messages: []parley.MessageID{}},
	} {
		text, err := cbor.Diagnose([]byte(encodeRecord(record)))
		if err != nil {
			t.Fatal(err)
		}
		fmt.Fprintf(&all, "%T %s\n", record, text)
	}
	golden(t, "records.golden", all.String())
}
