package sim

import (
	"fmt"
	"math/rand/v2"
	"time"
)

// Topology says how far apart the nodes of a cluster are. The nodes are dealt out to its sites in
// turn, so with three sites, n4 is beside n1, and n5 beside n2. The zero value is a LAN.
type Topology struct {
	Name       string
	sites      int
	roundTrips map[[2]int]time.Duration // by pair of sites, the lower number first
}

// Topologies with fixed round trips.
var (
	LAN       = Topology{Name: "lan"}
	Continent = Triangle("continent", 20*time.Millisecond, 80*time.Millisecond, 100*time.Millisecond)
	World     = Triangle("world", 80*time.Millisecond, 150*time.Millisecond, 230*time.Millisecond)
	OneFar    = Triangle("one-far", 0, 200*time.Millisecond, 200*time.Millisecond)
)

// Triangle returns a topology of three sites. The arguments are the round trips between the sites
// of n1 and n2, of n1 and n3, and of n2 and n3.
func Triangle(name string, n1n2, n1n3, n2n3 time.Duration) Topology {
	return Topology{name, 3, map[[2]int]time.Duration{{0, 1}: n1n2, {0, 2}: n1n3, {1, 2}: n2n3}}
}

// longestRoundTrip bounds the round trips of an uneven topology.
const longestRoundTrip = 300 * time.Millisecond

// uneven returns five sites with random round trips. As on the Internet, the way through a third
// site may be shorter than the direct one.
func uneven(rng *rand.Rand) Topology {
	t := Topology{Name: "uneven", sites: 5, roundTrips: make(map[[2]int]time.Duration)}
	for b := range t.sites {
		for a := range b {
			t.roundTrips[[2]int{a, b}] = time.Duration(rng.Int64N(int64(longestRoundTrip))).Round(time.Millisecond)
		}
	}
	return t
}

// farTopologies returns one topology of each kind that has long lines.
func farTopologies(rng *rand.Rand) []Topology {
	return []Topology{Continent, World, OneFar, uneven(rng)}
}

// chooseTopology returns the topology of the given name. For "far" it picks one with long lines, and
// for "" it does so half of the time.
func chooseTopology(rng *rand.Rand, name string) (Topology, error) {
	far := farTopologies(rng)
	picked := far[rng.IntN(len(far))]
	near := rng.IntN(2) == 0 // drawn in any case, so that the name changes nothing else about a seed
	switch {
	case name == LAN.Name, name == "" && near:
		return LAN, nil
	case name == "far", name == "":
		return picked, nil
	}
	for _, t := range far {
		if t.Name == name {
			return t, nil
		}
	}
	return LAN, fmt.Errorf("no topology is named %q: use lan, far, continent, world, one-far or uneven", name)
}

// isFar reports whether the topology has long lines.
func (t Topology) isFar() bool { return t.sites > 1 }

// Apply sets the delays between the given nodes.
func (t Topology) Apply(n *Net, nodes []string) {
	if !t.isFar() {
		return
	}
	for j := range nodes {
		for i := range j {
			a, b := i%t.sites, j%t.sites
			n.SetDelay(nodes[i], nodes[j], t.roundTrips[[2]int{min(a, b), max(a, b)}]/2)
		}
	}
}

// String returns the name, and the round trips between the sites of the first nodes.
func (t Topology) String() string {
	s := t.Name
	for b := range t.sites {
		for a := range b {
			s += fmt.Sprintf(" n%d-n%d=%v", a+1, b+1, t.roundTrips[[2]int{a, b}])
		}
	}
	return s
}
