package server

import (
	"context"
	"net/url"
	"time"

	"github.com/parley-chat/parley/api/parley"
)

// AdminInvite is an invitation in the result of an action.
type AdminInvite struct {
	ID      string    `json:"id"`
	Uses    uint32    `json:"uses"`
	Expires time.Time `json:"expires,omitzero"`  // in the cluster's time; zero: never
	Admin   bool      `json:"admin,omitempty"`   // its user becomes an administrator
	Creator string    `json:"creator,omitempty"` // the administrator who has made it; "" for root

	// Only the result of "invite-add" has these.
	Code string `json:"code,omitempty"`
	Link string `json:"link,omitempty"` // opens the web client with the code
}

// AdminReset is the result of the action "reset-add".
type AdminReset struct {
	User    string    `json:"user"`
	Expires time.Time `json:"expires"` // in the cluster's time
	Link    string    `json:"link"`    // opens the web client, which asks for the new password
}

// lifetime parses a.Expires, and returns fallback if that is empty.
func (a AdminArgs) lifetime(fallback time.Duration) (time.Duration, error) {
	if a.Expires == "" {
		return fallback, nil
	}
	d, ok := ParseDuration(a.Expires)
	if !ok {
		return 0, parley.Errorf(parley.CodeBadRequest, "expires: %.20q is no duration: use one such as 7d or 12h", a.Expires).
			WithReason(parley.ReasonBadLinkLimits)
	}
	return d, nil
}

func (v *server) addInvite(ctx context.Context, a AdminArgs) (any, error) {
	if a.Uses == 0 && !a.Admin {
		return nil, parley.Errorf(parley.CodeBadRequest, "uses: must be at least 1")
	}
	lifetime, err := a.lifetime(parley.DefaultInviteLifetime)
	if err != nil {
		return nil, err
	}
	code, hash := parley.NewInvite()
	add := parley.AddInvite{Hash: hash, Uses: max(a.Uses, 1), Lifetime: lifetime, Administrator: a.Admin}
	r, err := do(ctx, v.adminSession, add)
	return AdminInvite{
		ID: hash.ID().String(), Uses: add.Uses, Expires: r.Expires, Admin: a.Admin,
		Code: string(code), Link: v.webClientURL() + "/#invite=" + string(code),
	}, err
}

func (v *server) invites(ctx context.Context) (any, error) {
	list := []AdminInvite{}
	for q := (parley.Invites{}); ; {
		r, err := v.ask(ctx, q)
		if err != nil {
			return nil, err
		}
		for _, i := range r.Invites {
			q.After = i.ID
			list = append(list, AdminInvite{
				ID: i.ID.String(), Uses: i.Uses, Expires: i.Expires, Admin: i.Administrator, Creator: i.Creator,
			})
		}
		if !r.More {
			return map[string]any{"invites": list}, nil
		}
	}
}

func (v *server) addReset(ctx context.Context, a AdminArgs) (any, error) {
	lifetime, err := a.lifetime(parley.DefaultResetLifetime)
	if err != nil {
		return nil, err
	}
	code, hash := parley.NewReset()
	r, err := do(ctx, v.adminSession, parley.AddReset{User: a.User, Hash: hash, Lifetime: lifetime})
	link := v.webClientURL() + "/#reset=" + string(code) + "&user=" + url.QueryEscape(a.User)
	return AdminReset{User: a.User, Expires: r.Expires, Link: link}, err
}
