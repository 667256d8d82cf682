package sim

import "slices"

// Shrink looks for fewer faults that still make a simulation fail. It leaves out halves, then
// quarters, and so on (Zeller's ddmin), in at most reruns runs. A simulation does not
// fail every time, so the result is small, but not always the smallest.
func Shrink(faults []int, reruns int, fails func(only []int) bool) []int {
	for parts := 2; len(faults) > 0; {
		size := (len(faults) + parts - 1) / parts
		smaller := false
		for at := 0; at < len(faults); at += size {
			if reruns--; reruns < 0 {
				return faults
			}
			rest := slices.Delete(slices.Clone(faults), at, min(at+size, len(faults)))
			if fails(rest) {
				faults, smaller = rest, true
				break
			}
		}
		switch {
		case smaller:
			parts = max(parts-1, 2)
		case size == 1:
			return faults
		default:
			parts *= 2
		}
	}
	return faults
}
