package web

import (
	"fmt"
	"net/http/httptest"
	"strings"
	"testing"
)

func TestAFalseUrgentAttributeDoesNotPage(t *testing.T) {
	t.Parallel()
	w, bearer := newWithToken(t)
	for value, want := range map[string]bool{
		"false": false, "False": false, "0": false, "no": false, "off": false, "null": false, "": false,
		"true": true, "1": true, "critical": true,
	} {
		w.call("Send", fmt.Sprintf(`{"to":"#ops","body":"down","attributes":{"urgent":%q}}`, value), 200, "", "Authorization", bearer)
		// Readers such as the web client only look whether the attribute is there.
		_, newest := w.do("POST", "/parley.v1.ChatService/History", `{"conversation":"#ops","pageSize":1}`,
			"Content-Type", "application/json", "Authorization", bearer)
		if strings.Contains(newest, `"urgent"`) != want {
			t.Errorf("urgent=%q is stored as %s", value, newest)
		}
	}
	// A page would need a login.
	w.call("Send", `{"to":"ann","body":"fine","attributes":{"urgent":"false"}}`, 200, "")
}

func TestAFlagInAURLCanBeTurnedOff(t *testing.T) {
	for query, want := range map[string]bool{
		"preview": true, "preview=1": true, "preview=yes": true,
		"": false, "preview=false": false, "preview=0": false, "preview=perhaps": false,
	} {
		if got := hasFlag(httptest.NewRequest("GET", "/?"+query, nil), "preview"); got != want {
			t.Errorf("?%s: got %t, want %t", query, got, want)
		}
	}
}
