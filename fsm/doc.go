// Package fsm is Parley's replicated state machine: users, rooms, messages, sessions, nodes and
// limits. Only entries of the Raft log change the state. Applying an entry is deterministic, so
// all nodes reach the same state.
//
// # Messages and mailboxes
//
// Every command has a position, made of the index of its log entry and its number within the
// entry. Positions serve as message IDs, and as the unique IDs (incarnations) of users and rooms.
//
// A mailbox is a FIFO queue of messages, and there are three kinds. A user's mailbox holds the
// direct messages that the user has not acknowledged yet. A room's mailbox holds the room's
// history, as far as retention allows. A DM history holds one user's copy of the direct messages
// exchanged with one other user. Mailboxes are found by their folded (case-insensitive) name.
//
// # Storage
//
// Commands change the state in memory, and record their changes in a delta. From time to time, a
// checkpoint writes the delta to a bbolt file in one fsynced transaction, together with the index
// of the last applied entry. After a restart, Raft replays the entries after that index. The
// checkpoint file is also the snapshot that Raft sends to other nodes. See ADR 2.
//
// A query combines the checkpoint with the deltas. It holds the state's lock only while it copies
// what it needs from memory, and never while it reads the file.
//
// Three errors are fatal: corrupt data, a storage error, and a log entry that this binary cannot
// decode. The node must then exit (fail-stop). Nothing is skipped or repaired.
//
// # Files
//
// The rules of the chat are grouped by subject. A subject's data, commands and queries stand together,
// and its first file begins with its invariants:
//
//   - account.go and account_*: users, logins, tokens, invitations, single sign-on and the policy.
//   - room.go and room_*: settings, members, retention and floods.
//   - message.go and message_*: sending, editing, reading and searching; files and webhooks.
//   - paging.go and paging_*: urgent messages, recipients, devices, notifications, and whether a room can page.
//   - alert.go and alert_*: the alerts of webhooks, and which of them page.
//   - cluster.go and cluster_*: nodes, joins, the certificate and the version of the state.
//
// The other files serve all subjects:
//
//   - fsm.go has the type [FSM], and state.go what it keeps in memory.
//   - apply.go executes one command, exactly once (session.go) and only if it is allowed (authorize.go).
//     query.go answers one query.
//   - commands.go lists all commands, and records.go all types of stored records.
//   - limits.go and quotas.go bound what clients can store.
//   - log_*: the encoding of commands as log entries, and the interface through which Raft applies them.
//   - store*: how the checkpoint is written, verified and compacted, and its use as Raft's snapshot.
//   - backup*: writing and restoring backups, and the generations that tell a restored cluster from
//     its predecessor.
//
// What knows no rule of the chat is in the packages below this one.
package fsm
