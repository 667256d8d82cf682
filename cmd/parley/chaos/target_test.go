package chaos

import (
	"strings"
	"testing"
)

func TestShell(t *testing.T) {
	check := `[ "$1 $2" = "n2 cut" ] && [ "$PARLEY_NODE $PARLEY_FAULT" = "n2 cut" ]`
	if err := shell(t.Context(), check, "n2", Cut); err != nil {
		t.Error(err)
	}
	err := shell(t.Context(), `echo no such container; exit 3`, "n2", Kill)
	if err == nil || !strings.Contains(err.Error(), "no such container") || !strings.Contains(err.Error(), "exit status 3") {
		t.Errorf("error %v", err)
	}
}
