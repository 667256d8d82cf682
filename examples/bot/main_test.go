package main

import (
	"cmp"
	"context"
	"net"
	"os"
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/client/parleytest"
	"github.com/parley-chat/parley/internal/wait"
	"github.com/parley-chat/parley/transport"
	"github.com/parley-chat/parley/transport/auth"
	"github.com/parley-chat/parley/transport/framed"
	"github.com/parley-chat/parley/wire/mux"
)

// world is a fake cluster on a loopback port, in which ann and Bot are members of #ops.
type world struct {
	*testing.T
	ctx      context.Context
	running  sync.WaitGroup
	addr     string
	token    parley.Secret
	ann, bot parley.Service
	read     parley.MessageID // the last reply that ann has seen
}

func newWorld(t *testing.T) *world {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	fake := parleytest.NewFake()
	guard := auth.New(auth.Config{Cluster: fake})
	ctx, cancel := context.WithTimeout(t.Context(), wait.Timeout)
	token, hash := parley.NewToken("bot")
	w := &world{T: t, ctx: ctx, addr: ln.Addr().String(), token: token, ann: fake}
	t.Cleanup(func() {
		cancel()
		w.running.Wait()
		fake.Close()
	})
	gateway := framed.New("n1", mux.ServerConfig{Service: guard.Anonymous, Login: guard.Login})
	server := transport.New(transport.Config{Protocols: []transport.Protocol{gateway.Protocol()}})
	w.running.Go(func() {
		if err := server.Serve(ctx, ln); err != nil {
			t.Error(err)
		}
	})

	w.do(guard.Root(), parley.CreateUser{Name: "Bot", Password: "the bot's password"})
	w.do(guard.Root(), parley.AddToken{User: "Bot", Token: parley.Token{Hash: hash}})
	if w.bot, _, err = guard.Login(ctx, parley.Credentials{Token: token}); err != nil {
		t.Fatal(err)
	}
	w.do(w.ann, parley.CreateUser{Name: "ann"})
	w.do(w.ann, parley.CreateRoom{Name: "#ops", By: "ann"})
	w.say("#ops", "!deploy before-the-bot-joined", nil)
	w.do(w.bot, parley.SetRole{Room: "#ops", Role: parley.RoomMember})
	return w
}

func (w *world) do(as parley.Service, c parley.Command) parley.MessageID {
	w.Helper()
	r, err := parley.Do(w.ctx, as, parley.Request{Command: c})
	if err := cmp.Or(err, r.Err()); err != nil {
		w.Fatalf("%T: %v", c, err)
	}
	return r.Message
}

func (w *world) say(to, body string, attributes map[string]string) parley.MessageID {
	w.Helper()
	return w.do(w.ann, parley.Send{From: "ann", To: to, Body: body, Attributes: parley.MakeAttributes(attributes)})
}

func (w *world) startBot(handle func(parley.Message) string) {
	w.running.Go(func() {
		err := run(w.ctx, client.Config{Servers: []string{w.addr}}, w.token, handle)
		if w.ctx.Err() == nil {
			w.Errorf("the bot has stopped: %v", err)
		}
	})
}

// ask sends a command, and checks that the bot's next reply answers it in the same conversation. The
// bot works in order, so this also proves that it has ignored everything since its previous reply.
func (w *world) ask(to, command, want string) parley.MessageID {
	w.Helper()
	id := w.say(to, command, nil)
	for m, err := range w.ann.Watch(w.ctx, "ann", w.read) {
		if err != nil {
			w.Fatal(err)
		}
		if m.From != "Bot" || m.Attributes.Kind() != parley.KindNotice {
			continue
		}
		if m.Attributes.Get(parley.AttrRe) != id.String() || cmp.Or(m.To, m.From) != to || !strings.Contains(m.Body, want) {
			w.Fatalf("the reply to %q in %s is %+v, want %q", command, to, m, want)
		}
		w.read = m.ID
		break
	}
	return id
}

func TestBotAnswersOnlyNewCommandsOfOthers(t *testing.T) {
	w := newWorld(t)
	w.startBot(runCommand)
	for _, to := range []string{"#ops", "Bot"} {
		id := w.ask(to, "!deploy v2", "deploy v2")
		w.say(to, "!deploy v3", map[string]string{parley.AttrKind: parley.KindEdit, parley.AttrRe: id.String()})
		w.say(to, "!deploy v4", map[string]string{parley.AttrKind: parley.KindNotice})
		w.say(to, "good morning", nil)
		w.do(w.bot, parley.Send{To: to, Body: "!deploy v5"})
		w.ask(to, "!ping", "pong")
		w.ask(to, "!deploy", "I know the commands")
	}
}

func TestBotSurvivesARefusedReply(t *testing.T) {
	w := newWorld(t)
	w.startBot(runCommand)
	w.do(w.ann, parley.Send{From: "nobody", To: "Bot", Body: "!ping"})
	w.ask("Bot", "!ping", "pong")
}

func TestBotDoesNotRepeatACommandAfterACrash(t *testing.T) {
	for _, to := range []string{"#ops", "Bot"} {
		t.Run(to, func(t *testing.T) {
			w := newWorld(t)
			w.say(to, "!deploy v2", nil)
			alive, crash := context.WithCancel(w.ctx)
			w.startBot(func(parley.Message) string {
				crash()
				<-w.ctx.Done() // like a dead process, this bot sends nothing more
				return ""
			})
			<-alive.Done()
			w.startBot(runCommand)
			w.ask(to, "!ping", "pong")
		})
	}
}

// Readers copy the loop from the manual, so it must be the one that is tested here.
func TestManualShowsTheLoopOfTheBot(t *testing.T) {
	loop := regexp.MustCompile(`(?ms)^for m, err := range c\.Receive.*?^}`)
	page, err := os.ReadFile("../../docs/integrations.md")
	if err != nil {
		t.Fatal(err)
	}
	source, err := os.ReadFile("main.go")
	if err != nil {
		t.Fatal(err)
	}
	want := loop.FindString(strings.ReplaceAll(string(source), "\n\t", "\n"))
	if got := loop.FindString(string(page)); got == "" || got != want {
		t.Errorf("docs/integrations.md does not show the loop of main.go:\n%s", want)
	}
}
