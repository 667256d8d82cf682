package chat

import (
	"strings"
	"testing"
	"time"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/internal/cli"
)

// TestListenReportsEachOutageOnce checks that listen reports a lost quorum, during which its
// connection stays up, once per outage and not once per retry.
func TestListenReportsEachOutageOnce(t *testing.T) {
	var said strings.Builder
	l := &listenCmd{App: &cli.App{Stderr: &said}, wasConnected: true}
	for _, second := range []int64{5, 10, 15, 100} {
		l.reportEvent(client.Event{Kind: client.Retrying, Time: time.Unix(second, 0), Wait: 5 * time.Second, Err: parley.Errorf(parley.CodeNoQuorum, "nobody leads")})
	}
	if strings.Count(said.String(), "nobody leads; still trying\n") != 2 {
		t.Errorf("two outages: %q", &said)
	}
}
