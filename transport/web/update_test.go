package web

import (
	"net/http"
	"testing"

	"github.com/parley-chat/parley/api/parley"
)

func TestSetRoomChangesOnlyTheFieldsInTheBody(t *testing.T) {
	w := newWorld(t, Config{})
	w.prepare(parley.CreateUser{Name: "ann"})
	w.prepare(parley.CreateRoom{Name: "#ops", By: "ann", Settings: parley.RoomSettings{InviteOnly: true, Hidden: true}})
	for _, step := range []struct{ change, want string }{
		{`{"onCall":"ann"}`, `{"inviteOnly":true,"hidden":true,"onCall":"ann"}`},
		{`null`, `{"inviteOnly":true,"hidden":true,"onCall":"ann"}`},
		{`{"hidden":false,"onCall":null}`, `{"inviteOnly":true,"onCall":"ann"}`},
		{`{"onCall":""}`, `{"inviteOnly":true}`},
	} {
		w.call("SetRoom", `{"name":"#ops","by":"ann","settings":`+step.change+`}`, http.StatusOK, "")
		w.call("GetRoom", `{"name":"#ops","by":"ann"}`, http.StatusOK, step.want)
	}
}

// Taken as zero, the missing values would remove a member, delete an item and enable a user.
func TestUpdateWithoutItsValueIsRefused(t *testing.T) {
	for method, body := range map[string]string{
		"SetRole":     `{"room":"#ops","by":"ann"}`,
		"SetProfile":  `{"user":"ann","key":"quiet"}`,
		"SetDisabled": `{"user":"ann"}`,
	} {
		t.Run(method, func(t *testing.T) {
			w := newWorld(t, Config{})
			w.prepare(parley.CreateUser{Name: "ann"})
			w.prepare(parley.CreateRoom{Name: "#ops", By: "ann"})
			w.call(method, body, http.StatusBadRequest, "is missing")
		})
	}
}
