package matrix

import (
	"context"
	"fmt"
	"math"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/parley-chat/parley/cmd/parley/local"
	"github.com/parley-chat/parley/internal/wait"
	"github.com/parley-chat/parley/test/internal/harness"
)

// resources is what a cluster uses at one moment. All but disk are those of one process.
type resources struct {
	heap, resident          float64 // in MB; the heap after a garbage collection
	goroutines, descriptors float64
	disk                    float64 // in MB, of the node that uses most, without the files of messages
}

func (r resources) String() string {
	return fmt.Sprintf("heap %.1f MB, resident %.0f MB, %.0f goroutines, %.0f descriptors, disk %.1f MB",
		r.heap, r.resident, r.goroutines, r.descriptors, r.disk)
}

// usage is the use of resources over time.
type usage struct{ heap, resident, goroutines, descriptors, disk gauge }

// newUsage sets the allowances. In a soak of an hour, the early and the late third are 30 minutes apart.
func newUsage() *usage {
	return &usage{
		heap:        gauge{name: "live heap of n1, MB", allowance: 1},
		resident:    gauge{name: "resident memory of n1, MB", allowance: 24}, // a password hash alone takes 19 MB
		goroutines:  gauge{name: "goroutines of n1", allowance: 6},
		descriptors: gauge{name: "descriptors of n1", allowance: 4},
		disk:        gauge{name: "fullest disk, without files, MB", allowance: 2},
	}
}

func (u *usage) gauges() []*gauge {
	return []*gauge{&u.heap, &u.resident, &u.goroutines, &u.descriptors, &u.disk}
}

func (u *usage) add(r resources) {
	u.heap.samples = append(u.heap.samples, r.heap)
	u.resident.samples = append(u.resident.samples, r.resident)
	u.goroutines.samples = append(u.goroutines.samples, r.goroutines)
	u.descriptors.samples = append(u.descriptors.samples, r.descriptors)
	u.disk.samples = append(u.disk.samples, r.disk)
}

// measureResources measures the process of one node, and the disks of all. It takes the least of some
// polls, because requests in flight add to each.
func measureResources(e *env, n *local.Node) resources {
	r := resources{heap: math.Inf(1), resident: math.Inf(1), goroutines: math.Inf(1), descriptors: math.Inf(1)}
	for range 3 {
		time.Sleep(300 * time.Millisecond) // between polls
		collectGarbage(e, n)
		var metrics string
		harness.Eventually(e.T, func() (err error) {
			metrics, err = n.Get(e.Context(), "/metrics")
			return err
		})
		r.heap = min(r.heap, numberAfter(e, metrics, "go_gc_heap_live_bytes ")/1e6)
		r.resident = min(r.resident, numberAfter(e, metrics, "process_resident_memory_bytes ")/1e6)
		r.goroutines = min(r.goroutines, numberAfter(e, metrics, "go_goroutines "))
		r.descriptors = min(r.descriptors, numberAfter(e, metrics, "process_open_fds "))
	}
	for _, n := range e.Nodes() {
		r.disk = max(r.disk, measureDisk(e, n)/1e6)
	}
	return r
}

// collectGarbage makes a node run two garbage collections, because what is in a sync.Pool survives one.
func collectGarbage(e *env, n *local.Node) {
	for range 2 {
		fetchProfile(e, n, "gc")
	}
}

// numberAfter returns the number in the line of text that begins with prefix.
func numberAfter(e *env, text, prefix string) float64 {
	_, rest, _ := strings.Cut(text, "\n"+prefix)
	line, _, _ := strings.Cut(rest, "\n")
	number, err := strconv.ParseFloat(line, 64)
	if err != nil {
		e.Fatalf("no line has %q and a number: %v", prefix, err)
	}
	return number
}

// fetchProfile returns one of a node's profiles. path follows /debug/pprof/.
func fetchProfile(e *env, n *local.Node, path string) string {
	ctx, cancel := context.WithTimeout(e.Context(), wait.Timeout)
	defer cancel()
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", harness.AdminSocket(n))
	}
	profile, err := local.Get(ctx, dial, "node", "/debug/pprof/"+path)
	if err != nil {
		e.Fatalf("profile %s of %s: %v", path, n.Name, err)
	}
	return profile
}

// measureDisk returns the bytes that a node's data occupies, without the files of messages. It counts
// blocks, because the size of a bbolt file grows in steps of 16 MB, which would hide a slow leak.
func measureDisk(e *env, n *local.Node) float64 {
	var kibibytes float64
	harness.Eventually(e.T, func() error { // du fails if a file vanishes
		out, err := exec.Command("du", "-sk", "--exclude", filesDir(n), n.Data).Output()
		if err != nil {
			return fmt.Errorf("du %s: %w", n.Data, err)
		}
		_, err = fmt.Sscan(string(out), &kibibytes)
		return err
	})
	return kibibytes * 1024
}

func filesDir(n *local.Node) string { return filepath.Join(n.Data, "group-0", "files") }

// countFiles returns how many files of messages a node has on its disk, complete or not.
func countFiles(n *local.Node) (files int) {
	filepath.WalkDir(filesDir(n), func(_ string, entry os.DirEntry, err error) error {
		if err == nil && !entry.IsDir() {
			files++
		}
		return nil
	})
	return files
}
