package fair

import "testing"

func TestQuota(t *testing.T) {
	const total = 16384
	used := 0
	take := func(address string) (n int) {
		for used < total && n < Quota(address, total, used) {
			n++
			used++
		}
		return n
	}
	if n := take("office"); n != total/2 {
		t.Errorf("the first address gets %d", n)
	}
	for range 100 {
		take("attacker")
	}
	if free := total - used; free < total/200 {
		t.Errorf("101 greedy addresses leave %d to others", free)
	}
	if n := take("newcomer"); n < 1 {
		t.Error("nothing is left for a newcomer")
	}
	take("")
	if used != total {
		t.Errorf("who has no limit gets only %d", used)
	}
}
