package e2e

import (
	"strings"
	"testing"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/test/internal/harness"
)

// A command that wrote back the settings that it has read would undo a concurrent change of them.
func TestCommandLineWritesOnlyTheGivenSettings(t *testing.T) {
	t.Parallel()
	n := harness.StartCluster(t, 1).Nodes()[0]
	s := harness.NewClient(t, n.Client).Session()
	harness.MustDo(t, s, parley.CreateUser{Name: "ann"})
	harness.MustDo(t, s, parley.CreateRoom{Name: "#ops", By: "ann", Settings: parley.RoomSettings{Hidden: true}})
	harness.RunParley(t, "room", "set", "#ops", "--on-call", "ann", "--user", "ann", "--servers", n.Client)
	harness.RunAdmin(t, n, "admin", "policy", "tokens", "5")
	n.Kill()
	_, entries, _ := harness.RunParley(t, "log", "--data", n.Data)
	for _, want := range []string{`setRoom Name="#ops" By="ann" OnCall="ann"`, "setPolicy Tokens=5"} {
		if !strings.Contains(entries, want+" (number") {
			t.Errorf("no command in the log is %s:\n%s", want, entries)
		}
	}
}
