package fsm

import (
	"fmt"
	"strings"
	"testing"
)

func TestLargeProfilesLeaveSpaceForSmallOnes(t *testing.T) {
	t.Parallel()
	s := newScript(t)
	answer := "ok"
	for i := 0; strings.HasPrefix(answer, "ok") && i <= maxProfiles/maxProfile; i++ {
		s.line(fmt.Sprint("create u", i))
		answer = s.line(fmt.Sprintf("setprofile u%d large x*65000", i))
	}
	if !strings.Contains(answer, "profiles of all users") {
		t.Fatalf("the last large profile: %s", answer)
	}
	for i := range 20 { // together, these need more space than the refused large profile
		s.line(fmt.Sprint("create small", i))
		if answer := s.line(fmt.Sprintf("setprofile small%d key x*4000", i)); answer != "ok\n" {
			t.Fatalf("a small profile: %s", answer)
		}
	}
}
