package rpc

import (
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/parley-chat/parley/api/parley"
	parleyv1 "github.com/parley-chat/parley/api/parley/v1"
)

// fillUser sets the field "user" of a request to the user who has logged in, unless the client has set it.
// Package auth takes care of the fields "by" and "from", which it overwrites. The error is a gRPC status.
func (c *caller) fillUser(request any) error {
	if c.user == "" {
		return nil
	}
	// These calls can lock a user out, so a forgotten field must not turn them against the caller.
	switch in := request.(type) {
	case *parleyv1.DeleteUserRequest:
		return requireUser(in.GetName(), "name", "to delete")
	case *parleyv1.SetDisabledRequest:
		return requireUser(in.GetUser(), "user", "to disable or enable")
	case *parleyv1.CreateResetLinkRequest:
		return requireUser(in.GetUser(), "user", "whom the link is for")
	case *parleyv1.ResetPasswordRequest:
		return requireUser(in.GetUser(), "user", "whom the link is for")
	case *parleyv1.RevokeTokenRequest:
		if in.GetTokenId() == "" {
			return requireUser(in.GetUser(), "user", "if you want to revoke all tokens; to revoke one, give its ID")
		}
	}
	m := request.(proto.Message).ProtoReflect()
	if field := m.Descriptor().Fields().ByName("user"); field != nil && !m.Has(field) {
		m.Set(field, protoreflect.ValueOfString(c.user))
	}
	return nil
}

// requireUser returns a gRPC status if user, the value of a field, is empty. purpose completes its message.
func requireUser(user, field, purpose string) error {
	if user != "" {
		return nil
	}
	return StatusOf(parley.Errorf(parley.CodeBadRequest, "the field %q is empty: it must name the user %s", field, purpose))
}
