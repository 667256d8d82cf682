package server

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"unicode"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/cmd/parley/adminapi"
	"github.com/parley-chat/parley/fsm"
)

// syncStaff disables the linked users who are not in req.Staff. It enables nobody, and needs no provider.
func (v *server) syncStaff(ctx context.Context, req adminapi.SyncRequest) (adminapi.Sync, error) {
	if err := v.catchUp(ctx); err != nil {
		return adminapi.Sync{}, err
	}
	administrators, err := v.enabledAdministrators()
	if err != nil {
		return adminapi.Sync{}, err
	}
	plan, err := planSync(v.node.SSOIdentities(), administrators, req.Staff, req.Yes)
	if err != nil {
		return plan.Sync, err
	}
	if err := v.disableLeavers(ctx, plan.Disabled); err != nil {
		return plan.Sync, parley.Errorf(parley.CodeOf(err), "some of %d users may not be disabled, so run the command again: %v",
			len(plan.Disabled), err).WithReason(parley.ReasonOf(err))
	}
	if err := v.keepDisabled(ctx, plan.alreadyDisabled); err != nil {
		return plan.Sync, err
	}
	_, err = v.do(ctx, parley.RecordSync{})
	return plan.Sync, err
}

// enabledAdministrators returns the display names of the administrators who can log in.
func (v *server) enabledAdministrators() (enabled []string, err error) {
	for _, user := range v.node.Administrators() {
		account, err := v.node.Account(user)
		if err != nil {
			return nil, err
		}
		if !account.Disabled {
			enabled = append(enabled, user)
		}
	}
	return enabled, nil
}

// keepDisabled disables as root those of the users whom only an administrator has disabled, so that no
// administrator can enable them again.
func (v *server) keepDisabled(ctx context.Context, users []string) error {
	var commands []parley.Command
	for _, user := range users {
		account, err := v.node.Account(user)
		if err != nil {
			return err
		}
		if !account.DisabledByRoot {
			commands = append(commands, parley.SetDisabled{User: user, Disabled: true})
		}
	}
	return v.runForUsers(ctx, commands)
}

// disableLeavers disables users, and fills in their webhooks.
func (v *server) disableLeavers(ctx context.Context, leavers []adminapi.Leaver) error {
	var commands []parley.Command
	for _, l := range leavers {
		commands = append(commands, parley.SetDisabled{User: l.User, Disabled: true})
	}
	if err := cmp.Or(v.runForUsers(ctx, commands), v.catchUp(ctx)); err != nil {
		return err
	}
	for i := range leavers {
		account, err := v.node.Account(leavers[i].User)
		if err != nil {
			return err
		}
		leavers[i].Webhooks = adminapi.DescribeTokens(slices.DeleteFunc(account.Tokens, func(t parley.Token) bool { return !t.IsWebhook() }))
	}
	return nil
}

// syncPlan is what a list of staff would change.
type syncPlan struct {
	adminapi.Sync
	alreadyDisabled []string // the disabled users who are not in the list
}

// planSync decides whom a list of addresses and subjects disables. It refuses a list that looks like the
// output of a failed script. yes confirms one that disables many users, or all the enabled administrators.
func planSync(identities []fsm.SSOIdentity, administrators, staff []string, yes bool) (syncPlan, error) {
	plan := syncPlan{Sync: adminapi.Sync{Disabled: []adminapi.Leaver{}}}
	addresses, subjects, err := parseStaff(staff)
	if err != nil {
		return plan, err
	}
	if len(addresses) == 0 && !slices.ContainsFunc(identities, func(id fsm.SSOIdentity) bool { return subjects[id.Subject] }) {
		return plan, parley.Errorf(parley.CodeBadRequest, "the list has no email address, and no sub of a linked user: nobody was disabled")
	}
	holders := make(map[string]int)
	for _, id := range identities {
		switch {
		case id.Disabled:
			if subjects[id.Subject] || addresses[id.Address] {
				plan.StillDisabled = append(plan.StillDisabled, id.User)
			} else {
				plan.alreadyDisabled = append(plan.alreadyDisabled, id.User)
			}
		case subjects[id.Subject]:
			plan.Staying++
		case addresses[id.Address]:
			plan.Staying++
			holders[id.Address]++
			if holders[id.Address] == 2 {
				plan.Shared = append(plan.Shared, id.Address)
			}
		default:
			plan.Disabled = append(plan.Disabled, adminapi.Leaver{User: id.User, Address: id.Address})
		}
	}
	if len(plan.Disabled) == 0 {
		return plan, nil
	}
	if doubt := plan.describeDoubt(administrators); doubt != "" && !yes {
		return plan, parley.Errorf(parley.CodeBadRequest,
			"%s. It would disable %s. Nobody was disabled; if the list is right, add --yes", doubt, nameSome(plan.Disabled))
	}
	plan.Unknown = unknownSubjects(identities, staff)
	return plan, nil
}

// fewLeavers is how many users a list can disable without a confirmation although they are over a tenth.
const fewLeavers = 3

// describeDoubt says why a plan that disables somebody needs a confirmation, or returns "".
func (p *syncPlan) describeDoubt(administrators []string) string {
	stays := func(user string) bool {
		return !slices.ContainsFunc(p.Disabled, func(l adminapi.Leaver) bool { return l.User == user })
	}
	leaving := len(p.Disabled)
	all := leaving + p.Staying
	switch {
	case 2*leaving > all:
		return fmt.Sprintf("the list lacks %d of %d linked users, which is over half", leaving, all)
	case leaving > fewLeavers && 10*leaving > all:
		return fmt.Sprintf("the list lacks %d of %d linked users, which is more than %d and over a tenth", leaving, all, fewLeavers)
	case len(administrators) > 0 && !slices.ContainsFunc(administrators, stays):
		return "the list lacks the last administrator"
	}
	return ""
}

// unknownSubjects returns the entries of a list that are neither an address nor the subject of an SSO identity.
func unknownSubjects(identities []fsm.SSOIdentity, staff []string) []string {
	known := make(map[string]bool)
	for _, id := range identities {
		known[id.Subject] = true
	}
	return slices.DeleteFunc(slices.Clone(staff), func(entry string) bool {
		_, isAddress := parley.FoldAddress(entry)
		return isAddress || known[entry]
	})
}

// parseStaff returns the sets of folded addresses and of subjects in a list. An address can be a subject, too.
func parseStaff(staff []string) (addresses, subjects map[string]bool, err error) {
	if len(staff) == 0 {
		return nil, nil, parley.Errorf(parley.CodeBadRequest, "the list is empty: nobody was disabled")
	}
	addresses, subjects = make(map[string]bool), make(map[string]bool)
	for _, entry := range staff {
		address, isAddress := parley.FoldAddress(entry)
		isSubject := entry != "" && len(entry) <= parley.MaxSubject && !strings.Contains(entry, "@") &&
			!strings.ContainsFunc(entry, func(r rune) bool { return r <= ' ' || r >= unicode.MaxASCII })
		if !isAddress && !isSubject {
			return nil, nil, parley.Errorf(parley.CodeBadRequest,
				"%.80q is neither one email address nor one sub: nobody was disabled", entry).WithReason(parley.ReasonBadAddress)
		}
		subjects[entry] = true
		if isAddress {
			addresses[address] = true
		}
	}
	return addresses, subjects, nil
}

// nameSome names the first leavers, and counts the others.
func nameSome(leavers []adminapi.Leaver) string {
	const most = 20
	var names []string
	for _, l := range leavers[:min(most, len(leavers))] {
		names = append(names, l.User)
	}
	if len(leavers) > most {
		names = append(names, fmt.Sprintf("and %d more", len(leavers)-most))
	}
	return strings.Join(names, ", ")
}

// registerSyncMetric adds the metric for the age of the last list.
func (v *server) registerSyncMetric() {
	v.reg.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "parley_sso_sync_time_seconds", Help: "Unix time of the last 'parley admin sync' in the cluster, or 0.",
	}, func() float64 {
		synced := v.node.SSOSettings().Synced
		if synced.IsZero() {
			return 0
		}
		return float64(synced.Unix())
	}))
}
