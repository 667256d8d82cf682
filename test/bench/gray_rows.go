package main

import (
	"slices"
	"time"

	"github.com/parley-chat/parley/test/lab/netns"
	"github.com/parley-chat/parley/test/lab/slowsync"
)

// grayRow is a row of the table: a fault, and the figures that count under it.
type grayRow struct {
	id         string
	sickLeader bool // the sick node leads when the fault begins; otherwise it follows
	judged     []figure

	syncDelay  time.Duration // added to each sync of the sick node
	everyDisk  bool          // all nodes get syncDelay
	killLeader bool          // the leader is killed after killDelay, and stays down
	// network, if set, returns the faults between the nodes. It gets the hosts of the roles.
	network func(sick, healthy, third string) []netns.Fault
}

// killDelay is the time from the start of a fault until the leader is killed.
const killDelay = 2 * time.Second

func grayRows() []grayRow {
	const ms = time.Millisecond
	users := []figure{writeHealthy, readHealthy, clientWrite, readerDelay}
	everybody := append(slices.Clone(users), writeSick)
	cut := aroundSickNode(netns.Fault{})
	smallMTU := aroundSickNode(netns.Fault{MTU: 1400})
	lossy := aroundSickNode(netns.Fault{Loss: 30})
	bridge := func(sick, _, leader string) []netns.Fault { return netns.Cut(sick, leader) }
	return []grayRow{
		{id: "elect-200ms", syncDelay: 200 * ms, killLeader: true, judged: []figure{longestPause}},
		{id: "elect-all-100ms", syncDelay: 100 * ms, everyDisk: true, killLeader: true, judged: []figure{longestPause}},
		{id: "cut-follower", network: cut, judged: []figure{alertDelay}},
		{id: "bridge-follower", network: bridge, judged: everybody},
		{id: "mtu-follower", network: smallMTU, judged: everybody},
		{id: "mtu-leader", sickLeader: true, network: smallMTU, judged: everybody},
		{id: "disk-2s-follower", syncDelay: 2 * time.Second, judged: users},
		{id: "disk-2s-leader", sickLeader: true, syncDelay: 2 * time.Second, judged: users},
		{id: "disk-stall-follower", syncDelay: slowsync.Forever, judged: users},
		{id: "disk-stall-leader", sickLeader: true, syncDelay: slowsync.Forever, judged: users},
		{id: "loss-30-follower", network: lossy, judged: users},
		{id: "loss-30-leader", sickLeader: true, network: lossy, judged: users},
	}
}

// aroundSickNode applies a fault to both directions of the links between the sick node and the other
// nodes. Clients still reach all nodes.
func aroundSickNode(fault netns.Fault) func(sick, healthy, third string) []netns.Fault {
	return func(sick, healthy, third string) []netns.Fault {
		faults := netns.Split([]string{sick}, []string{healthy, third})
		for i := range faults {
			faults[i].Loss, faults[i].MTU = fault.Loss, fault.MTU
		}
		return faults
	}
}

// judgedIn returns the judged figures that all of the systems have. If there are none, the systems
// cannot be compared in this row.
func (row grayRow) judgedIn(systems ...farSystem) []figure {
	return slices.DeleteFunc(slices.Clone(row.judged), func(f figure) bool {
		return slices.ContainsFunc(systems, func(sys farSystem) bool { return !sys.has(f) })
	})
}

// has reports whether a system has a figure. Alertmanager can post only to Parley.
func (s farSystem) has(f figure) bool { return f != alertDelay || s.id == "parley" }
