// Package demo plays the incident of 'parley dev --demo'. What its people say is in script.go.
//
// The demo is an ordinary client: its people log in with a password, and its alerts come through a webhook.
// The history is written once. The rest is played for each visitor who joins the room, so nobody is too late for it.
package demo

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client"
)

// cleanupTimeout is how long an interrupted scene tries to resolve its alerts.
const cleanupTimeout = 2 * time.Second

// Demo has the connections of the demo's people.
type Demo struct {
	servers []string
	state   state
	people  map[string]person
	members map[string]bool // of the room, at the last poll
}

type person struct {
	client  *client.Client
	session *parley.Session
}

// Start logs the people in to the cluster in dir, which must pass [Check], and whose nodes serve clients at
// servers. The first time, it creates them, the room and its history. It refuses a cluster that requires
// logins or invitations. Call [Demo.Close] at the end.
func Start(ctx context.Context, dir string, servers []string) (*Demo, error) {
	saved, err := loadState(dir)
	if err != nil {
		return nil, err
	}
	d := &Demo{servers: servers, state: saved, people: map[string]person{}}
	if err := d.setUp(ctx, dir); err != nil {
		d.Close()
		return nil, err
	}
	return d, nil
}

func (d *Demo) setUp(ctx context.Context, dir string) error {
	anonymous, err := client.New(client.Config{Servers: d.servers})
	if err != nil {
		return err
	}
	defer anonymous.Close()
	r, err := parley.Ask(ctx, anonymous, parley.GetPolicy{})
	if err != nil {
		return err
	}
	if r.Policy.Auth != parley.AuthOpen || r.Policy.Registration != parley.RegistrationOpen {
		return errors.New("the cluster requires logins or invitations, so it seems to be in real use")
	}
	for _, name := range []string{priya, mateo, ingrid} {
		if err := d.addPerson(ctx, anonymous, name); err != nil {
			return err
		}
	}
	if d.state.Webhook == "" {
		if err := d.seed(ctx); err != nil {
			return err
		}
		if err := d.state.save(dir); err != nil {
			return err
		}
	}
	_, err = d.pollNewMembers(ctx) // those who are members by now are no visitors
	return err
}

// addPerson connects as a user, and creates that user unless an earlier start has.
func (d *Demo) addPerson(ctx context.Context, anonymous *client.Client, name string) error {
	password := parley.Secret(d.state.Password)
	if d.state.Webhook == "" {
		r, err := anonymous.Session().Do(ctx, parley.CreateUser{Name: name, Password: password})
		if err == nil && r.Code != parley.CodeNameTaken {
			err = r.Err()
		}
		if err != nil {
			return fmt.Errorf("creating %s: %w", name, err)
		}
	}
	c, err := client.New(client.Config{
		Servers:     d.servers,
		Credentials: client.Static(parley.Credentials{User: name, Password: password}),
	})
	if err != nil {
		return err
	}
	d.people[name] = person{c, c.Session()}
	return nil
}

// seed creates the room, its webhook and its history.
func (d *Demo) seed(ctx context.Context) error {
	s := &scene{demo: d}
	if _, err := parley.Ask(ctx, d.people[priya].client, parley.ShowRoom{Name: Room}); err == nil {
		s.do(ctx, priya, parley.DeleteRoom{Name: Room}) // an interrupted start has left half a history
	}
	// Without escalation, the alerts for one visitor never page another.
	s.do(ctx, priya, parley.CreateRoom{Name: Room, Settings: parley.RoomSettings{Topic: topic, NoEscalation: true}})
	s.do(ctx, priya, parley.SetRole{Room: parley.Lobby, Role: parley.RoomMember})
	for _, name := range []string{mateo, ingrid} {
		s.do(ctx, name, parley.SetRole{Room: parley.Lobby, Role: parley.RoomMember})
		s.do(ctx, name, parley.SetRole{Room: Room, Role: parley.RoomMember})
	}
	webhook := parley.Token{Scope: parley.ScopeSend, Room: Room, Label: "Alertmanager", Urgent: true}
	d.state.Webhook = string(webhook.Issue(priya))
	s.do(ctx, priya, parley.AddToken{User: priya, Token: webhook})
	s.writeHistory(ctx)
	return s.err
}

// pollNewMembers returns who has joined the room since the last call.
func (d *Demo) pollNewMembers(ctx context.Context) (joined []string, err error) {
	r, err := parley.Ask(ctx, d.people[priya].client, parley.ShowRoom{Name: Room})
	if err != nil {
		return nil, err
	}
	members := map[string]bool{}
	for _, m := range r.Room.Members {
		if m.Role < parley.RoomMember {
			continue
		}
		members[m.User] = true
		if !d.members[m.User] {
			joined = append(joined, m.User)
		}
	}
	d.members = members
	return joined, nil
}

// Run plays the incident for everybody who joins the room, until ctx is done. It outlasts the death of nodes.
// Visitors take turns, because only one of them can be on call.
// It calls report if the cluster refuses a step of a scene, or if Run has to give up.
func (d *Demo) Run(ctx context.Context, report func(error)) {
	// A resumed watch begins with an event, so nobody is missed who has joined since Start.
	for m, err := range d.people[priya].client.Receive(parley.WithResumed(parley.WithEvents(ctx)), priya, 0) {
		var visitors []string
		if err == nil && m.Event != nil && (m.Event.Kind == parley.EventRole || m.Event.Kind == parley.EventResync) {
			visitors, err = d.pollNewMembers(ctx)
		}
		if ctx.Err() != nil {
			return
		}
		if err != nil {
			report(fmt.Errorf("it no longer greets visitors: %w", err))
			return
		}
		for _, visitor := range visitors {
			if err := d.play(ctx, visitor); err != nil && ctx.Err() == nil {
				report(fmt.Errorf("the incident for %s has stopped: %w", visitor, err))
			}
		}
	}
}

// play plays the incident for one visitor.
func (d *Demo) play(ctx context.Context, visitor string) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	s := &scene{demo: d}
	s.playIncident(ctx, visitor)
	if s.err == nil {
		return nil
	}
	// Nobody else would ever resolve the alerts.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
	defer cancel()
	cleanup := &scene{demo: d, firing: s.firing}
	cleanup.resolveAll(ctx)
	return errors.Join(s.err, cleanup.err)
}

// Close closes the connections. Run must have returned.
func (d *Demo) Close() {
	for _, p := range d.people {
		p.client.Close()
	}
}
