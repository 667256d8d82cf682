package rpc

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"unicode/utf8"

	"github.com/parley-chat/parley/api/helloworld"
	"github.com/parley-chat/parley/api/parley"
)

// legacy implements helloworld.Chat, the gRPC service of the original exercise. Its clients print
// each response, so a refusal is an ordinary response with a text. A call fails only if the cluster
// does not answer.
type legacy struct {
	helloworld.UnimplementedChatServer
	g *Gateway

	mu      sync.Mutex
	cursors map[parley.Incarnation]*listenCursor
}

var _ helloworld.ChatServer = (*legacy)(nil)

// legacyPrefix begins the full method names of helloworld.Chat.
const legacyPrefix = "/helloworld."

// noLogins is the response to users who have a password. helloworld.Chat has no credentials in its
// calls, and a login cannot belong to a connection, because proxies share connections among people.
const noLogins = "helloworld.Chat serves only users without a password; use parley.v1, which sends the password with each call"

const usage = "known commands: create NAME, connect NAME, list [PATTERN], send NAME TEXT, delete NAME"

// TryCommand runs a line that a person has typed.
func (l *legacy) TryCommand(ctx context.Context, in *helloworld.Command) (*helloworld.Response, error) {
	line := strings.TrimRight(in.GetCommand(), "\r\n")
	word, args := cutWord(line)
	var message, name string
	var err error
	switch {
	case !utf8.ValidString(line):
		message = "The command is not valid UTF-8."
	case word == "create":
		message, err = l.runWithName(ctx, word, args, func(u string) parley.Command { return parley.CreateUser{Name: u} }, "User %s created")
	case word == "delete":
		message, err = l.runWithName(ctx, word, args, func(u string) parley.Command { return parley.DeleteUser{Name: u} }, "User %s deleted")
	case word == "connect":
		message, name, err = l.connect(ctx, args)
	case word == "list":
		message, err = l.list(ctx, args)
	case word == "send":
		message, err = l.send(ctx, args)
	case word == "":
		message = "No command; " + usage
	default:
		message = fmt.Sprintf("Unknown command %.80q; %s", word, usage)
	}
	if err != nil {
		return nil, err
	}
	return &helloworld.Response{Message: clip(message, l.maxText()), Name: name}, nil
}

// runWithName runs a command whose only argument is a name.
func (l *legacy) runWithName(ctx context.Context, word, args string, command func(string) parley.Command, done string) (string, error) {
	name, rest := cutWord(args)
	if name == "" || strings.TrimSpace(rest) != "" {
		return fmt.Sprintf("Cannot %s: say %s NAME; a name has no spaces", word, word), nil
	}
	if refusal, err := l.run(ctx, command(name)); refusal != "" || err != nil {
		return fmt.Sprintf("Cannot %s %s: %s", word, name, refusal), err
	}
	return fmt.Sprintf(done, name), nil
}

// send sends the text after the recipient's name. The message has no sender, because the
// clients of many people can share a connection.
func (l *legacy) send(ctx context.Context, args string) (string, error) {
	to, text := cutWord(args)
	if to == "" || text == "" {
		return "Cannot send: say send NAME TEXT", nil
	}
	if refusal, err := l.run(ctx, parley.Send{To: to, Body: text}); refusal != "" || err != nil {
		return fmt.Sprintf("Cannot send to %s: %s", to, refusal), err
	}
	return "Message sent to " + to, nil
}

// connect only checks that the user exists. It keeps no state, because each Listen call names the
// user again.
func (l *legacy) connect(ctx context.Context, args string) (message, name string, err error) {
	name, rest := cutWord(args)
	switch {
	case name == "":
		return "Cannot connect: say connect NAME; a name has no spaces", "", nil
	case strings.TrimSpace(rest) != "":
		return fmt.Sprintf("Cannot connect as %s: %s", name, noLogins), "", nil
	}
	r, err := l.g.get(ctx, parley.Inbox{User: name, Limit: -1})
	if refusal, err := l.refusalText(r, err); refusal != "" || err != nil {
		return fmt.Sprintf("Cannot connect as %s: %s", name, refusal), "", err
	}
	return "Connection successful for user " + name, name, nil
}

// list returns the matching user names, one per line, as many as fit into a response.
func (l *legacy) list(ctx context.Context, args string) (string, error) {
	const more = "\n(and more: say list PATTERN for some of them)"
	q := parley.Users{Pattern: strings.TrimSpace(args)}
	var names strings.Builder
	for {
		r, err := l.g.get(ctx, q)
		if refusal, err := l.refusalText(r, err); refusal != "" || err != nil {
			return "Cannot list: " + refusal, err
		}
		for _, name := range r.Names {
			if names.Len()+1+len(name)+len(more) > l.maxText() {
				return names.String() + more, nil
			}
			if names.Len() > 0 {
				names.WriteByte('\n')
			}
			names.WriteString(name)
		}
		if !r.More || len(r.Names) == 0 {
			return names.String(), nil
		}
		q.After = r.Names[len(r.Names)-1]
	}
}

// run runs a command exactly once. It returns a refusal as text, or a status if there is no answer.
func (l *legacy) run(ctx context.Context, c parley.Command) (refusal string, err error) {
	return l.refusalText(l.g.do(ctx, c, nil))
}

// refusalText returns the text for a refusal, or err if there is no answer.
func (l *legacy) refusalText(r parley.Result, err error) (string, error) {
	switch {
	case err == nil:
		return "", nil
	case r.Code == parley.CodeOK:
		return "", err // there is no answer
	case r.Code == parley.CodeUnauthenticated, r.Code == parley.CodePasswordNeeded:
		return noLogins, nil
	case r.Detail != "":
		return r.Code.String() + ": " + r.Detail, nil
	}
	return r.Code.String(), nil
}

// cutWord splits a line into its first word and the rest, dropping one space or tab between them.
func cutWord(line string) (word, rest string) {
	line = strings.TrimLeft(line, " \t")
	if i := strings.IndexAny(line, " \t"); i >= 0 {
		return line[:i], line[i+1:]
	}
	return line, ""
}

// maxText returns the maximum size of a response's text in bytes. That much fits into HTTP/2's
// initial flow-control window, so sending it never waits for the client.
func (l *legacy) maxText() int { return min(60<<10, l.g.cfg.MaxFrame-512) }
