// Package parley defines the commands, queries and results of a Parley cluster.
// Start here: every other package uses these types.
//
// # The system in short
//
// Parley is a chat cluster. Each of a few nodes, usually three or five, holds a full copy of
// all users, rooms and messages. A [Command], such as [Send], changes this state. A [Query],
// such as [Inbox], reads it.
//
// The nodes use Raft to agree on the order of all commands. A command is answered only after
// a majority of the nodes has stored it on disk, so an answered command survives as long as
// a majority of the nodes does.
//
// [Service] is the interface for all of this. A node implements it, and so do the network
// client and the fake for tests. Gateways translate a protocol, such as gRPC, into calls of
// a Service.
//
// # Users and mailboxes
//
// Each user has a mailbox. [Send] appends a message to the recipient's mailbox and gives it a
// [MessageID]. IDs increase within a mailbox, so an ID also serves as a reader's cursor. A
// message stays in the mailbox until the reader acknowledges it with [Ack]. Apart from that,
// both users keep a history of their recent direct messages; see [History].
//
// A room is a mailbox that has members and retains its messages; see [Room].
//
// A user that is deleted and created again is a new user with an empty mailbox. The
// two have different [Incarnation] numbers.
//
// # Retries
//
// A client that gets no answer cannot know whether its command took effect. It retries the
// command in the same session with the same sequence number. The cluster recognises the
// duplicate, applies the command only once, and repeats the first answer. [Session] does
// this for clients written in Go.
//
// # Answers and errors
//
// A [Result] is an answer of the cluster. It can be a refusal, such as
// [CodeNameTaken]. A retry with the same number gets the same refusal.
//
// An [Error] means that there is no answer, for example because there is no leader.
// [Code.Retryable] reports whether a retry can help, and [Code.NotApplied] whether the
// command certainly had no effect. Watch and [Login] return refusals as errors, too.
//
// # Where things are
//
// auth.go has logins, passwords, tokens and invitations; administrator.go has that role and reset links;
// sso.go has single sign-on; room.go has rooms, history and
// search; attributes.go has replies, mentions and edits; urgent.go has the reports of
// urgent messages; file.go has uploads; event.go has the changes that a watch reports; device.go has the
// settings for push notifications; and stale.go has reading without a majority.
package parley

import (
	"context"
	"encoding/base32"
	"encoding/binary"
	"iter"
	"time"
)

// Service is a chat cluster as its users see it. All methods are safe for concurrent use.
type Service interface {
	// Start starts a command and returns without waiting for the outcome. Commands
	// that one goroutine starts one after the other take effect in that order.
	//
	// done is called exactly once, with an answer or an error. It may be called before
	// Start returns, or later on another goroutine. It must not block.
	//
	// A command in a session takes effect at most once, however often it is started.
	// A command without a session takes effect each time. Start does not retry.
	//
	// When ctx ends, Start returns, and the implementation may stop waiting and call done
	// with an error. The command may still take effect later.
	Start(ctx context.Context, r Request, done func(Result, error))

	// Get answers a query. The answer is linearizable: it reflects every command that
	// was answered before the call of Get. The exceptions are [Status], and
	// a ctx from [WithStale].
	Get(ctx context.Context, q Query) (Result, error)

	// Watch yields the unread messages of a user's mailbox that follow the ID after, oldest
	// first, and then new messages as they arrive. If after is 0, it starts with the oldest
	// unread message. Watch acknowledges nothing. If ctx comes from [WithEvents], it also yields
	// changes of the user's rooms and profile; see [Event].
	//
	// The sequence ends with one of these errors:
	//   - The error of ctx.
	//   - [CodeNoSuchUser]: the user does not exist or was deleted, or after is older
	//     than the user and so belongs to an earlier user of that name.
	//   - [CodeBadRequest]: after is greater than any ID of this cluster, so it must come
	//     from another cluster.
	//   - A retryable error. Call Watch again with the ID of the last message.
	//
	// A slow watch may miss messages that another reader has acknowledged in the meantime.
	Watch(ctx context.Context, user string, after MessageID) iter.Seq2[Message, error]
}

// Do starts a command and waits until it has an outcome or ctx is done. It does not retry;
// use [Session.Do] for that.
func Do(ctx context.Context, s Service, r Request) (Result, error) {
	type outcome struct {
		result Result
		err    error
	}
	ch := make(chan outcome, 1)
	s.Start(ctx, r, func(result Result, err error) { ch <- outcome{result, err} })
	select {
	case o := <-ch:
		return o.result, o.err
	case <-ctx.Done():
		select {
		case o := <-ch: // both were ready: prefer the outcome
			return o.result, o.err
		default:
			return Result{}, context.Cause(ctx)
		}
	}
}

// Ask runs a query like [Service].Get, but returns a refusal as an error.
func Ask(ctx context.Context, s Service, q Query) (Result, error) {
	r, err := s.Get(ctx, q)
	if err == nil {
		err = r.Err()
	}
	return r, err
}

// Incarnation distinguishes users that had the same name at different times. It is
// the position in the replicated log of the command that created the user. 0 means none.
type Incarnation uint64

// MessageID identifies a message. It is the position in the replicated log of the command
// that sent the message, so it is unique in the cluster, and later messages have greater
// IDs. All IDs in a mailbox are greater than the [Incarnation] of its user.
//
// The zero MessageID means no message, and sorts before all others.
type MessageID uint64

// messageDigits is lower-case base32hex, in which encoded strings sort like their values.
var messageDigits = base32.NewEncoding("0123456789abcdefghijklmnopqrstuv").WithPadding(base32.NoPadding)

// String returns the ID as 13 digits and letters. The strings sort in the same order as the IDs.
func (id MessageID) String() string {
	return messageDigits.EncodeToString(binary.BigEndian.AppendUint64(nil, uint64(id)))
}

// ParseMessageID is the inverse of [MessageID.String].
func ParseMessageID(s string) (MessageID, error) {
	b, err := messageDigits.DecodeString(s)
	if err != nil || len(b) != 8 || MessageID(binary.BigEndian.Uint64(b)).String() != s {
		return 0, Errorf(CodeBadRequest, "%.80q is not the ID of a message: it needs 13 digits and small letters up to v", s)
	}
	return MessageID(binary.BigEndian.Uint64(b)), nil
}

// Index returns the index of the Raft log entry that contains the message.
func (id MessageID) Index() uint64 { return uint64(id) >> 16 }

// MarshalText implements encoding.TextMarshaler.
func (id MessageID) MarshalText() ([]byte, error) { return []byte(id.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (id *MessageID) UnmarshalText(text []byte) (err error) {
	*id, err = ParseMessageID(string(text))
	return err
}

// Message is one message in a mailbox.
type Message struct {
	ID MessageID
	// Number is the message's ordinal in its mailbox: 1, 2, 3 and so on. It is only for display;
	// no command or query takes it.
	Number uint64
	To     string    // the name of a room, or "" in the mailbox of a user
	From   string    // the sender's display name; the room for a webhook; "" for an anonymous sender
	Body   string    // UTF-8 text
	Time   time.Time // when the leader accepted it; never decreases within a mailbox
	// Attributes hold metadata, such as the message's kind or its mentions. Most messages have none.
	Attributes Attributes
	// Event is set if this is no message, but an event in a watch that was started with [WithEvents].
	Event *Event `json:",omitempty"`
}

// Request is a command together with the session and sequence number that deduplicate retries.
//
// The commands of a session are numbered from 1 without gaps, and take effect in
// that order. A command that arrives too early is refused with [CodeOutOfOrder].
type Request struct {
	// Session is zero if the client needs no deduplication. A session's first command opens it,
	// and nothing closes it: the cluster evicts the least recently used sessions.
	Session SessionID
	Seq     uint64 // number within the session; 0 if and only if there is no session
	// Answered promises that the client will not retry commands up to this number.
	// The cluster then forgets their answers. A late copy of such a command has no
	// effect. Answered is less than Seq.
	Answered uint64
	Command  Command
	// As is who makes the request, or nil for an anonymous client.
	// The [Service] of a login sets it. A session belongs to the user that opened it; anybody
	// else is told that it is over.
	As *Actor
}

// Command changes the replicated state. The types that implement it are in this
// package.
type Command interface {
	command()
	// Key returns the name of the user or room that the command is about. A few commands
	// return something else, as their Key methods document. Under [AccessUser] and
	// [AccessUserOrRoot], it names the user whose rights the command needs.
	Key() string
}

// CreateUser adds a user.
//
// Result: [CodeOK] with Incarnation, [CodeNameTaken], [CodeBadName],
// [CodeTooManyUsers], [CodePasswordNeeded], [CodeBadPassword], [CodeInviteNeeded].
type CreateUser struct {
	Name     string
	Password Secret // "" for a user without a password
	Invite   Secret // invitation code, needed if the policy says [RegistrationInvite]
}

// DeleteUser deletes a user and the messages in its mailbox. Watches of the mailbox
// end.
//
// To delete your own account, log in with the password, not with a token or a ticket. Only root can
// delete the last enabled administrator.
//
// Result: [CodeOK], [CodeNoSuchUser], [CodePermissionDenied].
type DeleteUser struct{ Name string }

// Send appends a message to a mailbox.
//
// Result: [CodeOK] with Message, [CodeNoSuchUser], [CodeMailboxFull],
// [CodeBodyTooLarge], [CodeBadText], [CodeUploadAgain].
//
// Without a session, later commands can overtake a message with a file.
type Send struct {
	From string // shown to the reader; may be ""
	To   string
	Body string // valid UTF-8, by default at most 64 KiB
	// Attributes are optional metadata, such as the message that this one replies to; at most 512 bytes.
	Attributes Attributes
}

// Ack removes the messages of a mailbox up to and including UpTo. It is idempotent. An UpTo
// beyond the last message acknowledges all messages. An UpTo that belongs to an earlier user
// of the same name changes nothing and gets [CodeOK].
//
// Result: [CodeOK], [CodeNoSuchUser].
type Ack struct {
	User string
	// Rooms also acknowledges the messages in the user's rooms up to UpTo, so that a later watch
	// from the start does not deliver them again.
	Rooms bool
	UpTo  MessageID
}

// Query reads the state and changes nothing. The types that implement it are in this
// package, and each has a [QuerySpec].
type Query interface{ query() }

// Users lists the user names that match a pattern, in case-insensitive order.
//
// Result: [CodeOK] with Names and More, [CodeBadPattern].
type Users struct {
	Pattern string // RE2, may match any part of the name; "" matches all names
	After   string // only names that sort after this one; "" for the first page
	Limit   int    // maximum number of names; 0 means the maximum of the service
}

// Inbox asks for unread messages.
//
// Result: [CodeOK] with Messages, More, Unread, Incarnation and Last. Last is the ID of the
// last unread message or, if there is none, an ID that is less than that of any future message.
// [CodeNoSuchUser] and the error [CodeBadRequest] as for [Service].Watch.
type Inbox struct {
	User  string
	After MessageID // only messages after it; 0 means all
	Limit int       // maximum number of messages; 0 means the maximum of the service, < 0 none
}

// OpenSession asks for the ID of a new session. It changes nothing. Clients written in Go use
// [Session] instead.
//
// Result: [CodeOK] with Session.
type OpenSession struct{}

// Status asks for the state of the cluster as one node sees it. A node answers even
// without a majority, so the answer may be out of date.
//
// Result: [CodeOK] with Nodes. Detail has one line for each problem that an operator
// should solve.
type Status struct {
	Activity bool // also fill in Result.Activity
}

// Activity is a node's own record of the last 24 hours. It starts empty when the node starts.
type Activity struct {
	Elections []Election // the last 100, oldest first
	Minutes   []uint32   // messages per minute, oldest first; the last minute is incomplete
	Messages  uint64     // messages since the node started
}

// Election is a change of the leader, as one node saw it.
type Election struct {
	Time     time.Time
	Leader   string
	Previous string // "" if the node does not know
	Term     uint64
	Pause    time.Duration // how long the node knew no leader
}

// Result is the answer to a command or a query. The comment of each command and query
// says which fields are set.
type Result struct {
	Code   Code   // CodeOK, or the class of a refusal
	Reason Reason // the exact cause of a refusal
	Detail string // explains a refusal to people, with the value and the limit
	// Warning tells people of a bad consequence of a command that has succeeded, such as a post that pages
	// nobody, or a room that can no longer page.
	Warning     string
	Unreachable bool   // Post: an alert should page, but no working device is notified
	Count       uint64 // ConfirmAlerts

	Session     SessionID   // OpenSession
	Index       uint64      // CodeSessionOver: a log index for the next session ID
	Incarnation Incarnation // CreateUser, Inbox
	Message     MessageID   // Send
	// LastEvent is the ID of the [Event] that CreateRoom, SetRoom or SetRole has caused, or 0 if nothing
	// has changed. For ShowRoom, it is an ID after which the room has had no event.
	LastEvent MessageID

	Names    []string  // Users, Rooms, Presence; History: the conversation's display name
	More     bool      // there is a next page after the last item
	Messages []Message // Inbox, History, Search
	Unread   uint64    // Inbox: number of all unread messages
	Last     MessageID // Inbox, Search
	Nodes    []Node    // Status
	Room     *Room     // ShowRoom
	Activity *Activity // Status

	RoundTrips []RoundTrip // Status: between the nodes that answer, sorted by their names
	Advice     string      // Status: tells people if another node would be a much better leader

	Conversations []Conversation // Conversations
	Reports       []Report       // GetReport, PreviewReport
	Alarms        []Alarm        // ListUrgent
	Alerts        *AlertList     // ListAlerts
	Profile       *Profile       // GetProfile
	Test          *DeviceTest    // TestDevice
	Rooms         []RoomSummary  // Rooms
	MaxBody       uint64         // GetPolicy: the maximum size of a message's body in bytes

	Policy  *Policy  // GetPolicy
	Tokens  []Token  // Tokens
	Invites []Invite // Invites
	Ticket  Secret   // login: see Identity

	Lockout  *Lockout        // RevokeToken without an ID, SetPassword with LockOut, ResetPassword
	Accounts []AccountStatus // Accounts
	Expires  time.Time       // AddInvite, AddReset: in the cluster's time; zero: never

	SSOLogin string      // GetPolicy: the name of the provider; "" while single sign-on is off
	Sync     *SyncStatus // Status: nil if single sign-on is off, and there has never been a list

	// AsOf carries the time of a stale answer in the framed protocol. Callers use [StaleReads].
	AsOf *time.Time
}

// Role is what a node currently does in the Raft protocol.
type Role string

// The roles.
const (
	RoleLeader    Role = "leader"
	RoleFollower  Role = "follower"
	RoleCandidate Role = "candidate"
	RoleLearner   Role = "learner" // receives the log, but has no vote yet
	RoleUnknown   Role = "unknown" // the node did not answer
)

// Node describes one node of the cluster.
type Node struct {
	ID        string `json:"id"`        // name of the node
	Server    string `json:"server"`    // Raft server ID, which is a hash of the node's public key
	Role      Role   `json:"role"`      // as the node itself reports
	Client    string `json:"client"`    // host:port for clients
	Peer      string `json:"peer"`      // host:port for other nodes
	Term      uint64 `json:"term"`      // Raft term
	Applied   uint64 `json:"applied"`   // index of the last log entry in the node's state
	Reachable bool   `json:"reachable"` // whether the node answered

	// Sick says why the node serves much worse than the others and sends its clients away, such as
	// "its disk is slow". It is a text for people, and "" if the node is well.
	Sick string `json:"sick,omitempty"`

	BinaryVersion string `json:"binary_version"` // version of the node's binary, such as v1.2.0
	MaxVersion    uint64 `json:"max_version"`    // highest version of the replicated state that the binary supports
	Version       uint64 `json:"version"`        // version of the replicated state, as the node knows it
}

// RoundTrip is the round-trip time between two nodes, without delays from load or lost packets.
type RoundTrip struct {
	From         string  `json:"from"` // the name that sorts first
	To           string  `json:"to"`
	Milliseconds float64 `json:"ms"`
}

// Leader describes the current Raft leader, as one node sees it.
type Leader struct {
	ID     string // the node's name; "" if no leader is known
	Client string // its address for clients
	Self   bool   // the node that was asked leads
	// Missing is how long the node that was asked has known no leader, in steps of 5 s. It may be
	// cut off from the others, so clients should try another node.
	Missing time.Duration
	// Sick is how long the node that was asked has served much worse than the others, rounded up to steps
	// of 5 s. It still answers, but clients should try another node.
	Sick time.Duration
}

// ShouldLeave reports whether clients should try another node than the one that was asked.
func (l Leader) ShouldLeave() bool { return l.Missing > 0 || l.Sick > 0 }

// Leadership returns the leader, and a channel that is closed when the leader changes.
type Leadership func() (Leader, <-chan struct{})

func (CreateUser) command() {}
func (DeleteUser) command() {}
func (Send) command()       {}
func (Ack) command()        {}

// Key returns the name as given, not case-folded.
func (c CreateUser) Key() string { return c.Name }

// Key returns the name as given, not case-folded.
func (c DeleteUser) Key() string { return c.Name }

// Key returns the recipient as given, not case-folded.
func (c Send) Key() string { return c.To }

// Key returns the reader as given, not case-folded.
func (c Ack) Key() string { return c.User }

func (Users) query()       {}
func (Inbox) query()       {}
func (Status) query()      {}
func (OpenSession) query() {}
