package web

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/parley-chat/parley/api/parley"
	parleyv1 "github.com/parley-chat/parley/api/parley/v1"
)

// allCalls returns the methods of parley.v1.ChatService.
func allCalls() (calls []protoreflect.MethodDescriptor) {
	methods := parleyv1.File_parley_v1_chat_proto.Services().ByName("ChatService").Methods()
	for i := range methods.Len() {
		calls = append(calls, methods.Get(i))
	}
	return calls
}

// newWithToken returns a world in which ann owns #ops, and the authorization for her token.
func newWithToken(t *testing.T) (w *world, bearer string) {
	w = newWorld(t, Config{})
	login := basic("ann's password")
	w.call("CreateUser", `{"name":"ann","password":"ann's password"}`, 200, "")
	w.call("CreateRoom", `{"name":"#ops"}`, 200, "", "Authorization", login)
	token, hash := parley.NewToken("ann")
	add := parley.AddToken{User: "ann", Token: parley.Token{Hash: hash}}
	if r, err := parley.NewSession(w.auth.Root()).Do(w.ctx, add); err != nil || r.Err() != nil {
		t.Fatal(r.Err(), err)
	}
	return w, "Bearer " + string(token)
}

// Each call must end in the same way whether or not its request names the token's user.
func TestEveryCallTakesTheUserFromTheToken(t *testing.T) {
	t.Parallel()
	w, bearer := newWithToken(t)
	refusalOf := func(call protoreflect.MethodDescriptor, user string) (refusal callError) {
		request := make(map[string]string)
		for field, value := range map[string]string{
			"user": user, "by": user, "from": user,
			"room": "#ops", "conversation": "#ops", "to": "#ops", "name": "#ops", "role": "ROOM_ROLE_OWNER",
			"key": "theme", "value": "dark", "body": "hello", "query": "hello", "tokenId": parley.TokenID(1).String(),
		} {
			if call.Input().Fields().ByJSONName(field) != nil {
				request[field] = value
			}
		}
		body, err := json.Marshal(request)
		if err != nil {
			t.Fatal(err)
		}
		_, answer := w.do("POST", "/parley.v1.ChatService/"+string(call.Name()), string(body),
			"Content-Type", "application/json", "Authorization", bearer)
		if err := json.Unmarshal([]byte(answer), &refusal); err != nil {
			t.Fatal(err)
		}
		if call.Name() == "DeleteRoom" {
			w.call("CreateRoom", `{"name":"#ops"}`, 200, "", "Authorization", bearer)
		}
		return refusal
	}
	for _, call := range allCalls() {
		if call.IsStreamingServer() || slices.Contains(callsAboutAnAccount, string(call.Name())) {
			continue
		}
		got, want := refusalOf(call, ""), refusalOf(call, "ann")
		if got != want || strings.Contains(got.Message, "does not say who") {
			t.Errorf("%s without a user: %q; with one: %q", call.Name(), got.Message, want.Message)
		}
	}

	w.prepare(parley.Send{To: "ann", Body: "hello"})
	if got := w.read(w.watch(`{"authorization":"` + bearer + `"}`)); got.Message.Body != "hello" {
		t.Errorf("Watch without a user: %+v", got)
	}
	w.call("Inbox", `{"user":"nobody"}`, 404, "nobody", "Authorization", bearer) // a given name is not replaced

	// These calls refuse a token before they look at the user.
	login := basic("ann's password")
	w.call("IssueToken", `{}`, 200, `"token"`, "Authorization", login)
	w.call("SetPassword", `{"currentPassword":"ann's password","newPassword":"another password"}`, 200, "", "Authorization", login)
}

var callsAboutAnAccount = []string{"DeleteUser", "SetDisabled", "CreateResetLink", "ResetPassword"}

func TestAnEmptyRequestDoesNotLockItsCallerOut(t *testing.T) {
	t.Parallel()
	w, bearer := newWithToken(t)
	for _, call := range append(callsAboutAnAccount, "RevokeToken") {
		w.call(call, `{}`, 400, "must name the user", "Authorization", bearer)
	}
	w.call("Inbox", `{}`, 200, "", "Authorization", bearer)
}

func TestACallWithoutAUserOrALoginSaysWhatIsMissing(t *testing.T) {
	t.Parallel()
	w, _ := newWithToken(t)
	w.call("Inbox", `{}`, 404, "does not say who asks")
	w.call("SetRoom", `{"name":"#ops","settings":{"onCall":"ann"}}`, 404, "does not say who acts")
}
