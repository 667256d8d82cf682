package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/cmd/parley/local"
)

// farParley is a farClient for Parley. The user ann writes, and bob watches.
type farParley struct {
	binary  string
	node    *local.Node
	config  client.Config
	client  *client.Client
	session *parley.Session
}

func connectFarParley(binary string, dial dialFunc, nodes ...*local.Node) (farClient, error) {
	config := client.Config{Servers: addresses(nodes), Any: len(nodes) == 1, Window: 4096, Dial: dial}
	c, err := client.New(config)
	if err != nil {
		return nil, err
	}
	return &farParley{binary: binary, node: nodes[0], config: config, client: c, session: c.Session()}, nil
}

// outcomeOf turns a refusal into an error, too.
func outcomeOf(r parley.Result, err error) error {
	if err != nil {
		return err
	}
	return r.Err()
}

func (p *farParley) prepare(ctx context.Context) error {
	for _, command := range []parley.Command{
		parley.CreateUser{Name: "ann"},
		parley.CreateUser{Name: "bob"},
		parley.CreateRoom{Name: "#" + chatRoom, By: "ann"},
		parley.CreateRoom{Name: "#" + bulkRoom, By: "ann"},
		parley.SetRole{Room: "#" + chatRoom, By: "bob", Role: parley.RoomMember},
	} {
		if _, err := p.session.Do(ctx, command); err != nil { // a refusal means that an earlier attempt has done it
			return errors.Join(err, p.client.LastError()) // which tells if the binary has another protocol
		}
	}
	return p.send(ctx, chatRoom, "hello")
}

func (p *farParley) send(ctx context.Context, room, body string) error {
	return outcomeOf(p.session.Do(ctx, parley.Send{From: "ann", To: "#" + room, Body: body}))
}

func (p *farParley) probe(ctx context.Context) error {
	send := parley.Send{From: "ann", To: "#" + bulkRoom, Body: "probe"}
	return outcomeOf(parley.Do(ctx, p.client, parley.Request{Command: send}))
}

func (p *farParley) read(ctx context.Context) error {
	return outcomeOf(p.client.Get(ctx, parley.History{Of: "#" + chatRoom, By: "ann", Limit: 20}))
}

func (p *farParley) watch(ctx context.Context, deliver func(string)) error {
	go func() {
		for m, err := range p.client.Watch(ctx, "bob", 0) {
			if err == nil {
				deliver(m.Body)
			}
		}
	}()
	return nil
}

// upload also sends the message with the file, because only that makes it permanent.
func (p *farParley) upload(ctx context.Context, content []byte) error {
	config := p.config
	config.Credentials = client.Static(parley.Credentials{User: "ann"})
	ann, err := client.New(config)
	if err != nil {
		return err
	}
	defer ann.Close()
	file, err := ann.Upload(ctx, "dump.bin", content)
	if err != nil {
		return err
	}
	attributes := parley.MakeAttributes(map[string]string{parley.AttrFile: file.ID.String()})
	uploaded := time.Now()
	send := parley.Send{From: "ann", To: "#" + bulkRoom, Attributes: attributes}
	if err := outcomeOf(ann.Session().Do(ctx, send)); err != nil {
		return fmt.Errorf("its message, %s after the upload: %w", formatTime(time.Since(uploaded)), err)
	}
	return nil
}

func (p *farParley) state(ctx context.Context) (replicaState, error) {
	status, err := p.client.Get(ctx, parley.Status{})
	for _, n := range status.Nodes {
		if n.ID == p.node.Name {
			return replicaState{Term: n.Term, Leads: n.Role == parley.RoleLeader, Position: n.Applied}, nil
		}
	}
	return replicaState{}, errors.Join(fmt.Errorf("%s has not reported its status", p.node.Name), err)
}

func (p *farParley) transfer(ctx context.Context, to string) error {
	socket := filepath.Join(p.node.Data, "admin.sock")
	out, err := exec.CommandContext(ctx, p.binary, "admin", "transfer", to, "--admin-socket", socket).CombinedOutput()
	if err != nil {
		return fmt.Errorf("%w: %s", err, bytes.TrimSpace(out))
	}
	return nil
}

func (p *farParley) addNode(_ context.Context, node *local.Node) error { return node.Start("--join") }

func (p *farParley) close() { _ = p.client.Close() }
