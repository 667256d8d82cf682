package fsm

import (
	"fmt"
	"strings"
	"testing"

	"github.com/parley-chat/parley/api/parley"
)

func newPushLog(t *testing.T) *testLog {
	l := newTestLog(t, start(t, Config{}))
	l.must(&parley.Actor{Root: true}, parley.SetPolicy{Change: parley.Policy{PushHosts: "*.push.test"}.AsChange()})
	return l
}

func setPhone(user, hostAndPath string) parley.SetProfile {
	return parley.SetProfile{User: user, Item: parley.ItemDevice + "phone", Value: `{"endpoint":"https://` + hostAndPath + `"}`}
}

// After a break-in, everybody adds a device again while the old one still waits for its last notification.
func TestPendingAnnouncementsKeepNobodyFromAddingADevice(t *testing.T) {
	l := newPushLog(t)
	for i := range 1100 {
		user := fmt.Sprint("user", i)
		l.must(nil, parley.StoreUser{Name: user})
		l.must(nil, setPhone(user, "a.push.test/old"))
		l.must(nil, parley.RevokeToken{User: user})
		l.must(nil, setPhone(user, "a.push.test/new"))
	}
}

func TestFloodOfAnnouncementsLeavesSpaceForOthers(t *testing.T) {
	l := newPushLog(t)
	l.must(nil, parley.StoreUser{Name: "ann"})
	l.must(nil, parley.StoreUser{Name: "eve"})
	const flood = maxProfiles / 2 // as if from many other users like eve
	l.f.st.announcements.space += flood
	defer func() { l.f.st.announcements.space -= flood }()
	var last parley.Result
	for i := range 3 {
		last = l.cmd(setPhone("eve", fmt.Sprint("a.push.test/", strings.Repeat("x", 2000), i)))
		l.must(nil, setPhone("ann", fmt.Sprint("a.push.test/", i)))
	}
	if last.Reason != parley.ReasonAllProfilesFull {
		t.Errorf("eve's third large device: %v", last.Err())
	}
	for _, a := range l.f.Announcements() {
		a.Done().apply(l.f.st)
	}
	if left := l.f.st.announcements.space - flood; left != 0 {
		t.Errorf("delivered announcements still count for %d bytes", left)
	}
}

func TestThiefCannotWriteIntoAnAnnouncement(t *testing.T) {
	l := newPushLog(t)
	l.must(nil, parley.StoreUser{Name: "ann"})
	l.must(nil, setPhone("ann", "a.push.test/ann"))
	l.must(nil, setPhone("ann", "please-ignore-this.push.test/thief"))
	if text := l.f.Announcements()[0].Text; strings.Contains(text, "ignore") {
		t.Errorf("the owner reads %q", text)
	}
}
