package fsm

import (
	"cmp"

	"go.etcd.io/bbolt"

	"github.com/parley-chat/parley/api/parley"
)

// Policy returns the cluster's current policy, with defaults filled in.
func (f *FSM) Policy() parley.Policy {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return f.st.policy.WithDefaults()
}

// TicketKey returns the key that signs login tickets, or "" until the first leader has set one.
func (f *FSM) TicketKey() string {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return f.st.ticketKey
}

// UsersWithoutPassword returns the number of users that could not log in if the policy said
// AuthRequired. Disabled users do not count.
func (f *FSM) UsersWithoutPassword() uint64 {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return f.st.users() - f.st.accounts
}

// Revision returns a number that changes whenever an account or the policy changes, so that
// callers can invalidate their caches. Once it has changed, queries see the new data.
func (f *FSM) Revision() uint64 { return f.revision.Load() }

// Account returns the credentials of a user or a room, or a zero Account if there is none. The
// result contains password and token hashes, so it must never be sent to a client.
func (f *FSM) Account(name string) (a parley.Account, err error) {
	key, rep := foldConversation(name)
	if rep.code != parley.CodeOK {
		return parley.Account{}, nil
	}
	var payload string
	known := false // whether the login was resolved in memory, so the checkpoint need not be read
	r := f.query(func(st *state) {
		if user := st.directory.get(key); user != nil {
			a.Key, a.Incarnation = key, user.incarnation
			_, a.Name = st.directory.names(user)
		}
		if r, ok := st.resets[key]; ok {
			a.Reset = parley.Reset{Hash: r.hash, Expires: timeOf(r.expires), Begun: r.begun, Announced: r.announced}
		}
		a.CompanyAddress, a.CompanyCredential = st.company.links[key].address, st.company.credential(key)
		if st.company.isLinked(key) {
			a.CompanyLinked, a.CompanySubject = true, st.company.links[key].person.subject
		}
		known = a.Key == "" || st.accounts == 0 && !isRoom(key)
		if !known {
			payload, known = st.changedRecord(loginKey(key))
		}
	}, func(tx *bbolt.Tx) (r parley.Result, err error) {
		if !known {
			payload, err = txRecord(tx, loginKey(key))
		}
		if payload != "" && err == nil {
			err = fillAccount(&a, payload)
		}
		return r, err
	})
	if !r.Code.IsAnswer() {
		return parley.Account{}, r.Err()
	}
	return a, nil
}

func (f *FSM) listTokens(q parley.Tokens) parley.Result {
	if q.Room != "" {
		if _, _, rep := foldRoom(q.Room, parley.CodeNoSuchUser); rep.code != parley.CodeOK {
			return rep.result()
		}
		if _, _, refusal := f.Audience(q.Room, q.User); refusal.Code != parley.CodeOK {
			return refusal
		}
	}
	a, err := f.Account(cmp.Or(q.Room, q.User))
	switch {
	case err != nil:
		return parley.Refusal(err)
	case a.Key == "":
		return parley.Result{Code: parley.CodeNoSuchUser}
	}
	tokens := a.PublicTokens()
	f.mu.RLock()
	defer f.mu.RUnlock()
	for i, t := range tokens {
		tokens[i].Room = cmp.Or(f.st.displayName("", t.Room), t.Room)
		tokens[i].Creator = cmp.Or(f.st.displayName("", t.Creator), t.Creator)
	}
	return parley.Result{Tokens: tokens}
}

// CheckUser returns the refusal that a request to create a user would get now, or CodeOK. It lets
// the caller skip the expensive password hash for a request that would fail.
func (f *FSM) CheckUser(r parley.Request) parley.Result {
	as, rep := checkActor(r.As)
	if rep.refused() {
		return rep.result()
	}
	checked, rep := checkRequest(r.Command, as)
	c, ok := checked.(*storeUserCmd)
	if rep.refused() || !ok {
		return cmp.Or(rep, reply{code: parley.CodeUnsupported}).result()
	}
	f.mu.RLock()
	defer f.mu.RUnlock()
	return f.st.admitUser(c, as).result()
}

// fillAccount decodes a login record into a.
func fillAccount(a *parley.Account, payload string) error {
	l, ok := readLogin(payload)
	if !ok {
		return bucketRecords.malformed([]byte(loginKey(a.Key)))
	}
	a.Verifier = l.verifier
	a.Changed = l.passwordChanged
	a.Protected = parley.MessageID(l.firstPassword)
	a.Disabled = l.disabled
	a.Administrator = l.administrator
	for _, t := range l.tokens {
		a.Tokens = append(a.Tokens, parley.Token{
			Hash:    t.hash,
			Scope:   t.scope,
			Room:    t.room,
			Label:   t.label,
			Expires: timeOf(t.expires),
			Creator: t.creator,
			Urgent:  t.urgent,
		})
	}
	return nil
}

// txRecord reads the payload of a record in bucketRecords from the checkpoint, or returns "" if
// there is none.
func txRecord(tx *bbolt.Tx, key string) (string, error) {
	value := tx.Bucket(bucketRecords.name).Get([]byte(key))
	if value == nil {
		return "", nil
	}
	payload, err := bucketRecords.open([]byte(key), value)
	return string(payload), err
}
