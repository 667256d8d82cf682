package photo

import (
	"encoding/binary"
	"regexp"
)

// MP4 and QuickTime files (ISO/IEC 14496-12) consist of boxes. A box begins with its size in four
// bytes, which includes this header, and its type in four more.
const boxHeaderSize = 8

// locationBoxes are the types of the boxes that hold only a location: that of Android and older
// iPhones, Samsung's variant of it, and that of 3GPP, which FFmpeg writes.
var locationBoxes = []string{"\xa9xyz", "@xyz", "loci"}

// Apple stores a location as a general tag, whose type is a number that differs from file to file.
// The first box inside a tag has its value. textValue is the type of that box, and the flag that
// says it is UTF-8. A locale of four bytes and the text follow.
const textValue = "data\x00\x00\x00\x01"

// coordinates matches the start of a location in ISO 6709, such as "+52.5163+013.3777+034.000/".
var coordinates = regexp.MustCompile(`^[+-]\d[\d.]*[+-]\d`)

// wipeVideo blanks the location tags of all videos in b, and reports whether there were any.
func wipeVideo(b []byte) (found bool) {
	for _, boxType := range locationBoxes {
		for at := range offsetsOf(b, boxType) {
			if box := smallBox(b, at); box != nil {
				freeBox(box)
				found = true
			}
		}
	}
	const textOffset = boxHeaderSize + 4 + len(textValue) + 4 // in the box of a tag
	for at := range offsetsOf(b, textValue) {
		if tag := smallBox(b, at-boxHeaderSize); len(tag) > textOffset && coordinates.Match(tag[textOffset:]) {
			freeBox(tag)
			found = true
		}
	}
	return found
}

// freeBox turns a box into an empty one of the same size, which readers skip.
func freeBox(box []byte) {
	copy(box[4:], "free")
	clear(box[boxHeaderSize:])
}

// maxTagSize is the size above which a box is not taken for a location. Any four bytes occur in
// compressed video by chance, but hardly ever after so small a number.
const maxTagSize = 1024

// smallBox returns the box whose type is at the given offset, or nil if its size does not suit a tag.
func smallBox(b []byte, typeOffset int) []byte {
	start := typeOffset - 4
	if start < 0 {
		return nil
	}
	size := binary.BigEndian.Uint32(b[start:])
	if size <= boxHeaderSize || size > maxTagSize || start+int(size) > len(b) {
		return nil
	}
	return b[start : start+int(size)]
}
