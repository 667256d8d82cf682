package fsm

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/parley-chat/parley/api/parley"
)

// alertPostTo returns a post. Spaces separate its alerts, each of which is KEY,STATE,START,END and perhaps ,MENTION.
func alertPostTo(room, group, text, alerts string) parley.Post {
	post := parley.Post{Group: parley.Fingerprint(group)}
	values := map[string]string{parley.AttrKind: parley.KindNotice, parley.AttrAlert: parley.AlertResolved}
	for entry := range strings.FieldsSeq(alerts) {
		fields := strings.Split(entry, ",")
		a := parley.Alert{Fingerprint: parley.Fingerprint(fields[0]), State: parley.AlertState(fields[1][0]), Title: "alert " + fields[0]}
		a.StartsAt, _ = strconv.ParseInt(fields[2], 10, 64)
		a.EndsAt, _ = strconv.ParseInt(fields[3], 10, 64)
		a.Mentions = strings.Join(fields[4:], " ")
		post.Alerts = append(post.Alerts, a)
		if a.State != parley.AlertStateResolved {
			values[parley.AttrAlert] = parley.AlertFiring
		}
	}
	post.Message = parley.Send{To: room, Body: text, Attributes: parley.MakeAttributes(values)}
	return post
}

// alert executes the script lines about alerts. It returns false for other lines.
//
// A selection is named after where it was last seen: "all" and the last word of a title for "list", and the name
// of the user for "stream".
func (s *script) alert(r parley.Request, w []string) (output string, ok bool) {
	var b Batch
	switch w[0] {
	case "list": // arguments: BY #ROOM
		return s.listAlerts(w[1], w[2]), true
	case "stream": // arguments: USER...; prints what notifies each of them
		for _, user := range w[1:] {
			for _, alarm := range s.f.streamAlarms(user) {
				s.seen[user] = alarm.Selection
				output += user + ": " + alarm.Message.Body + "\n"
			}
		}
		return output, true
	case "notices": // arguments: BY #ROOM; prints what the last entry has told the room
		for _, m := range s.f.history(parley.History{By: w[1], Of: w[2], After: parley.MessageID(position(s.l.index, 0) - 1)}).Messages {
			output += fmt.Sprintf("%s [%s]\n", m.Body, m.Attributes.Get(parley.AttrMentions))
		}
		return output, true
	case "confirm", "undo": // arguments: #ROOM SELECTION
		r.Command = parley.ConfirmAlerts{Room: w[1], Selection: s.seen[w[2]], Undo: w[0] == "undo"}
		if answer, answered := b.Add(r); answered {
			return "without the log: " + s.result(answer), true
		}
	case "pass": // argument: DURATION; the leader commits that it has passed
		reading := s.f.AlertClock().Estimate
		before := s.l.now
		s.line("time " + w[1])
		b.AddProgress(NotificationProgress{Alerts: AlertProgress{Time: new(reading + s.l.now.Sub(before))}})
	case "judge": // the leader commits which alerts reach nobody
		var p AlertProgress
		for _, id := range slices.Sorted(maps.Keys(s.f.PagingTables())) {
			if v := s.f.PagingTable(id).Verdict; v != nil {
				p.Verdicts = append(p.Verdicts, *v)
			}
		}
		b.AddProgress(NotificationProgress{Alerts: p})
	default:
		return "", false
	}
	return s.apply(&b), true
}

func (s *script) listAlerts(by, room string) string {
	result := s.f.listAlerts(parley.ListAlerts{By: by, Room: room})
	list := result.Alerts
	if list == nil {
		return s.result(result)
	}
	s.seen["all"] = list.Selection
	lines := []string{fmt.Sprintf("%d firing, %d unconfirmed", list.Firing, list.Unconfirmed)}
	for _, a := range list.Alerts {
		s.seen[a.Title[strings.LastIndex(a.Title, " ")+1:]] = a.Selection
		line := a.Title + ": " + string(a.Status)
		if a.Escalated {
			line += ", escalated"
		}
		if a.ConfirmedBy != "" {
			line += ", taken by " + a.ConfirmedBy + " at " + a.ConfirmedAt.Format(time.TimeOnly)
		}
		lines = append(lines, line)
	}
	return strings.Join(append(lines, list.Problems...), "\n")
}
