package fsm

import (
	"bytes"
	"maps"
	"slices"
	"strings"
	"time"

	"go.etcd.io/bbolt"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm/internal/checkpoint"
	"github.com/parley-chat/parley/internal/codec"
)

// revokeSinceCmd ends all credentials that were made since a time. It is one command although it reads
// every login, because between two commands an intruder could make new credentials with the remaining ones.
type revokeSinceCmd struct{ parley.RevokeSince }

func (c *revokeSinceCmd) check(actor) reply {
	c.Since = codec.ClampTime(c.Since)
	return reply{}
}

func (c *revokeSinceCmd) apply(st *state, from origin) reply {
	search := st.searchCredentials(c.Since)
	if err := st.readCheckpoint(search.readLogins); err != nil {
		st.err = err
		return reply{}
	}
	st.putSSOSettings(turnedOff(st.sso.settings))
	st.dropLinks(func(l link) bool { return l.Creator != "" || search.includes(l.Created) })
	for _, found := range search.sorted() {
		if isRoom(found.Name) {
			st.removeWebhooks(found.Name, search.hasToken)
			continue
		}
		st.removeTokens(found.Name, func(t token) bool { return search.hasToken(t) && !t.isWebhook() })
		st.removeDevices(found.Name, "root has removed all recent devices after a break-in", search.hasDevice)
		if found.SSOIdentity {
			st.unlinkSSOIdentity(found.Name)
		}
		if found.Password {
			st.changePassword(found.Name, parley.NoPassword, from.pos)
		}
		st.postNotice(notice{to: found.Name, text: "After a break-in, root has ended all passwords, tokens, devices " +
			"and SSO identities that were made since " + c.Since.UTC().Format(time.DateTime) + " UTC, and some were yours. " +
			"Check your devices, or you may miss urgent messages."})
	}
	return reply{}
}

// NewCredentials counts the credentials of a user or a room that were made since some time.
type NewCredentials struct {
	Name     string `json:"name"`
	Password bool   `json:"password"`
	Tokens   int    `json:"tokens"` // of a room: its webhooks, which do not count for their creators
	Devices  int    `json:"devices"`

	SSOIdentity bool   `json:"sso_identity"`          // or a reservation for one
	SSOAddress  string `json:"sso_address,omitempty"` // of that identity

	Labels []string `json:"labels,omitempty"` // of a room's webhooks
}

// CredentialsSince returns what a [parley.RevokeSince] would end now, with display names, sorted without
// regard to case. It reads all logins.
func (f *FSM) CredentialsSince(since time.Time) ([]NewCredentials, error) {
	var search *credentialSearch
	r := f.query(
		func(st *state) { search = st.searchCredentials(since) },
		func(tx *bbolt.Tx) (parley.Result, error) { return parley.Result{}, search.readLogins(tx) })
	if err := r.Err(); err != nil {
		return nil, err
	}
	all := search.sorted()
	f.mu.RLock()
	defer f.mu.RUnlock()
	for i := range all {
		all[i].Name = f.st.displayName(all[i].Name, all[i].Name)
	}
	return all, nil
}

// credentialSearch finds the credentials that were made since a time.
type credentialSearch struct {
	since   int64                     // Unix nanoseconds
	changed map[string]string         // the login records that are newer than the checkpoint, by key
	found   map[string]NewCredentials // by folded name
}

// searchCredentials does the part of a search that needs the state in memory. readLogins does the rest.
func (st *state) searchCredentials(since time.Time) *credentialSearch {
	s := &credentialSearch{since: stampOf(since), changed: make(map[string]string), found: make(map[string]NewCredentials)}
	for _, d := range []*delta{st.older, st.active} {
		for key, payload := range d.records {
			if strings.HasPrefix(key, prefixLogin) {
				s.changed[key] = payload
			}
		}
	}
	for user := range st.profiles.devices {
		for _, it := range st.profiles.of[user].deviceItems() {
			if s.hasDevice(it.device) {
				s.found[user] = NewCredentials{Name: user, Devices: s.found[user].Devices + 1}
			}
		}
	}
	for user, identity := range st.sso.identities {
		if s.includes(identity.Created) {
			found := s.found[user]
			found.Name, found.SSOIdentity, found.SSOAddress = user, true, identity.Address
			s.found[user] = found
		}
	}
	return s
}

func (s *credentialSearch) includes(created int64) bool { return created >= s.since }

func (s *credentialSearch) hasToken(t token) bool { return s.includes(t.created) }

func (s *credentialSearch) hasDevice(d *deviceState) bool { return s.includes(d.Created) }

// readLogins searches the current login of each user and room.
func (s *credentialSearch) readLogins(tx *bbolt.Tx) error {
	cursor, prefix := checkpoint.Records.Cursor(tx), []byte(prefixLogin)
	for key, value := cursor.Seek(prefix); bytes.HasPrefix(key, prefix); key, value = cursor.Next() {
		if _, outdated := s.changed[string(key)]; outdated {
			continue
		}
		payload, err := checkpoint.Records.Open(key, value)
		if err != nil {
			return err
		}
		if err := s.addLogin(string(key), string(payload)); err != nil {
			return err
		}
	}
	for key, payload := range s.changed {
		if err := s.addLogin(key, payload); err != nil {
			return err
		}
	}
	return nil
}

// addLogin searches one login record. An empty payload stands for a deleted one.
func (s *credentialSearch) addLogin(key, payload string) error {
	if payload == "" {
		return nil
	}
	l, ok := readLogin(payload)
	if !ok {
		return checkpoint.Records.Malformed([]byte(key))
	}
	name := strings.TrimPrefix(key, prefixLogin)
	found := s.found[name]
	found.Name, found.Password = name, l.hasPassword() && s.includes(l.passwordCreated)
	for _, t := range l.tokens {
		if s.hasToken(t) && t.isWebhook() == isRoom(name) {
			found.Tokens++
			if t.isWebhook() {
				found.Labels = append(found.Labels, t.label)
			}
		}
	}
	if found.Password || found.Tokens > 0 {
		s.found[name] = found
	}
	return nil
}

func (s *credentialSearch) sorted() []NewCredentials {
	all := make([]NewCredentials, 0, len(s.found))
	for _, name := range slices.Sorted(maps.Keys(s.found)) {
		all = append(all, s.found[name])
	}
	return all
}
