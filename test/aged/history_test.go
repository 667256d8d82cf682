package aged

import (
	"fmt"
	"strings"
	"testing"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/test/internal/harness"
)

// measureFullHistory fills the history of a cluster with a small --max-mail, and then writes to a new room.
func measureFullHistory(t *testing.T) {
	const (
		maxMail  = "1GiB"
		filling  = 750_000 // more messages than fit
		incident = 50
	)
	type outcome struct {
		kept  int
		warns bool
	}
	texts := loadCorpus(t).Messages(filling)
	old, current := withBoth(t, func(t *testing.T, binary string) outcome {
		c := startWithRooms(t, binary, "--max-mail", maxMail)
		t.Logf("sending %d messages", filling)
		c.fill(texts)
		if oldest := c.ask(parley.History{Of: "#room-0", By: "ann", After: 1, Limit: 1}); oldest.Messages[0].Number == 1 {
			t.Fatalf("%d messages have not filled the history", filling)
		}
		session := c.client.Session()
		harness.MustDo(t, session, parley.CreateRoom{Name: "#incident", By: "ann"})
		for _, text := range texts[:incident] {
			// A refused message counts as one that is not kept.
			if _, err := session.Do(t.Context(), parley.Send{From: "ann", To: "#incident", Body: text}); err != nil {
				t.Fatal(err)
			}
		}
		kept := c.ask(parley.History{Of: "#incident", By: "ann", Limit: incident}).Messages
		_, stdout, stderr := harness.RunAdmin(t, c.Nodes()[0], "admin", "status")
		return outcome{len(kept), strings.Contains(stdout+stderr, "--max-mail")}
	})
	cell := func(o outcome) string {
		if o.warns {
			return fmt.Sprintf("%d of %d, status warns", o.kept, incident)
		}
		return fmt.Sprintf("%d of %d, no warning", o.kept, incident)
	}
	target := outcome{incident, true}
	report(row{
		what: "messages that a new room keeps once history is full (`--max-mail " + maxMail + "`)",
		old:  cell(old), current: cell(current),
		target: cell(target), met: current == target,
	})
}
