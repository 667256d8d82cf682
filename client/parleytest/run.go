package parleytest

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/parley-chat/parley/api/parley"
)

// Run checks that a service with the default [fsm.Limits] keeps every promise of
// [parley.Service] that its users can see. It also checks [parley.Session] and
// [parley.Subscribe] with the service. newService is called once, and cleans up with t. With
// a fast service, Run takes less than a second.
//
// Results can come from other goroutines and over a network. Run retries retryable errors.
// Others can use the service at the same time, but not users whose names begin with
// "suite-".
func Run(t *testing.T, newService func(t *testing.T) parley.Service) {
	t.Run("service", func(t *testing.T) {
		svc := newService(t)
		checks := map[string]func(*suite){
			"Create":              checkCreate,
			"BadNames":            checkBadNames,
			"NamesIgnoreCase":     checkNamesIgnoreCase,
			"Delete":              checkDelete,
			"Recreate":            checkRecreate,
			"NeedsAdmin":          checkNeedsAdmin,
			"UsersPages":          checkUsersPages,
			"UsersPattern":        checkUsersPattern,
			"Send":                checkSend,
			"SendRefused":         checkSendRefused,
			"InboxPages":          checkInboxPages,
			"InboxLargeBodies":    checkInboxLargeBodies,
			"Ack":                 checkAck,
			"AckEarlier":          checkAckEarlier,
			"ConcurrentSenders":   checkConcurrentSenders,
			"SeenAtOnce":          checkSeenAtOnce,
			"WatchBacklog":        checkWatchBacklog,
			"WatchLive":           checkWatchLive,
			"WatchResume":         checkWatchResume,
			"WatchAckedMeantime":  checkWatchAckedMeantime,
			"WatchTwo":            checkWatchTwo,
			"WatchTwoAcked":       checkWatchTwoAcked,
			"WatchUnknown":        checkWatchUnknown,
			"WatchDeleted":        checkWatchDeleted,
			"WatchPreviousUser":   checkWatchPreviousUser,
			"WatchOtherCluster":   checkWatchOtherCluster,
			"WatchEvents":         checkWatchEvents,
			"WatchEventsResumed":  checkWatchEventsResumed,
			"WatchEventsOfOneID":  checkWatchEventsOfOneID,
			"WatchEventsFlood":    checkWatchEventsFlood,
			"WatchEventsHidden":   checkWatchEventsOfHiddenRoom,
			"WatchTyping":         checkWatchTyping,
			"WatchLast":           checkWatchLast,
			"WatchCanceled":       checkWatchCanceled,
			"Once":                checkOnce,
			"OnceAtTheSameTime":   checkOnceAtTheSameTime,
			"RefusalsRepeat":      checkRefusalsRepeat,
			"RefusalsHaveReasons": checkRefusalsHaveReasons,
			"RefusalsCount":       checkRefusalsCount,
			"Forgotten":           checkForgotten,
			"OutOfOrder":          checkOutOfOrder,
			"Canceled":            checkCanceled,
			"SessionOver":         checkSessionOver,
			"BadNumbers":          checkBadNumbers,
			"Pipelined":           checkPipelined,
			"SessionOrder":        checkSessionOrder,
			"EndedContext":        checkEndedContext,
			"Status":              checkStatus,
			"Rooms":               checkRooms,
			"Profile":             checkProfile,
			"RoomChange":          checkRoomChange,
			"WatchOnCall":         checkWatchOnCall,
			"NoReports":           checkNoReports,
			"PagingProblems":      checkPagingProblems,
			"Removed":             checkRemoved,
		}
		for name, check := range checks {
			if strings.HasPrefix(name, "Watch") {
				checks["Subscribed"+name] = asSubscribed(check)
			}
		}
		for name, check := range checks {
			t.Run(name, func(t *testing.T) {
				t.Parallel()
				check(newSuite(t, svc))
			})
		}
	})
}

// timeout ends a check of a Service that hangs.
const timeout = time.Minute

// suite has what a check needs.
type suite struct {
	*testing.T
	svc     parley.Service
	ctx     context.Context
	prefix  string          // of the names of this check's users
	session *parley.Session // for setup commands, which are not under test
}

func newSuite(t *testing.T, svc parley.Service) *suite {
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	s := &suite{
		T: t, svc: svc, ctx: ctx,
		prefix:  fmt.Sprintf("suite-%08x-", rand.Uint32()),
		session: parley.NewSession(svc),
	}
	t.Cleanup(cancel)
	return s
}

// name returns a name that no other check uses.
func (s *suite) name(suffix string) string { return s.prefix + suffix }

// do runs a command exactly once.
func (s *suite) do(c parley.Command) parley.Result {
	s.Helper()
	r, err := s.session.Do(s.ctx, c)
	if err != nil {
		s.Fatalf("%T: %v", c, err)
	}
	return r
}

// ok runs a command that must be answered CodeOK.
func (s *suite) ok(c parley.Command) parley.Result {
	s.Helper()
	return s.want(parley.CodeOK, c)
}

// want runs a command and checks the code of its answer. A refusal must have a detail.
func (s *suite) want(code parley.Code, c parley.Command) parley.Result {
	s.Helper()
	r := s.do(c)
	s.checkCode(r, code, c)
	return r
}

func (s *suite) checkCode(r parley.Result, want parley.Code, what any) {
	s.Helper()
	if r.Code != want {
		s.Fatalf("%#.200v: got %v (%s), want %v", what, r.Code, r.Detail, want)
	}
	if want != parley.CodeOK && r.Detail == "" {
		s.Errorf("%T: refused as %q without a detail", what, r.Code)
	}
}

// create creates a user for this check, and returns its name and incarnation.
func (s *suite) create(suffix string) (string, parley.Incarnation) {
	s.Helper()
	name := s.name(suffix)
	r := s.ok(parley.CreateUser{Name: name})
	if r.Incarnation == 0 {
		s.Fatalf("CreateUser(%q): no incarnation", name)
	}
	return name, r.Incarnation
}

// send sends n messages "1", "2"… to a user, in order, and returns their IDs.
func (s *suite) send(to string, n int) []parley.MessageID {
	s.Helper()
	return s.sendFrom(to, 1, n)
}

func (s *suite) sendFrom(to string, first, last int) []parley.MessageID {
	s.Helper()
	ids := make([]parley.MessageID, last-first+1)
	results := make(chan error, len(ids))
	for i := range ids {
		s.session.Start(s.ctx, parley.Send{From: "suite", To: to, Body: fmt.Sprint(first + i)}, func(r parley.Result, err error) {
			ids[i] = r.Message
			results <- errors.Join(err, r.Err())
		})
	}
	for range ids {
		if err := <-results; err != nil {
			s.Fatalf("sending to %q: %v", to, err)
		}
	}
	return ids
}

// get retries a query until there is an answer.
func (s *suite) get(q parley.Query) parley.Result {
	s.Helper()
	for {
		r, err := s.svc.Get(s.ctx, q)
		if err == nil {
			return r
		}
		s.retryLater(err, q)
	}
}

// inbox returns the unread messages of a user, who must exist.
func (s *suite) inbox(user string) parley.Result {
	s.Helper()
	r := s.get(parley.Inbox{User: user})
	s.checkCode(r, parley.CodeOK, parley.Inbox{User: user})
	return r
}

// request retries a numbered command until it has an answer.
func (s *suite) request(r parley.Request) parley.Result {
	s.Helper()
	for {
		result, err := parley.Do(s.ctx, s.svc, r)
		if err == nil {
			return result
		}
		if parley.CodeOf(err) == parley.CodeOutOfOrder {
			s.Fatalf("%+v: %v", r, err)
		}
		s.retryLater(err, r)
	}
}

// openSession returns the ID of a new session, for commands that the check numbers itself.
func (s *suite) openSession() parley.SessionID {
	s.Helper()
	r := s.get(parley.OpenSession{})
	s.checkCode(r, parley.CodeOK, parley.OpenSession{})
	if r.Session.Index() == 0 {
		s.Fatalf("OpenSession: session %v", r.Session)
	}
	return r.Session
}

// retryLater waits before a retry. It fails the check if err is not retryable.
func (s *suite) retryLater(err error, what any) {
	s.Helper()
	if !parley.CodeOf(err).Retryable() {
		s.Fatalf("%#.200v: %v", what, err)
	}
	select {
	case <-time.After(5 * time.Millisecond):
	case <-s.ctx.Done():
		s.Fatalf("%#.200v: no answer in time, last: %v", what, err)
	}
}

// wantError checks that a request gets an error of the given code.
func (s *suite) wantError(code parley.Code, r parley.Request) {
	s.Helper()
	for {
		result, err := parley.Do(s.ctx, s.svc, r)
		switch {
		case err == nil:
			s.Fatalf("%+v: answered %+v, want error %v", r, result, code)
		case parley.CodeOf(err) == code:
			return
		}
		s.retryLater(err, r)
	}
}
