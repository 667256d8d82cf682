package photo

import (
	"encoding/binary"
	"slices"
)

// Exif (CIPA DC-008) is a TIFF structure, which begins with one of these.
const (
	tiffLittleEndian = "II*\x00"
	tiffBigEndian    = "MM\x00*"
)

const (
	tiffHeaderSize = 8
	entrySize      = 12 // an entry has its tag, type, count, and the value or its offset

	tagGPS        = 0x8825 // its value is the offset of the GPS directory
	tagGPSVersion = 0      // in the GPS directory

	// maxEntries is the size above which a directory is ignored. Pixels can look like the start of
	// Exif, and a file full of huge directories would take hours.
	maxEntries = 200
)

// valueSizes has the size of one value in bytes, by its type.
var valueSizes = [16]int64{0, 1, 1, 2, 4, 8, 1, 1, 2, 4, 8, 4, 8}

// wipeExif empties the GPS directories of all Exif data in b, and reports whether there were any.
func wipeExif(b []byte) (found bool) {
	for at := range offsetsOf(b, tiffLittleEndian) {
		found = tiff{b[at:], binary.LittleEndian}.wipe() || found
	}
	for at := range offsetsOf(b, tiffBigEndian) {
		found = tiff{b[at:], binary.BigEndian}.wipe() || found
	}
	return found
}

// tiff reads a TIFF structure. Beyond its end, reads return 0 and writes do nothing.
type tiff struct {
	b     []byte
	order binary.ByteOrder
}

func (t tiff) slice(at, n int64) []byte {
	if at+n > int64(len(t.b)) {
		return make([]byte, 4)
	}
	return t.b[at : at+n]
}

func (t tiff) short(at int64) int64 { return int64(t.order.Uint16(t.slice(at, 2))) }
func (t tiff) long(at int64) int64  { return int64(t.order.Uint32(t.slice(at, 4))) }

// entries returns the offsets of the entries of an image file directory (IFD).
func (t tiff) entries(directory int64) (all []int64) {
	if t.short(directory) > maxEntries {
		return nil
	}
	for i := range t.short(directory) {
		all = append(all, directory+2+entrySize*i)
	}
	return all
}

// wipe empties the GPS directory and zeroes its values. It reports whether there were any.
func (t tiff) wipe() (found bool) {
	for _, pointer := range t.entries(t.long(4)) {
		gps := t.long(pointer + 8)
		if t.short(pointer) != tagGPS || gps < tiffHeaderSize {
			continue
		}
		entries := t.entries(gps)
		// A camera without a position still writes the directory, with only its version.
		if !slices.ContainsFunc(entries, func(entry int64) bool { return t.short(entry) != tagGPSVersion }) {
			continue
		}
		for _, entry := range entries {
			if size := valueSizes[t.short(entry+2)%16] * t.long(entry+4); size > 4 {
				clear(t.slice(t.long(entry+8), size))
			}
			clear(t.slice(entry, entrySize))
		}
		clear(t.slice(gps, 2))
		found = true
	}
	return found
}
