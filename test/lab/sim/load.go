package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/cmd/parley/chaos/check"
	"github.com/parley-chat/parley/internal/pause"
)

// Load keeps a cluster busy and reports to the checkers. Lanes run random operations for the
// linearizability check. Senders and readers exchange direct and room messages for the delivery
// check. Probes look for stale reads at each node.
type Load struct {
	net     *Net
	nodes   []string
	seed    uint64
	history *check.History
	log     *check.Log
	files   check.Files
	probes  probes
	upload  <-chan struct{} // asks for an upload now

	stop    context.Context // ends the lanes and the senders
	end     context.Context // ends the readers
	writers sync.WaitGroup
	readers sync.WaitGroup
}

// The size of the load.
const (
	lanes   = 4
	senders = 3
	window  = 8        // pending messages of a sender
	reborn  = "reborn" // a mailbox that is deleted and created again and again
	room    = "#room"  // its members are the senders, and the readers of the other mailboxes
	think   = 40 * time.Millisecond
	timeout = time.Minute // for a command that must be answered
)

// mailboxes returns the names of the mailboxes that senders write to and readers read.
func mailboxes() []string { return []string{"box0", "box1", reborn} }

func (l *Load) rng(name string) *rand.Rand { return rand.New(rand.NewPCG(l.seed, sum(name))) }

func (l *Load) client(host string) *Client {
	return NewClient(l.net, host, l.nodes, l.rng(host))
}

// sum hashes a name, to seed a random generator.
func sum(name string) (n uint64) {
	for _, b := range []byte(name) {
		n = n*131 + uint64(b)
	}
	return n
}

// Run starts the load. The cluster must be healthy.
func (l *Load) Run() error {
	s := parley.NewSession(l.client("admin"))
	for _, box := range mailboxes() {
		if err := l.create(s, box); err != nil {
			return err
		}
	}
	if err := l.populate(s); err != nil {
		return err
	}
	for i := range lanes {
		l.writers.Go(func() { l.lane(fmt.Sprint("lane", i), i).Run(l.stop, think) })
	}
	for i := range senders {
		l.writers.Go(func() { l.send(fmt.Sprint("sender", i)) })
	}
	l.writers.Go(func() { l.recreate(s) })
	l.writers.Go(l.sendFiles)
	for _, host := range l.nodes {
		l.writers.Go(func() { l.probes.run(l.stop, host, l.rng("probe"+host)) })
	}
	for _, box := range mailboxes() {
		for _, name := range [...]string{"a", "b"} {
			r := &reader{l: l, box: box, seen: l.log.Reader(name, box), acks: name == "a"}
			switch {
			case box == reborn:
			case r.acks:
				r.room = l.log.Member(name+" of "+box, room)
			default: // may begin after what the other one has acknowledged
				r.room = l.log.Reader(name+" of "+box, room)
			}
			l.readers.Go(func() { r.run(l.client("reader-" + name + "-" + box)) })
		}
	}
	return nil
}

// populate creates the mailbox of the probes, the senders and the room, and lets all members join.
func (l *Load) populate(s *parley.Session) error {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	commands := []parley.Command{
		parley.CreateUser{Name: uploader}, parley.CreateUser{Name: probeBox}, parley.Send{To: probeBox, Body: "first"},
	}
	for i := range senders {
		commands = append(commands, parley.CreateUser{Name: fmt.Sprint("sender", i)})
	}
	commands = append(commands, parley.CreateRoom{Name: room, By: "sender0"})
	for _, name := range []string{"sender1", "sender2", "box0", "box1"} {
		commands = append(commands, parley.SetRole{Room: room, By: name, Role: parley.RoomMember})
	}
	for _, c := range commands {
		r, err := s.Do(ctx, c)
		if err == nil {
			err = r.Err()
		}
		if err != nil {
			return fmt.Errorf("%T: %w", c, err)
		}
	}
	return nil
}

func (l *Load) lane(name string, i int) *check.Lane {
	return &check.Lane{History: l.history, Number: i, Service: l.client(name), Rand: l.rng(name)}
}

// Final asks for every mailbox of the lanes once more, when nothing else happens.
func (l *Load) Final() error { return l.lane("final", lanes).Final(10 * time.Second) }

func (l *Load) create(s *parley.Session, name string) error {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	created := l.log.Creating(name)
	r, err := s.Do(ctx, parley.CreateUser{Name: name})
	if err == nil {
		err = r.Err()
	}
	created(r.Incarnation)
	return err
}

// recreate deletes and creates a mailbox while others use it.
func (l *Load) recreate(s *parley.Session) {
	rng := l.rng("recreate")
	for pause.For(l.stop, time.Duration(rng.Int64N(int64(3*time.Second)))) {
		ctx, cancel := context.WithTimeout(context.Background(), timeout)
		deleted := l.log.Deleting(reborn)
		s.Do(ctx, parley.DeleteUser{Name: reborn}) // whatever the answer: the creation takes effect later
		deleted()
		cancel()
		pause.For(l.stop, time.Duration(rng.Int64N(int64(100*time.Millisecond))))
		if err := l.create(s, reborn); err != nil {
			return
		}
	}
}

// send sends messages to all mailboxes and the room in turn.
func (l *Load) send(name string) {
	rng := l.rng(name)
	s := parley.NewSession(l.client(name))
	slots := make(chan struct{}, window)
	to := append(mailboxes(), room)
	for i := 0; pause.For(l.stop, time.Duration(rng.Int64N(int64(think)))); i++ {
		slots <- struct{}{}
		ctx, cancel := context.WithTimeout(context.Background(), timeout)
		l.log.Start(ctx, s, check.Stream{From: name, To: to[i%len(to)]}, func(error) {
			cancel()
			<-slots
		})
	}
	for range window { // wait for the pending messages
		slots <- struct{}{}
	}
}
