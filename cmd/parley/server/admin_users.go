package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/name"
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
			err := run(ctx, parley.SetPassword{User: a.User, New: parley.Secret(a.Password)})
			// Revoke after the change, because until then the old password could create new tokens.
			if err == nil && a.RevokeTokens {
				if err = run(ctx, parley.RevokeToken{User: a.User}); err != nil {
					err = parley.Errorf(parley.CodeOf(err), "the password is set, but the tokens may still be valid: %v", err).
						WithReason(parley.ReasonOf(err))
				}
			}
			return map[string]string{"user": a.User}, err
		},
		"user-list":    func(ctx context.Context, a AdminArgs) (any, error) { return v.listUsers(ctx, a) },
		"user-disable": func(ctx context.Context, a AdminArgs) (any, error) { return v.disable(ctx, a) },
		"user-enable": func(ctx context.Context, a AdminArgs) (any, error) {
			return map[string]string{"user": a.User}, run(ctx, parley.SetDisabled{User: a.User})
		},
		"token-list": func(ctx context.Context, a AdminArgs) (any, error) {
			tokens, err := v.tokens(ctx, a.User, false)
			return AdminTokens{User: a.User, Tokens: tokens}, hintAtRoom(err, a.User)
		},
		"token-revoke": func(ctx context.Context, a AdminArgs) (any, error) {
			id, err := parley.ParseTokenID(a.ID)
			revoke := parley.RevokeToken{User: a.User, ID: id}
			if name.IsRoom(a.User) {
				revoke = parley.RevokeToken{Room: a.User, ID: id}
			}
			if err == nil {
				err = hintAtRoom(run(ctx, revoke), a.User)
			}
			return map[string]string{"revoked": a.ID}, err
		},
		"user-delete": func(ctx context.Context, a AdminArgs) (any, error) {
			webhooks, err := v.tokens(ctx, a.User, true)
			if err == nil {
				err = run(ctx, parley.DeleteUser{Name: a.User})
			}
			return AdminTokens{User: a.User, Tokens: webhooks}, err
		},
		"user-erase": func(ctx context.Context, a AdminArgs) (any, error) {
			e, err := v.node.Erase(ctx, a.User, a.From)
			return AdminErased{e.Messages, e.Bytes, e.Next}, err
		},
		"users-count":  func(ctx context.Context, a AdminArgs) (any, error) { return v.matchUsers(ctx, a, false) },
		"users-delete": func(ctx context.Context, a AdminArgs) (any, error) { return v.matchUsers(ctx, a, true) },
		"user-promote": func(ctx context.Context, a AdminArgs) (any, error) {
			return map[string]string{"user": a.User}, run(ctx, parley.SetAdministrator{User: a.User, Administrator: true})
		},
		"user-demote": func(ctx context.Context, a AdminArgs) (any, error) {
			return map[string]string{"user": a.User}, run(ctx, parley.SetAdministrator{User: a.User})
		},
		"administrators": func(ctx context.Context, _ AdminArgs) (any, error) {
			err := v.catchUp(ctx)
			return AdminAdministrators{v.node.Administrators()}, err
		},
		"reset-add":   func(ctx context.Context, a AdminArgs) (any, error) { return v.addReset(ctx, a) },
		"invite-add":  func(ctx context.Context, a AdminArgs) (any, error) { return v.addInvite(ctx, a) },
		"invite-list": func(ctx context.Context, _ AdminArgs) (any, error) { return v.invites(ctx) },
		"invite-revoke": func(ctx context.Context, a AdminArgs) (any, error) {
			id, err := parley.ParseTokenID(a.ID)
			if err == nil {
				err = run(ctx, parley.RevokeInvite{ID: id})
			}
			return map[string]string{"revoked": a.ID}, err
		},
		"room-list": func(ctx context.Context, a AdminArgs) (any, error) { return v.rooms(ctx, a.Pattern) },
		"room-delete": func(ctx context.Context, a AdminArgs) (any, error) {
			return map[string]string{"room": a.Room}, run(ctx, parley.DeleteRoom{Name: a.Room})
		},
		"room-grant": func(ctx context.Context, a AdminArgs) (any, error) {
			for role := parley.RoomMember; role <= parley.RoomOwner; role++ {
				if role.String() == a.Role {
					err := run(ctx, parley.SetRole{Room: a.Room, User: a.User, Role: role})
					return map[string]string{"room": a.Room, "user": a.User, "role": a.Role}, err
				}
			}
			return nil, parley.Errorf(parley.CodeBadRequest, "%.20q is not a role: use member, speaker, moderator or owner", a.Role)
		},
	}
}

// AdminPolicy is the result of the action "policy".
type AdminPolicy struct {
	Auth         string `json:"auth"`
	Registration string `json:"registration"`
	Tokens       uint32 `json:"tokens"`
	Invites      uint32 `json:"invites"`
	// The three file limits are in bytes; 0 turns files off.
	FileSize     int64  `json:"file_size"`
	FilesPerUser int64  `json:"files_per_user"`
	Files        int64  `json:"files"`
	PushHosts    string `json:"push_hosts"`
	PushText     bool   `json:"push_text"`
	// StaleReads is the maximum age of the data that a node without a majority serves, such as "7d";
	// "0" if it serves none.
	StaleReads string `json:"stale_reads"`
	// WithoutPassword is how many users cannot log in where passwords are required.
	WithoutPassword uint64 `json:"users_without_password"`
}

// AdminAdministrators is the result of the action "administrators".
type AdminAdministrators struct {
	Administrators []string `json:"administrators"` // their names, also of disabled ones
}

// AdminUser is a user in the result of the action "user-list".
type AdminUser struct {
	Name     string `json:"name"`
	Password bool   `json:"password"` // whether the user has a password
	Disabled bool   `json:"disabled"`
	Tokens   int    `json:"tokens"` // number of tokens, including expired ones

	Administrator bool `json:"administrator"`
	Devices       int  `json:"devices"`        // number of devices for notifications
	WorkingDevice bool `json:"working_device"` // the policy allows one of them, and it is not known to fail

	SSOLinked  bool   `json:"sso_linked,omitempty"`  // to a person at the identity provider
	SSOAddress string `json:"sso_address,omitempty"` // without a link: the user is reserved for it
}

// AdminUsers is the result of the action "user-list".
type AdminUsers struct {
	Users []AdminUser `json:"users"`
	Next  string      `json:"next,omitempty"` // AdminArgs.After for the next page; "" on the last one
}

// AdminTokens is the result of the actions "token-list", "user-disable" and "user-delete". The last two
// list only the user's webhooks.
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
	Creator string     `json:"creator,omitempty"` // set only when listing a room's webhooks
	Urgent  bool       `json:"urgent,omitempty"`  // the webhook may send urgent messages
	Expires *time.Time `json:"expires,omitempty"`
}

// DescribeTokens converts tokens to the form in which they are listed, which has IDs instead of
// hashes.
func DescribeTokens(tokens []parley.Token) []AdminToken {
	list := []AdminToken{}
	for _, t := range tokens {
		d := AdminToken{
			ID: t.Hash.ID().String(), Scope: t.Scope.String(), Room: t.Room, Label: t.Label, Creator: t.Creator, Urgent: t.Urgent,
		}
		if !t.Expires.IsZero() {
			d.Expires = &t.Expires
		}
		list = append(list, d)
	}
	return list
}

// tokens returns a user's tokens, or only the webhooks among them.
func (v *server) tokens(ctx context.Context, user string, onlyWebhooks bool) ([]AdminToken, error) {
	r, err := v.ask(ctx, parley.Tokens{User: user})
	if onlyWebhooks {
		r.Tokens = slices.DeleteFunc(r.Tokens, func(t parley.Token) bool { return !t.IsWebhook() })
	}
	return DescribeTokens(r.Tokens), err
}

// hintAtRoom adds to the error about an unknown user where the webhooks of a deleted one are.
func hintAtRoom(err error, user string) error {
	if parley.CodeOf(err) != parley.CodeNoSuchUser || name.IsRoom(user) {
		return err
	}
	return fmt.Errorf("%w; for the webhooks of a deleted user, give their room instead", err)
}

// disable disables a user and returns the user's webhooks, which stay valid unless a.RevokeWebhooks
// is set.
func (v *server) disable(ctx context.Context, a AdminArgs) (any, error) {
	if _, err := do(ctx, v.adminSession, parley.SetDisabled{User: a.User, Disabled: true}); err != nil {
		return nil, err
	}
	tokens, err := v.tokens(ctx, a.User, true)
	if a.RevokeWebhooks {
		for _, t := range tokens {
			id, _ := parley.ParseTokenID(t.ID)
			_, revokeErr := do(ctx, v.adminSession, parley.RevokeToken{User: a.User, ID: id})
			if parley.CodeOf(revokeErr) != parley.CodeNoSuchToken {
				err = cmp.Or(err, revokeErr)
			}
		}
	}
	if err != nil {
		return nil, parley.Errorf(parley.CodeOf(err), "the user is disabled, but its webhooks may still be valid: %v", err).
			WithReason(parley.ReasonOf(err))
	}
	return AdminTokens{User: a.User, Tokens: tokens, Revoked: a.RevokeWebhooks}, nil
}

// listUsers returns one page of the users that match a.Pattern, starting after a.After.
func (v *server) listUsers(ctx context.Context, a AdminArgs) (m AdminUsers, err error) {
	m.Users = []AdminUser{}
	r, err := v.ask(ctx, parley.Accounts{Pattern: a.Pattern, After: a.After})
	for _, u := range r.Accounts {
		m.Users = append(m.Users, AdminUser{
			Name: u.Name, Password: u.HasPassword, Disabled: u.Disabled, Tokens: u.Tokens,
			Administrator: u.Administrator, Devices: u.Devices, WorkingDevice: u.HasWorkingDevice,
			SSOLinked: u.SSOLinked, SSOAddress: u.SSOAddress,
		})
		if r.More {
			m.Next = u.Name
		}
	}
	return m, err
}

// AdminErased is the result of the action "user-erase".
type AdminErased struct {
	Messages int              `json:"messages"`
	Bytes    int              `json:"bytes"`          // total size of the erased bodies
	Next     parley.MessageID `json:"next,omitempty"` // AdminArgs.From of the next request; 0 at the end
}

// AdminMatch is the result of the actions "users-count" and "users-delete".
type AdminMatch struct {
	Users int `json:"users"` // how many users this request counted or deleted
	// Next is AdminArgs.After for the next request, or "" when all users have been visited.
	Next string `json:"next,omitempty"`
}

// matchBudget is the time after which matchUsers stops fetching pages and returns a cursor, so that
// a request finishes well within AdminTimeout even with millions of users.
const matchBudget = 2 * time.Second

// matchUsers counts the users that match a.Pattern, starting after a.After, and deletes them if
// remove is set.
func (v *server) matchUsers(ctx context.Context, a AdminArgs, remove bool) (m AdminMatch, err error) {
	if a.Pattern == "" {
		return m, parley.Errorf(parley.CodeBadRequest, "the pattern is empty; use . for all users")
	}
	q := parley.Users{Pattern: a.Pattern, After: a.After}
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

func (v *server) deleteUsers(ctx context.Context, names []string) error {
	var commands []parley.Command
	for _, name := range names {
		commands = append(commands, parley.DeleteUser{Name: name})
	}
	return v.runForUsers(ctx, commands)
}

// runForUsers runs pipelined commands about users. A user that no longer exists is not an error.
func (v *server) runForUsers(ctx context.Context, commands []parley.Command) error {
	errs := make(chan error, len(commands))
	for _, c := range commands {
		v.adminSession.Start(ctx, c, func(r parley.Result, err error) {
			if err == nil && r.Code != parley.CodeNoSuchUser {
				err = r.Err()
			}
			errs <- err
		})
	}
	var all error
	for range commands {
		all = cmp.Or(all, <-errs)
	}
	return all
}

// policy changes one setting of the policy, if a.Key names one, and returns all of them.
func (v *server) policy(ctx context.Context, a AdminArgs) (any, error) {
	if a.Key != "" {
		change, err := parsePolicyChange(a.Key, a.Value)
		if err != nil {
			return nil, err
		}
		if _, err := do(ctx, v.adminSession, parley.SetPolicy{Change: change}); err != nil {
			return nil, err
		}
	}
	r, err := v.ask(ctx, parley.GetPolicy{})
	if err != nil {
		return nil, err
	}
	p := r.Policy
	return AdminPolicy{
		Auth:            p.Auth.String(),
		Registration:    p.Registration.String(),
		Tokens:          p.Tokens,
		Invites:         p.Invites,
		FileSize:        max(p.FileSize, 0),
		FilesPerUser:    max(p.FilesPerUser, 0),
		Files:           max(p.Files, 0),
		PushHosts:       string(p.PushHosts),
		PushText:        p.PushText,
		StaleReads:      formatStaleAge(p.StaleAge),
		WithoutPassword: v.node.UsersWithoutPassword(),
	}, nil
}

// maxFileLimit is the largest value of the policy's file limits: 1 PiB.
const maxFileLimit = 1 << 50

// parsePolicyChange returns the change that sets only the setting that key names.
func parsePolicyChange(key, value string) (parley.PolicyChange, error) {
	var change parley.PolicyChange
	fileLimits := map[string]**int64{"file-size": &change.FileSize, "files-per-user": &change.FilesPerUser, "files": &change.Files}
	if limit := fileLimits[key]; limit != nil {
		bytes, err := humanize.ParseBytes(value)
		if err != nil || bytes > maxFileLimit {
			return change, parley.Errorf(parley.CodeBadRequest,
				"%.20q is no size for %s: use one such as 25MB or 20GiB, or 0 for no files", value, key).WithReason(parley.ReasonBadPolicy)
		}
		*limit = new(cmp.Or(int64(bytes), parley.NoFiles))
		return change, nil
	}
	if key == "stale-reads" {
		age, err := parseStaleAge(value)
		change.StaleAge = new(age)
		return change, err
	}
	number, err := strconv.ParseUint(value, 10, 32)
	isNumber := err == nil && number > 0
	switch {
	case key == "auth" && value == parley.AuthOpen.String():
		change.Auth = new(parley.AuthOpen)
	case key == "auth" && value == parley.AuthRequired.String():
		change.Auth = new(parley.AuthRequired)
	case key == "registration" && value == parley.RegistrationOpen.String():
		change.Registration = new(parley.RegistrationOpen)
	case key == "registration" && value == parley.RegistrationInvite.String():
		change.Registration = new(parley.RegistrationInvite)
	case key == "tokens" && isNumber:
		change.Tokens = new(uint32(number))
	case key == "invites" && isNumber:
		change.Invites = new(uint32(number))
	case key == "push-hosts" && value == "none":
		change.PushHosts = new(parley.PushHosts(""))
	case key == "push-hosts":
		change.PushHosts = new(parley.PushHosts(strings.Join(strings.Fields(strings.ReplaceAll(value, ",", " ")), " ")))
	case key == "push-text" && (value == "on" || value == "off"):
		change.PushText = new(value == "on")
	default:
		return change, parley.Errorf(parley.CodeBadRequest,
			"no policy %.20q %.20q: use auth open or required, registration open or invite, tokens N, invites N, "+
				"file-size SIZE, files-per-user SIZE, files SIZE, push-hosts HOSTS or none, push-text on or off, "+
				"stale-reads AGE", key, value).WithReason(parley.ReasonBadPolicy)
	}
	return change, nil
}

const day = 24 * time.Hour

// ParseDuration parses whole days such as 7d, a duration such as 12h, or 0. It refuses negative ones.
func ParseDuration(value string) (d time.Duration, ok bool) {
	d, err := time.ParseDuration(value)
	if number, inDays := strings.CutSuffix(value, "d"); inDays {
		var days uint64
		days, err = strconv.ParseUint(number, 10, 16)
		d = time.Duration(days) * day
	}
	return d, err == nil && d >= 0
}

// parseStaleAge parses the policy "stale-reads", as ParseDuration does.
func parseStaleAge(value string) (time.Duration, error) {
	age, ok := ParseDuration(value)
	if !ok {
		return 0, parley.Errorf(parley.CodeBadRequest,
			"%.20q is no age for stale-reads: use one such as 7d or 12h, or 0 for no stale reads", value).
			WithReason(parley.ReasonBadPolicy)
	}
	return cmp.Or(age, parley.NoStaleReads), nil
}

// formatStaleAge is the inverse of parseStaleAge.
func formatStaleAge(age time.Duration) string {
	switch {
	case age < 0:
		return "0"
	case age%day == 0:
		return strconv.Itoa(int(age/day)) + "d"
	}
	return age.String()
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

// ask runs a query with the rights of root, and returns a refusal as an error. It retries
// for long enough to ride out an election.
func (v *server) ask(ctx context.Context, q parley.Query) (r parley.Result, err error) {
	election, cancel := context.WithTimeout(ctx, v.node.FailoverTimeout())
	defer cancel()
	err = transport.Retry(election, func() error {
		r, err = v.auth.Root().Get(ctx, q)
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
	if e, ok := errors.AsType[*parley.Error](err); ok && e.Code == parley.CodeBadRequest {
		return res, e // it has been refused, and the session's note "not sent" would only confuse
	}
	if err == nil {
		err = res.Err()
	}
	return res, err
}
