package node

import (
	"context"
	"encoding/binary"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/pause"
)

// termReport is a server's current term, as 8 big-endian bytes, followed by its server ID. Raft raises
// its term before it votes, so the report proves that the server had not yet voted in any later term.
type termReport []byte

func (n *Node) reportTerm() termReport {
	return append(binary.BigEndian.AppendUint64(nil, n.raft.CurrentTerm()), n.server...)
}

// confirms reports whether r comes from the given server, and shows no later term than the given one.
func (r termReport) confirms(server raft.ServerID, term uint64) bool {
	return len(r) > 8 && raft.ServerID(r[8:]) == server && binary.BigEndian.Uint64(r) <= term
}

// confirmLeader returns nil once a majority of the voters has reported, after a read began, that they
// know no later term than this leader's. Then no other leader was elected before the read began, so this
// one knows every entry that was committed by then. No clock or lease is involved. See docs/adr/0010.
//
// reader is the report of the follower that wants to read, or nil. That follower has made it after its read
// began, so it counts. Of three voters, it and the leader are a majority, and nobody else is asked.
//
// Raft's VerifyLeader does not prove as much. It accepts the response to a heartbeat that was sent
// before the read, and this process may have been paused since, while another leader was elected.
func (n *Node) confirmLeader(ctx context.Context, term uint64, reader termReport) error {
	voters := n.voters()
	majority := len(voters)/2 + 1
	unconfirmed := slices.DeleteFunc(slices.Clone(voters), func(s raft.Server) bool {
		return s.ID == n.server || reader.confirms(s.ID, term)
	})
	needed := majority - (len(voters) - len(unconfirmed))
	if needed <= 0 {
		return nil
	}
	l := n.leader.Load()
	if !l.Self {
		return n.notLeader()
	}
	ctx, cancel := l.whileCurrent(ctx)
	defer cancel()
	confirms := func(ctx context.Context, s raft.Server) bool { return n.askTerm(ctx, s).confirms(s.ID, term) }
	switch {
	case enoughAgree(ctx, unconfirmed, needed, confirms):
		return nil
	case n.stopped():
		return errStopping
	case n.leader.Load() != l:
		return n.notLeader()
	}
	return parley.Errorf(parley.CodeNoQuorum, "a majority did not confirm the leader in time")
}

// askTerm asks a server for its term until it answers. It returns nil if ctx ends first.
func (n *Node) askTerm(ctx context.Context, s raft.Server) termReport {
	for {
		report, err := n.cfg.Network.Peer(string(s.Address)).Call(ctx, callTerm, nil)
		if err == nil {
			return report
		}
		if !pause.For(ctx, n.cfg.HeartbeatTimeout/10) {
			return nil
		}
	}
}

// enoughAgree calls agrees for all servers in parallel, and returns true as soon as the needed number of
// calls has. It then cancels the other calls, without waiting for them. agrees must return when its context ends.
func enoughAgree(
	ctx context.Context, servers []raft.Server, needed int, agrees func(context.Context, raft.Server) bool,
) bool {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	answers := make(chan bool, len(servers))
	for _, s := range servers {
		go func() { answers <- agrees(ctx, s) }()
	}
	for waiting := len(servers); needed > 0 && waiting > 0; waiting-- {
		if <-answers {
			needed--
		}
	}
	return needed <= 0
}
