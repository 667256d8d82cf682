// Package load has what load generators share: their client, users that exist for
// one run only, and readers that survive failovers.
package load

import (
	"context"
	"fmt"
	"iter"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/pause"
)

// Client is a connection to the cluster that survives failovers.
type Client interface {
	parley.Service
	// Receive yields the mail after a position. It acknowledges a message when
	// the next one is asked for.
	Receive(ctx context.Context, user string, from parley.MessageID) iter.Seq2[parley.Message, error]
	// LastError returns why there is no connection. It returns nil if there is one.
	LastError() error
	Close() error
}

// Watch is the type of [parley.Service.Watch] and [Client.Receive].
type Watch func(ctx context.Context, user string, after parley.MessageID) iter.Seq2[parley.Message, error]

// Explain makes a timeout more informative: if err means that no answer came and c is not
// connected, it returns the connection error instead. Otherwise it returns err.
func Explain(c Client, err error) error {
	if last := c.LastError(); last != nil && parley.CodeOf(err) == parley.CodeNoQuorum {
		return fmt.Errorf("no answer in time: %w", last)
	}
	return err
}

// Users are the users of one run.
type Users struct {
	Names   []string
	Client  Client
	Session *parley.Session // uses Client
}

// NewUsers picks n user names with a random part, so that runs do not collide. It does not create
// the users.
func NewUsers(c Client, prefix string, n int) *Users {
	u := &Users{Names: make([]string, n), Client: c, Session: parley.NewSession(c)}
	run := rand.Uint32()
	for i := range u.Names {
		u.Names[i] = fmt.Sprintf("%s-%08x-%d", prefix, run, i+1)
	}
	return u
}

// Create creates the users. If it fails, some of them may exist.
func (u *Users) Create(ctx context.Context) error {
	err := u.forAll(ctx, func(name string) parley.Command { return parley.CreateUser{Name: name} }, parley.CodeOK)
	if err != nil {
		return fmt.Errorf("create users: %w", err)
	}
	return nil
}

// CreateRoom creates a room with all users as members. The first one is its owner.
func (u *Users) CreateRoom(ctx context.Context, room string) error {
	r, err := u.Session.Do(ctx, parley.CreateRoom{Name: room, By: u.Names[0]})
	if err == nil {
		err = r.Err()
	}
	if err == nil {
		err = Parallel(ctx, 512, len(u.Names)-1, func(ctx context.Context, i int) error {
			r, err := u.Session.Do(ctx, parley.SetRole{Room: room, By: u.Names[i+1], Role: parley.RoomMember})
			if err == nil {
				err = r.Err()
			}
			return err
		})
	}
	if err != nil {
		return fmt.Errorf("create room %s: %w", room, Explain(u.Client, err))
	}
	return nil
}

// Delete deletes the users that exist.
func (u *Users) Delete(ctx context.Context) error {
	err := u.forAll(ctx, func(name string) parley.Command { return parley.DeleteUser{Name: name} }, parley.CodeOK, parley.CodeNoSuchUser)
	if err != nil {
		return fmt.Errorf("delete users like %s: %w", u.Names[0], err)
	}
	return nil
}

func (u *Users) forAll(ctx context.Context, command func(name string) parley.Command, wanted ...parley.Code) error {
	err := Parallel(ctx, 512, len(u.Names), func(ctx context.Context, i int) error {
		r, err := u.Session.Do(ctx, command(u.Names[i]))
		if err == nil && !slices.Contains(wanted, r.Code) {
			err = r.Err()
		}
		return err
	})
	return Explain(u.Client, err)
}

// Parallel calls f for 0 to n-1, up to limit at a time. After the first error it
// cancels the other calls, begins no more, and returns that error.
func Parallel(ctx context.Context, limit, n int, f func(ctx context.Context, i int) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var first error
	var once sync.Once
	var wg sync.WaitGroup
	slots := make(chan struct{}, limit)
	for i := 0; i < n && ctx.Err() == nil; i++ {
		slots <- struct{}{}
		wg.Go(func() {
			if err := f(ctx, i); err != nil {
				once.Do(func() { first = err })
				cancel()
			}
			<-slots
		})
	}
	wg.Wait()
	if first != nil {
		return first
	}
	return ctx.Err()
}

// Read calls show with the messages of a user until ctx ends. watch is Receive or Watch of a
// client. When it returns an error, Read calls failed, and goes on after the last message.
func Read(ctx context.Context, watch Watch, user string, show func(parley.Message), failed func(error)) {
	var last parley.MessageID
	for {
		for m, err := range watch(ctx, user, last) {
			if err != nil {
				if ctx.Err() == nil {
					failed(err)
				}
				break
			}
			show(m)
			last = m.ID
		}
		if !pause.For(ctx, 50*time.Millisecond) {
			return
		}
	}
}
