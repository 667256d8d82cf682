package adminapi

import (
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"
)

// TestNoSecretIsLogged treats every text in a request as a secret, unless it is listed here. So the author
// of a new field has to decide.
func TestNoSecretIsLogged(t *testing.T) {
	public := []string{
		"Address", "After", "Boundary", "ClientID", "Expires", "Group", "ID", "Issuer",
		"Node", "Pattern", "ProviderName", "Role", "Room", "User",
	}
	for action, requestType := range requestTypes {
		request := reflect.New(requestType).Elem()
		for field, value := range request.Fields() {
			if value.Kind() != reflect.String {
				continue
			}
			text := "<" + field.Name + ">"
			value.SetString(text)
			logged := strings.Contains(AuditValue(request.Interface()).String(), text)
			if want := slices.Contains(public, field.Name) || requestType == reflect.TypeFor[PolicySetting](); logged != want {
				t.Errorf(`%s: %s is logged: %v, want %v; either tag it log:"secret" or list it as public`, action, field.Name, logged, want)
			}
		}
	}
}

func TestAuditValueCountsListsAndHidesNestedSecrets(t *testing.T) {
	for want, request := range map[string]any{
		"[staff=2 yes=true]":                    SyncRequest{Staff: []string{"a", "b"}, Yes: true},
		"[since=1970-01-01 00:00:01 +0000 UTC]": RevokeSinceRequest{Since: time.Unix(1, 0).UTC()},
		"[Inner=[user=ann]]":                    struct{ Inner *PasswordRequest }{&PasswordRequest{User: "ann", Password: "hunter2"}},
	} {
		if got := AuditValue(request).String(); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}
