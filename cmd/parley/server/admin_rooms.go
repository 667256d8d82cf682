package server

import (
	"context"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/cmd/parley/adminapi"
)

// listRooms returns the rooms that match a pattern, also hidden ones.
func (v *server) listRooms(ctx context.Context, req adminapi.RoomPattern) (adminapi.Rooms, error) {
	names := []string{}
	for q := (parley.Rooms{Pattern: req.Pattern}); ; q.After = names[len(names)-1] {
		r, err := v.ask(ctx, q)
		if err != nil {
			return adminapi.Rooms{}, err
		}
		names = append(names, r.Names...)
		if !r.More || len(r.Names) == 0 {
			return adminapi.Rooms{Rooms: names}, nil
		}
	}
}

func (v *server) deleteRoom(ctx context.Context, req adminapi.RoomName) (adminapi.RoomName, error) {
	_, err := v.do(ctx, parley.DeleteRoom{Name: req.Room})
	return req, err
}

func (v *server) grantRole(ctx context.Context, req adminapi.Grant) (adminapi.Grant, error) {
	for role := parley.RoomMember; role <= parley.RoomOwner; role++ {
		if role.String() == req.Role {
			_, err := v.do(ctx, parley.SetRole{Room: req.Room, User: req.User, Role: role})
			return req, err
		}
	}
	return req, parley.Errorf(parley.CodeBadRequest, "%.20q is not a role: use member, speaker, moderator or owner", req.Role)
}
