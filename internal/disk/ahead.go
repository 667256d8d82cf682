package disk

import "unsafe"

// ReadAhead prefetches a memory-mapped file in large blocks, for a reader that scans it backwards. bbolt
// turns the kernel's own read-ahead off, so every page would otherwise wait for the disk.
type ReadAhead struct {
	current uintptr
	asked   map[uintptr]bool // blocks already prefetched; bbolt reuses free pages, so a scan jumps around
}

const aheadBlock = 1 << 20

// Before prefetches the block that contains mapped, and the block before it. It does not wait for the disk.
func (r *ReadAhead) Before(mapped []byte) {
	block := uintptr(unsafe.Pointer(unsafe.SliceData(mapped))) &^ (aheadBlock - 1)
	if block == r.current {
		return
	}
	r.current = block
	if r.asked == nil {
		r.asked = make(map[uintptr]bool)
	}
	for _, b := range [...]uintptr{block, block - aheadBlock} {
		if !r.asked[b] {
			r.asked[b] = true
			willNeed(b, aheadBlock)
		}
	}
}
