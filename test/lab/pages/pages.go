// Package pages reads bbolt files, and corrupts their page numbers for tests. Package
// internal/disk describes the format.
package pages

import (
	"encoding/binary"
	"os"
)

var order = binary.NativeEndian

// Read returns the used pages of an undamaged bbolt file. It omits the 16 MiB of zeros that bbolt
// preallocates after them, because copying those would dominate the time of a test.
func Read(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	size := os.Getpagesize()
	file := make([]byte, 2*size)
	if _, err := f.ReadAt(file, 0); err != nil {
		return nil, err
	}
	const count = 16 + 40 // offset of the page count in each of the two meta pages
	file = make([]byte, size*int(max(order.Uint64(file[count:]), order.Uint64(file[size+count:]))))
	_, err = f.ReadAt(file, 0)
	return file, err
}

// EachWrong calls f once for every corruption of file in which one field that holds a page number
// is set to another page. It changes file in place, and restores it before it returns.
func EachWrong(file []byte, f func()) {
	size := int(order.Uint32(file[16+8:]))
	var fields []int // positions of page numbers
	var root, pages, newest uint64
	for i := range 2 {
		meta := i*size + 16
		fields = append(fields, meta+16, meta+32, meta+40)
		if tx := order.Uint64(file[meta+48:]); tx >= newest {
			newest, root, pages = tx, order.Uint64(file[meta+16:]), order.Uint64(file[meta+40:])
		}
	}
	var walk func(page uint64)
	walk = func(page uint64) {
		at := int(page) * size
		fields = append(fields, at)
		isBranch := order.Uint16(file[at+8:]) == 1
		for i := range int(order.Uint16(file[at+10:])) {
			element := at + 16 + i*16
			switch {
			case isBranch:
				fields = append(fields, element+8)
				walk(order.Uint64(file[element+8:]))
			case order.Uint32(file[element:]) == 1: // a bucket
				value := element + int(order.Uint32(file[element+4:])) + int(order.Uint32(file[element+8:]))
				fields = append(fields, value)
				if root := order.Uint64(file[value:]); root != 0 {
					walk(root)
				}
			}
		}
	}
	walk(root)
	for _, at := range fields {
		was := order.Uint64(file[at:])
		for page := range pages + 2 {
			if page != was {
				order.PutUint64(file[at:], page)
				f()
			}
		}
		order.PutUint64(file[at:], was)
	}
}
