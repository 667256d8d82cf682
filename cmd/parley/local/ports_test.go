package local

import "testing"

// Another process may begin at the same port, before a node listens on it.
func TestFreePortIsClaimed(t *testing.T) {
	used := portsUsed.Load()
	first, err := FreePort("127.0.0.1", nil)
	if err != nil {
		t.Fatal(err)
	}
	portsUsed.Store(used) // as that process
	if second, err := FreePort("127.0.0.1", nil); err != nil || second == first {
		t.Errorf("port %d after port %d, %v", second, first, err)
	}
}
