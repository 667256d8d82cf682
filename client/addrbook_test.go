package client

import (
	"slices"
	"testing"

	"github.com/parley-chat/parley/api/parley"
)

func addrs(list []target) []string {
	var as []string
	for _, t := range list {
		as = append(as, t.addr)
	}
	return as
}

func TestAddrBookTargets(t *testing.T) {
	b := newAddrBook([]string{"a:1", "b:1", "c:1"})
	orders := make(map[string]bool)
	for range 100 {
		orders[addrs(b.targets())[0]] = true
	}
	if len(orders) != 3 {
		t.Errorf("first is always one of %v", orders)
	}
	b.reachedAt("n1", "a:1")
	b.reachedAt("n9", "far:1")
	b.leader = "n9"
	b.advertise("n8", "inside:1")
	for range 20 {
		got := addrs(b.targets())
		if got[0] != "far:1" || got[4] != "inside:1" || len(got) != 5 {
			t.Fatalf("round %v", got)
		}
	}
	b.leader, b.lost = "n1", "a:1" // it died
	for range 20 {
		if got := addrs(b.targets()); got[2] != "a:1" || len(got) != 5 {
			t.Fatalf("round %v", got)
		}
	}
}

// Only a configured address can lead to any node.
func TestAddrBookExpectsNode(t *testing.T) {
	b := newAddrBook([]string{"a:1"})
	b.reachedAt("n1", "a:1")
	b.reachedAt("n2", "far:1")
	b.advertise("n3", "inside:1")
	for _, target := range b.targets() {
		want := map[string]string{"a:1": "", "far:1": "n2", "inside:1": "n3"}[target.addr]
		if target.node != want {
			t.Errorf("at %s %q is expected, want %q", target.addr, target.node, want)
		}
	}
}

func TestAddrBookRedirect(t *testing.T) {
	b := newAddrBook([]string{"a:1", "b:1"})
	if first, last := b.redirect("n3", "c:1"); first.addr != "" || last != (target{"c:1", "n3"}) {
		t.Errorf("unknown node: %v, %v", first, last)
	}
	if first, _ := b.redirect("n2", "b:1"); first.addr != "b:1" {
		t.Errorf("a configured address: %v", first)
	}
	b.reachedAt("n2", "a:1") // behind a port mapping
	if first, _ := b.redirect("n2", "b:1"); first.addr != "a:1" {
		t.Errorf("reached before: %v", first)
	}
}

func TestAddrBookIsLimited(t *testing.T) {
	b := newAddrBook([]string{"a:1"})
	for i := range 1000 {
		b.advertise(string(rune('a'+i)), "x:1")
		b.reachedAt(string(rune('a'+i)), string(rune('a'+i)))
	}
	b.refresh(slices.Repeat([]parley.Node{{ID: "n", Client: "y:1"}}, 1000))
	if len(b.advertised) > maxAddrs || len(b.reached) > maxAddrs {
		t.Errorf("%d advertised, %d reached", len(b.advertised), len(b.reached))
	}
}
