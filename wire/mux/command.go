package mux

import (
	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/fair"
)

// command is a pending command at the server's end. Commands are pooled, to save allocations.
type command struct {
	conn     *serverConn
	id       uint64
	reserved reservation
	done     func(parley.Result, error) // the deliver method, stored so that it is allocated only once
}

// command returns a pending command with its reservation.
func (s *serverConn) command(id uint64, reserved reservation) *command {
	c, ok := s.commands.Get().(*command)
	if !ok {
		c = new(command)
		c.done = c.deliver
	}
	c.conn, c.id, c.reserved = s, id, reserved
	return c
}

// deliver sends the answer. [parley.Service] calls it once for each command.
func (c *command) deliver(r parley.Result, err error) {
	s, id, reserved := c.conn, c.id, c.reserved
	c.conn = nil // a second call is a bug, and will panic
	s.commands.Put(c)
	s.cfg.Commands.Release(s.address, fair.Slots(reserved.bytes))
	s.answer(id, &r, err, reserved)
}
