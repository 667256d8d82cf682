// Package sim simulates clusters that fail. A [Simulation] runs three or five nodes in one
// process, with a network in memory and real files. Clients keep the nodes busy, and random
// faults happen. Then the checkers of package check look for violations. In a
// testing/synctest bubble the time is virtual: half a minute takes about a second.
//
// The seed of a simulation decides the [Topology], the load and the faults. It does not decide
// the order in which goroutines run, nor the random timeouts of Raft. So the same seed gives
// nearly the same simulation, not always the same result.
//
// [NewChurn] makes a simulation without clients, in which nodes join and leave all the time.
//
// A directed test gets a cluster of any topology from withCluster, and injects its own faults.
//
// A simulated disk is never slow, because system calls take no virtual time. The matrix covers
// slow disks, with real processes. See docs/reliability.md.
package sim
