package disk

import "unsafe"

// ReadAhead makes the kernel read a mapped file in large blocks, for a reader that goes from its end to its
// beginning. bbolt switches the kernel's own read-ahead off, so each page would wait for the disk.
type ReadAhead struct {
	current uintptr
	asked   map[uintptr]bool // bbolt uses free pages again, so a reader jumps between blocks
}

const aheadBlock = 1 << 20

// Before asks for the block with these bytes of the file, and for the one before it. It does not wait for them.
func (r *ReadAhead) Before(mapped []byte) {
	block := uintptr(unsafe.Pointer(unsafe.SliceData(mapped))) &^ (aheadBlock - 1)
	if block == r.current {
		return
	}
	if r.current = block; r.asked == nil {
		r.asked = make(map[uintptr]bool)
	}
	for _, b := range [...]uintptr{block, block - aheadBlock} {
		if !r.asked[b] {
			r.asked[b] = true
			willNeed(b, aheadBlock)
		}
	}
}
