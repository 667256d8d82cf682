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
// fsm.go has the type [FSM], and apply.go authorizes and executes one command. The other files are
// grouped by prefix:
//
//   - log_: the encoding of commands as log entries, and the interface through which Raft
//     applies them.
//   - cmd_: what each command does to the state, and who may run it. commands.go lists them all.
//   - query_: read-only requests, such as history, search and lists of users.
//   - state_: the data structures in memory, with their limits, quotas and retention.
//   - store_: the checkpoint file: its records, how it is written, verified and compacted, and
//     its use as Raft's snapshot.
//   - backup_: full and incremental backups, restoring them, and the generations that tell a
//     restored cluster from its predecessor.
package fsm
