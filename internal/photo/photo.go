// Package photo removes from a picture where it was taken. It changes nothing else, so the picture keeps
// its quality and its orientation. The chat page has the same rules in files.js.
package photo

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"
	"regexp"
)

// field is the name of a part of a place. Older drones write no "GPS".
const field = `[\w-]+:(?i:GPS\w+|L\w+itude)`

var (
	// picture finds JPEG, TIFF, WebP, HEIF and AVIF. These have no checksums.
	picture = regexp.MustCompile(`(?s)^(II\*\x00|MM\x00\*|RIFF.{1,4}WEBP|.{1,4}ftyp(hei|mif|avi))`)
	xmp     = regexp.MustCompile(`(?s)<rdf:RDF.*?</rdf:RDF>`)
	inXMP   = regexp.MustCompile(`<` + field + `>[^<]*</[^>]*>|` + field + `=("[^"]*"|'[^']*')`)
	// packed finds chunks of PNG in which a place would be compressed, or written as ImageMagick does it.
	packed = regexp.MustCompile(`^(...t(Raw profile type (exif|APP1|xmp)|` + field + `)|zTXtXML:|iTXtXML:com.adobe.xmp\x00\x01)`)
)

const png = "\x89PNG\r\n\x1a\n"

// StripLocation returns a file without the GPS data in Exif and XMP. It overwrites b. Other files than
// pictures stay as they are.
func StripLocation(b []byte) []byte {
	if bytes.HasPrefix(b, []byte("\xff\xd8\xff")) || picture.Match(b) {
		wipe(b)
	}
	if !bytes.HasPrefix(b, []byte(png)) {
		return b
	}
	kept, rest := b[:len(png)], b[len(png):]
	for len(rest) >= 12 {
		sum := 8 + int(min(binary.BigEndian.Uint32(rest), uint32(len(rest)-12)))
		chunk := rest[4:sum]
		if chunk[0] != 'I' && wipe(chunk) { // IDAT has the pixels. The chunk stays, because Exif also has the orientation
			binary.BigEndian.PutUint32(rest[sum:], crc32.ChecksumIEEE(chunk))
		}
		if !packed.Match(chunk) {
			kept = append(kept, rest[:sum+4]...)
		}
		rest = rest[sum+4:]
	}
	return append(kept, rest...)
}

// wipe overwrites all places, and returns whether it has found one. It searches the bytes, because a file
// can have several pictures, and each format has another way to them.
func wipe(b []byte) (found bool) {
	for _, text := range xmp.FindAll(b, -1) {
		for _, place := range inXMP.FindAll(text, -1) {
			found = copy(place, bytes.Repeat([]byte(" "), len(place))) > 0
		}
	}
	for magic, order := range map[string]binary.ByteOrder{"II*\x00": binary.LittleEndian, "MM\x00*": binary.BigEndian} {
		for at := 0; ; at += len(magic) {
			i := bytes.Index(b[at:], []byte(magic))
			if at += i; i < 0 {
				break
			}
			found = tiff{b[at:], order}.wipe() || found
		}
	}
	return found
}

// tiff is the structure that Exif has. What is beyond its end reads as 0.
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

// entries returns where the entries of a directory are. A huge one has none: pixels can look like the
// beginning of Exif, and a file full of such directories would take hours.
func (t tiff) entries(directory int64) (all []int64) {
	if t.short(directory) > 200 {
		return nil
	}
	for i := range t.short(directory) {
		all = append(all, directory+2+12*i)
	}
	return all
}

// wipe makes the directory for GPS empty.
func (t tiff) wipe() (found bool) {
	const tagGPS = 0x8825
	sizes := [16]int64{0, 1, 1, 2, 4, 8, 1, 1, 2, 4, 8, 4, 8} // of a value, by its type
	for _, e := range t.entries(t.long(4)) {
		gps := t.long(e + 8)
		if t.short(e) != tagGPS || gps < 8 || t.short(gps) > 200 {
			continue
		}
		for _, e := range t.entries(gps) {
			if size := sizes[t.short(e+2)%16] * t.long(e+4); size > 4 {
				clear(t.slice(t.long(e+8), size))
			}
			clear(t.slice(e, 12))
			found = true
		}
		clear(t.slice(gps, 2))
	}
	return found
}
