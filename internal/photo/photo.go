// Package photo strips the GPS location from images. It changes nothing else, so an image keeps its
// quality and orientation. The web client implements the same rules.
package photo

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"
	"regexp"
)

// field matches the name of an XMP property with location data. Older drones omit the "GPS" prefix.
const field = `[\w-]+:(?i:GPS\w+|L\w+itude)`

var (
	// imageMagic matches the start of TIFF, WebP, HEIF and AVIF files. Like JPEG, they have no checksums.
	imageMagic = regexp.MustCompile(`(?s)^(II\*\x00|MM\x00\*|RIFF.{1,4}WEBP|.{1,4}ftyp(hei|mif|avi))`)
	xmp        = regexp.MustCompile(`(?s)<rdf:RDF.*?</rdf:RDF>`)
	inXMP      = regexp.MustCompile(`<` + field + `>[^<]*</[^>]*>|` + field + `=("[^"]*"|'[^']*')`)
	// packed matches the PNG text chunks whose location data cannot be blanked in place, because they
	// are compressed or in ImageMagick's formats. Such chunks are dropped.
	packed = regexp.MustCompile(`^(...t(Raw profile type (exif|APP1|xmp)|` + field + `)|zTXtXML:|iTXtXML:com.adobe.xmp\x00\x01)`)
)

const png = "\x89PNG\r\n\x1a\n"

// StripLocation removes the GPS data from an image's Exif and XMP metadata. It modifies b in place.
// Files that are not images are returned unchanged.
func StripLocation(b []byte) []byte {
	if bytes.HasPrefix(b, []byte("\xff\xd8\xff")) || imageMagic.Match(b) {
		wipe(b)
	}
	if !bytes.HasPrefix(b, []byte(png)) {
		return b
	}
	kept, rest := b[:len(png)], b[len(png):]
	for len(rest) >= 12 {
		sum := 8 + int(min(binary.BigEndian.Uint32(rest), uint32(len(rest)-12)))
		chunk := rest[4:sum]
		if chunk[0] != 'I' && wipe(chunk) { // skip IDAT, the pixels; keep Exif chunks for their orientation
			binary.BigEndian.PutUint32(rest[sum:], crc32.ChecksumIEEE(chunk))
		}
		if !packed.Match(chunk) {
			kept = append(kept, rest[:sum+4]...)
		}
		rest = rest[sum+4:]
	}
	return append(kept, rest...)
}

// wipe blanks all location data in b, and reports whether it found any. It scans the raw bytes rather
// than parsing the container, because a file can hold several images and each format nests them differently.
func wipe(b []byte) (found bool) {
	for _, text := range xmp.FindAll(b, -1) {
		for _, location := range inXMP.FindAll(text, -1) {
			copy(location, bytes.Repeat([]byte(" "), len(location)))
			found = true
		}
	}
	for magic, order := range map[string]binary.ByteOrder{"II*\x00": binary.LittleEndian, "MM\x00*": binary.BigEndian} {
		for at := 0; ; at += len(magic) {
			i := bytes.Index(b[at:], []byte(magic))
			if i < 0 {
				break
			}
			at += i
			found = tiff{b[at:], order}.wipe() || found
		}
	}
	return found
}

// tiff reads the TIFF structure that Exif uses. Reads beyond its end return 0.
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

// maxEntries is the size above which a directory is ignored. Pixels can look like the start of Exif,
// and a file full of huge directories would take hours.
const maxEntries = 200

// entries returns the offsets of the entries of an image file directory (IFD).
func (t tiff) entries(directory int64) (all []int64) {
	if t.short(directory) > maxEntries {
		return nil
	}
	for i := range t.short(directory) {
		all = append(all, directory+2+12*i)
	}
	return all
}

// wipe empties the GPS directory and zeroes its values. It reports whether there were any.
func (t tiff) wipe() (found bool) {
	const tagGPS = 0x8825
	sizes := [16]int64{0, 1, 1, 2, 4, 8, 1, 1, 2, 4, 8, 4, 8} // of a value, by its type
	for _, e := range t.entries(t.long(4)) {
		gps := t.long(e + 8)
		if t.short(e) != tagGPS || gps < 8 || t.short(gps) > maxEntries {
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
