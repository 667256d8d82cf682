package chat

import (
	"strings"
	"testing"
	"time"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/internal/cli"
)

// TestListenSaysThatNobodyLeads: the watch stays without a majority, and listen says so once for each outage.
func TestListenSaysThatNobodyLeads(t *testing.T) {
	var said strings.Builder
	l := &listener{App: &cli.App{Stderr: &said}, seen: true}
	for _, second := range []int64{5, 10, 15, 100} {
		l.report(client.Event{Kind: client.Retrying, Time: time.Unix(second, 0), Wait: 5 * time.Second, Err: parley.Errorf(parley.CodeNoQuorum, "nobody leads")})
	}
	if strings.Count(said.String(), "nobody leads; still trying\n") != 2 {
		t.Errorf("two outages: %q", &said)
	}
}
