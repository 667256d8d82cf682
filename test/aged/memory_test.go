package aged

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/parley-chat/parley/cmd/parley/local"
	"github.com/parley-chat/parley/test/internal/harness"
)

// measureIdleMemory compares nodes that have neither history nor clients.
func measureIdleMemory(t *testing.T) {
	const idleFor = 40 * time.Second // includes the first periodic checkpoint
	oldCluster, cluster := startCluster(t, oldBinary), startCluster(t, harness.Binary)
	t.Logf("leaving both clusters idle for %v", idleFor)
	time.Sleep(idleFor) // being idle is what is measured
	old, current := memoryOf(t, oldCluster, "VmRSS"), memoryOf(t, cluster, "VmRSS")
	report(row{
		what: "resident memory of an idle node without history",
		old:  megabytes(old), current: megabytes(current),
		target: "no more", met: current <= old,
	})
	report(row{
		what: "the anonymous part of it, which excludes the binary",
		old:  megabytes(memoryOf(t, oldCluster, "RssAnon")), current: megabytes(memoryOf(t, cluster, "RssAnon")),
	})
}

// memoryOf returns the median over the nodes of a field in /proc/PID/status, in bytes.
func memoryOf(t *testing.T, c *local.Cluster, field string) int {
	var sizes []int
	for _, n := range c.Nodes() {
		status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", n.PID()))
		if err != nil {
			t.Fatal(err)
		}
		_, value, _ := strings.Cut(string(status), field+":")
		var kibibytes int
		if _, err := fmt.Sscan(value, &kibibytes); err != nil {
			t.Fatalf("read %s of %s: %v", field, n.Name, err)
		}
		sizes = append(sizes, kibibytes<<10)
	}
	return median(sizes)
}

func megabytes(bytes int) string { return fmt.Sprintf("%.1f MB", float64(bytes)/1e6) }
