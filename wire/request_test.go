package wire

import (
	"errors"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/parley-chat/parley/api/parley"
)

// The golden file pins the field names only of types that have a sample.
func TestEveryCommandAndQueryHasASample(t *testing.T) {
	sampled := make(map[reflect.Type]bool)
	for _, s := range samples() {
		sampled[reflect.TypeOf(s.frame.Request.Command)] = true
		sampled[reflect.TypeOf(s.frame.Query)] = true
	}
	for number := range 256 {
		query, _ := parley.QuerySpecByNumber(uint8(number))
		for _, zero := range []any{specOf(number).Command, query.Query} {
			if zero != nil && !sampled[reflect.TypeOf(zero)] {
				t.Errorf("%T has no sample", zero)
			}
		}
	}
	if specOf(numberSend).Command != (parley.Send{}) || specOf(numberAck).Command != (parley.Ack{}) || specOf(numberActor).Command != nil {
		t.Error("the numbers of Send, Ack and the actor differ from the table of commands")
	}
}

func specOf(number int) parley.CommandSpec {
	spec, _ := parley.SpecByNumber(uint8(number))
	return spec
}

// A client that could set these fields would see hidden rooms, or get answers without a limit.
func TestFieldsOfGatewaysStayOffTheWire(t *testing.T) {
	for _, q := range []parley.Query{parley.Rooms{All: true}, parley.ShowRoom{All: true, Also: []string{"ann"}}} {
		f, err := readOne(mustAppend(t, nil, &Frame{Kind: KindGet, ID: 1, Query: q}), 0)
		if err != nil || !reflect.ValueOf(f.Query).IsZero() {
			t.Errorf("%+v arrives as %+v, %v", q, f.Query, err)
		}
	}
	const allIsTrue = "a1 63416c6c f5"
	for _, number := range []string{"08", "09"} {
		if f, err := readOne(frame("02 07"+number+allIsTrue), 0); !errors.Is(err, ErrUnsupported) {
			t.Errorf("%+v, %v", f.Query, err)
		}
	}
}

// A follower forwards requests as they are. None of them may break its connection to the leader.
func TestOddRequestsAreReadable(t *testing.T) {
	far, last := time.Date(30_000, 1, 1, 0, 0, 0, 0, time.UTC), time.Unix(0, 1<<63-1).UTC()
	for _, c := range []struct{ sent, want parley.Command }{
		{parley.AddToken{Token: parley.Token{Expires: far}}, parley.AddToken{Token: parley.Token{Expires: last}}},
		{parley.SetProfile{Value: "\xff"}, parley.SetProfile{Value: "\xff"}},
	} {
		f, err := readOne(mustAppend(t, nil, &Frame{Kind: KindDo, ID: 1, Request: parley.Request{Command: c.sent}}), 0)
		if err != nil || f.Request.Command != c.want {
			t.Errorf("%+v arrives as %+v, %v", c.sent, f.Request.Command, err)
		}
	}
	search := Frame{Kind: KindGet, ID: 1, Query: parley.Search{Words: make([]string, parley.MaxAlerts+1)}}
	if b, err := AppendFrame(nil, &search); !errors.Is(err, ErrTooLarge) || len(b) != 0 {
		t.Errorf("a search with too many words: %d bytes, %v", len(b), err)
	}
}

// Field names take space. The longest lists that the state machine returns must still fit.
// Tokens come without pages, so a policy that allows more than 800 for a user can exceed a frame.
func TestLongestResultsFitIntoAFrame(t *testing.T) {
	name, now := strings.Repeat("n", 64), time.Unix(1_800_000_000, 123_456_789)
	settings := parley.RoomSettings{Topic: strings.Repeat("t", 390)}
	names := slices.Repeat([]string{name}, 1000)
	for what, r := range map[string]parley.Result{
		"names":   {Names: names},
		"members": {Room: &parley.Room{Members: slices.Repeat([]parley.RoomMembership{{User: name}}, 1000), Removed: names[:256]}},
		"rooms":   {Names: names[:100], Rooms: slices.Repeat([]parley.RoomSummary{{Name: name, Settings: settings}}, 100)},
		"invites": {Invites: slices.Repeat([]parley.Invite{{ID: 1 << 63, Uses: 1 << 20, Expires: now, Creator: name}}, 256)},
		"accounts": {Accounts: slices.Repeat([]parley.AccountStatus{{
			Name: name, Disabled: true, HasPassword: true, Tokens: 1000, Devices: 10, HasWorkingDevice: true, ResetExpires: now,
			SSOLinked: true, SSOAddress: strings.Repeat("a", parley.MaxAddress),
		}}, 256)},
		"alerts": {Alerts: &parley.AlertList{Alerts: slices.Repeat([]parley.ListedAlert{{
			Title: strings.Repeat("t", parley.MaxAlertTitle), Webhook: name, Since: now, ConfirmedBy: name, ConfirmedAt: now,
			Selection: parley.AlertSelection(name),
		}}, parley.MaxListedAlerts)}},
		"tokens":    {Tokens: slices.Repeat([]parley.Token{{Label: name, Expires: now}}, 800)},
		"webhooks":  {Tokens: slices.Repeat([]parley.Token{{Room: name, Label: name, Creator: name, Expires: now}}, 256)},
		"elections": {Activity: &parley.Activity{Elections: make([]parley.Election, 100), Minutes: make([]uint32, 1440)}},
	} {
		if _, err := readOne(AppendResult(nil, 1, &r), DefaultMaxFrame); err != nil {
			t.Errorf("%s: %v", what, err)
		}
	}
}

func TestShortAnswersStayShort(t *testing.T) {
	if b := AppendResult(nil, 1, &parley.Result{Incarnation: 7, Names: []string{}}); len(b) > 30 {
		t.Errorf("the answer to CreateUser has %d bytes", len(b))
	}
}

// The text of the error is sent back and logged, also for a client without a login.
func TestErrorDoesNotQuoteAWholeFrame(t *testing.T) {
	const searchSince = "02 07 12 a1 6553696e6365 792710" // a text of 10,000 bytes follows, which is no time
	_, err := readOne(frame(searchSince+strings.Repeat("61", 10_000)), 0)
	if !errors.Is(err, ErrMalformed) || len(err.Error()) > 500 {
		t.Errorf("%.1000v", err)
	}
}

func TestAnswerToASendNeedsNoAllocation(t *testing.T) {
	buf, r := make([]byte, 0, 64), parley.Result{Message: 42}
	if n := testing.AllocsPerRun(100, func() { AppendResult(buf, 1, &r) }); n != 0 {
		t.Errorf("%v allocations", n)
	}
}

func TestLongestListOfAlertsIsAsLargeAsPromised(t *testing.T) {
	post := parley.Post{Alerts: slices.Repeat([]parley.Alert{{
		Fingerprint: 1 << 63, State: parley.AlertStateUrgent, StartsAt: parley.MaxAlertTime, EndsAt: parley.MaxAlertTime,
		Title: strings.Repeat("t", parley.MaxAlertTitle), Mentions: strings.Repeat("m", parley.MaxAlertMentions),
	}}, parley.MaxAlerts)}
	b, err := AppendFrame(nil, &Frame{Kind: KindDo, ID: 1, Request: parley.Request{Command: post}})
	if err == nil {
		_, err = readOne(b, parley.MaxAlertsSize)
	}
	if err != nil {
		t.Error(err)
	}
}
