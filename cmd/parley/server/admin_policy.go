package server

import (
	"cmp"
	"context"
	"strconv"
	"strings"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/cmd/parley/adminapi"
)

func (v *server) getPolicy(ctx context.Context, _ adminapi.None) (adminapi.Policy, error) {
	r, err := v.ask(ctx, parley.GetPolicy{})
	if err != nil {
		return adminapi.Policy{}, err
	}
	p := r.Policy
	return adminapi.Policy{
		Auth:            p.Auth.String(),
		Registration:    p.Registration.String(),
		Tokens:          p.Tokens,
		Invites:         p.Invites,
		FileSize:        max(p.FileSize, 0),
		FilesPerUser:    max(p.FilesPerUser, 0),
		Files:           max(p.Files, 0),
		PushHosts:       string(p.PushHosts),
		PushText:        p.PushText.String(),
		StaleReads:      formatStaleAge(p.StaleAge),
		WithoutPassword: v.node.UsersWithoutPassword(),
	}, nil
}

func (v *server) setPolicy(ctx context.Context, req adminapi.PolicySetting) (adminapi.Policy, error) {
	change, err := parsePolicyChange(req.Key, req.Value)
	if err != nil {
		return adminapi.Policy{}, err
	}
	if _, err := v.do(ctx, parley.SetPolicy{Change: change}); err != nil {
		return adminapi.Policy{}, err
	}
	return v.getPolicy(ctx, adminapi.None{})
}

func (v *server) previewPolicy(ctx context.Context, req adminapi.PolicySetting) (effect adminapi.PolicyEffect, err error) {
	change, err := parsePolicyChange(req.Key, req.Value)
	if err != nil {
		return effect, err
	}
	if err := v.catchUp(ctx); err != nil {
		return effect, err
	}
	if change.Auth != nil && *change.Auth == parley.AuthRequired {
		effect.LockedOutUsers = v.node.UsersWithoutPassword()
	}
	if change.PushHosts != nil && change.PushHosts.Valid() {
		effect.CutOffDevices = v.node.CountCutOffDevices(*change.PushHosts)
	}
	return effect, nil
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
	case key == "push-text" && value == parley.PushTextTitles.String():
		change.PushText = new(parley.PushTextTitles)
	case key == "push-text" && value == parley.PushTextOn.String():
		change.PushText = new(parley.PushTextOn)
	case key == "push-text" && value == parley.PushTextOff.String():
		change.PushText = new(parley.PushTextOff)
	default:
		return change, parley.Errorf(parley.CodeBadRequest,
			"no policy %.20q %.20q: use auth open or required, registration open or invite, tokens N, invites N, "+
				"file-size SIZE, files-per-user SIZE, files SIZE, push-hosts HOSTS or none, push-text titles, on or off, "+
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
