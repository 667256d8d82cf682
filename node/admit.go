package node

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm"
	"github.com/parley-chat/parley/internal/pause"
	"github.com/parley-chat/parley/internal/trust"
)

// This is the members' side of a join. The new node's side is in join.go and boot.go.

const (
	// TokenLifetime is how long a join token can be spent.
	TokenLifetime = 24 * time.Hour
	// maxJoinSkew is how far the clock of a node with a token may be from the cluster's time. Certificates
	// and logins depend on the clocks, and an operator who is at the machine can still set it.
	maxJoinSkew = 5 * time.Minute
	// maxAddrBytes is the longest address that the state stores.
	maxAddrBytes = 255
)

// AddToken returns a token with which one machine can join under the given name, within TokenLifetime.
// An earlier token for the name stops working. It may be called on any node. It fails with
// CodeBadRequest if the name is invalid or in use.
func (n *Node) AddToken(ctx context.Context, name string) (trust.Token, error) {
	if err := trust.CheckName(name); err != nil {
		return trust.Token{}, parley.Errorf(parley.CodeBadRequest, "%v", err).WithReason(parley.ReasonBadNodeName)
	}
	token, err := n.requestToken(ctx, name)
	if err != nil {
		return trust.Token{}, err
	}
	if err := n.waitReadIndex(ctx, true); err != nil {
		return trust.Token{}, err
	}
	stored, ok := n.fsm.Token(token.Credential().TokenID)
	if !ok {
		return trust.Token{}, errMembersChanged
	}
	token.Expires, token.Addrs = stored.Expires, []string{n.cfg.PeerAddr}
	for _, m := range n.trusted().Nodes {
		if m.Name != n.cfg.Name && m.Addr != "" {
			token.Addrs = append(token.Addrs, m.Addr)
		}
	}
	return token, nil
}

// requestToken has the leader store a new token. After a removal, the leader refuses that until it has replaced
// the secrets. Each attempt has another token, because the removed node may have seen the earlier ones.
func (n *Node) requestToken(ctx context.Context, name string) (trust.Token, error) {
	retries, cancel := context.WithTimeout(ctx, 2*n.roundTimeout())
	defer cancel()
	for {
		token := trust.NewToken(name, nil, time.Time{})
		err := n.runOnLeader(ctx, callAddToken, adminRequest{Token: token})
		if parley.CodeOf(err) != parley.CodeInterrupted || !pause.For(retries, tick) {
			return token, err
		}
	}
}

// addToken is the leader's side of AddToken. It does not wait for new secrets, because the request may be
// that of the removed node.
func (n *Node) addToken(ctx context.Context, token trust.Token) error {
	_, confBefore := n.fsm.Servers()
	if n.fsm.SecretsExposedAt() != 0 {
		return errMembersChanged
	}
	token.Expires = n.Now().Add(TokenLifetime).Truncate(time.Second)
	if err := n.proposer.admin(ctx, func(b *fsm.Batch) { b.AddJoinToken(token) }); err != nil {
		return err
	}
	if _, ok := n.fsm.Token(token.Credential().TokenID); ok {
		return nil
	}
	if _, conf := n.fsm.Servers(); conf != confBefore {
		return errMembersChanged
	}
	if _, ok := n.findServer(token.Name); ok {
		return parley.Errorf(parley.CodeBadRequest, "%s is a member already: choose another name, "+
			"or first run 'parley member remove %[1]s' if its machine is lost", token.Name).WithReason(parley.ReasonBadNodeName)
	}
	return parley.Errorf(parley.CodeBadRequest, "%d other names have a token, which is the maximum: "+
		"use one of them, or wait until they expire", fsm.MaxAdmissions).WithReason(parley.ReasonTooManyJoinTokens)
}

// joinRequest is what a node sends to a member once both have proved a [trust.Credential].
type joinRequest struct {
	Name       string    `json:"name"`
	Addr       string    `json:"addr"` // of its peer port
	Add        bool      `json:"add"`  // it wants to be added; otherwise it only asks whether it is a member
	MaxVersion uint64    `json:"max_version"`
	Clock      time.Time `json:"clock"`
}

// admitRequest is a joinRequest on its way to the leader, with what the connection has proved.
type admitRequest struct {
	Request joinRequest `json:"request"`
	Key     string      `json:"key"`
	TokenID string      `json:"token_id"` // "" for the join secret
}

// joinAnswer answers a joinRequest and an admitRequest. If it has neither nodes nor a refusal, the node has
// not asked to be added, and is no member.
type joinAnswer struct {
	Nodes   trust.List   `json:"nodes,omitzero"` // only for a member
	Refusal *joinRefusal `json:"refusal,omitempty"`

	// These describe the answering node.
	Self     trust.Node        `json:"self"`
	Members  []string          `json:"members"` // its --members flag, sorted
	Started  bool              `json:"started"` // it has the log of a cluster
	Settings map[string]string `json:"settings,omitempty"`
}

// joinRefusal says why a node was not added, and what to do.
type joinRefusal struct {
	Text  string `json:"text"`
	Final bool   `json:"final,omitempty"` // a retry cannot help
}

func (r *joinRefusal) Error() string { return r.Text }

func refuseForGood(format string, args ...any) error {
	return &joinRefusal{Text: fmt.Sprintf(format, args...), Final: true}
}

// newJoinAnswer returns the answer with a list of nodes, or with a refusal if err is not nil.
func newJoinAnswer(nodes trust.List, err error) joinAnswer {
	if err == nil {
		return joinAnswer{Nodes: nodes}
	}
	refusal, ok := errors.AsType[*joinRefusal](err)
	if !ok {
		refusal = &joinRefusal{Text: err.Error()}
	}
	return joinAnswer{Refusal: refusal}
}

// JoinSecret returns the secret that a node must prove before [Node.HandleJoin]: that of the token
// with the given ID, or the cluster's join secret if the ID is "". ok is false if there is none.
func (n *Node) JoinSecret(tokenID string) (secret string, ok bool) {
	if tokenID == "" {
		return n.cfg.JoinSecret, n.cfg.JoinSecret != ""
	}
	if n.removed() { // the removal has deleted the tokens, but this node has not got that far
		return "", false
	}
	token, ok := n.fsm.Token(tokenID)
	return token.Secret, ok
}

// HandleJoin serves a [Network].Join. The caller has proved that it has the key with the ID key, and the
// secret that [Node.JoinSecret] has returned for tokenID.
func (n *Node) HandleJoin(ctx context.Context, key, tokenID string, request []byte) []byte {
	list := n.trusted()
	answer := newJoinAnswer(n.answerJoin(ctx, key, tokenID, request))
	answer.Self = n.self()
	answer.Members = sorted(n.cfg.Members)
	answer.Started = list.Index > 0 && n.raft.LastIndex() > 0 // of the list before, so that Nodes is at least as new
	answer.Settings = n.cfg.JoinSettings
	b, _ := json.Marshal(answer) // strings and numbers cannot fail
	return b
}

// answerJoin returns the list of nodes if the key is a member's, or has become one. If the node has not
// asked for that, the list may be zero.
func (n *Node) answerJoin(ctx context.Context, key, tokenID string, request []byte) (trust.List, error) {
	var r joinRequest
	if err := json.Unmarshal(request, &r); err != nil {
		return trust.List{}, refuseForGood("the request to join is malformed: %v", err)
	}
	if n.stopping.Load() {
		return trust.List{}, errStopping
	}
	if list, err := n.listFor(r.Name, key); list.Index > 0 || err != nil {
		return list, err
	}
	if tokenID == "" && !r.Add { // it bootstraps, so there may be no leader to ask
		return trust.List{}, nil
	}
	if tokenID == "" && !slices.Contains(slices.Concat(n.cfg.Members, n.trusted().Names()), r.Name) {
		return trust.List{}, fmt.Errorf("the join secret cannot add %.80q, which is not in the --members of %s: "+
			"restart that node with the new --members, or use 'parley member add'", r.Name, n.cfg.Name)
	}
	admit := admitRequest{Request: r, Key: key, TokenID: tokenID}
	l := n.leader.Load()
	switch {
	case l.Self:
		return n.admit(ctx, admit)
	case l.ID == "":
		return trust.List{}, fmt.Errorf("%s knows no leader: start a majority of the nodes", n.cfg.Name)
	}
	body, err := json.Marshal(admit)
	if err != nil {
		return trust.List{}, err
	}
	return decodeJoinAnswer(n.cfg.Network.Peer(l.ID).Call(ctx, callAdmit, body))
}

// decodeJoinAnswer returns the list or the refusal in the leader's answer to callAdmit.
func decodeJoinAnswer(b []byte, err error) (trust.List, error) {
	var answer joinAnswer
	if err == nil {
		err = json.Unmarshal(b, &answer)
	}
	if err == nil && answer.Refusal != nil {
		err = answer.Refusal
	}
	return answer.Nodes, err
}

// listFor returns the list of nodes if it has the given key, and otherwise the zero list.
//
// Rule 3 of ADR 118: the answer to a join is the current list, and the new node trusts nobody until then.
// A list from the time of the token could lack the leader, or have a node that was stolen since.
func (n *Node) listFor(name, key string) (trust.List, error) {
	list := n.trusted()
	switch member, ok := list.ByKey(key); {
	case !ok:
		return trust.List{}, nil
	case member.Name != name:
		return trust.List{}, refuseForGood("this machine has already joined as %s: use the token for that name", member.Name)
	}
	return list, nil
}

// admit is the leader's side of a join. It spends the token, adds the node as a learner, and returns the
// new list. A node can repeat its request after any of these steps.
func (n *Node) admit(ctx context.Context, a admitRequest) (trust.List, error) {
	if !n.leader.Load().Self {
		return trust.List{}, n.notLeader()
	}
	if err := n.commitInTerm(ctx); err != nil { // now the state has all tokens and removals
		return trust.List{}, err
	}
	joiner := trust.Node{Name: a.Request.Name, Key: a.Key, Addr: a.Request.Addr}
	if list, err := n.listFor(joiner.Name, joiner.Key); list.Index > 0 || err != nil || !a.Request.Add {
		return list, err
	}
	if err := n.checkJoiner(ctx, joiner, a); err != nil {
		return trust.List{}, err
	}
	if former, ok := n.findServer(joiner.Name); ok && string(former.ID) != joiner.Key {
		if err := n.removeFormer(ctx, former, a.TokenID); err != nil {
			return trust.List{}, err
		}
	}
	if err := n.proposer.admin(ctx, func(b *fsm.Batch) { b.AddAdmit(joiner, a.TokenID) }); err != nil {
		return trust.List{}, err
	}
	prevIndex, admitted := n.fsm.Admitted(joiner)
	if !admitted {
		return trust.List{}, cmp.Or[error](n.checkCredential(joiner, a.TokenID), errMembersChanged)
	}
	// With prevIndex, Raft refuses the learner if a removal has deleted its admission since.
	added := n.raft.AddNonvoter(raft.ServerID(joiner.Key), raft.ServerAddress(joiner.Name), prevIndex, n.roundTimeout())
	if err := added.Error(); err != nil {
		return trust.List{}, n.proposeError(err)
	}
	list, err := n.listFor(joiner.Name, joiner.Key)
	if list.Index == 0 {
		return list, cmp.Or[error](err, errMembersChanged)
	}
	return list, nil
}

var errMembersChanged = parley.Errorf(parley.CodeInterrupted, "the members have changed meanwhile: try again")

// checkJoiner returns an error if a node cannot become a working member. It spends nothing.
func (n *Node) checkJoiner(ctx context.Context, joiner trust.Node, a admitRequest) error {
	if err := trust.CheckName(joiner.Name); err != nil {
		return refuseForGood("%v", err)
	}
	if _, _, err := net.SplitHostPort(joiner.Addr); err != nil || len(joiner.Addr) > maxAddrBytes {
		return refuseForGood("the address of this node, %.80q, is not host:port", joiner.Addr)
	}
	if err := n.checkCredential(joiner, a.TokenID); err != nil {
		return err
	}
	if version := n.fsm.Version(); a.Request.MaxVersion < version {
		return refuseForGood("%v: the state has version %d, and the binary of %s supports version %d: "+
			"install the binary that the other nodes run, which 'parley status' shows",
			fsm.ErrVersion, version, joiner.Name, a.Request.MaxVersion)
	}
	if now := n.Now(); a.TokenID != "" && now.Sub(a.Request.Clock).Abs() > maxJoinSkew {
		return refuseForGood("the clock of this machine shows %s UTC, and that of the cluster %s UTC; they may differ by %v: "+
			"set the wrong one, for example with NTP, and try again with the same token",
			a.Request.Clock.UTC().Format(time.DateTime), now.UTC().Format(time.DateTime), maxJoinSkew)
	}
	if err := n.cfg.Network.Probe(ctx, joiner); err != nil {
		return fmt.Errorf("%s cannot reach this machine at %s (%w): open that port in the firewall, or give the right address",
			n.cfg.Name, joiner.Addr, err)
	}
	return nil
}

// checkCredential returns the refusal for a node whose key or token the state does not accept.
func (n *Node) checkCredential(joiner trust.Node, tokenID string) error {
	switch err := n.fsm.CheckJoin(joiner, tokenID, n.Now()); {
	case err == nil:
		return nil
	case errors.Is(err, fsm.ErrKeyRemoved):
		return refuseForGood("%v: move the data directory of this node away, and join with an empty one", err)
	default:
		return refuseForGood("%v: %s", err, newTokenAdvice(joiner.Name))
	}
}

func newTokenAdvice(name string) string {
	return "get a new one on a member with 'parley member add " + name + "', or with another name if that one is in use"
}

// removeFormer removes the server whose name a joining node has, if that is dead. Only the join
// secret can replace a node.
func (n *Node) removeFormer(ctx context.Context, former raft.Server, tokenID string) error {
	name := string(former.Address)
	if tokenID != "" {
		return refuseForGood("another node is named %s: %s", name, newTokenAdvice(name))
	}
	listed, _ := n.trusted().ByName(name)
	// The probe also finds a node that is still reading its data, or waits for the answer to its own join.
	if _, err := n.identify(ctx, name); err == nil || n.cfg.Network.Probe(ctx, listed) == nil {
		return fmt.Errorf("%s is alive, with server id %s: stop it first", name, former.ID)
	}
	if err := n.checkQuorumWithout(ctx, former); err != nil {
		return err
	}
	return n.changeVoters(ctx, former, false)
}
