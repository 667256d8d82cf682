package matrix

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/cmd/parley/local"
	"github.com/parley-chat/parley/internal/wait"
	"github.com/parley-chat/parley/test/internal/harness"
)

// aloneScenarios returns the scenarios in which one node is left without a majority.
func aloneScenarios() []scenario {
	return []scenario{{
		name: "last-node",
		fault: "two nodes are killed under load, right after a token was revoked; the third is restarted alone, " +
			"after `kill -9` and after SIGTERM; then the others return",
		expect: "alone, it serves logins, history, search and files only to clients that ask for stale reads, and " +
			"refuses commands and revoked or expired tokens; with a majority, the same reads are not stale",
		run: lastNode,
	}}
}

// runbook is a message with a file, and the logins of its author.
type runbook struct {
	message                    parley.MessageID
	password, revoked, expired parley.Credentials
	expires                    time.Time
}

const runbookText = "restart the database first"

func lastNode(e *env) {
	e.start(setup{linearizability: true})
	last := e.Nodes()[e.rng.IntN(len(e.Nodes()))]
	others := harness.OtherNodes(e.Cluster, last)
	e.load.AwaitAcks(500)
	book := e.writeRunbook(last)

	e.fault("kill two", "%s is left", last.Name)
	for _, n := range others {
		n.Kill()
	}
	time.Sleep(time.Until(book.expires))
	e.wantReadOnly("alone", last, book)

	e.fault("kill the last", "%s", last.Name)
	last.Kill()
	e.startNode(last)
	e.wantReadOnly("after kill -9", last, book)

	e.fault("stop the last", "%s", last.Name)
	if err := last.Stop(context.Background()); err != nil {
		e.Error(err)
	}
	e.startNode(last)
	e.wantReadOnly("after SIGTERM", last, book)

	for _, n := range others {
		e.startNode(n)
	}
	e.awaitReady()
	harness.Eventually(e.T, func() error {
		asOf, err := e.readRunbook(last, book.password, book)
		if err == nil && !asOf.IsZero() {
			err = fmt.Errorf("with a majority, the answer is stale: as of %v", asOf)
		}
		return err
	})
	e.healed()
}

func (e *env) clientAt(n *local.Node, who parley.Credentials) *client.Client {
	return harness.NewClientWith(e.T, client.Config{Servers: []string{n.Client}, Credentials: client.Static(who)})
}

// writeRunbook returns when the node n has the runbook and its file, and has applied the revocation.
func (e *env) writeRunbook(n *local.Node) (book runbook) {
	book.password = parley.Credentials{User: "ann", Password: "a long password"}
	anonymous := e.clientAt(n, parley.Credentials{})
	defer anonymous.Close()
	harness.MustDo(e.T, anonymous.Session(), parley.CreateUser{Name: "ann", Password: book.password.Password})
	c := e.clientAt(n, book.password)
	defer c.Close()
	s := c.Session()
	harness.MustDo(e.T, s, parley.CreateRoom{Name: "#ops"})
	// The node that gets an upload stores it.
	file := harness.NewFileClient(e.T, client.Config{}, n, "ann:"+string(book.password.Password)).Upload("", runbookText)
	attributes := parley.MakeAttributes(map[string]string{parley.AttrFile: file})
	book.message = harness.MustDo(e.T, s, parley.Send{To: "#ops", Body: runbookText, Attributes: attributes}).Message

	book.expires = time.Now().Add(5 * time.Second)
	revoked, expired := parley.Token{}, parley.Token{Expires: book.expires}
	book.revoked.Token, book.expired.Token = revoked.Issue("ann"), expired.Issue("ann")
	harness.MustDo(e.T, s, parley.AddToken{User: "ann", Token: revoked})
	harness.MustDo(e.T, s, parley.AddToken{User: "ann", Token: expired})
	if _, err := n.Get(e.Context(), "/digest"); err != nil { // it writes a checkpoint that has both tokens
		e.Fatal(err)
	}
	harness.MustAdmin(e.T, n, "admin", "revoke", "ann", revoked.Hash.ID().String()) // it waits until n has applied that
	return book
}

// readRunbook reads the history, searches and downloads with a new client that allows stale reads.
func (e *env) readRunbook(n *local.Node, who parley.Credentials, book runbook) (asOf time.Time, err error) {
	c := e.clientAt(n, who)
	defer c.Close()
	ctx, cancel := context.WithTimeout(e.Context(), wait.Timeout)
	defer cancel()
	ctx, reads := parley.WithStale(ctx)
	for _, q := range []parley.Query{parley.History{Of: "#ops"}, parley.Search{Words: []string{"database"}}} {
		r, err := parley.Ask(ctx, c, q)
		if err != nil {
			return asOf, err
		}
		if len(r.Messages) != 1 || r.Messages[0].ID != book.message {
			return asOf, fmt.Errorf("%T has found %v", q, r.Messages)
		}
	}
	var file strings.Builder
	if err := c.Download(ctx, "#ops", book.message, &file); err != nil || file.String() != runbookText {
		return asOf, fmt.Errorf("the file has %q: %w", file.String(), err)
	}
	return reads.AsOf(), nil
}

// wantReadOnly checks what a node without a majority allows and refuses.
func (e *env) wantReadOnly(when string, n *local.Node, book runbook) {
	e.Helper()
	if asOf, err := e.readRunbook(n, book.password, book); err != nil || asOf.IsZero() {
		e.Errorf("%s: as of %v, %v", when, asOf, err)
	}
	for name, who := range map[string]parley.Credentials{"revoked": book.revoked, "expired": book.expired} {
		if _, err := e.readRunbook(n, who, book); parley.ReasonOf(err) != parley.ReasonCredentialsUnconfirmed {
			e.Errorf("%s, with the %s token: %v", when, name, err)
		}
	}
	c := harness.NewClientWith(e.T, client.Config{
		Servers: []string{n.Client}, Any: true, Credentials: client.Static(book.password),
	})
	defer c.Close()
	read, cancel := context.WithTimeout(e.Context(), 2*time.Second)
	defer cancel()
	if r, err := c.Get(read, parley.History{Of: "#ops"}); err == nil {
		e.Errorf("%s: a client that has not asked for stale reads has got %v", when, r)
	}
	write, cancel := context.WithTimeout(e.Context(), 2*time.Second)
	defer cancel()
	write, _ = parley.WithStale(write)
	if r, err := parley.Do(write, c, parley.Request{Command: parley.Send{To: "ann"}}); err == nil {
		e.Errorf("%s: a command has got the answer %v", when, r)
	}
}
