package fsm

import (
	"bytes"
	"fmt"
	"slices"

	"go.etcd.io/bbolt"

	"github.com/parley-chat/parley/fsm/internal/checkpoint"
	"github.com/parley-chat/parley/internal/codec"
)

// A checkpoint consists of records, each of which has one of the recordTypes. To add a type, give it a
// key in store_record.go and a row here, and write it with state.setRecord and encodeRecord. The tests
// then ask for an example, with which they check that every field survives a restart.

// recordTypes says how each type of record is loaded, and what a backup gets of it. There is no
// default: a node neither loads nor backs up a record without a row.
//
// The records of a bucket are loaded in the order of their keys, not in that of the rows.
var recordTypes = []recordType{
	wholeBucket(checkpoint.Mail, (*verifier).messageRecord, backUpAll), // the most common type is found first
	wholeBucket(checkpoint.Mailboxes, (*verifier).mailboxRecord, backUpAll),
	wholeBucket(checkpoint.Sessions, (*verifier).sessionRecord, backUpAll),
	wholeBucket(checkpoint.Nodes, (*verifier).nodeRecord, backUpAll),

	withPrefix(prefixAlertReach, (*verifier).alertReachRecord, backUpAll),
	withPrefix(prefixAlertSeries, (*verifier).alertSeriesRecord, backUpAll),
	withPrefix(prefixAlertTable, (*verifier).alertTableRecord, backUpAll),
	withPrefix(prefixDelivery, (*verifier).deliveryRecord, backUpAll),
	withPrefix(prefixDetached, (*verifier).detachedRecord, backUpAll),
	withPrefix(prefixFile, (*verifier).fileRecord, backUpAll),
	withPrefix(prefixInvite, (*verifier).inviteRecord, backUpAll),
	withPrefix(prefixLogin, (*verifier).loginRecord, backUpAll),
	withPrefix(prefixMember, (*verifier).memberRecord, backUpAll),
	withPrefix(prefixProfile, (*verifier).profileRecord, backUpAll),
	withPrefix(prefixReset, (*verifier).resetRecord, backUpAll),
	withPrefix(prefixRoom, (*verifier).roomRecord, backUpAll),
	withPrefix(prefixSSOIdentity, (*verifier).ssoIdentityRecord, backUpAll),
	withPrefix(prefixUrgent, (*verifier).urgentRecord, backUpAll),
	withPrefix(prefixWrites, (*verifier).writesRecord, backUpAll),
	// The running cluster sends these. A restored one would repeat them, perhaps weeks later.
	withPrefix(prefixAnnouncement, (*verifier).announcementRecord, backUpNothing),

	single(checkpoint.Records, keyAlertClock, (*verifier).alertClockRecord, backUpAll),
	single(checkpoint.Records, keyNotifiedUpTo, (*verifier).notifiedUpToRecord, backUpAll),
	// Browsers subscribe with this key, so a restored cluster needs it to reach them.
	single(checkpoint.Records, keyPushKey, (*verifier).pushKeyRecord, backUpAll),
	// With the private keys, the reader of a backup could pose as the running cluster.
	single(checkpoint.Records, keyCertificates, (*verifier).certificatesRecord, backUpNothing),
	// With this key, the reader could log in as any user. A restored cluster generates a new one.
	single(checkpoint.Records, keyTicketKey, (*verifier).ticketKeyRecord, backUpNothing),
	// With the client secret, the reader could pose as the cluster to the identity provider.
	single(checkpoint.Records, keySSO, (*verifier).ssoRecord, backUpRedacted(turnedOff)),

	single(checkpoint.Meta, keyFormat, (*verifier).formatRecord, backUpAll),
	single(checkpoint.Meta, keyLimits, (*verifier).limitsRecord, backUpAll),
	single(checkpoint.Meta, keyPolicy, (*verifier).policyRecord, backUpAll),
	single(checkpoint.Meta, keyRaft, (*verifier).raftRecord, backUpAll),
	single(checkpoint.Meta, keyState, (*verifier).countsRecord, backUpAll),
	// With an unused join token, the reader could add a node to the running cluster.
	single(checkpoint.Meta, keyJoin, (*verifier).joinRecord, backUpRedacted(withoutAdmissions)),
}

// recordType is a row of recordTypes.
type recordType struct {
	bucket *checkpoint.Bucket
	prefix string // all keys of the type begin with it, and no other keys in the bucket do
	// load adds a record to the verifier's contents, and reports whether it is well-formed.
	load   func(v *verifier, key, payload []byte) bool
	backup backupRule
}

// wholeBucket describes a type that has a bucket to itself. load must not retain the bytes.
func wholeBucket(b *checkpoint.Bucket, load func(v *verifier, key, payload []byte) bool, backup backupRule) recordType {
	return recordType{b, "", load, backup}
}

// withPrefix describes the records in checkpoint.Records whose keys begin with prefix.
func withPrefix(prefix string, load func(v *verifier, key, payload string) bool, backup backupRule) recordType {
	loadCopy := func(v *verifier, key, payload []byte) bool { return load(v, string(key), string(payload)) }
	return recordType{checkpoint.Records, prefix, loadCopy, backup}
}

// single describes a type that has at most one record.
func single(b *checkpoint.Bucket, key string, load func(v *verifier, payload string) bool, backup backupRule) recordType {
	loadCopy := func(v *verifier, found, payload []byte) bool { return string(found) == key && load(v, string(payload)) }
	return recordType{b, key, loadCopy, backup}
}

// findRecordType returns the type of a record. The error wraps ErrDamaged if it has none.
func findRecordType(b *checkpoint.Bucket, key []byte) (*recordType, error) {
	for i := range recordTypes {
		if t := &recordTypes[i]; t.bucket == b && bytes.HasPrefix(key, []byte(t.prefix)) {
			return t, nil
		}
	}
	return nil, damaged("bucket %s, key %x: the type of the record is unknown", b, key)
}

// backupRule returns the payload that a backup gets for a record, or nil to leave the record out. ok is
// false if the record is malformed.
type backupRule func(payload []byte) (kept []byte, ok bool)

func backUpAll(payload []byte) ([]byte, bool) { return payload, true }

func backUpNothing([]byte) ([]byte, bool) { return nil, true }

// backUpRedacted returns the rule for a CBOR record from which redact removes the secrets.
func backUpRedacted[T any](redact func(T) T) backupRule {
	return func(payload []byte) ([]byte, bool) {
		var record T
		if !decodeRecord(string(payload), &record) {
			return nil, false
		}
		return []byte(encodeRecord(redact(record))), true
	}
}

// encodeRecord encodes the exported fields of a record as deterministic CBOR; see ADR 103. Equal
// states must have equal digests. So tag a field that you add `cbor:",omitzero"`, which keeps the bytes
// of existing records, and a list `cbor:",omitempty"`, which also makes nil and empty the same.
func encodeRecord(record any) string {
	payload, err := codec.Marshal(record)
	if err != nil {
		panic(fmt.Sprintf("%T has a field that CBOR cannot encode: %v", record, err))
	}
	return string(payload)
}

// decodeRecord is the inverse of encodeRecord, and reports whether it succeeded. It uses the log's
// decoder, so it accepts every text, list and time that a command can carry, and no unknown field.
func decodeRecord[T any](payload string, record *T) bool {
	return codec.Entries.Unmarshal([]byte(payload), record) == nil
}

// allFit reports whether none of the texts is longer than limit bytes.
func allFit(limit int, texts ...string) bool {
	return !slices.ContainsFunc(texts, func(text string) bool { return len(text) > limit })
}

// changedRecord looks for a record of checkpoint.Records in the two deltas. If ok is false, the
// checkpoint is up to date for this key. An empty payload means that the record was deleted.
func (st *state) changedRecord(key string) (payload string, ok bool) {
	if payload, ok = st.active.records[key]; !ok {
		payload, ok = st.older.records[key]
	}
	return payload, ok
}

// record returns the current payload of a record in checkpoint.Records, or "" if there is none.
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

// setRecord stores a record of checkpoint.Records, or deletes it if the payload is empty. Logins
// use setAccountRecord instead.
func (st *state) setRecord(key, payload string) {
	st.active.bytes += costName + int64(len(key)+len(payload))
	st.active.records[key] = payload
}

// txRecord reads the payload of a record in checkpoint.Records from the checkpoint, or returns "" if
// there is none.
func txRecord(tx *bbolt.Tx, key string) (string, error) {
	payload, err := checkpoint.Records.Get(tx, []byte(key))
	return string(payload), err
}
