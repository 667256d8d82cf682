package push

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm"
)

// job describes one request to a push service, so that any node can make it. It has only IDs, names and
// numbers. The node takes the URL and the text from its own state, and checks the policy itself.
type job struct {
	Kind    jobKind `json:"kind"`
	Applied uint64  `json:"applied"` // the log index that the node's state must have reached

	User   string `json:"user"`   // the case-folded name
	Device string `json:"device"` // the key of the device's item in the user's profile
	Digest string `json:"digest"` // of the item's value, so that no answer is blamed on a device that it has replaced

	Announcement fsm.AnnouncementID `json:"announcement,omitzero"` // only for jobAnnounce

	// Only a notification and a withdrawal have these; see key and record.
	Mailbox  string           `json:"mailbox,omitempty"`
	Message  parley.MessageID `json:"message,omitempty"`
	Reminder int              `json:"reminder,omitempty"`
	More     int              `json:"more,omitempty"`
	Alerts   bool             `json:"alerts,omitempty"`

	Warning cutOffWarning `json:"warning,omitzero"`
}

type jobKind string

const (
	jobNotify   jobKind = "notify"   // notify of a message
	jobWithdraw jobKind = "withdraw" // withdraw a reminder
	jobAnnounce jobKind = "announce" // announce a change to the account
	jobCutOff   jobKind = "cutoff"   // warn that a node cannot page
	jobTest     jobKind = "test"     // send a test notification
	jobExempt   jobKind = "exempt"   // ask ntfy whether its rate limit applies to the node
)

func (s *Sender) newJob(kind jobKind, user string, device fsm.Item) job {
	return job{Kind: kind, Applied: s.State.Applied(), User: user, Device: device.Key, Digest: digestOf(device)}
}

func digestOf(device fsm.Item) string { return fmt.Sprintf("%x", sha256.Sum256([]byte(device.Value))) }

// key returns the key of the job's delivery.
func (j job) key() key {
	return key{user: j.User, mailbox: j.Mailbox, message: j.Message, device: j.Device, alerts: j.Alerts}
}

// perform makes the request of a job from this node. The answer is zero if it is no longer wanted.
func (s *Sender) perform(ctx context.Context, j job) (answer, error) {
	if j.Kind == jobAnnounce { // its device may be gone from the profile
		return s.postAnnouncement(ctx, j.Announcement), nil
	}
	stored, found := s.State.Device(j.User, j.Device)
	device, _ := parley.ParseDevice(stored.Value)
	if !found || digestOf(stored.Item) != j.Digest || s.serviceOf(device) == "" {
		return answer{}, nil
	}
	var n *Notification
	var err error
	switch j.Kind {
	case jobNotify:
		n, err = s.compose(j, device)
	case jobWithdraw:
		n = s.composeWithdrawal(j)
	case jobCutOff:
		n = j.Warning.compose()
	case jobTest:
		n = &Notification{Title: "Test", Body: "This device gets the notifications of Parley.", Renotify: true}
	case jobExempt:
		return answer{Exempt: s.isExempt(ctx, device)}, nil
	default:
		err = parley.Errorf(parley.CodeUnsupported, "unknown kind of notification %q: upgrade this node", j.Kind)
	}
	if n == nil || err != nil {
		return answer{}, err
	}
	a := s.post(ctx, device, n)
	a.Conversation, a.Counted = n.Conversation, n.counted
	return a, nil
}

// serviceOf returns the entry of parley.PushHosts that allows a device, or "" if there is none.
func (s *Sender) serviceOf(d parley.Device) string {
	return s.State.Policy().PushHosts.Service(d.Host())
}

// performAt makes the request of a job from a node. An error says nothing about the push service.
func (s *Sender) performAt(ctx context.Context, node string, j job) (a answer, err error) {
	if node == thisNode {
		return s.perform(ctx, j)
	}
	body, err := json.Marshal(j)
	if err != nil {
		return a, err
	}
	ctx, cancel := context.WithTimeout(ctx, hedgeAfter+postTimeout)
	defer cancel()
	body, err = s.Call(ctx, node, body)
	if err != nil {
		return a, err
	}
	err = json.Unmarshal(body, &a)
	return a, err
}

// HandleCall answers a [Config].Call of the leader: it makes one request to a push service.
func (s *Sender) HandleCall(ctx context.Context, body []byte) ([]byte, error) {
	var j job
	if err := json.Unmarshal(body, &j); err != nil {
		return nil, parley.Errorf(parley.CodeBadRequest, "cannot decode the request for a notification: %v", err)
	}
	// After this time the leader has asked another node, so a request from here would be a duplicate.
	catchUp, cancel := context.WithTimeout(ctx, hedgeAfter)
	defer cancel()
	if err := s.State.WaitApplied(catchUp, j.Applied); err != nil {
		return nil, err
	}
	a, err := s.perform(ctx, j)
	if err != nil {
		return nil, err
	}
	return json.Marshal(a)
}
