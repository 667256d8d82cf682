package chaos

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/cmd/parley/chaos/check"
	"github.com/parley-chat/parley/internal/pause"
)

// If there are rooms, one message in inRooms goes to a room.
const inRooms = 4

// createRooms creates the rooms. All users are members of all rooms.
func (r *run) createRooms(ctx context.Context) error {
	for i := range r.cfg.Rooms {
		room := fmt.Sprintf("#%s-%d", r.users.Names[0], i)
		if err := r.users.CreateRoom(ctx, room); err != nil {
			return err
		}
		r.rooms = append(r.rooms, room)
	}
	return nil
}

func (r *run) deleteRooms(ctx context.Context) {
	for _, room := range r.rooms {
		_, _ = r.users.Session.Do(ctx, parley.DeleteRoom{Name: room, By: r.users.Names[0]})
	}
}

// stream returns where message i of a sender goes.
func (r *run) stream(sender string, number, i int) check.Stream {
	if len(r.rooms) > 0 && i/r.cfg.Senders%inRooms == 0 {
		return check.Stream{From: r.users.Names[number], To: r.rooms[i%len(r.rooms)]}
	}
	return check.Stream{From: sender, To: r.users.Names[i%len(r.users.Names)]}
}

// view returns the callback that records each message that the reader of a mailbox receives.
func (r *run) view(mailbox string) func(parley.Message) {
	readers := map[string]*check.Reader{"": r.log.Reader("r", mailbox)}
	for _, room := range r.rooms {
		readers[room] = r.log.Member(mailbox, room)
	}
	return func(m parley.Message) {
		if reader := readers[m.To]; reader != nil {
			reader.Deliver(m)
			return
		}
		readers[""].Deliver(m) // an unknown room, which the checker counts as a phantom
	}
}

// drainRooms waits until each member has seen all messages of the rooms.
func (r *run) drainRooms(ctx context.Context) error {
	for {
		if _, unseen := r.log.Rooms(); unseen == 0 {
			return nil
		}
		if !pause.For(ctx, 200*time.Millisecond) {
			return errors.New("members have not seen all messages of their rooms")
		}
	}
}
