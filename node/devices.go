package node

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm"
)

// testDevice answers a [parley.TestDevice] query. The leader handles it, so that the test takes
// the same way as notifications do.
func (n *Node) testDevice(ctx context.Context, q parley.TestDevice) (r parley.Result, err error) {
	l := n.leader.Load()
	if l.Self || l.ID == "" {
		return n.handleTestDevice(ctx, q)
	}
	if _, refusal := n.fsm.DeviceToTest(q); refusal.Code != parley.CodeOK { // spares the leader names of any size
		return refusal, nil
	}
	body, err := json.Marshal(q)
	if err != nil {
		return r, err
	}
	answer, err := n.cfg.Network.Peer(l.ID).Call(ctx, callTestDevice, body)
	if err != nil {
		return r, err
	}
	err = json.Unmarshal(answer, &r)
	return r, err
}

// handleTestDevice is the leader's side of testDevice.
func (n *Node) handleTestDevice(ctx context.Context, q parley.TestDevice) (parley.Result, error) {
	if !n.leader.Load().Self {
		return parley.Result{}, n.notLeader()
	}
	return n.push.Test(ctx, q, func(p fsm.NotificationProgress) error {
		return n.proposer.admin(ctx, func(b *fsm.Batch) { b.AddProgress(p) })
	})
}

// deviceWarning names the users who have a failing device. It returns "" if there are none.
func (n *Node) deviceWarning() string {
	const maxNamed = 5
	failing, users := n.fsm.FailingDevices(maxNamed)
	if users == 0 {
		return ""
	}
	var each []string
	for _, d := range failing {
		each = append(each, fmt.Sprintf("%s since %s (%s)", d.User, d.FailingSince.Format("2006-01-02 15:04 MST"), d.Problem))
	}
	if users > len(failing) {
		each = append(each, fmt.Sprintf("and %d more users", users-len(failing)))
	}
	return "devices are failing: " + strings.Join(each, ", ") +
		": their owners can check them with 'parley notify test', or remove them"
}
