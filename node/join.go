package node

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/parley-chat/parley/fsm"
	"github.com/parley-chat/parley/internal/pause"
	"github.com/parley-chat/parley/internal/trust"
	"github.com/parley-chat/parley/node/internal/store"
)

const (
	// rejoinInterval is the time between two rounds of attempts to join with a token.
	rejoinInterval = time.Second
	// unknownTokenRounds is how often all members must refuse a token before it counts as unknown. They may
	// not yet have applied a token that was made a moment ago.
	unknownTokenRounds = 3
)

// StoredNodes returns the name under which the data directory dir has formed or joined a cluster, and the
// nodes that it trusts. The name is "" if it has not, or does not exist. It changes nothing, and the node
// may be running.
func StoredNodes(dir string) (name string, nodes trust.List, err error) {
	return store.StoredNodes(dir)
}

// Join makes the data directory cfg.Dir a member of the cluster that has issued token. It makes the node's
// key and stores the list of nodes, so that [Open] then waits for the leader. It returns the
// Config.JoinSettings of the member that has answered.
//
// Of cfg, it uses Dir, PeerAddr, Network, Clock and Logger. The network must be listening, because the
// leader checks that it can reach the node. Join retries until ctx ends or the refusal is final, and its
// error says what to do. It can be repeated, also after a success, and never changes the data of a cluster.
func Join(ctx context.Context, cfg Config, token trust.Token) (settings map[string]string, err error) {
	cfg.Name = token.Name
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	cfg = cfg.withDefaults()
	d, err := store.OpenDir(cfg.Dir, cfg.Name)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, d.ChownToOwner(), d.Close()) }()
	used, err := hasCluster(d)
	if err != nil {
		return nil, err
	}
	cfg.Network.SetKey(d.Key)
	answer, err := cfg.joinWithToken(ctx, token, !used)
	switch _, member := answer.Nodes.ByKey(d.Server); {
	case err != nil:
		return nil, err
	case !member:
		return nil, fmt.Errorf("%s has the data of another cluster, or of a node that was removed: "+
			"move it away, and try again with the same token", cfg.Dir)
	case used:
		return answer.Settings, nil
	}
	return answer.Settings, d.SetNodes(answer.Nodes)
}

// hasCluster reports whether a data directory has a list of nodes or a log.
func hasCluster(d *store.Dir) (bool, error) {
	list, err := d.Nodes()
	if err != nil || list.Index > 0 || d.Fresh {
		return list.Index > 0, err
	}
	s, err := d.OpenStore(store.Config{Timeout: diskTimeout})
	if err != nil {
		return false, err
	}
	last, err := s.Log().LastIndex()
	return last > 0 || s.Committed().Index > 0, errors.Join(err, s.Close())
}

// joinWithToken asks the token's addresses in turn, until one answers without a refusal.
func (c Config) joinWithToken(ctx context.Context, token trust.Token, add bool) (joinAnswer, error) {
	var last error
	for round := 1; ; round++ {
		var errs []error
		for _, addr := range token.Addrs {
			answer, err := c.askMember(ctx, trust.Node{Addr: addr}, token.Credential(), add)
			if err == nil || isFinal(err) {
				return answer, err
			}
			errs = append(errs, err)
		}
		if ctx.Err() != nil && last != nil { // this round's errors may only say that the time is up
			return joinAnswer{}, last
		}
		unknown, err := explainJoinErrors(token, errs)
		if unknown && round >= unknownTokenRounds {
			return joinAnswer{}, err
		}
		if last == nil || last.Error() != err.Error() {
			c.Logger.Info("cannot join the cluster yet, retrying", "error", err)
		}
		last = err
		if !pause.For(ctx, rejoinInterval) {
			return joinAnswer{}, last
		}
	}
}

// explainJoinErrors returns the most telling of the errors of one round, with advice. It also reports
// whether every member has refused the token.
func explainJoinErrors(token trust.Token, errs []error) (unknown bool, _ error) {
	var texts []string
	refusals := 0
	for _, err := range errs {
		if _, ok := errors.AsType[*joinRefusal](err); ok {
			return false, err
		}
		if errors.Is(err, trust.ErrCredential) {
			refusals++
		}
		texts = append(texts, err.Error())
	}
	if refusals > 0 {
		return refusals == len(errs), fmt.Errorf("the cluster does not know this token; it has expired, "+
			"was replaced by a newer one, or was deleted when a node was removed: %s", newTokenAdvice(token.Name))
	}
	return false, fmt.Errorf("no member answers (%s): check that they run, and that their firewalls let this machine reach %s",
		strings.Join(texts, "; "), strings.Join(token.Addrs, ", "))
}

// askMember sends one joinRequest. If the member refuses it, the error is a *joinRefusal.
func (c Config) askMember(ctx context.Context, member trust.Node, cred trust.Credential, add bool) (joinAnswer, error) {
	var answer joinAnswer
	request, err := json.Marshal(joinRequest{
		Name: c.Name, Addr: c.PeerAddr, Add: add, MaxVersion: fsm.Version, Clock: c.Clock(),
	})
	if err != nil {
		return answer, err
	}
	b, err := c.Network.Join(ctx, member, cred, request)
	if err == nil {
		err = json.Unmarshal(b, &answer)
	}
	if err == nil && answer.Refusal != nil {
		err = answer.Refusal
	}
	return answer, err
}

// isFinal reports whether err is a refusal that a retry cannot change.
func isFinal(err error) bool {
	refusal, ok := errors.AsType[*joinRefusal](err)
	return ok && refusal.Final
}
