package wire

import (
	"encoding/binary"
	"errors"
	"fmt"
	"reflect"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/codec"
)

// A command or a query is a number for its type, followed by its fields as CBOR. Send and Ack are
// the exception: every message needs them, so they have a faster encoding of their own.

// Numbers of commands that this package treats specially. [parley.SpecOf] has all others.
const (
	numberSend  = 3
	numberAck   = 4
	numberActor = 16 // no command: a node forwards a command with the actor who made it
)

// numberStale is no query. It precedes a query, or follows a login, that allows a stale answer.
const numberStale = 255

// appendRequest appends the session numbers, the actor if there is one, and the command.
func appendRequest(b []byte, r *parley.Request) ([]byte, error) {
	inSession := r.Session != parley.SessionID{} || r.Seq != 0 || r.Answered != 0
	b = appendBool(b, inSession)
	if inSession {
		b = append(b, r.Session[:]...)
		b = binary.AppendUvarint(b, r.Seq)
		b = binary.AppendUvarint(b, r.Answered)
	}
	if r.As != nil {
		b = appendActor(append(b, numberActor), r.As)
	}
	switch c := r.Command.(type) {
	case parley.Send:
		return appendSend(append(b, numberSend), c), nil
	case parley.Ack:
		return appendAck(append(b, numberAck), c), nil
	}
	spec, ok := parley.SpecOf(r.Command)
	if !ok {
		return nil, fmt.Errorf("%w: command %T", ErrUnsupported, r.Command)
	}
	return appendCBOR(append(b, spec.Number), r.Command)
}

// request reads what appendRequest has written. known is false for a command of a newer version.
func (d *fields) request(r *parley.Request) (known bool) {
	if d.bool() {
		r.Session, r.Seq, r.Answered = d.session(), d.uvarint(), d.uvarint()
	}
	number := d.byte()
	if number == numberActor {
		r.As = d.actor()
		number = d.byte()
	}
	switch number {
	case numberSend:
		r.Command = d.send()
	case numberAck:
		r.Command = d.ack()
	default:
		spec, _ := parley.SpecByNumber(number)
		r.Command = readCBOR(d, spec.Command)
	}
	return r.Command != nil
}

func appendQuery(b []byte, q parley.Query) ([]byte, error) {
	spec, ok := parley.QuerySpecOf(q)
	if !ok {
		return nil, fmt.Errorf("%w: query %T", ErrUnsupported, q)
	}
	return appendCBOR(append(b, spec.Number), q)
}

// stale reads numberStale if that is the next byte, and reports whether it was.
func (d *fields) stale() bool {
	if len(d.b) == 0 || d.b[0] != numberStale {
		return false
	}
	d.byte()
	return true
}

// query reads what appendQuery has written. It returns nil for a query of a newer version.
func (d *fields) query() parley.Query {
	spec, _ := parley.QuerySpecByNumber(d.byte())
	return readCBOR(d, spec.Query)
}

// appendCBOR appends the fields of a command or a query. It never writes what the receiver would
// find malformed, because the receiver would close the connection, and between two nodes one
// connection carries the requests of all clients.
func appendCBOR(b []byte, request any) ([]byte, error) {
	data, err := codec.Marshal(codec.ClampTimes(request))
	if err != nil {
		return nil, fmt.Errorf("%w: %T: %w", ErrUnsupported, request, err)
	}
	if codec.Requests.CheckLimits(data) != nil {
		return nil, fmt.Errorf("%w: a list in %T exceeds the limit of %d elements", ErrTooLarge, request, codec.MaxRequestList)
	}
	return append(b, data...), nil
}

// readCBOR decodes the rest of the frame as a command or a query of the same type as zero. It
// returns nil if zero is nil, or if the frame has a field that this version does not know.
func readCBOR[T any](d *fields, zero T) (request T) {
	t := reflect.TypeOf(zero)
	if t == nil {
		return request
	}
	decoded := reflect.New(t)
	switch err := codec.Requests.Unmarshal(d.rest(), decoded.Interface()); {
	case err == nil:
		request = decoded.Elem().Interface().(T)
	case !errors.Is(err, codec.ErrUnknownField):
		d.fail(err.Error())
	}
	return request
}

func appendActor(b []byte, a *parley.Actor) []byte {
	b = appendRaw(b, a.User)
	b = binary.AppendUvarint(b, uint64(a.Incarnation))
	b = binary.AppendUvarint(b, a.Credential)
	b = appendBool(b, a.ByToken)
	b = binary.AppendUvarint(b, a.TicketKey)
	return appendBool(b, a.Root)
}

func (d *fields) actor() *parley.Actor {
	return &parley.Actor{
		User:        d.raw(),
		Incarnation: parley.Incarnation(d.uvarint()),
		Credential:  d.uvarint(),
		ByToken:     d.bool(),
		TicketKey:   d.uvarint(),
		Root:        d.bool(),
	}
}

func appendSend(b []byte, c parley.Send) []byte {
	b = appendRaw(b, c.From)
	b = appendRaw(b, c.To)
	b = appendRaw(b, c.Body)
	return appendRaw(b, string(c.Attributes))
}

// send reads a Send. From, To and Body are parts of one string, which saves two allocations.
func (d *fields) send() parley.Send {
	start := d.b
	offset := func() int { return len(start) - len(d.b) }
	from, fromEnd := d.slice(), offset()
	to, toEnd := d.slice(), offset()
	body, bodyEnd := d.slice(), offset()
	if d.bad != "" {
		return parley.Send{}
	}
	all := string(start[:bodyEnd])
	return parley.Send{
		From:       all[fromEnd-len(from) : fromEnd],
		To:         all[toEnd-len(to) : toEnd],
		Body:       all[bodyEnd-len(body):],
		Attributes: parley.Attributes(d.raw()),
	}
}

func appendAck(b []byte, c parley.Ack) []byte {
	b = appendRaw(b, c.User)
	b = binary.AppendUvarint(b, uint64(c.UpTo))
	return appendBool(b, c.Rooms)
}

func (d *fields) ack() parley.Ack {
	return parley.Ack{User: d.raw(), UpTo: d.messageID(), Rooms: d.bool()}
}
