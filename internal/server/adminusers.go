package server

import (
	"cmp"
	"context"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/transport"
)

// userActions returns the actions on users, the policy, invitations and rooms.
func (v *server) userActions() map[string]adminAction {
	run := func(ctx context.Context, c parley.Command) error {
		_, err := do(ctx, v.adminSession, c)
		return err
	}
	return map[string]adminAction{
		"policy": func(ctx context.Context, a AdminArgs) (any, error) { return v.policy(ctx, a) },
		"user-password": func(ctx context.Context, a AdminArgs) (any, error) {
			err := run(ctx, parley.SetPassword{User: a.Name, New: parley.Secret(a.Secret)})
			if err == nil && a.Tokens { // now, because a login with the old password could have made new ones
				if err = run(ctx, parley.RevokeToken{User: a.Name}); err != nil {
					err = parley.Errorf(parley.CodeOf(err), "the password is set, but the tokens may still be valid: %v", err)
				}
			}
			return map[string]string{"user": a.Name}, err
		},
		"user-list":    func(ctx context.Context, a AdminArgs) (any, error) { return v.listUsers(ctx, a) },
		"user-disable": func(ctx context.Context, a AdminArgs) (any, error) { return v.disable(ctx, a) },
		"user-enable": func(ctx context.Context, a AdminArgs) (any, error) {
			return map[string]string{"user": a.Name}, run(ctx, parley.SetDisabled{User: a.Name})
		},
		"token-list": func(ctx context.Context, a AdminArgs) (any, error) {
			tokens, err := v.tokens(ctx, a.Name, false)
			return AdminTokens{User: a.Name, Tokens: tokens}, err
		},
		"token-revoke": func(ctx context.Context, a AdminArgs) (any, error) {
			id, err := parley.ParseTokenID(a.Key)
			if err == nil {
				err = run(ctx, parley.RevokeToken{User: a.Name, ID: id})
			}
			return map[string]string{"revoked": a.Key}, err
		},
		"user-delete": func(ctx context.Context, a AdminArgs) (any, error) {
			return map[string]string{"user": a.Name}, run(ctx, parley.DeleteUser{Name: a.Name})
		},
		"user-erase": func(ctx context.Context, a AdminArgs) (any, error) {
			e, err := v.node.Erase(ctx, a.Name, a.From)
			return AdminErased{e.Messages, e.Bytes, e.Next}, err
		},
		"users-count":  func(ctx context.Context, a AdminArgs) (any, error) { return v.matchUsers(ctx, a, false) },
		"users-delete": func(ctx context.Context, a AdminArgs) (any, error) { return v.matchUsers(ctx, a, true) },
		"invite-add": func(ctx context.Context, a AdminArgs) (any, error) {
			uses, err := strconv.ParseUint(a.Value, 10, 32)
			if err != nil || uses == 0 {
				return nil, parley.Errorf(parley.CodeBadRequest, "uses: %.20q is not a number from 1", a.Value)
			}
			code, hash := parley.NewInvite()
			err = run(ctx, parley.AddInvite{Invite: parley.Invite{Hash: hash, Uses: uint32(uses)}})
			return AdminInvite{ID: hash.ID().String(), Uses: uint32(uses), Code: string(code)}, err
		},
		"invite-list": func(ctx context.Context, _ AdminArgs) (any, error) { return v.invites(ctx) },
		"invite-revoke": func(ctx context.Context, a AdminArgs) (any, error) {
			id, err := parley.ParseTokenID(a.Name)
			if err == nil {
				err = run(ctx, parley.RevokeInvite{ID: id})
			}
			return map[string]string{"revoked": a.Name}, err
		},
		"room-list": func(ctx context.Context, a AdminArgs) (any, error) { return v.rooms(ctx, a.Value) },
		"room-delete": func(ctx context.Context, a AdminArgs) (any, error) {
			return map[string]string{"room": a.Name}, run(ctx, parley.DeleteRoom{Name: a.Name})
		},
		"room-grant": func(ctx context.Context, a AdminArgs) (any, error) {
			role := parley.RoomMember
			for ; role.String() != a.Value; role++ {
				if role == parley.RoomOwner {
					return nil, parley.Errorf(parley.CodeBadRequest, "%.20q is no role: use member, moderator or owner", a.Value)
				}
			}
			return map[string]string{"room": a.Name, "user": a.Key, "role": a.Value}, run(ctx, parley.SetRole{Room: a.Name, User: a.Key, Role: role})
		},
	}
}

// AdminPolicy is the result of the action "policy".
type AdminPolicy struct {
	Auth         string `json:"auth"`
	Registration string `json:"registration"`
	Tokens       uint32 `json:"tokens"`
	Invites      uint32 `json:"invites"`
	// Bytes; 0 turns files off.
	FileSize     int64  `json:"file_size"`
	FilesPerUser int64  `json:"files_per_user"`
	Files        int64  `json:"files"`
	PushHosts    string `json:"push_hosts"`
	PushText     bool   `json:"push_text"`
	// WithoutPassword is how many users cannot log in where passwords are required.
	WithoutPassword uint64 `json:"users_without_password"`
}

// AdminInvite is an invitation in the result of an action.
type AdminInvite struct {
	ID   string `json:"id"`
	Uses uint32 `json:"uses"`
	Code string `json:"code,omitempty"` // only in the result of "invite-add"
}

// AdminUser is a user in the result of the action "user-list".
type AdminUser struct {
	Name     string `json:"name"`
	Password bool   `json:"password"` // the user has one
	Disabled bool   `json:"disabled"`
	Tokens   int    `json:"tokens"` // also expired ones
}

// AdminUsers is the result of the action "user-list".
type AdminUsers struct {
	Users []AdminUser `json:"users"`
	Next  string      `json:"next,omitempty"` // see AdminMatch
}

// AdminTokens is the result of the actions "token-list" and "user-disable". The latter lists only
// the tokens for webhooks.
type AdminTokens struct {
	User    string       `json:"user"`
	Tokens  []AdminToken `json:"tokens"`
	Revoked bool         `json:"revoked,omitempty"` // the tokens are not valid any more
}

// AdminToken describes a token.
type AdminToken struct {
	ID      string     `json:"id"`
	Scope   string     `json:"scope"`
	Room    string     `json:"room,omitempty"`
	Label   string     `json:"label"`
	Creator string     `json:"maker,omitempty"` // in the list of a room's webhooks
	Expires *time.Time `json:"expires,omitempty"`
}

// DescribeTokens returns tokens as administrators and users see them.
func DescribeTokens(tokens []parley.Token) []AdminToken {
	list := []AdminToken{}
	for _, t := range tokens {
		d := AdminToken{ID: t.Hash.ID().String(), Scope: t.Scope.String(), Room: t.Room, Label: t.Label, Creator: t.Creator}
		if !t.Expires.IsZero() {
			d.Expires = &t.Expires
		}
		list = append(list, d)
	}
	return list
}

// tokens returns the tokens of a user, or only those for webhooks.
func (v *server) tokens(ctx context.Context, user string, onlyWebhooks bool) ([]AdminToken, error) {
	r, err := v.ask(ctx, parley.Tokens{User: user})
	if onlyWebhooks {
		r.Tokens = slices.DeleteFunc(r.Tokens, func(t parley.Token) bool { return !t.IsWebhook() })
	}
	return DescribeTokens(r.Tokens), err
}

// disable disables a user. With a.Tokens, it also revokes the tokens for webhooks.
func (v *server) disable(ctx context.Context, a AdminArgs) (any, error) {
	if _, err := do(ctx, v.adminSession, parley.SetDisabled{User: a.Name, Disabled: true}); err != nil {
		return nil, err
	}
	tokens, err := v.tokens(ctx, a.Name, true)
	if a.Tokens {
		for _, t := range tokens {
			id, _ := parley.ParseTokenID(t.ID)
			if _, e := do(ctx, v.adminSession, parley.RevokeToken{User: a.Name, ID: id}); parley.CodeOf(e) != parley.CodeNoSuchToken {
				err = cmp.Or(err, e)
			}
		}
	}
	if err != nil {
		return nil, parley.Errorf(parley.CodeOf(err), "the user is disabled, but its tokens for webhooks may still be valid: %v", err)
	}
	return AdminTokens{User: a.Name, Tokens: tokens, Revoked: a.Tokens}, nil
}

// listUsers returns the users that match the pattern a.Value and sort after a.Name.
func (v *server) listUsers(ctx context.Context, a AdminArgs) (m AdminUsers, err error) {
	m.Users = []AdminUser{}
	r, err := v.ask(ctx, parley.Users{Pattern: a.Value, After: a.Name})
	if err != nil {
		return m, err
	}
	for _, name := range r.Names {
		u, err := v.node.Account(name)
		if err != nil {
			return m, err
		}
		if u.Key != "" { // it was not deleted meanwhile
			m.Users = append(m.Users, AdminUser{Name: name, Password: u.Verifier != "", Disabled: u.Disabled, Tokens: len(u.Tokens)})
		}
		if r.More {
			m.Next = name
		}
	}
	return m, nil
}

// AdminErased is the result of the action "user-erase".
type AdminErased struct {
	Messages int              `json:"messages"`
	Bytes    int              `json:"bytes"`          // of their bodies
	Next     parley.MessageID `json:"next,omitempty"` // AdminArgs.From of the next request; 0 at the end
}

// AdminMatch is the result of the actions "users-count" and "users-delete".
type AdminMatch struct {
	Users int `json:"users"` // how many matched, after AdminArgs.Name
	// Next is the name for the next request, because a million users take several. "" at the end.
	Next string `json:"next,omitempty"`
}

// matchBudget is how long a request of matchUsers begins new pages of names.
const matchBudget = 2 * time.Second

// matchUsers counts the users that match the pattern a.Value and sort after a.Name, and deletes
// them if remove is set.
func (v *server) matchUsers(ctx context.Context, a AdminArgs, remove bool) (m AdminMatch, err error) {
	if a.Value == "" {
		return m, parley.Errorf(parley.CodeBadRequest, "the pattern is empty; use . for all users")
	}
	q := parley.Users{Pattern: a.Value, After: a.Name}
	for began := time.Now(); time.Since(began) < matchBudget; {
		r, err := v.ask(ctx, q)
		if err == nil && remove {
			err = v.deleteUsers(ctx, r.Names)
		}
		if err != nil {
			return m, err
		}
		m.Users += len(r.Names)
		if !r.More || len(r.Names) == 0 {
			return m, nil
		}
		q.After = r.Names[len(r.Names)-1]
	}
	m.Next = q.After
	return m, nil
}

// deleteUsers deletes users, all at the same time.
func (v *server) deleteUsers(ctx context.Context, names []string) error {
	errs := make(chan error, len(names))
	for _, name := range names {
		v.adminSession.Start(ctx, parley.DeleteUser{Name: name}, func(r parley.Result, err error) {
			if err == nil && r.Code != parley.CodeNoSuchUser {
				err = r.Err()
			}
			errs <- err
		})
	}
	var all error
	for range names {
		all = cmp.Or(all, <-errs)
	}
	return all
}

// policy changes one setting of the policy, if a.Key names one, and returns all of them.
func (v *server) policy(ctx context.Context, a AdminArgs) (any, error) {
	r, err := v.ask(ctx, parley.GetPolicy{})
	if err != nil {
		return nil, err
	}
	p := *r.Policy
	if a.Key != "" {
		if err := setPolicy(&p, a.Key, a.Value); err != nil {
			return nil, err
		}
		if _, err := do(ctx, v.adminSession, parley.SetPolicy{Policy: p}); err != nil {
			return nil, err
		}
	}
	return AdminPolicy{p.Auth.String(), p.Registration.String(), p.Tokens, p.Invites,
		max(p.FileSize, 0), max(p.FilesPerUser, 0), max(p.Files, 0), string(p.PushHosts), p.PushText, v.node.UsersWithoutPassword()}, nil
}

func setPolicy(p *parley.Policy, key, value string) error {
	if limit := map[string]*int64{"file-size": &p.FileSize, "files-per-user": &p.FilesPerUser, "files": &p.Files}[key]; limit != nil {
		bytes, err := humanize.ParseBytes(value)
		if *limit = cmp.Or(int64(bytes), parley.NoFiles); err != nil || bytes > 1<<50 {
			return parley.Errorf(parley.CodeBadRequest, "%.20q is no size for %s: use one such as 25MB or 20GiB, or 0 for no files", value, key)
		}
		return nil
	}
	number, err := strconv.ParseUint(value, 10, 32)
	isNumber := err == nil && number > 0
	switch {
	case key == "auth" && value == parley.AuthOpen.String():
		p.Auth = parley.AuthOpen
	case key == "auth" && value == parley.AuthRequired.String():
		p.Auth = parley.AuthRequired
	case key == "registration" && value == parley.RegistrationOpen.String():
		p.Registration = parley.RegistrationOpen
	case key == "registration" && value == parley.RegistrationInvite.String():
		p.Registration = parley.RegistrationInvite
	case key == "tokens" && isNumber:
		p.Tokens = uint32(number)
	case key == "invites" && isNumber:
		p.Invites = uint32(number)
	case key == "push-hosts" && value == "none":
		p.PushHosts = ""
	case key == "push-hosts":
		p.PushHosts = parley.PushHosts(strings.Join(strings.Fields(strings.ReplaceAll(value, ",", " ")), " "))
	case key == "push-text" && (value == "on" || value == "off"):
		p.PushText = value == "on"
	default:
		return parley.Errorf(parley.CodeBadRequest,
			"no policy %.20q %.20q: use auth open or required, registration open or invite, tokens N, invites N, file-size SIZE, files-per-user SIZE, files SIZE, push-hosts HOSTS or none, push-text on or off", key, value)
	}
	return nil
}

func (v *server) invites(ctx context.Context) (any, error) {
	list := []AdminInvite{}
	for q := (parley.Invites{}); ; {
		r, err := v.ask(ctx, q)
		if err != nil {
			return nil, err
		}
		for _, i := range r.Invites {
			q.After = i.Hash.ID()
			list = append(list, AdminInvite{ID: q.After.String(), Uses: i.Uses})
		}
		if !r.More {
			return map[string]any{"invites": list}, nil
		}
	}
}

// rooms returns the rooms that match a pattern, also hidden ones.
func (v *server) rooms(ctx context.Context, pattern string) (any, error) {
	names := []string{}
	for q := (parley.Rooms{Pattern: pattern}); ; q.After = names[len(names)-1] {
		r, err := v.ask(ctx, q)
		if err != nil {
			return nil, err
		}
		names = append(names, r.Names...)
		if !r.More || len(r.Names) == 0 {
			return map[string][]string{"rooms": names}, nil
		}
	}
}

// ask answers a query of an administrator. A refusal is an error. It retries for as long as an election
// may take.
func (v *server) ask(ctx context.Context, q parley.Query) (r parley.Result, err error) {
	election, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	err = transport.Retry(election, func() error {
		r, err = v.auth.Admin().Get(ctx, q)
		return err
	})
	if err == nil {
		err = r.Err()
	}
	return r, err
}

// do runs a command; a refusal is an error.
func do(ctx context.Context, s *parley.Session, cmd parley.Command) (parley.Result, error) {
	res, err := s.Do(ctx, cmd)
	if err == nil {
		err = res.Err()
	}
	return res, err
}
