package fsm

import (
	"bytes"
	"reflect"
	"testing"
	"time"

	"github.com/parley-chat/parley/api/parley"
)

const clientSecret = "the secret of the client"

// must applies a command that the state must accept.
func (l *testLog) must(as *parley.Actor, c parley.Command) {
	l.t.Helper()
	if err := l.do(parley.Request{As: as, Command: c})[0].Err(); err != nil {
		l.t.Fatalf("%T: %v", c, err)
	}
}

// newSSOLog returns a log with single sign-on, and with the linked user ann.
func newSSOLog(t *testing.T, cfg Config) (l *testLog, root, ann *parley.Actor) {
	l, root = newTestLog(t, start(t, cfg)), &parley.Actor{Root: true}
	l.must(root, parley.SetPolicy{Change: parley.Policy{Auth: parley.AuthRequired, Registration: parley.RegistrationInvite, PushHosts: "ntfy.example.org"}.AsChange()})
	l.must(root, parley.SetSSO{Provider: parley.SSOProvider{Name: "Acme", Issuer: "https://id", ClientID: "c", ClientSecret: clientSecret}})
	person := parley.SSOPerson{Setup: l.f.SSOSettings().Setup, Subject: "1", Address: "ann@example.org"}
	l.must(nil, parley.Vouch{Person: person, NewUser: "Ann"})
	a, _ := l.f.Account("ann")
	return l, root, &parley.Actor{User: "ann", Incarnation: a.Incarnation, Credential: a.SSOCredential}
}

func TestSSOLoginIsInCheckpointsButItsSecretNotInBackups(t *testing.T) {
	dir := t.TempDir()
	l, root, _ := newSSOLog(t, Config{Dir: dir})
	l.must(root, parley.StoreUser{Name: "bob", Verifier: "v"})
	l.must(root, parley.SetSSOAddress{User: "bob", Address: "bob@example.org"})
	l.must(root, parley.RecordSync{})
	set, backup := backUp(l, nil)
	if bytes.Contains(backup, []byte(clientSecret)) || !bytes.Contains(backup, []byte("ann@example.org")) {
		t.Error("a backup must have the SSO identities, and not the secret")
	}
	if _, err := VerifyBackup(set, func(parley.Message) {}); err != nil {
		t.Error(err)
	}
	want := l.f.st.sso
	if err := l.f.Close(); err != nil {
		t.Fatal(err)
	}
	if got := start(t, Config{Dir: dir}).st.sso; !reflect.DeepEqual(got, want) {
		t.Errorf("after a restart: %+v, want %+v", got, want)
	}
}

// A node that lags still accepts the ticket, so the state machine must refuse its commands.
func TestSSOCredentialEndsInTheLog(t *testing.T) {
	for _, end := range []parley.Command{parley.SetSSO{}, parley.UnlinkSSOIdentity{User: "ann"}, parley.RevokeSince{Since: epoch.Add(time.Hour)}} {
		l, root, ann := newSSOLog(t, Config{})
		l.must(ann, parley.AddToken{User: "ann", Token: parley.Token{Hash: parley.Hash{1}}})
		l.must(root, end)
		r := l.do(parley.Request{As: ann, Command: parley.AddToken{User: "ann", Token: parley.Token{Hash: parley.Hash{2}}}})[0]
		if r.Code != parley.CodeUnauthenticated {
			t.Errorf("a token after %T: %v", end, r.Code)
		}
	}
}

// The logins may be in the checkpoint, in memory, or in both.
func TestRevokeSinceEndsWhatItLists(t *testing.T) {
	for checkpointAt := range 3 {
		l, root, ann := newSSOLog(t, Config{})
		l.must(ann, parley.CreateRoom{Name: "#ops", By: "ann"})
		var since time.Time
		for round, id := range []string{"old", "new"} {
			l.now = l.now.Add(time.Hour)
			since = l.now
			l.must(root, parley.StoreUser{Name: id, Verifier: "v"})
			l.must(ann, parley.AddToken{User: "ann", Token: parley.Token{Hash: parley.Hash{1, id[0]}}})
			l.must(ann, parley.AddToken{User: "ann", Token: parley.Token{Hash: parley.Hash{2, id[0]}, Scope: parley.ScopeSend, Room: "#ops", Label: "cron"}})
			l.must(ann, parley.SetProfile{User: "ann", Item: parley.ItemDevice + id, Value: `{"endpoint":"https://ntfy.example.org/` + id + `"}`})
			if round == checkpointAt {
				l.checkpoint()
				l.must(root, parley.RecordSync{})
				l.checkpoint() // the first one's changes stay in memory until the next
			}
		}
		want := []NewCredentials{{Name: "#ops", Tokens: 1, Labels: []string{"cron"}}, {Name: "Ann", Tokens: 1, Devices: 1}, {Name: "new", Password: true}}
		if got, err := l.f.CredentialsSince(since); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("checkpoint %d: %+v, %v; want %+v", checkpointAt, got, err, want)
		}
		l.must(root, parley.RevokeSince{Since: since})
		want[2].Name = "old"
		want[1].SSOIdentity, want[1].SSOAddress = true, "ann@example.org"
		if got, err := l.f.CredentialsSince(epoch); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("checkpoint %d: there remain %+v, %v; want %+v", checkpointAt, got, err, want)
		}
		if got, _ := l.f.CredentialsSince(since); len(got) != 0 {
			t.Errorf("checkpoint %d: %+v have not ended", checkpointAt, got)
		}
	}
}
