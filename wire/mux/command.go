package mux

import (
	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/internal/fair"
)

// command is a pending command at the server's end. After the answer it is used for another
// command, which saves allocations.
type command struct {
	conn     *serverConn
	id       uint64
	reserved reservation
	done     func(parley.Result, error) // deliver, bound once
}

// command returns a pending command with its reservation.
func (s *serverConn) command(id uint64, reserved reservation) *command {
	k, ok := s.commands.Get().(*command)
	if !ok {
		k = new(command)
		k.done = k.deliver
	}
	k.conn, k.id, k.reserved = s, id, reserved
	return k
}

// deliver sends the answer. [parley.Service] calls it once for each command.
func (k *command) deliver(r parley.Result, err error) {
	s, id, reserved := k.conn, k.id, k.reserved
	k.conn = nil // a second call is a bug, and will panic
	s.commands.Put(k)
	s.cfg.Commands.Release(s.address, fair.Slots(reserved.bytes))
	s.answer(id, &r, err, reserved)
}
