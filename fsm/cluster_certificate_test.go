package fsm

import (
	"bytes"
	"reflect"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/api/parley"
)

// propose applies one command of the leader, and returns the code of its result.
func (l *testLog) propose(add func(*Batch)) parley.Code {
	var b Batch
	add(&b)
	l.index++
	return l.f.Apply(&raft.Log{Index: l.index, Term: 1, Data: b.Encode(l.now)}).(Results).At(0).Code
}

// order stores a certificate from an authority that lives for this long.
func (l *testLog) order(life time.Duration) {
	c := Certificate{Chain: []byte("chain"), Key: []byte("private key"), Directory: "https://ca", Expires: l.now.Add(life)}
	l.propose(func(b *Batch) { b.AddSetCertificate(l.f.Certificates().Revision, c) })
}

func TestCertificatesAreInCheckpointsButNotInBackups(t *testing.T) {
	dir := t.TempDir()
	l := newTestLog(t, start(t, Config{Dir: dir}))
	l.propose(func(b *Batch) { b.AddSetACMEAccount(0, "private key") })
	l.order(time.Hour)
	l.order(time.Hour)
	set, backup := backUp(l, nil)
	if _, err := VerifyBackup(set, func(parley.Message) {}); err != nil || bytes.Contains(backup, []byte("private key")) {
		t.Errorf("the backup has a private key, or is damaged: %v", err)
	}
	want := l.f.Certificates()
	follower := start(t, Config{})
	install(t, l.f, follower)
	if got := follower.Certificates(); !reflect.DeepEqual(got, want) {
		t.Errorf("after a snapshot: %+v, want %+v", got, want)
	}
	if err := l.f.Close(); err != nil {
		t.Fatal(err)
	}
	if got := start(t, Config{Dir: dir}).Certificates(); want.Revision != 3 || !reflect.DeepEqual(got, want) {
		t.Errorf("after a restart: %+v, want %+v", got, want)
	}
}

func TestPreviousCertificatesAreBounded(t *testing.T) {
	l := newTestLog(t, start(t, Config{}))
	for range 2 * maxRetired {
		l.order(time.Hour)
	}
	if previous := l.f.Certificates().Previous; len(previous) != maxRetired || previous[maxRetired-1].Index != l.index-1 {
		t.Errorf("want the newest %d: %+v", maxRetired, previous)
	}
	l.now = l.now.Add(2 * time.Hour)
	l.order(time.Hour)
	if previous := l.f.Certificates().Previous; len(previous) != 0 {
		t.Errorf("expired ones stay: %+v", previous)
	}
}

func TestUploadEndsAnOrderButARequestDoesNot(t *testing.T) {
	l := newTestLog(t, start(t, Config{}))
	l.propose((*Batch).AddRequestOrder)
	if code := l.propose(func(b *Batch) { b.AddSetOrderProgress(0, OrderProgress{}) }); code != parley.CodeOK {
		t.Errorf("after a request: %v", code)
	}
	l.propose(func(b *Batch) { b.AddSetCertificate(0, Certificate{Chain: []byte("uploaded")}) })
	code := l.propose(func(b *Batch) { b.AddSetCertificate(1, Certificate{Chain: []byte("ordered"), Directory: "https://ca"}) })
	if chain := string(l.f.Certificates().Current.Chain); code != parley.CodeBadRequest || chain != "uploaded" {
		t.Errorf("after an upload: %v, and the certificate is %q", code, chain)
	}
}
