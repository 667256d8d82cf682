// Package parley defines what can be asked of a Parley cluster and what it answers.
// Start here: every other package uses these types.
//
// # The system in short
//
// Parley is a chat cluster. A few nodes, usually three or five, each keep a copy of
// all users and messages. A [Command] changes the state, for example [Send]. A
// [Query] reads it, for example [Inbox].
//
// The nodes agree on one order of all commands with the Raft protocol. A command is
// answered only after a majority of the nodes has stored it on disk. So an answered
// command survives as long as a majority of the nodes does.
//
// [Service] is the interface for all of this. A node implements it, and so do the
// network client and the fake for tests. Gateways translate a protocol, such as gRPC,
// to a Service.
//
// # Users and mailboxes
//
// Each user has a mailbox. [Send] appends a message to the mailbox of the recipient.
// Each message has a [MessageID]. IDs increase within a mailbox, so an ID also says how
// far a reader has come. Messages stay unread until the reader acknowledges them with
// [Ack]. Then they leave the mailbox. Each of two people also keeps a copy of their last
// messages; see [History].
//
// A user that is deleted and created again is a new user with an empty mailbox. The
// two have different [Incarnation] numbers.
//
// # Retries
//
// A client that gets no answer cannot know whether its command took effect. It sends
// the command again in the same session with the same number. The cluster recognises
// the number, applies the command only once, and repeats the first answer. [Session]
// does this for Go programs.
//
// # Answers and errors
//
// A [Result] is an answer of the cluster. It can be a refusal, such as
// [CodeNameTaken]. A retry with the same number gets the same refusal.
//
// An [Error] means that there is no answer, for example because no node leads.
// [Code.Retryable] says whether a retry can help. [Code.NotApplied] says whether the
// command certainly had no effect. Watch and [Login] return refusals as errors, too.
//
// The file auth.go has logins, passwords, tokens and invitations.
package parley

import (
	"context"
	"encoding/base32"
	"encoding/binary"
	"iter"
	"time"
)

// Service is a chat cluster as its users see it. All methods may be called
// concurrently.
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
	// was answered before the call of Get. [Status] is the exception.
	Get(ctx context.Context, q Query) (Result, error)

	// Watch yields the unread messages of a mailbox after the message with the given ID,
	// oldest first. It continues with new messages as they arrive. 0 stands for all
	// unread messages. Watch acknowledges nothing.
	//
	// The sequence ends with an error:
	//   - The error of ctx.
	//   - [CodeNoSuchUser]: the user does not exist or was deleted, or after is older
	//     than the user. Then it belongs to an earlier user of that name.
	//   - [CodeBadRequest]: this cluster has no ID as great as after. It is of another
	//     cluster.
	//   - An error that is retryable. Call Watch again with the ID of the last message.
	//
	// Messages that another reader acknowledges may be missing in a slow watch.
	Watch(ctx context.Context, user string, after MessageID) iter.Seq2[Message, error]
}

// Do starts a command and waits for its outcome or for the end of ctx. It does not
// retry. [Session.Do] does.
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
		case o := <-ch: // both were ready, and the outcome says more
			return o.result, o.err
		default:
			return Result{}, context.Cause(ctx)
		}
	}
}

// Ask asks a query. A refusal is an error.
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

// MessageID names a message. It is the position in the replicated log of the command
// that sent the message. So it is unique in the cluster, and later messages have greater
// IDs. All IDs in a mailbox are greater than the [Incarnation] of its user.
//
// 0 names no message, and comes before all messages.
type MessageID uint64

// messageDigits sort like their values.
var messageDigits = base32.NewEncoding("0123456789abcdefghijklmnopqrstuv").WithPadding(base32.NoPadding)

// String returns 13 digits and letters. These texts sort like the IDs.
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

// Index returns the index of the log entry that has the message.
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
	// Number counts the messages of the mailbox: 1, 2, 3 and so on. It is for people, and
	// no command or query takes it.
	Number uint64
	To     string    // the name of a room, or "" in the mailbox of a user
	From   string    // the sender's name as created; of a webhook, its room; "" for an anonymous sender
	Body   string    // UTF-8 text
	Time   time.Time // when the leader accepted it; never decreases within a mailbox
	// Attributes say what kind of message it is. Most messages have none.
	Attributes Attributes
}

// Request is a command together with the numbers that make a retry recognisable.
//
// The commands of a session are numbered from 1 without gaps, and take effect in
// that order. A command that arrives too early is refused with [CodeOutOfOrder].
type Request struct {
	// Session is zero if retries need not be recognised. The first command of a session
	// opens it, and no command closes it. The cluster forgets the sessions that were not
	// used for the longest time.
	Session SessionID
	Seq     uint64 // number within the session; 0 if and only if there is no session
	// Answered promises that the client will not retry commands up to this number.
	// The cluster then forgets their answers. A late copy of such a command has no
	// effect. Answered is less than Seq.
	Answered uint64
	Command  Command
	// As is the user or administrator that makes the request, nil for an anonymous
	// client. The [Service] of a login sets it. A session belongs to the user that
	// opened it. For others it is over.
	As *Actor
}

// Command changes the replicated state. The types that implement it are in this
// package.
type Command interface {
	command()
	// Key is the name of the user or the room that the command is about. Some commands are
	// about something else; see there.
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
// Result: [CodeOK], [CodeNoSuchUser].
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
	// Attributes, such as the message that this one answers; at most 512 bytes.
	Attributes Attributes
}

// Ack removes the messages of a mailbox up to and including UpTo. It is harmless to
// repeat. An UpTo after the last message acknowledges all messages. An UpTo from an
// earlier user of that name changes nothing and gets [CodeOK].
//
// Result: [CodeOK], [CodeNoSuchUser].
type Ack struct {
	User string
	// Rooms says that the reader has also shown what was said in the user's rooms up to UpTo.
	// A later watch from the start does not show it again.
	Rooms bool
	UpTo  MessageID
}

// Query reads the state and changes nothing. The types that implement it are in this
// package.
type Query interface{ query() }

// Users asks for the names that match a pattern. They are sorted without regard to
// case.
//
// Result: [CodeOK] with Names and More, [CodeBadPattern].
type Users struct {
	Pattern string // RE2, may match any part of the name; "" matches all names
	After   string // only names that sort after this one; "" for the first page
	Limit   int    // maximum number of names; 0 means the maximum of the service
}

// Inbox asks for unread messages.
//
// Result: [CodeOK] with Messages, More, Unread, Incarnation and Last. Last is the ID of
// the last unread message. If there is none, Last is an ID before all later messages.
// [CodeNoSuchUser] and the error [CodeBadRequest] as for [Service].Watch.
type Inbox struct {
	User  string
	After MessageID // only messages after it; 0 means all
	Limit int       // maximum number of messages; 0 means the maximum of the service, < 0 none
}

// OpenSession asks for the ID of a new session. It changes nothing. Programs in Go use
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
	Activity bool // the result also has Activity
}

// Activity is what a node remembers of the last day. Other nodes may remember more.
type Activity struct {
	Elections []Election // the last 100, the oldest first
	Minutes   []uint32   // messages in each minute, the oldest first; the last one is not over
	Messages  uint64     // since the start of the node
}

// Election is a change of the leader, as one node saw it.
type Election struct {
	Time     time.Time
	Leader   string
	Previous string // "" if the node does not know
	Term     uint64
	Pause    time.Duration // for which the node knew no leader
}

// Result is the answer to a command or a query. The comment of each command and query
// says which fields are set.
type Result struct {
	Code   Code   // CodeOK, or the class of a refusal
	Reason Reason // the exact cause of a refusal
	Detail string // explains a refusal to people, with the value and the limit

	Session     SessionID   // OpenSession
	Index       uint64      // CodeSessionOver: a log index for the next session ID
	Incarnation Incarnation // CreateUser, Inbox
	Message     MessageID   // Send

	Names    []string  // Users, Rooms, Presence; History: the name of the conversation as created
	Typing   []string  // Presence: who writes a message now
	More     bool      // there is a next page after the last item
	Messages []Message // Inbox, History, Search
	Unread   uint64    // Inbox: number of all unread messages
	Last     MessageID // Inbox, Search
	Nodes    []Node    // Status
	Room     *Room     // ShowRoom
	Activity *Activity // Status

	Conversations []Conversation // Conversations
	Profile       *Profile       // GetProfile
	Rooms         []RoomSummary  // Rooms
	MaxBody       uint64         // GetPolicy: the maximum size of a message's body in bytes

	Policy  *Policy  // GetPolicy
	Tokens  []Token  // Tokens
	Invites []Invite // Invites
	Ticket  Secret   // login: see Identity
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
	ID        string `json:"id"`        // name of the node, as in its certificate
	Server    string `json:"server"`    // Raft server ID (UUID); it names the data directory
	Role      Role   `json:"role"`      // as the node itself reports
	Client    string `json:"client"`    // host:port for clients
	Peer      string `json:"peer"`      // host:port for other nodes
	Term      uint64 `json:"term"`      // Raft term
	Applied   uint64 `json:"applied"`   // index of the last log entry in the node's state
	Reachable bool   `json:"reachable"` // whether the node answered

	BinaryVersion string `json:"program"` // version of the program that the node runs, such as v1.2.0
	MaxVersion    uint64 `json:"newest"`  // newest version of the replicated state that this program can do
	Version       uint64 `json:"version"` // version of the replicated state, as the node knows it

	// Barred is when a node of this name was last removed. The certificates that the name had until
	// then are refused. Only nodes see it.
	Barred time.Time `json:"-"`
}

// Leader is the node that leads, as another node knows it.
type Leader struct {
	ID     string // the node's name; "" if no leader is known
	Client string // its address for clients
	Self   bool   // the node that was asked leads
	// Missing is for how long the node that was asked has known no leader, in steps of 5 s. Other nodes
	// may have one, so clients should look there.
	Missing time.Duration
}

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
