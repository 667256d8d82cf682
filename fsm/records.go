package fsm

import (
	"strings"

	"go.etcd.io/bbolt"
)

// keyedRecord loads a record of bucketRecords, whose key prefix tells its type. It reports whether
// the record is well-formed.
func (v *verifier) keyedRecord(key, payload string) bool {
	switch {
	case strings.HasPrefix(key, prefixLogin):
		l, ok := readLogin(payload)
		if !isRoom(key[1:]) {
			v.foundAccounts++
			ok = ok && (l.verifier != "" || l.disabled && len(l.tokens) == 0)
		}
		if l.disabled {
			v.disabled[key[1:]] = true
		}
		if l.administrator {
			v.administrators[key[1:]] = true
		}
		box := v.directory.get(key[1:])
		return ok && box != nil && box.incarnation == l.incarnation
	case strings.HasPrefix(key, prefixInvite):
		v.foundInvites++
		return v.inviteRecord(key, payload)
	case strings.HasPrefix(key, prefixReset):
		return v.resetRecord(key, payload)
	case strings.HasPrefix(key, prefixSSOIdentity):
		return v.ssoIdentityRecord(key, payload)
	case key == keySSO:
		return v.ssoRecord(payload)
	case key == keyCertificates:
		return v.certificatesRecord(payload)
	case strings.HasPrefix(key, keyNotifications):
		return v.notificationRecord(key, payload)
	case strings.HasPrefix(key, prefixProfile):
		return v.profileRecord(key, payload)
	case strings.HasPrefix(key, prefixAlert):
		return v.alertRecord(key, payload)
	case strings.HasPrefix(key, prefixDetached):
		return v.detachedRecord(key, payload)
	case strings.HasPrefix(key, prefixFile):
		return v.fileRecord(key, payload)
	case strings.HasPrefix(key, prefixRoom), strings.HasPrefix(key, prefixMember):
		return v.roomRecord(key, payload)
	case strings.HasPrefix(key, prefixWrites):
		return v.writesRecord(key, payload)
	}
	return false
}

// changedRecord looks for a record of bucketRecords in the two deltas. If ok is false, the
// checkpoint is up to date for this key. An empty payload means that the record was deleted.
func (st *state) changedRecord(key string) (payload string, ok bool) {
	if payload, ok = st.active.records[key]; !ok {
		payload, ok = st.older.records[key]
	}
	return payload, ok
}

// record returns the current payload of a record in bucketRecords, or "" if there is none.
func (st *state) record(key string) (payload string) {
	if payload, ok := st.changedRecord(key); ok {
		return payload
	}
	err := st.readCheckpoint(func(tx *bbolt.Tx) (err error) {
		payload, err = txRecord(tx, key)
		return err
	})
	if err != nil {
		st.err = err
	}
	return payload
}

// setRecord stores a record of bucketRecords, or deletes it if the payload is empty. Logins
// use setAccountRecord instead.
func (st *state) setRecord(key, payload string) {
	st.active.bytes += costName + int64(len(key)+len(payload))
	st.active.records[key] = payload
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
