package rpc

import (
	"encoding/base64"
	"errors"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/parley-chat/parley/api/parley"
	parleyv1 "github.com/parley-chat/parley/api/parley/v1"
)

// parseMessageID parses an optional message ID: "" gives 0. The error is a status.
func parseMessageID(id string) (parley.MessageID, error) {
	if id == "" {
		return 0, nil
	}
	v, err := parley.ParseMessageID(id)
	if err != nil {
		return 0, StatusOf(err)
	}
	return v, nil
}

// zoneOf returns the time zone that is a number of minutes east of UTC.
func zoneOf(minutes int32) *time.Location { return time.FixedZone("", 60*int(minutes%(24*60))) }

// toMessage converts a message. It replaces invalid UTF-8, which gRPC cannot send.
func toMessage(m parley.Message) *parleyv1.Message {
	out := &parleyv1.Message{
		Id: m.ID.String(), Number: m.Number, Time: timestamppb.New(m.Time),
		Sender: strings.ToValidUTF8(m.From, "\uFFFD"), Body: strings.ToValidUTF8(m.Body, "\uFFFD"),
		To: m.To, Attributes: m.Attributes.Map(),
	}
	out.Kind = out.Attributes[parley.AttrKind]
	delete(out.Attributes, parley.AttrKind)
	return out
}

// toEvent converts a message that is an event.
func toEvent(m parley.Message) *parleyv1.Event {
	e := m.Event
	out := &parleyv1.Event{
		Time: timestamppb.New(m.Time), Kind: string(e.Kind), Conversation: e.Conversation, By: e.By,
		User: e.User, Role: roomRoles[e.Role], PreviousRole: roomRoles[e.PreviousRole],
		Alarms: toAlarms(e.Alarms), AlarmsOmitted: e.AlarmsOmitted,
	}
	if m.ID != 0 {
		out.Id = m.ID.String()
	}
	if e.Message != 0 {
		out.MessageId = e.Message.String()
	}
	if e.Kind == parley.EventSettings {
		out.Settings = toSettings(e.Settings)
		out.TopicChanged = e.TopicChanged
	}
	return out
}

// attributes merges the kind and the other attributes of a SendRequest.
func attributes(kind string, others map[string]string) parley.Attributes {
	if kind == "" && len(others) == 0 {
		return ""
	}
	all := map[string]string{parley.AttrKind: kind}
	for key, value := range others {
		if key != parley.AttrKind {
			all[key] = value
		}
	}
	return parley.MakeAttributes(all)
}

func toMember(m parley.Node) *parleyv1.Member {
	return &parleyv1.Member{
		Name: m.ID, ServerId: m.Server, Role: toRole(m.Role), ClientAddress: m.Client, PeerAddress: m.Peer,
		Term: m.Term, Applied: m.Applied, Reachable: m.Reachable, Sick: m.Sick,
	}
}

func toRole(r parley.Role) parleyv1.Role {
	switch r {
	case parley.RoleLeader:
		return parleyv1.Role_ROLE_LEADER
	case parley.RoleFollower:
		return parleyv1.Role_ROLE_FOLLOWER
	case parley.RoleCandidate:
		return parleyv1.Role_ROLE_CANDIDATE
	case parley.RoleLearner:
		return parleyv1.Role_ROLE_LEARNER
	}
	return parleyv1.Role_ROLE_UNSPECIFIED
}

// tokenVersion is the first byte of a page token, and the last name of the previous page follows it.
// The token is base64-encoded, so that clients treat it as opaque.
const tokenVersion = "1"

// maxToken is the maximum length of a page token. Names have at most 64 bytes.
const maxToken = 128

func pageToken(after string) string {
	return base64.RawURLEncoding.EncodeToString([]byte(tokenVersion + after))
}

var errToken = errors.New("page_token is invalid; use the next_page_token of a response")

func parseToken(token string) (after string, err error) {
	if token == "" {
		return "", nil
	}
	if len(token) > maxToken {
		return "", errToken
	}
	b, err := base64.RawURLEncoding.Strict().DecodeString(token)
	if err != nil {
		return "", errToken
	}
	after, ok := strings.CutPrefix(string(b), tokenVersion)
	if !ok || after == "" {
		return "", errToken
	}
	return after, nil
}
