package chat

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/cmd/parley/adminapi"
	"github.com/parley-chat/parley/cmd/parley/cli"
	"github.com/parley-chat/parley/internal/name"
)

func newRoomCmd(a *cli.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "room",
		Short: "Create, join and manage rooms",
		Long: `Room manages rooms, in which several users chat. The name of a room begins with #, so put
it in quotes: '#ops'. Post with 'parley send', and read with 'parley listen' and
'parley history'.

The user that creates a room is its owner, and may do everything. Moderators may invite,
kick and ban users, and change most settings. Unless the room is moderated, members may invite
users and set the topic, too. In a room that is hidden or by invitation, that needs
--members-manage.`,
		Args: cli.OnlySubcommands,
		RunE: cli.ShowHelp,
	}
	cmd.AddCommand(
		newRoomCreateCmd(a), newRoomListCmd(a), newRoomShowCmd(a), newRoomSetCmd(a), newRoomDeleteCmd(a),
		newRoleCmd(a, "join ROOM", "Join a room", "joined", parley.RoomMember, nil),
		newRoleCmd(a, "leave ROOM", "Leave a room, or decline an invitation", "left", parley.RoomNobody, nil),
		newRoleCmd(a, "invite ROOM USER", "Invite a user to a room", "invited", parley.RoomInvited, checkInvite),
		newRoleCmd(a, "kick ROOM USER", "Remove a user from a room", "removed", parley.RoomNobody, checkKick),
		newRoleCmd(a, "ban ROOM USER", "Remove a user, who cannot come back", "banned", parley.RoomBanned, nil),
		newRoleCmd(a, "unban ROOM USER", "Allow a banned user to come back", "allowed", parley.RoomNobody, checkUnban),
		newRoomGrantCmd(a),
	)
	return cmd
}

// roomSettings holds the flags that 'room create' and 'room set' share.
type roomSettings struct {
	onCall                           string
	escalateAfter                    time.Duration
	topic, join                      string
	hidden                           bool
	moderated                        bool
	membersManage                    bool
	retentionMessages, retentionDays uint32
}

func (s *roomSettings) addFlags(cmd *cobra.Command) {
	f := cmd.Flags()
	f.StringVar(&s.topic, "topic", "", "what the room is about")
	f.StringVar(&s.join, "join", "open", "`who` can join: open (everybody) or invite (users who were invited)")
	f.BoolVar(&s.hidden, "hidden", false, "only members and invited users see that there is the room")
	f.BoolVar(&s.moderated, "moderated", false, "only speakers, moderators and owners can post; see 'parley room grant'")
	f.BoolVar(&s.membersManage, "members-manage", false,
		"members can invite users and set the topic even if the room is hidden or by invitation")
	f.String("mention-all", "members", "`who` can mention everybody with @all: members or moderators")
	f.String("send-urgent", "members", "`who` can send urgent messages: members or moderators")
	f.String("set-topic", "members", "`who` can set the topic: members (if they can invite users) or moderators")
	f.StringVar(&s.onCall, "on-call", "", "the `member` whom an urgent message notifies first if it names nobody ('' = all members)")
	f.DurationVar(&s.escalateAfter, "escalate-after", parley.DefaultEscalation,
		"`time` after which an unconfirmed urgent message notifies all members (0 = never)")
	f.Uint32Var(&s.retentionMessages, "retention-messages", 0,
		"maximum `number` of messages to keep; the oldest are deleted first (0 = the maximum of the cluster)")
	f.Uint32Var(&s.retentionDays, "retention-days", 0,
		"`number` of days after which a message is deleted, in effect at most 36500 (0 = no age limit)")
}

// parseChange returns the settings whose flags were set explicitly.
func (s *roomSettings) parseChange(cmd *cobra.Command) (parley.RoomChange, error) {
	var change parley.RoomChange
	f := cmd.Flags()
	if f.Changed("topic") {
		change.Topic = new(s.topic)
	}
	if f.Changed("hidden") {
		change.Hidden = new(s.hidden)
	}
	if f.Changed("moderated") {
		change.Moderated = new(s.moderated)
	}
	if f.Changed("members-manage") {
		change.MembersManage = new(s.membersManage)
	}
	if f.Changed("retention-messages") {
		change.RetentionMessages = new(s.retentionMessages)
	}
	if f.Changed("retention-days") {
		change.RetentionDays = new(s.retentionDays)
	}
	if f.Changed("on-call") {
		change.OnCall = new(s.onCall)
	}
	if f.Changed("escalate-after") {
		if s.escalateAfter != 0 && s.escalateAfter < time.Second || s.escalateAfter >= parley.UrgentFor {
			return change, cli.Usagef("--escalate-after: %v must be at least 1s and less than %v, or 0 for never", s.escalateAfter, parley.UrgentFor)
		}
		change.EscalateAfter = new(uint32(s.escalateAfter / time.Second))
		change.NoEscalation = new(s.escalateAfter == 0)
	}
	if f.Changed("join") {
		if s.join != "open" && s.join != "invite" {
			return change, cli.Usagef("--join: %q is neither open nor invite", s.join)
		}
		change.InviteOnly = new(s.join == "invite")
	}
	for flag, moderatorsOnly := range map[string]**bool{
		"mention-all": &change.ModeratorsMentionAll,
		"send-urgent": &change.ModeratorsUrgent,
		"set-topic":   &change.ModeratorsTopic,
	} {
		if !f.Changed(flag) {
			continue
		}
		who := f.Lookup(flag).Value.String()
		if who != "members" && who != "moderators" {
			return change, cli.Usagef("--%s: %q is neither members nor moderators", flag, who)
		}
		*moderatorsOnly = new(who == "moderators")
	}
	return change, nil
}

func newRoomCreateCmd(a *cli.App) *cobra.Command {
	q, s := &cli.ClientCmd{App: a}, &roomSettings{}
	cmd := &cobra.Command{
		Use:     "create ROOM",
		Short:   "Create a room",
		Example: "  parley room create '#ops' --topic 'disks and so on' --user ann",
		Args:    cli.ExactArgs(cli.RoomArg),
		RunE: func(cmd *cobra.Command, args []string) error {
			change, err := s.parseChange(cmd)
			if err != nil {
				return err
			}
			settings := change.Apply(parley.RoomSettings{})
			return q.RunAsUser(cmd, func(ctx context.Context, _ *client.Client, session cli.Session) error {
				_, err := session.Do(ctx, parley.CreateRoom{Name: args[0], By: q.Login.User, Settings: settings})
				return q.PrintResult(err, map[string]any{"room": args[0]}, "created %s", cli.Escape(args[0]))
			})
		},
	}
	q.AddFlags(cmd)
	s.addFlags(cmd)
	return cmd
}

func newRoomSetCmd(a *cli.App) *cobra.Command {
	q, s := &cli.ClientCmd{App: a}, &roomSettings{}
	cmd := &cobra.Command{
		Use:     "set ROOM",
		Short:   "Change the topic or the settings of a room",
		Example: "  parley room set '#ops' --on-call ann --escalate-after 10m",
		Args:    cli.ExactArgs(cli.RoomArg),
		RunE: func(cmd *cobra.Command, args []string) error {
			return q.RunAsUser(cmd, func(ctx context.Context, c *client.Client, session cli.Session) error {
				room, err := showRoom(ctx, c, args[0], q.Login.User)
				if err != nil {
					return err
				}
				change, err := s.parseChange(cmd)
				if err != nil {
					return err
				}
				_, err = session.Do(ctx, parley.SetRoom{Name: args[0], By: q.Login.User, Change: change})
				if err == nil && s.moderated && !room.Settings.Moderated {
					warnOfSilencedWebhooks(ctx, q, c, room)
				}
				return q.PrintResult(err, map[string]any{"room": args[0]}, "changed %s", cli.Escape(args[0]))
			})
		},
	}
	q.AddFlags(cmd)
	s.addFlags(cmd)
	return cmd
}

// warnOfSilencedWebhooks warns of the webhooks that cannot post into a room which has just become moderated.
// It includes those whose creators have left, because no answer has their last role.
func warnOfSilencedWebhooks(ctx context.Context, q *cli.ClientCmd, s parley.Service, room *parley.Room) {
	const warning = "warning: a webhook can now post only if its creator is at least a speaker, or has left as one; see 'parley room grant'."
	r, err := parley.Ask(ctx, s, parley.Tokens{User: q.Login.User, Room: room.Name})
	if err != nil {
		fmt.Fprintln(q.Stderr, warning)
		return
	}
	silenced := slices.DeleteFunc(r.Tokens, func(t parley.Token) bool {
		return slices.ContainsFunc(room.Members, func(m parley.RoomMembership) bool {
			return name.Same(m.User, t.Creator) && m.Role >= parley.RoomSpeaker
		})
	})
	if len(silenced) > 0 {
		fmt.Fprintln(q.Stderr, warning, "Check these, or their alerts are lost:")
		_ = cli.PrintTokens(q.Stderr, adminapi.DescribeTokens(silenced))
	}
}

func newRoomDeleteCmd(a *cli.App) *cobra.Command {
	q := &cli.ClientCmd{App: a}
	cmd := &cobra.Command{
		Use:   "delete ROOM",
		Short: "Delete a room and its messages",
		Args:  cli.ExactArgs(cli.RoomArg),
		RunE: func(cmd *cobra.Command, args []string) error {
			return q.RunAsUser(cmd, func(ctx context.Context, _ *client.Client, s cli.Session) error {
				_, err := s.Do(ctx, parley.DeleteRoom{Name: args[0], By: q.Login.User})
				return q.PrintResult(err, map[string]any{"room": args[0]}, "deleted %s", cli.Escape(args[0]))
			})
		},
	}
	q.AddFlags(cmd)
	return cmd
}

// newRoleCmd returns a subcommand such as join or kick, which sets a user's role in a room. done is
// the verb of its success message. If check is not nil, it is called with the user's current role
// and can refuse the change.
func newRoleCmd(a *cli.App, use, short, done string, role parley.RoomRole, check func(parley.RoomRole) error) *cobra.Command {
	q := &cli.ClientCmd{App: a}
	wanted := []string{cli.RoomArg}
	if strings.HasSuffix(use, "USER") {
		wanted = append(wanted, "the user's name")
	}
	cmd := &cobra.Command{
		Use:   use,
		Short: short,
		Args:  cli.ExactArgs(wanted...),
		RunE: func(cmd *cobra.Command, args []string) error {
			user := strings.Join(args[1:], "")
			return q.RunAsUser(cmd, func(ctx context.Context, c *client.Client, s cli.Session) error {
				if check != nil {
					if err := checkRole(ctx, c, args[0], user, q.Login.User, check); err != nil {
						return err
					}
				}
				return setRole(ctx, q, s, args[0], user, done, role)
			})
		},
	}
	q.AddFlags(cmd)
	return cmd
}

// checkInvite refuses to invite a user who is already a member.
func checkInvite(was parley.RoomRole) error {
	if was >= parley.RoomMember {
		return parley.Errorf(parley.CodeBadRequest, "the user is in the room already")
	}
	return nil
}

// checkKick refuses to kick a user who is not in the room, or who is banned: kick and unban set the
// same role, so the kick would lift the ban.
func checkKick(was parley.RoomRole) error {
	switch was {
	case parley.RoomNobody:
		return parley.Errorf(parley.CodeBadRequest, "the user is not in the room")
	case parley.RoomBanned:
		return parley.Errorf(parley.CodeBadRequest, "the user is banned already; 'parley room unban' ends the ban")
	}
	return nil
}

// checkUnban refuses to unban a user who is not banned, which would remove that user from the room.
func checkUnban(was parley.RoomRole) error {
	if was != parley.RoomBanned {
		return parley.Errorf(parley.CodeBadRequest, "the user is not banned")
	}
	return nil
}

// maxListedMembers is the length at which the cluster truncates the member list of ShowRoom.
const maxListedMembers = 1000

// checkRole calls check with a user's role in a room. It skips the check if the user is not listed
// but the member list may be truncated.
func checkRole(ctx context.Context, s parley.Service, room, user, by string, check func(parley.RoomRole) error) error {
	r, err := showRoom(ctx, s, room, by)
	if err != nil {
		return err
	}
	for _, m := range r.Members {
		if name.Same(m.User, user) {
			return check(m.Role)
		}
	}
	if len(r.Members) >= maxListedMembers {
		return nil
	}
	return check(parley.RoomNobody)
}

func newRoomGrantCmd(a *cli.App) *cobra.Command {
	q := &cli.ClientCmd{App: a}
	cmd := cli.NewGrantCmd(func(cmd *cobra.Command, room, user string, role parley.RoomRole) error {
		return q.RunAsUser(cmd, func(ctx context.Context, _ *client.Client, s cli.Session) error {
			return setRole(ctx, q, s, room, user, "granted the role "+role.String()+" to", role)
		})
	})
	q.AddFlags(cmd)
	return cmd
}

func setRole(ctx context.Context, q *cli.ClientCmd, s cli.Session, room, user, done string, role parley.RoomRole) error {
	err := changeRole(ctx, s, parley.SetRole{Room: room, By: q.Login.User, User: user, Role: role})
	user = cmp.Or(user, q.Login.User)
	result := map[string]any{"room": room, "user": user, "role": role.String()}
	return q.PrintResult(err, result, "%s: %s %s", cli.Escape(room), done, cli.Escape(user))
}

// changeRole sets a user's role in a room. An invited user also gets a direct message.
func changeRole(ctx context.Context, s cli.Session, change parley.SetRole) error {
	_, err := s.Do(ctx, change)
	if err == nil && change.Role == parley.RoomInvited {
		// Tell the invited user, as the IRC gateway and the web client do. The invitation is valid
		// even if this message fails.
		notice := parley.MakeAttributes(map[string]string{parley.AttrKind: parley.KindNotice})
		text := "You are invited to " + change.Room + "."
		_, _ = s.Do(ctx, parley.Send{From: change.By, To: change.User, Body: text, Attributes: notice})
	}
	return err
}

func newRoomListCmd(a *cli.App) *cobra.Command {
	q := &cli.ClientCmd{App: a}
	cmd := &cobra.Command{
		Use:   "list [PATTERN]",
		Short: "List all rooms, or those that match a regular expression",
		Args:  cli.MaxArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return q.Run(cmd, nil, func(ctx context.Context, c *client.Client, _ cli.Session) error {
				names, err := listNames(ctx, c, func(after string) parley.Query {
					return parley.Rooms{Pattern: strings.Join(args, ""), After: after, By: q.Login.User}
				})
				if err != nil {
					return err
				}
				if q.JSON {
					return q.PrintJSON(map[string][]string{"rooms": names})
				}
				return cli.PrintNames(q.Stdout, names)
			})
		},
	}
	q.AddReadFlags(cmd)
	return cmd
}

// showRoom returns the description of a room.
func showRoom(ctx context.Context, s parley.Service, name, by string) (*parley.Room, error) {
	r, err := parley.Ask(ctx, s, parley.ShowRoom{Name: name, By: by})
	return r.Room, err
}

func newRoomShowCmd(a *cli.App) *cobra.Command {
	q := &cli.ClientCmd{App: a}
	cmd := &cobra.Command{
		Use:   "show ROOM",
		Short: "Show the topic, the settings and the members of a room",
		Args:  cli.ExactArgs(cli.RoomArg),
		RunE: func(cmd *cobra.Command, args []string) error {
			return q.Run(cmd, nil, func(ctx context.Context, c *client.Client, _ cli.Session) error {
				r, err := showRoom(ctx, c, args[0], q.Login.User)
				if err != nil {
					return err
				}
				if q.JSON {
					return q.PrintJSON(roomJSON(r))
				}
				_, err = fmt.Fprint(q.Stdout, formatRoom(r))
				return err
			})
		},
	}
	q.AddReadFlags(cmd)
	return cmd
}

// joinPolicy returns the value of --join that corresponds to a room's settings.
func joinPolicy(s parley.RoomSettings) string {
	if s.InviteOnly {
		return "invite"
	}
	return "open"
}

// escalateAfter returns the value of --escalate-after that corresponds to a room's settings.
func escalateAfter(s parley.RoomSettings) time.Duration {
	if s.NoEscalation {
		return 0
	}
	return s.EscalationDelay()
}

// formatRoom returns the output of 'parley room show'.
func formatRoom(r *parley.Room) string {
	s := r.Settings
	var b strings.Builder
	fmt.Fprintf(&b, "%s  %s\njoin %s", cli.Escape(r.Name), cli.Escape(s.Topic), joinPolicy(s))
	if s.Hidden {
		b.WriteString(", hidden")
	}
	if s.Moderated {
		b.WriteString(", moderated")
	}
	if s.MembersManage {
		b.WriteString(", members-manage")
	}
	if s.ModeratorsMentionAll {
		b.WriteString(", mention-all moderators")
	}
	if s.ModeratorsUrgent {
		b.WriteString(", send-urgent moderators")
	}
	if s.ModeratorsTopic {
		b.WriteString(", set-topic moderators")
	}
	if s.OnCall != "" {
		b.WriteString(", on-call " + cli.Escape(s.OnCall))
	}
	if s.OnCall != "" || escalateAfter(s) != parley.DefaultEscalation {
		fmt.Fprintf(&b, ", escalate-after %v", escalateAfter(s))
	}
	if s.RetentionMessages > 0 {
		fmt.Fprintf(&b, ", retention-messages %d", s.RetentionMessages)
	}
	if s.RetentionDays > 0 {
		fmt.Fprintf(&b, ", retention-days %d", s.RetentionDays)
	}
	fmt.Fprintf(&b, ", %d messages with %d bytes\n", r.Messages, r.Bytes)
	for _, m := range r.Members {
		fmt.Fprintf(&b, "%-10s %s\n", m.Role, cli.Escape(m.User))
	}
	return b.String()
}

// roomJSON returns the object that 'parley room show --json' prints.
func roomJSON(r *parley.Room) map[string]any {
	members := []map[string]string{}
	for _, m := range r.Members {
		members = append(members, map[string]string{"user": m.User, "role": m.Role.String()})
	}
	return map[string]any{
		"room":                   r.Name,
		"topic":                  r.Settings.Topic,
		"join":                   joinPolicy(r.Settings),
		"hidden":                 r.Settings.Hidden,
		"moderated":              r.Settings.Moderated,
		"members_manage":         r.Settings.MembersManage,
		"moderators_mention_all": r.Settings.ModeratorsMentionAll,
		"moderators_urgent":      r.Settings.ModeratorsUrgent,
		"moderators_topic":       r.Settings.ModeratorsTopic,
		"on_call":                r.Settings.OnCall,
		"escalate_after_seconds": escalateAfter(r.Settings).Seconds(),
		"retention_messages":     r.Settings.RetentionMessages,
		"retention_days":         r.Settings.RetentionDays,
		"messages":               r.Messages,
		"bytes":                  r.Bytes,
		"members":                members,
	}
}
