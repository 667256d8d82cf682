package parley

import "reflect"

// queryTable has one row for each [Query]. Frames take their numbers from it, and a node takes from it
// who may ask, what the answer waits for, and which quota pays for it. A query without a complete row
// can be neither sent nor authorized.
//
// The numbers never change, and 255 is reserved for the mark of a stale read in a frame.
var queryTable = []QuerySpec{
	{Number: 1, Query: Users{}, Consistency: ReadMayBeStale, Cost: CostList,
		Access: QueryShared, Scope: ScopeRead, Reader: noReader},
	{Number: 2, Query: Inbox{}, Consistency: ReadMayBeStale, Cost: CostLow,
		Access: QueryPrivate, Scope: ScopeRead, Reader: checked("User")},
	{Number: 3, Query: Status{}, Consistency: ReadLocal, Cost: CostLow,
		Access: QueryAnyScope, Reader: noReader},
	{Number: 4, Query: GetPolicy{}, Consistency: ReadMayBeStale, Cost: CostLow,
		Access: QueryPublic, Reader: noReader},
	{Number: 5, Query: Tokens{}, Consistency: ReadMayBeStale, Cost: CostLow,
		Access: QueryTokens, Scope: ScopeFull, Reader: checked("User")},
	{Number: 6, Query: Invites{}, Consistency: ReadLinearizable, Cost: CostLow,
		Access: QueryAdministrator, Scope: ScopeFull, Reader: noReader},
	{Number: 7, Query: OpenSession{}, Consistency: ReadLocal, Cost: CostLow,
		Access: QueryPublic, Reader: noReader},
	{Number: 8, Query: Rooms{}, Consistency: ReadMayBeStale, Cost: CostList,
		Access: QueryShared, Scope: ScopeRead, Reader: replaced("By")},
	{Number: 9, Query: ShowRoom{}, Consistency: ReadMayBeStale, Cost: CostOverview,
		Access: QueryShared, Scope: ScopeRead, Reader: replaced("By"), RoomField: "Name"},
	{Number: 10, Query: History{}, Consistency: ReadMayBeStale, Cost: CostLow,
		Access: QueryPrivate, Scope: ScopeRead, Reader: replaced("By"), RoomField: "Of"},
	{Number: 11, Query: Conversations{}, Consistency: ReadMayBeStale, Cost: CostOverview,
		Access: QueryPrivate, Scope: ScopeRead, Reader: checked("User")},
	{Number: 12, Query: Presence{}, Consistency: ReadLinearizable, Cost: CostLow, Observable: true,
		Access: QueryPrivate, Scope: ScopeRead, Reader: replaced("By")},
	{Number: 13, Query: MaySend{}, Consistency: ReadLinearizable, Cost: CostLow,
		Access: QuerySender, Scope: ScopeSend, Reader: replaced("From"), RoomField: "To"},
	// A profile can hold the secrets of devices, so it needs the full scope.
	{Number: 17, Query: GetProfile{}, Consistency: ReadMayBeStale, Cost: CostLow,
		Access: QueryPrivate, Scope: ScopeFull, Reader: checked("User")},
	{Number: 18, Query: Search{}, Consistency: ReadMayBeStale, Cost: CostSearch, Observable: true,
		Access: QueryPrivate, Scope: ScopeRead, Reader: replaced("By"), RoomField: "In"},
	{Number: 19, Query: GetReport{}, Consistency: ReadMayBeStale, Cost: CostOverview,
		Access: QueryReport, Scope: ScopeRead, Reader: replaced("By"), RoomField: "Conversation"},
	// A preview tells about the members of a room, so it is only for those who may page them.
	{Number: 20, Query: PreviewReport{}, Consistency: ReadLinearizable, Cost: CostOverview,
		Access: QueryPager, Scope: ScopeFull, Reader: replaced("By")},
	{Number: 21, Query: ListUrgent{}, Consistency: ReadMayBeStale, Cost: CostOverview,
		Access: QueryPrivate, Scope: ScopeRead, Reader: checked("User")},
	{Number: 22, Query: ListAlerts{}, Consistency: ReadMayBeStale, Cost: CostOverview,
		Access: QueryPrivate, Scope: ScopeRead, Reader: replaced("By"), RoomField: "Room"},
	{Number: 24, Query: TestDevice{}, Consistency: ReadLinearizable, Cost: CostLow, Observable: true,
		Access: QueryPrivate, Scope: ScopeFull, Reader: checked("User")},
	{Number: 31, Query: Accounts{}, Consistency: ReadLinearizable, Cost: CostList,
		Access: QueryAdministrator, Scope: ScopeFull, Reader: noReader},
}

// QuerySpec says how one type of [Query] is identified in a frame, who may use it, and how a node runs it.
// Access, Reader, Consistency and Cost have no default.
type QuerySpec struct {
	Number uint8       // identifies the type in the framed protocol
	Query  Query       // the zero value of the type
	Access QueryAccess // who may use the query
	Scope  Scope       // as in [CommandSpec]
	Reader QueryReader // in whose name the query reads
	// RoomField is the name of the field that holds the conversation, if a token that is restricted to
	// that room also allows the query.
	RoomField   string
	Consistency Consistency // what the answer waits for
	Cost        QueryCost   // which quota of processor time applies
	// Observable marks a query that has an effect even if its answer is withheld: other users notice it, or
	// its duration reveals what it has found. The login is checked before it runs, and not only afterwards.
	Observable bool
}

// QueryAccess says who may use a query. Under [AuthRequired], all but [QueryPublic] need a login.
// Membership of a room is checked when the query is answered.
type QueryAccess uint8

const (
	// QueryPublic allows every client, even one whose login has ended.
	QueryPublic QueryAccess = iota + 1
	// QueryAnyScope allows users and root, whatever the scope of the token.
	QueryAnyScope
	// QueryShared allows users and root.
	QueryShared
	// QuerySender allows users and webhooks, but not root, who cannot send.
	QuerySender
	// QueryPager allows those who can send urgent messages: users who have logged in.
	QueryPager
	// QueryPrivate allows only the reader, and not root. Under [AuthOpen], any client may read as a
	// user without a password.
	QueryPrivate
	// QueryReport is like QueryPrivate, but a send-only token may also ask about its own messages.
	QueryReport
	// QueryTokens allows root, and the reader after a login. For the webhooks of a room, it is like
	// QueryPrivate with [ScopeRead].
	QueryTokens
	// QueryAdministrator allows root and administrators.
	QueryAdministrator
)

// QueryReader says which field of a query names the user in whose name it reads, and what keeps a client
// from claiming to be somebody else.
type QueryReader struct {
	Rule  ReaderRule
	Field string // the name of a string field; "" for ReaderNone
}

// ReaderRule says what happens to the user name that a client has put into a query.
type ReaderRule uint8

const (
	// ReaderNone is for a query that does not read in the name of a user.
	ReaderNone ReaderRule = iota + 1
	// ReaderReplaced replaces the name by that of the user who has logged in.
	ReaderReplaced
	// ReaderChecked keeps the name, and refuses the query unless the client may act as that user.
	ReaderChecked
)

var noReader = QueryReader{Rule: ReaderNone}

func replaced(field string) QueryReader { return QueryReader{ReaderReplaced, field} }

func checked(field string) QueryReader { return QueryReader{ReaderChecked, field} }

// Consistency says whether a node needs a majority to answer a query.
type Consistency uint8

const (
	// ReadLinearizable always needs a majority.
	ReadLinearizable Consistency = iota + 1
	// ReadMayBeStale needs a majority, unless the context comes from [WithStale].
	ReadMayBeStale
	// ReadLocal never needs a majority or a leader.
	ReadLocal
)

// QueryCost is the class of queries with which a query shares a node's processor time.
type QueryCost uint8

const (
	// CostLow is for a lookup or a single page, which is not throttled.
	CostLow QueryCost = iota + 1
	// CostOverview is for a query that visits the members of a room, or the conversations of a user.
	CostOverview
	// CostList is for a query that matches a pattern against all users or rooms.
	CostList
	// CostSearch is for a query that scans messages. Clients take turns.
	CostSearch
)

// isComplete reports whether a row makes every decision, and has a reader that its Access enforces.
func (spec QuerySpec) isComplete() bool {
	if spec.Number == 0 || spec.Consistency == 0 || spec.Cost == 0 {
		return false
	}
	if spec.RoomField != "" && !spec.hasString(spec.RoomField) {
		return false
	}
	if spec.Reader != noReader && !spec.hasString(spec.Reader.Field) {
		return false
	}
	rule := spec.Reader.Rule
	switch spec.Access {
	case QueryPublic, QueryAnyScope, QueryAdministrator:
		return rule == ReaderNone
	case QueryShared:
		return rule == ReaderNone || rule == ReaderReplaced
	case QuerySender, QueryPager, QueryReport:
		return rule == ReaderReplaced
	case QueryPrivate, QueryTokens: // for a token that is restricted to a room, only the room is checked
		return rule == ReaderReplaced || rule == ReaderChecked && spec.RoomField == ""
	}
	return false
}

func (spec QuerySpec) hasString(field string) bool {
	return reflect.ValueOf(spec.Query).FieldByName(field).Kind() == reflect.String
}

var queriesByType, queriesByNumber = indexQueries(queryTable)

func indexQueries(table []QuerySpec) (map[reflect.Type]QuerySpec, map[uint8]QuerySpec) {
	byType, byNumber := make(map[reflect.Type]QuerySpec), make(map[uint8]QuerySpec)
	for _, spec := range table {
		if spec.isComplete() {
			byType[reflect.TypeOf(spec.Query)] = spec
			byNumber[spec.Number] = spec
		}
	}
	return byType, byNumber
}

// QuerySpecOf returns the specification of a query's type. ok is false for nil, and for a type that is
// not in the table of queries, such as a pointer to a query.
func QuerySpecOf(q Query) (spec QuerySpec, ok bool) {
	spec, ok = queriesByType[reflect.TypeOf(q)]
	return spec, ok
}

// QuerySpecByNumber returns the specification with this [QuerySpec].Number, if there is one.
func QuerySpecByNumber(number uint8) (spec QuerySpec, ok bool) {
	spec, ok = queriesByNumber[number]
	return spec, ok
}
