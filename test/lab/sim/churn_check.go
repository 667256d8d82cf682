package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/parley-chat/parley/node"
)

// errNoMajority means that the living nodes could not elect a leader even if all trusted each other. Raft
// promises nothing then. It happens if a node is lost while a removal is under way.
var errNoMajority = errors.New("the living nodes are no majority")

// checkNow ends all faults, and runs killMinority.
func (ch *churn) checkNow(rng *rand.Rand) (repair func()) {
	ch.repairAll()
	if err := ch.killMinority(rng); err != nil {
		ch.c.problem("%v", err)
	}
	return noRepair
}

// killMinority kills as many members as the cluster must survive, and checks that the others serve without
// them. Then it starts them again. All nodes must run, although they may have returned only this moment.
func (ch *churn) killMinority(rng *rand.Rand) error {
	ch.startJoined()
	living := ch.living()
	victims := slices.Clone(living)
	rng.Shuffle(len(victims), func(i, j int) { victims[i], victims[j] = victims[j], victims[i] })
	if leader := ch.c.leader(); slices.Contains(living, leader) && rng.IntN(4) > 0 {
		victims = append([]string{leader}, without(victims, leader)...)
	}
	var dead []string
	for _, name := range victims {
		if rng.IntN(6) > 0 && ch.canElect(without(living, name)) {
			living, dead = without(living, name), append(dead, name)
		}
	}
	ch.note("%v are killed, and %v must serve", dead, living)
	for _, name := range dead {
		ch.busy[name] = true
		ch.c.Crash(name, rng.IntN(2) == 0)
	}
	err := ch.awaitService()
	for _, name := range dead {
		ch.start(name)
	}
	switch {
	case errors.Is(err, errNoMajority):
		ch.done["no majority left"]++
	case err != nil:
		return fmt.Errorf("after %v were killed, %w", dead, err)
	default:
		ch.done["minority survived"]++
	}
	return nil
}

// awaitService waits until every living member commits and reads, and no removed node has a secret.
func (ch *churn) awaitService() (err error) {
	if within(changesWithin, func() bool { err = ch.checkService(); return err == nil }) {
		return nil
	}
	if !ch.canElect(ch.living()) {
		return errNoMajority
	}
	return fmt.Errorf("%v are a connected majority of %v, but after %v, %w",
		ch.living(), ch.keys.members().Names(), changesWithin, err)
}

func (ch *churn) checkService() error {
	if err := ch.finishJoins(); err != nil {
		return err
	}
	living := ch.living()
	if len(living) == 0 {
		return errNoMajority
	}
	if err := ch.c.AwaitService(electsWithin, living...); err != nil {
		return err
	}
	return ch.c.checkSecrets(living[0])
}

// finishJoins repeats the join of each machine that is a member, but has got no answer.
func (ch *churn) finishJoins() error {
	for _, m := range ch.waitingMachines() {
		if m.joined.Load() || ch.busy[m.token.Name] || !ch.keys.isMember(m.host) {
			continue
		}
		if m.trying.Load() {
			return fmt.Errorf("%s is still joining", m.host)
		}
		token := m.token
		token.Addrs = peerAddrs(ch.living()...) // the nodes of the token's time may all be gone
		ctx, cancel := context.WithTimeout(context.Background(), rpcTimeout)
		err := ch.tryJoin(ctx, m, token)
		cancel()
		if err != nil {
			return fmt.Errorf("%s is a member, but is locked out: %w", m.host, err)
		}
		ch.done["joined after a lost answer"]++
	}
	ch.startJoined()
	return nil
}

// canElect reports whether Raft as published could elect one of the named nodes, with the votes of only these.
func (ch *churn) canElect(names []string) bool {
	nodes := make(map[string]node.Candidacy)
	for _, name := range names {
		nodes[ch.keys.keyOf(name)] = ch.c.node(name).Candidacy()
	}
	for key, candidate := range nodes {
		votes := 0
		for _, id := range candidate.Voters {
			voter, alive := nodes[id]
			if alive && (voter.Term < candidate.Term || voter.Term == candidate.Term && voter.Index <= candidate.Index) {
				votes++
			}
		}
		if slices.Contains(candidate.Voters, key) && votes > len(candidate.Voters)/2 {
			return true
		}
	}
	return false
}

// finish runs the checks after the last step. Then it removes the members whose data is lost, and waits
// until all others have a vote.
func (ch *churn) finish(rng *rand.Rand) error {
	if err := ch.killMinority(rng); err != nil {
		return err
	}
	ch.requests.Wait()
	var err error
	allVote := func() bool {
		err = ch.awaitService()
		if err != nil {
			return true // it has waited long enough
		}
		err = ch.checkVotes()
		return err == nil
	}
	within(changesWithin, allVote)
	if errors.Is(err, errNoMajority) {
		ch.done["majority lost for good"]++
		return nil
	}
	return err
}

// checkVotes returns an error unless every member runs and has a vote. It removes one that does not run.
func (ch *churn) checkVotes() error {
	living := ch.living()
	if lost := without(ch.keys.members().Names(), living...); len(lost) > 0 {
		ctx, cancel := context.WithTimeout(context.Background(), rpcTimeout)
		defer cancel()
		_, err := ch.c.node(living[0]).Remove(ctx, lost[0])
		return errors.Join(fmt.Errorf("%v are members, but do not run", lost), err)
	}
	for _, name := range living {
		if !slices.Contains(ch.c.node(name).Candidacy().Voters, ch.keys.keyOf(name)) {
			time.Sleep(time.Second) // the leader looks once a second
			return fmt.Errorf("%s gets no vote, although all nodes run", name)
		}
	}
	return nil
}
