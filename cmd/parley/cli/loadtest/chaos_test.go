package loadtest

import (
	"bytes"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/parley-chat/parley/cmd/parley/chaos"
	"github.com/parley-chat/parley/cmd/parley/chaos/check"
	"github.com/parley-chat/parley/cmd/parley/cli"
	"github.com/parley-chat/parley/internal/wait"
)

var chaosReport = chaos.Report{
	Verdict: check.Verdict{Sent: 10, Acknowledged: 9, Delivered: 9},
	Failures: []chaos.Failure{
		{Number: 1, Fault: chaos.Kill, Node: "n1", Leader: true, Gap: 48*time.Millisecond + 30*time.Microsecond, Closed: true},
		{Number: 2, Fault: chaos.Kill, Node: "n2", Gap: 2 * time.Millisecond, Closed: true},
		{Number: 3, Fault: chaos.Term, Node: "n2", Leader: true, Gap: 20 * time.Millisecond, Closed: true},
		{Number: 4, Fault: chaos.Freeze, Node: "n2", Gap: time.Millisecond, Closed: true},
	},
	Elections: 2, Rooms: 4, RoomDelivered: 21,
}

func TestChaosVerdictJSON(t *testing.T) {
	var out bytes.Buffer
	c := &chaosCmd{App: &cli.App{Stdout: &out}, json: true}
	if err := c.printVerdict(chaosReport, nil); err != nil {
		t.Fatal(err)
	}
	want := `{"sent":10,"acknowledged":9,"delivered":9,"edits":0,"lost":0,"duplicated":0,"reordered":0,"phantom":0,"kills":4,"gap_ms":{"p50":20,"p99":48.03,"max":48.03},` +
		`"elections":2,"faults":{"freeze":{"count":1,"gap_ms":null},"kill":{"count":2,"gap_ms":{"p50":48.03,"p99":48.03,"max":48.03}},` +
		`"term":{"count":1,"gap_ms":{"p50":20,"p99":20,"max":20}}},"rooms":4,"room_delivered":21}` + "\n"
	if out.String() != want {
		t.Errorf("got  %swant %s", out.String(), want)
	}
	out.Reset()
	if err := c.printVerdict(chaos.Report{}, nil); err != nil {
		t.Fatal(err)
	}
	var v map[string]any
	if err := json.Unmarshal(out.Bytes(), &v); err != nil || v["gap_ms"] != nil || len(v) != 14 {
		t.Errorf("without kills: %s, %v", out.String(), err)
	}
}

func TestChaosVerdictText(t *testing.T) {
	bad := chaosReport
	bad.Lost = 1
	for _, tt := range []struct {
		report chaos.Report
		err    error
		want   string
	}{
		{chaosReport, nil, "OK: every promise was kept"},
		{bad, nil, "FAILED"},
		{chaosReport, errors.New("did not heal"), "NO VERDICT"},
	} {
		var out bytes.Buffer
		c := &chaosCmd{App: &cli.App{Stdout: &out}}
		if err := c.printVerdict(tt.report, tt.err); err != nil {
			t.Fatal(err)
		}
		if !strings.HasSuffix(out.String(), tt.want+"\n") || !strings.Contains(out.String(), "p50 48.0 ms, p99 48.0 ms, max 48.0 ms") {
			t.Errorf("want %q at the end of\n%s", tt.want, out.String())
		}
	}
}

func TestChaosEvents(t *testing.T) {
	var out bytes.Buffer
	v := &chaosView{out: &out}
	at := 65 * time.Second
	for _, e := range []chaos.Event{
		{At: at, Kind: chaos.EventProgress}, // needs a terminal
		{At: at, Kind: chaos.EventFailure, Failure: chaosReport.Failures[0]},
		{At: at, Kind: chaos.EventGap, Failure: chaosReport.Failures[0]},
		{At: at, Kind: chaos.EventRepair, Failure: chaos.Failure{Number: 2, Fault: chaos.Freeze, Node: "n3\x1b[2J"}},
		{At: at, Kind: chaos.EventProblem, Detail: "no quorum"},
	} {
		v.event(e)
	}
	want := "1:05  kill 1: n1, leader\n1:05  kill 1: next message acknowledged after 48ms\n" +
		"1:05  freeze 2: n3\\x1b[2J repaired\n1:05  no quorum\n"
	if out.String() != want {
		t.Errorf("got\n%swant\n%s", out.String(), want)
	}
}

func TestParseFaults(t *testing.T) {
	faults, err := parseFaults([]string{"freeze", "mixed"})
	if want := []chaos.Fault{chaos.Freeze, chaos.Kill, chaos.Freeze, chaos.Term}; err != nil || !slices.Equal(faults, want) {
		t.Errorf("%v, %v, want %v", faults, err, want)
	}
	if list, _ := completeFaults(nil, nil, "kill,fr"); !slices.Contains(list, "kill,freeze") {
		t.Errorf("completion of kill,fr: %v", list)
	}
}

func TestBurners(t *testing.T) {
	for run := 100 * time.Millisecond; run < wait.Timeout; run *= 2 { // other programs may need the processors
		b, err := startBurners(2)
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(run)
		if err := b.close(); err != nil {
			t.Fatal(err)
		}
		least := time.Hour
		for _, cmd := range b.cmds {
			least = min(least, cmd.ProcessState.UserTime()+cmd.ProcessState.SystemTime())
		}
		if least > 20*time.Millisecond {
			return
		}
	}
	t.Error("a process used no CPU time")
}
