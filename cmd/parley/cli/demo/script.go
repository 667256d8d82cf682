package demo

import (
	"context"
	_ "embed" // for the graph
	"fmt"
	"time"

	"github.com/parley-chat/parley/api/parley"
)

// Room is where the incident takes place.
const Room = "#incident"

// The people of the demo. Priya owns the room and its webhook.
const (
	priya  = "Priya"
	mateo  = "Mateo"
	ingrid = "Ingrid"
)

const topic = "Checkout is slow since v2.41"

// confirmTimeout is how long the scene waits for the visitor's confirmation.
const confirmTimeout = 45 * time.Second

//go:embed latency.png
var latencyGraph []byte

// writeHistory writes what has happened before the first visitor arrives.
func (s *scene) writeHistory(ctx context.Context) {
	s.fire(ctx, "PodRestarting", "web-2", "checkout has restarted twice")
	s.resolveAll(ctx)
	s.say(ctx, mateo, "Support has three tickets about a slow checkout. Is anybody else seeing this?")
	log := s.say(ctx, ingrid, "Yes, and the log is full of these:\n"+
		"```\n"+
		"WARN db: pool exhausted, 20 of 20 in use\n"+
		"WARN POST /checkout took 2.41 s\n"+
		"```")
	s.react(ctx, priya, log, "👀")
	s.reply(ctx, priya, log, "@Mateo did anything go out today?")
	graph := s.attach(ctx, mateo, "Only v2.41, and it fits:", "latency.png", latencyGraph)
	s.react(ctx, priya, graph, "🎯")
	s.react(ctx, ingrid, graph, "🎯")

	s.send(ctx, ingrid, parley.Lobby,
		"For the runbook: *pool exhausted* means that a release leaks database connections. Roll back first, debug later.", nil)
	s.send(ctx, priya, parley.Lobby, "Checkout is slow, and we could use a hand. Please come to "+Room+".", nil)
}

// playIncident is what a visitor sees after joining the room.
func (s *scene) playIncident(ctx context.Context, visitor string) {
	s.fire(ctx, "PoolExhausted", "db-1", "All 20 connections are in use. Owner: @"+ingrid)
	s.confirmAll(ctx, ingrid)
	s.typeFor(ctx, ingrid, time.Second)
	s.say(ctx, ingrid, fmt.Sprintf("I have this one. %s, please take the next. "+
		"The line under the room's name lists them all.", visitor))
	s.putOnCall(ctx, visitor)
	s.typeFor(ctx, mateo, 2*time.Second)
	s.fire(ctx, "CheckoutLatencyHigh", "web-1", "p99 latency of checkout is above 1.5 s")

	answer := "Thanks! Rolling back to v2.40. Watch the alerts above."
	if !s.awaitConfirmation(ctx, confirmTimeout) {
		answer = "No confirmation yet, so I am going ahead: rolling back to v2.40. Watch the alerts above."
	}
	s.typeFor(ctx, mateo, time.Second)
	s.say(ctx, mateo, answer)
	s.typeFor(ctx, ingrid, 3*time.Second)
	s.resolveAll(ctx)

	s.typeFor(ctx, ingrid, 2*time.Second)
	s.say(ctx, ingrid, "Back to normal. We have had this before: search for *pool exhausted*.")
	s.typeFor(ctx, priya, 2*time.Second)
	s.say(ctx, priya, fmt.Sprintf("One more drill, %s: open the [status page](http://%s/status), "+
		"press *Kill* beside the node that leads, and keep writing here.", visitor, s.demo.servers[0]))
}
