package rpc

import (
	"fmt"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/parley-chat/parley/api/parley"
	parleyv1 "github.com/parley-chat/parley/api/parley/v1"
)

func TestAdministratorListsInPages(t *testing.T) {
	t.Parallel()
	g := newGuarded(t, parley.Policy{})
	chat, ann := g.chat(), g.basic("ann", annsPassword)
	if _, err := chat.ListAccounts(ann, &parleyv1.ListAccountsRequest{}); status.Code(err) != codes.PermissionDenied {
		t.Fatalf("without the role: %v", err)
	}
	g.admin(parley.SetAdministrator{User: "ann", Administrator: true})
	const many = 300
	for i := range many {
		_, hash := parley.NewInvite()
		g.admin(parley.AddInvite{Hash: hash})
		g.admin(parley.CreateUser{Name: fmt.Sprint("user", i)})
	}
	seen := make(map[string]bool)
	for in := (&parleyv1.ListAccountsRequest{Pattern: "^user"}); ; {
		out, err := chat.ListAccounts(ann, in)
		if err != nil {
			t.Fatal(err)
		}
		for _, a := range out.GetAccounts() {
			seen[a.GetName()] = true
		}
		if in.PageToken = out.GetNextPageToken(); in.PageToken == "" {
			break
		}
	}
	for in := (&parleyv1.ListInvitationsRequest{}); ; {
		out, err := chat.ListInvitations(ann, in)
		if err != nil {
			t.Fatal(err)
		}
		for _, i := range out.GetInvitations() {
			seen[i.GetInvitationId()] = true
		}
		if in.PageToken = out.GetNextPageToken(); in.PageToken == "" {
			break
		}
	}
	if len(seen) != 2*many {
		t.Errorf("%d accounts and invitations, want %d", len(seen), 2*many)
	}
}

func TestLinksExpireByTheClustersTime(t *testing.T) {
	t.Parallel()
	g := newGuarded(t, parley.Policy{})
	g.admin(parley.SetAdministrator{User: "ann", Administrator: true})
	now := time.Now().Add(1000 * time.Hour)
	g.fake.Clock = func() time.Time { return now }
	chat, ann := g.chat(), g.basic("ann", annsPassword)
	invitation, err := chat.CreateInvitation(ann, &parleyv1.CreateInvitationRequest{})
	if err != nil || !invitation.GetExpires().AsTime().Equal(now.Add(parley.DefaultInviteLifetime)) {
		t.Errorf("the invitation expires at %v, %v", invitation.GetExpires().AsTime(), err)
	}
	reset, err := chat.CreateResetLink(ann, &parleyv1.CreateResetLinkRequest{User: "bob", LifetimeSeconds: 60})
	if err != nil || !reset.GetExpires().AsTime().Equal(now.Add(time.Minute)) {
		t.Errorf("the reset link expires at %v, %v", reset.GetExpires().AsTime(), err)
	}
}
