// This program is a bot that answers "!ping" and "!deploy VERSION" in direct messages, and in the
// rooms that its user has joined. It logs in with a token; see docs/integrations.md#a-bot-in-go.
//
//	PARLEY_TOKEN=$(cat deploybot.token) go run ./examples/bot -servers 127.0.0.1:3000
package main

import (
	"cmp"
	"context"
	"crypto/tls"
	"flag"
	"fmt"
	"log"
	"os"
	"os/signal"
	"strings"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client"
)

func main() {
	servers := flag.String("servers", "127.0.0.1:3000", "comma-separated `addresses` of nodes")
	useTLS := flag.Bool("tls", false, "connect with TLS")
	flag.Parse()
	cfg := client.Config{
		Servers: strings.Split(*servers, ","),
		Events:  func(e client.Event) { log.Print(e) },
	}
	if *useTLS {
		cfg.TLS = &tls.Config{}
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	err := run(ctx, cfg, parley.Secret(os.Getenv("PARLEY_TOKEN")), runCommand)
	if ctx.Err() == nil {
		log.Fatal(err)
	}
}

// runCommand runs the command in a message, and returns the answer. Put your own commands here, and
// check m.From first if not everybody may use them.
func runCommand(m parley.Message) string {
	switch words := strings.Fields(m.Body); {
	case words[0] == "!ping":
		return "pong"
	case words[0] == "!deploy" && len(words) == 2:
		return "A real bot would deploy " + words[1] + " now."
	default:
		return "I know the commands !ping and !deploy VERSION."
	}
}

// run passes each command to handle, and replies with the result, until ctx ends or the cluster
// refuses the token. The client survives the failure of a node by itself.
func run(ctx context.Context, cfg client.Config, token parley.Secret, handle func(parley.Message) string) error {
	self, _, err := parley.ParseToken(token)
	if err != nil {
		return fmt.Errorf("set PARLEY_TOKEN to a token from 'parley token issue': %w", err)
	}
	cfg.Credentials = client.Static(parley.Credentials{Token: token})
	c, err := client.New(cfg)
	if err != nil {
		return err
	}
	defer c.Close()
	session := c.Session()

	for m, err := range c.Receive(ctx, self, 0) {
		if err != nil {
			return err
		}
		// Edits, reactions and the notices of bots have a kind. Rooms also deliver the bot's own messages.
		if m.Attributes.Kind() != "" || strings.EqualFold(m.From, self) || !strings.HasPrefix(m.Body, "!") {
			continue
		}
		// Receive acknowledges a message only afterwards, so after a crash the command would run again.
		result, err := session.Do(ctx, parley.Ack{User: self, UpTo: m.ID, Rooms: true})
		if err := cmp.Or(err, result.Err()); err != nil {
			return fmt.Errorf("cannot acknowledge message %v: %w", m.ID, err)
		}
		result, err = session.Do(ctx, parley.Send{
			To:   cmp.Or(m.To, m.From), // the room, or else the sender of a direct message
			Body: handle(m),
			Attributes: parley.MakeAttributes(map[string]string{
				parley.AttrKind: parley.KindNotice,
				parley.AttrRe:   m.ID.String(),
			}),
		})
		if err := cmp.Or(err, result.Err()); err != nil {
			log.Printf("cannot reply to %q: %v", m.From, err) // one full mailbox must not stop the bot
		}
	}
	return nil
}
