package push

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"sync"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/pause"
)

const (
	// thisNode stands for the name of the Sender's own node.
	thisNode = ""
	// hedgeAfter is how long a request may go unanswered before another node makes it, too.
	hedgeAfter = postTimeout / 2
	// probeEvery is how often the leader checks whether it reaches a push service again.
	probeEvery = 30 * time.Second
	// noAnswerInTime is the text of an answer that has not come.
	noAnswerInTime = "no answer in time"
)

// send makes the request of a job from one node after the other, until one gets an HTTP response or finds
// that the job is no longer wanted. If none does, it returns the first failure. It returns an error only if
// no node could try.
//
// The requests are hedged: the second node begins when the first has failed, or after patience, and each
// further one after a third of that. If each had to time out, a dead push service would hold up an
// escalation for ten seconds per node.
func (s *Sender) send(ctx context.Context, d parley.Device, j job, patience time.Duration) (answer, error) {
	type result struct {
		answer
		err error
	}
	service := s.serviceOf(d)
	nodes := s.detours.order(service, s.Peers())
	results := make(chan result, len(nodes))
	var requests sync.WaitGroup
	defer requests.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	var failure answer
	var err error
	var ownProblem string
	wait := patience
	for started, finished := 0, 0; finished < len(nodes); {
		var hedge <-chan time.Time
		if started < len(nodes) {
			node := nodes[started]
			started++
			requests.Go(func() {
				a, err := s.performAt(ctx, node, j)
				a.node = node
				results <- result{a, err}
			})
			hedge = time.After(wait)
		}
		select {
		case <-hedge:
			wait = patience / 3
		case r := <-results:
			finished++
			switch {
			case r.err != nil:
				err = r.err
			case r.Status != 0:
				s.detours.prefer(service, detour{via: r.node, problem: ownProblem, device: d})
				return r.answer, nil
			case r.Text == "":
				return r.answer, nil
			default:
				failure = cmp.Or(failure, r.answer)
				if r.node == thisNode {
					ownProblem = r.Text
				}
			}
		}
		if ctx.Err() != nil {
			return cmp.Or(failure, answer{Text: noAnswerInTime}), nil
		}
	}
	if failure.Text == "" {
		return answer{}, err
	}
	return failure, nil
}

// detour says that a peer reaches a push service which this node does not.
type detour struct {
	via     string        // the name of the peer
	problem string        // why this node got no response; "" if the peer was merely faster
	device  parley.Device // any device of the service, whose host is probed
}

// detours has the detours that the leader uses. It is safe for concurrent use.
type detours struct {
	mu        sync.Mutex
	byService map[string]detour
}

// order returns the nodes in the order in which they try a service. The one that last reached it is first.
func (all *detours) order(service string, peers []string) []string {
	all.mu.Lock()
	defer all.mu.Unlock()
	d, found := all.byService[service]
	if !found {
		return slices.Concat([]string{thisNode}, peers)
	}
	i := max(slices.Index(peers, d.via), 0)
	return slices.Concat(peers[i:], peers[:i], []string{thisNode})
}

// prefer records which node has reached a service. If that is this one, the detour ends.
func (all *detours) prefer(service string, d detour) {
	all.mu.Lock()
	defer all.mu.Unlock()
	if d.via == thisNode {
		delete(all.byService, service)
		return
	}
	d.problem = cmp.Or(d.problem, all.byService[service].problem)
	all.byService[service] = d
}

func (all *detours) list() map[string]detour {
	all.mu.Lock()
	defer all.mu.Unlock()
	return maps.Clone(all.byService)
}

// warnings returns a line for operators about each detour.
func (all *detours) warnings() (lines []string) {
	for service, d := range all.list() {
		lines = append(lines, fmt.Sprintf("this node cannot reach the push service %s (%s), and has needed %s to send notifications: "+
			"check this node's routes, DNS, proxy and trusted certificates", service, cmp.Or(d.problem, noAnswerInTime), d.via))
	}
	slices.Sort(lines)
	return lines
}

// ProbeDetours checks from time to time whether this node reaches the push services again for which it has
// needed a peer, until ctx is done. It should also run on a follower, so that the warning of a former leader
// lasts as long as its problem.
func (s *Sender) ProbeDetours(ctx context.Context) {
	defer s.client.CloseIdleConnections()
	for pause.For(ctx, probeEvery) {
		for service, d := range s.detours.list() {
			if s.serviceOf(d.device) == "" || s.reaches(ctx, d.device) {
				s.detours.prefer(service, detour{via: thisNode})
			}
		}
	}
}

// reaches reports whether this node gets any HTTP response from the host of a device. It notifies nobody.
func (s *Sender) reaches(ctx context.Context, d parley.Device) bool {
	resp, err := s.askHost(ctx, d, http.MethodHead, "/")
	if err != nil {
		return false
	}
	readBody(resp)
	return true
}

// askHost makes a request to the host of a device, without the device's credentials.
func (s *Sender) askHost(ctx context.Context, d parley.Device, method, path string) (*http.Response, error) {
	endpoint, err := url.Parse(d.Endpoint)
	if err != nil {
		return nil, err
	}
	target := url.URL{Scheme: endpoint.Scheme, Host: endpoint.Host, Path: path}
	r, err := http.NewRequestWithContext(ctx, method, target.String(), http.NoBody)
	if err != nil {
		return nil, err
	}
	return s.client.Do(r)
}
