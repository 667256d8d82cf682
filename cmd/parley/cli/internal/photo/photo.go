// Package photo strips the GPS location from photos and videos. It changes nothing else, so an image
// keeps its quality and orientation. The web client implements the same rules, in lib/exif.js.
package photo

import (
	"bytes"
	"iter"
	"regexp"
)

// StripLocation removes the GPS location from a file's metadata, and reports whether there was any.
// It knows Exif and XMP in JPEG, PNG, WebP, TIFF, HEIF and AVIF, and the tags of MP4 and QuickTime
// videos, also of the video inside a motion photo. Any other file, and any file without a location,
// is returned byte for byte. StripLocation may modify b.
//
// It leaves the names of places, which are captions, and tracks that record a route.
func StripLocation(b []byte) (stripped []byte, found bool) {
	switch {
	case hasAt(b, 0, pngMagic):
		return stripPNG(b)
	case isMedia(b):
		return b, wipe(b)
	}
	return b, false
}

// isMedia reports whether b is an image or a video in a format without checksums.
func isMedia(b []byte) bool {
	return hasAt(b, 0, "\xff\xd8\xff") || // JPEG
		hasAt(b, 0, tiffLittleEndian) || hasAt(b, 0, tiffBigEndian) ||
		hasAt(b, 0, "RIFF") && hasAt(b, 8, "WEBP") ||
		hasAt(b, 0, "\x00\x00") && hasAt(b, 4, "ftyp") // ISO base media: HEIF, AVIF, MP4, QuickTime
}

// wipe blanks all location data in b, and reports whether it found any. It scans the raw bytes rather
// than parsing the container, because a file can hold several images and videos, and each format
// nests them differently. Nothing moves, so the offsets in the container stay valid.
func wipe(b []byte) bool {
	inXMP, inExif, inVideo := wipeXMP(b), wipeExif(b), wipeVideo(b)
	return inXMP || inExif || inVideo
}

// locationProperty matches the name of an XMP property with location data. Older drones omit the
// "GPS" prefix.
const locationProperty = `[\w-]+:(?i:GPS\w+|L\w+itude)`

var (
	xmpPacket   = regexp.MustCompile(`(?s)<rdf:RDF.*?</rdf:RDF>`)
	xmpLocation = regexp.MustCompile(`<` + locationProperty + `>[^<]*</[^>]*>|` + locationProperty + `=("[^"]*"|'[^']*')`)
)

// wipeXMP overwrites location properties with spaces, and reports whether there were any.
func wipeXMP(b []byte) (found bool) {
	for _, packet := range xmpPacket.FindAll(b, -1) {
		for _, location := range xmpLocation.FindAll(packet, -1) {
			copy(location, bytes.Repeat([]byte(" "), len(location)))
			found = true
		}
	}
	return found
}

// hasAt reports whether b has s at the given offset.
func hasAt(b []byte, offset int, s string) bool {
	return offset+len(s) <= len(b) && string(b[offset:offset+len(s)]) == s
}

// offsetsOf yields the offset of each occurrence of s in b.
func offsetsOf(b []byte, s string) iter.Seq[int] {
	return func(yield func(int) bool) {
		for from := 0; ; {
			i := bytes.Index(b[from:], []byte(s))
			if i < 0 || !yield(from+i) {
				return
			}
			from += i + len(s)
		}
	}
}
